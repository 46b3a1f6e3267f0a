package shard

import (
	"fmt"
	"slices"
)

// WithMoved is the map at the next epoch in which slots have moved. fromVersion and toVersion become the SlotsVersion
// of the two shards. Errors: ErrInvalidMap, unless both shards exist and the source owns all the slots.
func (m *Map) WithMoved(move SlotMove, fromVersion, toVersion uint64) (*Map, error) {
	if _, known := m.Shard(move.To); !known || move.From == move.To {
		return nil, invalid("shard %d: can't receive slots of shard %d", move.To, move.From)
	}
	owner := m.owner.ofSlot
	for _, r := range move.Ranges {
		if !r.valid() {
			return nil, invalid("range [%d, %d)", r.From, r.To)
		}
		for slot := r.From; slot < r.To; slot++ {
			if owner[slot] != move.From {
				return nil, invalid("slot %d: belongs to shard %d, not %d", slot, owner[slot], move.From)
			}
			owner[slot] = move.To
		}
	}
	shards := slices.Clone(m.shards)
	for i := range shards {
		s := &shards[i]
		switch s.ID {
		case move.From:
			s.SlotsVersion = fromVersion
		case move.To:
			s.SlotsVersion = toVersion
		default:
			continue
		}
		s.SlotsEpoch, s.Ranges = m.epoch+1, nil
		for slot, id := range owner {
			if id == s.ID {
				s.Ranges = append(s.Ranges, Range{From: uint16(slot), To: uint16(slot) + 1})
			}
		}
		s.Ranges = coalesce(s.Ranges)
	}
	return NewMap(m.epoch+1, m.nodes, shards)
}

// HasShardsSince reports whether the map has a shard that the map of an earlier epoch lacks.
func (m *Map) HasShardsSince(epoch Epoch) bool {
	return slices.ContainsFunc(m.shards, func(s Shard) bool { return s.CreatedEpoch > epoch })
}

// CheckRanges returns nil if ranges are in order, disjoint, within the slots, and none is empty.
func CheckRanges(ranges []Range) error {
	end := uint16(0)
	for _, r := range ranges {
		if r.From < end || r.From >= r.To || r.To > SlotCount {
			return fmt.Errorf("slots [%d, %d) are empty, out of range or out of order", r.From, r.To)
		}
		end = r.To
	}
	return nil
}

// SlotsIn lists the slots of ranges, in their order.
func SlotsIn(ranges []Range) []uint16 {
	slots := make([]uint16, 0, countSlots(ranges))
	for _, r := range ranges {
		for slot := r.From; slot < r.To; slot++ {
			slots = append(slots, slot)
		}
	}
	return slots
}
