package store_test

import (
	"errors"
	"testing"

	"github.com/ostraka-db/ostraka/store"
)

const restoreFloor = 1000

func restoreOp(key, value string, version store.Version, expiresAt store.Time, lease string) *store.Op {
	return &store.Op{Kind: store.OpRestore, Key: []byte(key), Value: []byte(value), Lease: []byte(lease),
		Backup: &store.BackupItem{Version: version, ExpiresAt: expiresAt, Floor: restoreFloor}}
}

func TestRestore(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(1)
	s.SetTime(100)
	set := func(key string) *store.Op {
		return &store.Op{Kind: store.OpSet, Key: []byte(key), Value: []byte("own")}
	}
	for _, step := range []struct {
		name      string
		op        *store.Op
		status    store.Status
		version   store.Version
		expiresAt store.Time
	}{
		{"a key from before", set("a"), store.StatusOK, 1, 0},
		{"another", set("b"), store.StatusOK, 2, 0},
		{"a third", set("c"), store.StatusOK, 3, 0},
		{"only the floor", restoreOp("none", "", 0, 0, ""), store.StatusOK, 0, 0},
		{"a later write is above it", set("new"), store.StatusOK, 1001, 0},
		{"and stays", restoreOp("new", "v", 7, 0, ""), store.StatusConditionNotMet, 1001, 0},
		{"version and deadline", restoreOp("lease", "v", 7, 500, ""), store.StatusOK, 7, 500},
		{"repeated", restoreOp("lease", "v", 7, 500, ""), store.StatusOK, 7, 500},
		{"attached", restoreOp("k", "v", 5, 0, "lease"), store.StatusOK, 5, 500},
		{"without its lease", restoreOp("orphan", "v", 5, 0, "gone"), store.StatusNoLease, 0, 0},
		{"expired", restoreOp("old", "v", 5, 100, ""), store.StatusNotFound, 0, 0},
		{"over a lower version", restoreOp("a", "v", 9, 0, ""), store.StatusOK, 9, 0},
		{"over the same version with another value", restoreOp("b", "v", 2, 0, ""), store.StatusOK, 1006, 0},
		{"over a higher version", restoreOp("c", "v", 1, 0, ""), store.StatusOK, 1007, 0},
		{"above the floor", restoreOp("x", "v", restoreFloor+1, 0, ""), store.StatusInvalid, 0, 0},
		{"deadline and lease", restoreOp("x", "v", 1, 500, "lease"), store.StatusInvalid, 0, 0},
		{"no item", &store.Op{Kind: store.OpRestore, Key: []byte("x")}, store.StatusInvalid, 0, 0},
	} {
		status := s.Apply(1, step.op).Status
		m, _ := s.Peek(1, step.op.Key)
		if status != step.status || m.Version != step.version || m.ExpiresAt != step.expiresAt {
			t.Errorf("%s: %v, version %d, deadline %d; want %v, %d, %d", step.name, status, m.Version, m.ExpiresAt,
				step.status, step.version, step.expiresAt)
		}
	}
}

// A restored key's version is lower than that of a view that is older than the key.
func TestRestoreIsNotSeenByEarlierViews(t *testing.T) {
	s, history := store.New(store.DefaultLimits()), store.NewHistory(0)
	s.Own(1)
	s.KeepHistory(history)
	s.Apply(1, restoreOp("a", "v", 9, 0, ""))
	view := s.Freeze()
	defer view.Close()
	scan, err := s.FreezeRange(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer scan.Close()
	s.Apply(1, restoreOp("b", "v", 5, 0, ""))

	var keys string
	err = view.Slot(1, func(item store.Item) error {
		keys += string(item.Key)
		return nil
	})
	if err = errors.Join(err, view.Check()); err != nil || keys != "a" {
		t.Errorf("the snapshot has keys %q: %v", keys, err)
	}
	_, err = scan.Scan(10, func(_, _ []byte, _ store.Meta) bool { return true })
	if !errors.Is(err, store.ErrViewBroken) {
		t.Errorf("the consistent scan goes on: %v", err)
	}
}
