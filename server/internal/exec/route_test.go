package exec_test

import (
	"errors"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/exec/exectest"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// The node's map has epoch 2, at which a slot arrived in shard 1. Its replica is behind that map, level, or ahead.
func TestCallerMapAndReplicaMustAgree(t *testing.T) {
	var (
		behind = raftfsm.SlotsState{}
		level  = raftfsm.SlotsState{Version: 10, Move: 1, ArrivalTime: 500}
		ahead  = raftfsm.SlotsState{Version: 20, Move: 4, ArrivalTime: 500}
		key    = []byte("b") // in shard 1
		stale  = raftfsm.Demand{Level: raftfsm.Stale}
	)
	type request func(*exec.Call, exec.Route) error
	writeIn := func(born store.Time) request {
		return func(c *exec.Call, r exec.Route) error {
			w := write(0, store.Op{Kind: store.OpIncrement, Key: key})
			w.Session = raftfsm.Session{Born: born, Request: 1}
			_, err := c.Write(t.Context(), r, w, false)
			return err
		}
	}
	read := func(d raftfsm.Demand) request {
		return func(c *exec.Call, r exec.Route) error {
			_, err := c.Read(t.Context(), r, exec.Read{Key: key}, d)
			return err
		}
	}
	scan := func(d raftfsm.Demand, slotsVersion *uint64) request {
		return func(c *exec.Call, r exec.Route) error {
			q := exec.Scan{Shard: 1, Route: r, Demand: d, SlotsVersion: slotsVersion}
			_, err := c.Scan(t.Context(), q, 0, func(exec.Item) {})
			snapshot, snapshotErr := c.OpenSnapshot(t.Context(), q)
			if snapshotErr == nil {
				snapshot.Close()
			}
			if (err == nil) != (snapshotErr == nil) {
				t.Errorf("a page: %v; a snapshot: %v", err, snapshotErr)
			}
			return err
		}
	}
	position := func(c *exec.Call, r exec.Route) error {
		_, _, err := c.Position(t.Context(), r, nil)
		return err
	}
	plain, refused := raftfsm.Demand{}, shard.ErrStaleEpoch
	for _, tt := range []struct {
		name    string
		replica raftfsm.SlotsState
		route   exec.Route
		request request
		want    error
	}{
		{"all agree", level, exec.Route{Epoch: 2}, writeIn(1), nil},
		{"old caller", level, exec.Route{Epoch: 1, Shard: 1}, read(plain), refused},
		{"caller ahead of the node", level, exec.Route{Epoch: 9}, writeIn(1), nil},
		{"caller and replica ahead", ahead, exec.Route{Epoch: 9, Shard: 1}, writeIn(1), nil},
		{"the same, but the shard is a guess", ahead, exec.Route{Epoch: 9}, writeIn(1), refused},
		{"caller as old as the node", ahead, exec.Route{Epoch: 2, Shard: 1}, writeIn(1), refused},
		{"named shard lacks the slot", level, exec.Route{Epoch: 9, Shard: 2}, read(plain), refused},
		{"token for the slot's new owner", level, exec.Route{Epoch: 9, Shard: 2},
			read(raftfsm.Demand{Seen: raftfsm.Seen{Version: 99}}), refused},
		{"no map, no session", ahead, exec.Route{}, writeIn(0), nil},
		{"no map, session from before", level, exec.Route{}, writeIn(500), raftfsm.ErrSessionUnknown},
		{"no map, session from after", level, exec.Route{}, writeIn(501), nil},
		{"no map, session of a named shard", level, exec.Route{Shard: 1}, writeIn(500), nil},
		{"stale read that may have a token", behind, exec.Route{Epoch: 2}, read(stale), refused},
		{"stale read that would say so", behind, exec.Route{Epoch: 2, Shard: 1}, read(stale), nil},
		{"scan", level, exec.Route{Epoch: 2}, scan(stale, nil), nil},
		{"scan, replica behind", behind, exec.Route{Epoch: 2}, scan(stale, nil), refused},
		{"scan, replica ahead", ahead, exec.Route{Epoch: 9}, scan(plain, nil), refused},
		{"scan by the replica's slots", ahead, exec.Route{Epoch: 9}, scan(plain, new(uint64(20))), nil},
		{"scan by later slots", level, exec.Route{Epoch: 9}, scan(stale, new(uint64(20))), refused},
		{"scan by slots that may be later", level, exec.Route{Epoch: 9}, scan(stale, nil), raftfsm.ErrTooOld},
		{"position", level, exec.Route{Epoch: 2, Shard: 1}, position, nil},
		{"position, old caller", level, exec.Route{Epoch: 1, Shard: 1}, position, refused},
		{"position, replica ahead", ahead, exec.Route{Epoch: 9, Shard: 1}, position, refused},
	} {
		node := exectest.NewNode(t)
		move := shard.SlotMove{From: 4, To: 1, Ranges: []shard.Range{{From: shard.SlotCount - 1, To: shard.SlotCount}}}
		var err error
		if node.Routes, err = node.Routes.WithMoved(move, 7, level.Version); err != nil {
			t.Fatal(err)
		}
		node.Replicas[1].Slots = tt.replica
		call, _, _ := begin(t, node.Config())
		if err := tt.request(call, tt.route); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}

func TestPageIsRefusedIfSlotsAreFencedWhileItIsRead(t *testing.T) {
	node := exectest.NewNode(t)
	call, _, _ := begin(t, node.Config())
	if _, err := call.Write(t.Context(), exec.Route{}, write(0, store.Op{Kind: store.OpSet, Key: []byte("b")}), false); err != nil {
		t.Fatal(err)
	}
	_, err := call.Scan(t.Context(), exec.Scan{Shard: 1}, 0, func(exec.Item) { node.Replicas[1].Fenced = true })
	if !errors.Is(err, shard.ErrStaleEpoch) {
		t.Errorf("got %v", err)
	}
}
