package recovery

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// The surviving map and the surviving shards are of different ages, so the map does not say where a slot's keys are.
// Each slot goes to the shard that has the most recent complete copy of it:
//
//	map       1 owns it                  older than the move
//	shard 1   released it in move 9      keeps a hidden copy until it drops it
//	shard 2   activated move 9           ◄── the owner; if it is lost, or is still importing, shard 1 is
//
// A slot of which no shard has a copy stays with the map's owner, and is empty.

// Which copy of some slots a recovery keeps.
const (
	// CopyServed is one that its shard served.
	CopyServed = "served"
	// CopyMoving is one that was set aside for a move, at its source or its target.
	CopyMoving = "moving"
	// CopyOutdated is one from before a move to a shard that has no surviving copy.
	CopyOutdated = "outdated"
	// CopyNone means that no shard has one.
	CopyNone = "none"
)

// RecoveredSlots are slots that a recovery does not simply leave with the shard that the surviving map names.
type RecoveredSlots struct {
	// From and To are the slots [From, To).
	From uint16 `json:"from"`
	To   uint16 `json:"to"`
	// Shard owns them from now on, and MapShard did by the surviving map.
	Shard    uint32 `json:"shard"`
	MapShard uint32 `json:"map_shard"`
	Copy     string `json:"copy"`
}

// assignSlots returns the owner of all slots, in runs. held has the shards that have a surviving replica.
func assignSlots(m *shard.Map, held map[shard.ID]*raftfsm.Holdings) (runs []RecoveredSlots) {
	type claim struct {
		shard shard.ID
		copy  string
	}
	best := make([]claim, shard.SlotCount)
	offer := func(slots []uint16, c claim) {
		for _, slot := range slots {
			if other := best[slot].shard; other == 0 || held[c.shard].Newer(held[other]) {
				best[slot] = c
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(held)) {
		offer(held[id].Served, claim{id, CopyServed})
		offer(held[id].Hidden, claim{id, CopyMoving})
		if s, _ := m.Shard(id); held[id].Unborn && s.SlotsEpoch == 0 { // it was about to take its first slots
			offer(shard.SlotsIn(s.Ranges), claim{id, CopyServed})
		}
	}
	for slot, c := range best {
		owner, _ := m.Shard(m.ShardOf(shard.Slot(slot)))
		switch {
		case c.shard == 0:
			c = claim{owner.ID, CopyNone}
		case c.shard != owner.ID && held[c.shard].Move < owner.SlotsEpoch:
			c.copy = CopyOutdated
		}
		run := RecoveredSlots{From: uint16(slot), To: uint16(slot + 1), Shard: uint32(c.shard),
			MapShard: uint32(owner.ID), Copy: c.copy}
		if last := len(runs) - 1; last >= 0 && runs[last].Shard == run.Shard && runs[last].MapShard == run.MapShard &&
			runs[last].Copy == run.Copy {
			runs[last].To = run.To
		} else {
			runs = append(runs, run)
		}
	}
	return runs
}

// lossError explains why a run of slots needs the operator's consent; nil if it does not.
func (s RecoveredSlots) lossError(owner *survey) error {
	switch {
	case owner.best == nil && (s.Copy == CopyNone || s.Copy == CopyOutdated):
		return fmt.Errorf("%w: no intact replica of shard %d was found %s; --empty-lost-shards starts it empty, "+
			"or from an older copy of its slots", ErrImpossible, s.MapShard, owner.report.Unusable)
	case s.Copy == CopyNone:
		return fmt.Errorf("%w: slots %v have moved, and no surviving replica has their keys; "+
			"--empty-lost-shards starts them empty", ErrImpossible, shard.Range{From: s.From, To: s.To})
	}
	return nil
}
