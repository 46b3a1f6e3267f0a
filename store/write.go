package store

import (
	"fmt"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// write puts a composed item of the next version in place. held is the item that the table has of the key, with no ref
// if there is none; it may be an expired one that nobody reaped yet.
func (s *Store) write(t *table, hash uint64, held, next *record, item []byte) {
	checksum, heldChecksum := next.checksum(), held.checksumOrZero()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version = next.version
	s.noteWriteLocked(t, next.slot, hash, next.key)
	s.replaceLocked(t, hash, held, next, item, heldChecksum, checksum)
	s.compactLocked()
}

// replaceLocked puts a composed item in held's place and keeps the figures up.
func (s *Store) replaceLocked(t *table, hash uint64, held, next *record, item []byte, heldChecksum, checksum uint64) {
	if held.ref != 0 {
		if len(s.ranges) > 0 {
			s.keepForRangesLocked(held)
		}
		if held.typed {
			s.noteOrphanLocked(held, next)
		}
		t.stats.subtract(held, heldChecksum)
		s.stats.subtract(held, heldChecksum)
		if next.size() < held.size() {
			s.largest.withdraw(held)
		}
	}
	t.stats.add(next, checksum)
	s.stats.add(next, checksum)
	if len(s.exports) > 0 {
		s.noteDirtyLocked(next.slot, next.key, next.bytes())
	}
	s.largest.offerItem(next)
	s.putLocked(t, hash, held, next, item)
	if arena.Invariants {
		s.checkPutLocked(t, hash, next, checksum)
	}
}

// compose is appendItem in the store's scratch memory.
func (s *Store) compose(held, next *record, tail []byte) []byte {
	s.scratch = appendItem(s.scratch[:0], held, next, tail)
	return s.scratch
}

// appendItem appends the item of next, whose value is followed by tail. It makes next.value the whole value: a part of
// the item, or if it is large a slice of its own, whose number putLocked fills in.
func appendItem(b []byte, held, next *record, tail []byte) []byte {
	head := next.value
	length := len(head) + len(tail)
	flags := next.flags(length)
	b = append(next.appendHeader(b, flags, length), next.key...)
	if flags&flagLarge == 0 {
		at := len(b)
		b = next.appendLease(append(append(b, head...), tail...))
		next.value = b[at : at+length]
		return b
	}
	untouched := held.large != 0 && len(tail) == 0 && len(head) == len(held.value) && &head[0] == &held.value[0]
	if !untouched {
		next.value = make([]byte, length)
		copy(next.value[copy(next.value, head):], tail)
	}
	return next.appendLease(b)
}

// itemBytesAtMost bounds what appendItem appends for a record and a tail.
func (r *record) itemBytesAtMost(tailBytes int) int {
	size := headerBytesMax + r.bytes() + leaseLengthBytes
	if r.flags(len(r.value)+tailBytes)&flagLarge != 0 {
		return size - len(r.value)
	}
	return size + tailBytes
}

// putLocked inserts an item or replaces held.
func (s *Store) putLocked(t *table, hash uint64, held, next *record, item []byte) {
	if item[0]&flagLarge != 0 {
		next.large = s.items.keepLarge(next.value)
		setLarge(item, next.large)
	}
	if held.ref == 0 {
		next.ref = s.allocLocked(len(item))
		copy(s.items.cells.Bytes(next.ref), item)
		must(s.index.Insert(&t.keys, hash, next.ref))
		must(s.byKey.Insert(next.key, next.ref))
		s.addDeadlineLocked(t, next)
		t.counts.add(next.key, 1)
		s.addByHashLocked(t, next)
		return
	}
	cell := s.items.cells.Bytes(held.ref)
	if s.items.cells.Sizes().Fit(len(item)) == len(cell) && !s.readingLocked(held.slot) {
		next.ref = held.ref
		if next.expiresAt != held.expiresAt {
			s.removeDeadlineLocked(t, held)
		}
		if aside := s.setAsideLocked(held, cell); !aside && held.large != 0 {
			s.items.dropLarge(held.large)
		}
		expiresAt := held.expiresAt
		copy(cell, item)
		if next.expiresAt != expiresAt {
			s.addDeadlineLocked(t, next)
		}
		return
	}
	next.ref = s.allocLocked(len(item))
	copy(s.items.cells.Bytes(next.ref), item)
	s.repointLocked(t, hash, held, next)
	s.supersedeLocked(held)
}

// setAsideLocked copies an item whose cell is to be written over, if a view needs it. So the item that all indexes name stays where it is, and a
// write takes hardly longer than without a view; changing the indexes instead doubled it.
func (s *Store) setAsideLocked(held *record, cell []byte) bool {
	if s.viewThatNeedsLocked(held, len(s.views)) == nil {
		return false
	}
	aside := *held
	aside.ref = s.allocLocked(len(cell))
	copy(s.items.cells.Bytes(aside.ref), cell)
	s.supersedeLocked(&aside)
	return true
}

// repointLocked makes next, which has a place, take held's in all indexes.
func (s *Store) repointLocked(t *table, hash uint64, held, next *record) {
	s.index.Replace(&t.keys, hash, held.key, next.ref)
	s.byKey.Replace(held.key, held.ref, next.ref)
	if t.indexesByHash(held.key) {
		s.byHash.Replace(held.hashOrderKey(), held.ref, next.ref)
	}
	switch {
	case next.expiresAt != held.expiresAt:
		s.removeDeadlineLocked(t, held)
		s.addDeadlineLocked(t, next)
	case next.expiresAt != 0:
		s.deadlines.Replace(s.items.dueKey(held.ref), held.ref, next.ref)
	}
}

// removeLocked takes an item out.
func (s *Store) removeLocked(t *table, hash uint64, r *record) {
	if len(s.ranges) > 0 {
		s.keepForRangesLocked(r)
	}
	if len(s.exports) > 0 {
		s.noteDirtyLocked(r.slot, r.key, len(r.key))
	}
	if r.typed {
		s.noteOrphanLocked(r, nil)
	}
	checksum := r.checksum()
	s.noteRemovedLocked(t, hash, r)
	t.counts.add(r.key, -1)
	t.stats.subtract(r, checksum)
	s.stats.subtract(r, checksum)
	s.largest.withdraw(r)
	s.index.Remove(&t.keys, hash, r.key)
	s.byKey.Remove(r.key, r.ref)
	s.removeByHashLocked(t, r)
	s.removeDeadlineLocked(t, r)
	s.supersedeLocked(r)
	if arena.Invariants {
		s.checkCountsLocked(t)
	}
}

// supersedeLocked ends an item that no index names any more: it is freed, unless a view still needs it.
func (s *Store) supersedeLocked(r *record) {
	if v := s.viewThatNeedsLocked(r, len(s.views)); v != nil {
		v.keepLocked(r)
		return
	}
	s.items.free(r.ref)
}

// allocLocked returns a cell. admitsGrowth keeps data and overhead well below what an arena can address, so only items kept for
// views can fill it: then views give way, and their readers are told.
func (s *Store) allocLocked(bytes int) arena.Ref {
	ref, err := s.items.cells.Alloc(bytes)
	if err != nil {
		s.breakViewsLocked()
		ref, err = s.items.cells.Alloc(bytes)
		must(err)
	}
	return ref
}

// must panics where an index or arena is full although Limits keep it from that.
func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("store: %v", err))
	}
}
