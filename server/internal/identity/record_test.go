package identity

import (
	"errors"
	"syscall"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/shard"
)

func TestIdentityRefused(t *testing.T) {
	for name, text := range map[string]string{
		"no JSON":         `{`,
		"newer format":    `{"format": 2, "node": "n1", "phase": "blank"}`,
		"unknown phase":   `{"format": 1, "node": "n1", "phase": "ghost", "cluster_id": "c", "plan": {"cluster_id": "c"}}`,
		"no plan":         `{"format": 1, "node": "n1", "phase": "member", "cluster_id": "c"}`,
		"plan":            `{"format": 1, "node": "n1", "phase": "member", "cluster_id": "c", "plan": {"what": 1}}`,
		"another cluster": `{"format": 1, "node": "n1", "phase": "member", "cluster_id": "c", "plan": {"cluster_id": "d"}}`,
	} {
		d := disk.NewMem()
		if err := errors.Join(disk.MkdirAll(d, "data"),
			disk.WriteFileAtomic(d, "data/"+fileName, []byte(text))); err != nil {
			t.Fatal(err)
		}
		if _, err := load(d, "data", shard.NodeID("n1")); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A node on a full disk can be started, again and again: what it writes then has its room.
func TestIdentityHasRoomOnAFullDisk(t *testing.T) {
	mem := disk.NewMem()
	if err := disk.MkdirAll(mem, "data"); err != nil {
		t.Fatal(err)
	}
	full := false
	d := disk.NewHooked(mem, func(op disk.Op, path string) error {
		info, err := mem.Stat("data/" + fileName + roomSuffix)
		if kept := err == nil && info.Size > 0; full && kept && (op == disk.OpWrite || op == disk.OpPreallocate) {
			return syscall.ENOSPC
		}
		return nil
	})
	id, err := load(d, "data", "n1")
	if err != nil {
		t.Fatal(err)
	}
	for start := range uint64(5) {
		id.Incarnation = start + 1
		if err := id.Save(d, "data"); err != nil {
			t.Fatalf("start %d: %v", start+1, err)
		}
		if again, err := load(d, "data", "n1"); err != nil || again.Incarnation != start+1 {
			t.Fatalf("start %d: %+v, %v", start+1, again, err)
		}
		if _, err := mem.Stat("data/" + fileName + roomSuffix); err != nil {
			t.Fatalf("after start %d no room is kept: %v", start+1, err)
		}
		full = true
	}
}
