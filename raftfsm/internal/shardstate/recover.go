package shardstate

import (
	"cmp"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Holdings are the slots of which a replica has a complete copy, for a recovery from replicas of different ages.
type Holdings struct {
	// Served are the slots that it serves. Hidden are those of its latest move that are complete but not served.
	Served, Hidden []uint16
	// Unborn reports that it has neither taken its first slots nor taken part in a move.
	Unborn bool
	// Move is its latest move, and Phase how far that has come.
	Move  shard.Epoch
	Phase Phase
	// Version is its write counter.
	Version store.Version
}

// Holdings returns the slots of which the machine has a complete copy.
func (m *Machine) Holdings() *Holdings {
	s, move := m.Store(), m.Move()
	return &Holdings{Served: s.OwnedSlots(), Hidden: m.hiddenComplete(), Unborn: m.Unborn(), Move: move.ID,
		Phase: move.Phase, Version: s.Version()}
}

// hiddenComplete returns the hidden slots that have all their keys.
func (m *Machine) hiddenComplete() []uint16 {
	switch move, hidden := m.Move(), m.Store().HiddenSlots(); {
	case move.Phase != Fenced && move.Phase != Released && move.Phase != Ready:
		return nil
	case move.Shedding && len(hidden) > 0:
		return hidden[1:]
	default:
		return hidden
	}
}

// recency orders the copies that the two shards of one move have of its slots. An Abort can stand beside an Activate
// only if it was never committed.
var recency = [phases]int{Copying: 1, Ready: 2, Fenced: 3, Released: 3, Aborted: 4, Activated: 5}

// Newer reports whether h has the more recent copy of a slot that both have.
//
// The latest move decides, even if it concerns other slots. A shard takes part in one move at a time, and their IDs
// rise. So while a replica still has a slot, its latest move is at most the one that takes the slot away, and every
// later owner has taken part in that one or a later one.
func (h *Holdings) Newer(than *Holdings) bool {
	return cmp.Or(cmp.Compare(h.Move, than.Move), cmp.Compare(recency[h.Phase], recency[than.Phase])) > 0
}

// Settle makes the machine serve exactly the slots that a recovered map gives its shard, and ends its move. A slot of
// which it has no complete copy becomes empty. Settle is not logged: take a snapshot afterwards. It may be repeated.
func (m *Machine) Settle(described shard.Shard) {
	s, move := m.Store(), m.Move()
	var keep [store.SlotCount]bool
	slots := shard.SlotsIn(described.Ranges)
	complete := m.hiddenComplete()
	for _, slot := range slots {
		_, hidden := slices.BinarySearch(complete, slot)
		keep[slot] = s.Owns(slot) || hidden
	}
	m.unsettle()
	for slot := range uint16(store.SlotCount) {
		if !keep[slot] {
			s.Disown(slot)
		}
	}
	s.Reveal(slots...)
	s.Own(slots...)
	s.RaiseVersion(store.Version(described.SlotsVersion))
	m.publishMove(&MoveState{ID: described.SlotsEpoch, Phase: Aborted, Reason: "the cluster was recovered",
		Slots: SlotsState{Version: described.SlotsVersion, Move: described.SlotsEpoch, ArrivalTime: move.Slots.ArrivalTime}})
}
