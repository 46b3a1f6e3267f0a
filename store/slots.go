package store

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// A slot is in one of three states:
//
//	            ──────────── Own ────────────►
//	not held    ── Hide ──►  hidden  ─Reveal─►  owned
//	            ◄─ Disown ─          ◄─ Hide ─
//	            ◄────────── Disown ───────────
//
// Only owned slots are served. A hidden slot is part of the store's state (views, audits, Stats, SlotStats and Export
// cover it), but reads, writes, scans, reaping and eviction treat it as not held. Import alone changes its keys.

// served returns the table of an owned slot, or nil. It reads a bitmap that stays in the cache, and no table state.
func (s *Store) served(slot uint16) *table {
	if !s.owned.has(slot) {
		return nil
	}
	return &s.tables[slot/slotsPerPage][slot%slotsPerPage]
}

// Own makes the store the owner of those slots that it does not hold yet; they are empty. A hidden slot stays hidden.
// A slot past SlotCount panics. Writer only.
func (s *Store) Own(slots ...uint16) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slot := range slots {
		if s.addTableLocked(slot) {
			s.owned.add(slot)
		}
	}
}

// addTableLocked gives a slot an empty table unless it has one, and reports whether it did.
func (s *Store) addTableLocked(slot uint16) bool {
	if slot >= SlotCount {
		panic(fmt.Sprintf("store: slot %d, want 0..%d", slot, SlotCount-1))
	}
	if s.tables.of(slot) != nil {
		return false
	}
	s.tables.add(slot)
	return true
}

// Hide stops serving slots, all at one moment, and keeps their keys. A slot that was not held becomes an empty hidden
// one. It takes O(1) per slot. A slot past SlotCount panics. Writer only.
func (s *Store) Hide(slots ...uint16) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slot := range slots {
		if s.hidden.has(slot) {
			continue
		}
		s.addTableLocked(slot)
		t := s.tables.of(slot)
		s.unscheduleLocked(t, slot)
		s.owned.remove(slot)
		s.hidden.add(slot)
		s.hiddenStats = s.hiddenStats.plus(t.stats)
	}
}

// Reveal serves hidden slots, all at one moment; other slots are ignored. After an import the caller first makes sure
// that it is complete, by its checksum. It takes O(1) per slot. Writer only.
func (s *Store) Reveal(slots ...uint16) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removedBefore = s.version
	for _, slot := range slots {
		if !s.hidden.has(slot) {
			continue
		}
		t := s.tables.of(slot)
		s.hiddenStats = s.hiddenStats.minus(t.stats)
		s.hidden.remove(slot)
		s.owned.add(slot)
		s.scheduleLocked(t, slot)
	}
}

// disownSlice is how many keys Disown removes while it holds the lock.
const disownSlice = 64

// Disown drops an owned or hidden slot with all its keys; the version counter stays. Open views keep what they saw,
// those of ranges within their bound. An Export of the slot ends. It takes O(keys of the slot), and lets readers in
// between slices; for them the slot is gone from the start. Writer only.
func (s *Store) Disown(slot uint16) {
	t := s.tables.of(slot)
	if t == nil {
		return
	}
	s.Hide(slot)
	refs := make([]arena.Ref, 0, t.keys.Count())
	s.eachRef(t, func(ref arena.Ref) { refs = append(refs, ref) })
	s.mu.Lock()
	s.endExportsLocked(slot)
	s.mu.Unlock()
	s.removeHidden(refs)
	s.mu.Lock()
	s.endExportsLocked(slot) // one that began meanwhile
	s.tables.remove(slot)
	s.hidden.remove(slot)
	for _, v := range s.ranges {
		v.dropped.add(slot)
	}
	s.mu.Unlock()
	s.compactAfter(len(refs))
}

// Shed removes the first keys with a prefix from hidden slots, at most limit, and returns how many. It makes a slot
// small enough for Disown, alike on every replica. Writer only.
func (s *Store) Shed(prefix []byte, limit int) int {
	var refs []arena.Ref
	s.byKey.Ascend(prefix, func(some []arena.Ref) bool {
		for _, ref := range some {
			r := decodeItem(s.items.cells.Bytes(ref))
			if len(refs) == limit || !bytes.HasPrefix(r.key, prefix) || !s.hidden.has(r.slot) {
				return false
			}
			refs = append(refs, ref)
		}
		return true
	})
	s.removeHidden(refs)
	s.compactAfter(len(refs))
	return len(refs)
}

// ShedOrdinary is Shed for the keys of database 0 in a hidden slot, which need have no common prefix. It removes the
// first in the hash order, about limit.
func (s *Store) ShedOrdinary(slot uint16, limit int) int {
	var refs []arena.Ref
	for at := (Cursor{Slot: slot}); s.hidden.has(slot) && at.Hash < CursorHashes && len(refs) < limit; {
		w := s.windowLocked(at, limit-len(refs))
		for _, k := range w.keys {
			refs = append(refs, k.ref)
		}
		at.Hash = w.end
	}
	s.removeHidden(refs)
	s.compactAfter(len(refs))
	return len(refs)
}

// removeHidden takes items of hidden slots out, and lets readers in between slices.
func (s *Store) removeHidden(refs []arena.Ref) {
	for some := range slices.Chunk(refs, disownSlice) {
		s.mu.Lock()
		before := s.stats
		s.items.Prefetch(some)
		for _, ref := range some {
			r := s.items.record(ref)
			s.removeLocked(s.tables.of(r.slot), s.index.Hash(r.key), &r)
		}
		s.hiddenStats = s.hiddenStats.minus(before).plus(s.stats)
		s.mu.Unlock()
	}
}

// eachRef calls fn once for each item of a table, which fn must not change. Writer only.
func (s *Store) eachRef(t *table, fn func(arena.Ref)) {
	s.index.Refs(&t.keys, 0, t.keys.Count()+1, fn)
}

// Owns reports whether the store serves slot.
func (s *Store) Owns(slot uint16) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.owned.has(slot)
}

// OwnedSlots returns the slots that are served, in ascending order.
func (s *Store) OwnedSlots() []uint16 {
	s.mu.RLock()
	owned := s.owned
	s.mu.RUnlock()
	return owned.list()
}

// HiddenSlots returns the hidden slots in ascending order.
func (s *Store) HiddenSlots() []uint16 {
	s.mu.RLock()
	hidden := s.hidden
	s.mu.RUnlock()
	return hidden.list()
}

// HiddenStats returns the hidden slots' part of Stats.
func (s *Store) HiddenStats() Stats {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.hiddenStats
}
