package recovery

import (
	"slices"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// Shard 1 has all slots but slot 0, which the map gives to shard 2.
func TestAssignSlots(t *testing.T) {
	rest := shard.SlotsIn([]shard.Range{{From: 1, To: shard.SlotCount}})
	all, first := append([]uint16{0}, rest...), []uint16{0}
	type shards = map[shard.ID]*raftfsm.Holdings
	for name, test := range map[string]struct {
		slotsEpoch shard.Epoch // of shard 2
		held       shards
		owner      uint32
		copy       string
	}{
		"as in the map":           {6, shards{1: {Served: rest, Move: 5}, 2: {Served: first, Move: 5}}, 2, CopyServed},
		"a source from before":    {6, shards{1: {Served: all}, 2: {Served: first, Move: 5}}, 2, CopyServed},
		"moved back since":        {6, shards{1: {Served: all, Move: 9}, 2: {Served: first, Move: 5}}, 1, CopyServed},
		"on its way back":         {6, shards{1: {Served: rest, Hidden: first, Move: 9}}, 1, CopyMoving},
		"a shard the map lacks":   {6, shards{1: {Served: rest}, 2: {Move: 9}, 3: {Served: first, Move: 9}}, 3, CopyServed},
		"the owner is lost":       {6, shards{1: {Served: rest, Hidden: first, Move: 5}}, 1, CopyOutdated},
		"the owner is too old":    {6, shards{1: {Served: rest, Move: 5}, 2: {Unborn: true}}, 2, CopyNone},
		"given to a lost shard":   {0, shards{1: {Served: rest}, 2: {Move: 9}}, 2, CopyNone},
		"before its first leader": {0, shards{1: {Served: rest}, 2: {Unborn: true}}, 2, CopyServed},
	} {
		on := func(id shard.ReplicaID) []shard.Replica { return []shard.Replica{{ID: id, Node: "n", Voter: true}} }
		m, err := shard.NewMap(7, []shard.Node{{ID: "n"}}, []shard.Shard{
			{ID: 1, Ranges: []shard.Range{{From: 1, To: shard.SlotCount}}, Replicas: on(1), Preferred: "n"},
			{ID: 2, Ranges: []shard.Range{{From: 0, To: 1}}, Replicas: on(2), Preferred: "n", SlotsEpoch: test.slotsEpoch}})
		if err != nil {
			t.Fatal(err)
		}
		want := []RecoveredSlots{{0, 1, test.owner, 2, test.copy}, {1, shard.SlotCount, 1, 1, CopyServed}}
		if got := assignSlots(m, test.held); !slices.Equal(got, want) {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}
