package store

import (
	"bytes"

	"github.com/ostraka-db/ostraka/store/internal/arena"
	"github.com/ostraka-db/ostraka/store/internal/prefetch"
)

// Apply carries out one op on a key of slot. A write steps the version counter by one and gives the key that
// version; a refused op and a lost condition change nothing. All keys of a batch are of the slot. Writer only.
func (s *Store) Apply(slot uint16, op *Op) (result Result) {
	s.ApplyInto(&result, slot, op)
	return result
}

// ApplyInto is Apply for who has a place for the result, which is zero. A structure that was just filled in field by field can't be copied
// until those writes have reached the cache, so nothing on this path returns one.
func (s *Store) ApplyInto(result *Result, slot uint16, op *Op) {
	if op.Kind.Has(Compound) {
		*result = s.applyBatch(slot, op.Batch)
		return
	}
	valueBytesMax := s.valueBytesMax(op)
	if result.Status = s.admit(op, valueBytesMax); result.Status != StatusOK {
		return
	}
	t := s.served(slot)
	if t == nil {
		result.Status = StatusNotOwned
		return
	}
	prefetch.Value(t.tableState) // where the write is counted, in the end
	hash := s.index.Hash(op.Key)
	var held record // it may have expired
	var current *record
	if s.findLocked(t, hash, op.Key, &held) && !over(s.endOfLocked(&held), s.time) {
		current = &held
	}
	seen := current
	if held.typed && op.readsValue() {
		tx := s.Begin()
		seen = tx.whole(current, valueBytesMax)
		tx.Rollback()
	}
	result.describe(op, seen)
	o := evaluate(op, seen, s.time, valueBytesMax, s.digits[:0])
	result.Status = o.status
	switch o.effect {
	case effectNone:
		return
	case effectWrite:
		result.Status = s.applyWrite(t, slot, hash, op, &o, &held, current)
	case effectRemove:
		result.Status = s.applyRemove(t, hash, op, current)
	case effectRestore:
		result.Status = s.applyRestore(t, slot, hash, op, &o, &held, current)
	}
	if result.Status == StatusOK {
		result.Version, result.Number = s.version, o.number
	}
	if len(s.orphans) > 0 {
		s.buryOrphans()
	}
}

func (s *Store) applyWrite(t *table, slot uint16, hash uint64, op *Op, o *outcome, held, current *record) Status {
	if status := s.admitsWrite(t, slot, op, o, held, current); status != StatusOK {
		return status
	}
	if current == nil && held.ref != 0 {
		if s.due = s.due[:0]; t.attached > 0 {
			s.endAttached(t, held)
		}
		if s.history != nil {
			s.noteOverwritten(held, len(s.due))
		}
	}
	var next record
	next.key, next.value, next.expiry, next.slot = op.Key, o.value, o.expiry, slot // a literal would be made aside, and copied
	next.typed = o.typed
	next.version = s.version + 1
	item := s.compose(held, &next, o.tail)
	if s.history != nil {
		s.noteWrite(&next, current, LastIndex, false)
	}
	s.write(t, hash, held, &next, item)
	return StatusOK
}

func (s *Store) applyRemove(t *table, hash uint64, op *Op, current *record) Status {
	if s.due = s.due[:0]; t.attached > 0 {
		s.due = s.attached(s.due, t, current.slot, op.Key)
	}
	if len(s.due) > 0 && op.Condition == CondAlone {
		return StatusConditionNotMet
	}
	if s.history != nil {
		s.noteDue(ChangeDelete, false)
		s.noteGone(ChangeDelete, current, LastIndex)
	}
	s.mu.Lock()
	s.version++
	s.noteWriteLocked(t, current.slot, hash, op.Key)
	s.removeDueLocked()
	s.removeLocked(t, hash, current)
	s.compactLocked()
	s.mu.Unlock()
	s.compactAfter(len(s.due))
	return StatusOK
}

// admitsWrite refuses what has no room: in the store, or with the key's lease.
func (s *Store) admitsWrite(t *table, slot uint16, op *Op, o *outcome, held, current *record) Status {
	size := len(op.Key) + len(o.value) + len(o.tail) + len(o.lease)
	keys, grows := int64(1), int64(size)
	if held.ref != 0 {
		keys, grows = 0, grows-int64(held.bytes())
	}
	if !s.limits.admit(s.stats, keys, grows) {
		return StatusFull
	}
	if o.lease == nil {
		return StatusOK
	}
	return s.admitsAttached(t, slot, op.Key, o.lease, size, current)
}

func (s *Store) valueBytesMax(op *Op) int {
	if op.ValueBytesMax > 0 {
		return min(op.ValueBytesMax, s.limits.ValueBytesMax)
	}
	return s.limits.ValueBytesMax
}

// admit refuses what is wrong whatever the key's state is.
func (s *Store) admit(op *Op, valueBytesMax int) Status {
	if op.Validate() != nil {
		return StatusInvalid
	}
	return s.fits(op, valueBytesMax)
}

// fits holds a valid op against the limits.
func (s *Store) fits(op *Op, valueBytesMax int) Status {
	switch {
	case len(op.Key) == 0:
		return StatusInvalid
	case len(op.Key) > s.limits.KeyBytesMax || len(op.Value) > valueBytesMax || len(op.Lease) > LeaseNameBytesMax:
		return StatusTooLarge
	}
	return StatusOK
}

// describe fills in the key's state before the op, which is also its state after an op that writes nothing.
func (r *Result) describe(op *Op, current *record) {
	if current == nil {
		return
	}
	r.Version, r.Existed, r.PreviousVersion = current.version, true, current.version
	if op.ReturnsValue() && !current.typed {
		r.HasPrevious, r.Previous = true, current.value
		if current.large == 0 { // large values are never modified
			r.Previous = bytes.Clone(current.value)
		}
	}
}

// Reap removes at most limit keys of slot whose expiry time is at most cutoff and at most the store's time,
// in order of (expiry time, key), and returns how many. What is attached to one of them goes before it, and counts, though with the last
// one it may be more than limit. It steps the version counter by one if there were any. Slot, cutoff and limit come from the log, so
// that all replicas remove the same. It holds readers up for O(limit). Writer only.
func (s *Store) Reap(slot uint16, cutoff Time, limit int) int {
	t := s.served(slot)
	if t == nil || limit <= 0 || s.IsLocked(slot) {
		return 0
	}
	s.due = s.due[:0]
	s.dueLocked(slot, nil, min(cutoff, s.time), limit, func(ref arena.Ref) { s.due = append(s.due, ref) })
	if len(s.due) == 0 {
		return 0
	}
	if t.counts.Internal > 0 {
		if swept := s.sweepDue(limit); swept > 0 {
			return swept
		}
		s.due = s.withPages(slot, s.due, limit)
	}
	if t.attached > 0 {
		s.due = s.withAttached(t, slot, s.due, limit)
	}
	if s.history != nil {
		s.noteDue(ChangeExpire, true)
	}
	s.mu.Lock()
	s.version++
	s.removeDueLocked()
	s.mu.Unlock()
	s.compactAfter(len(s.due))
	s.buryOrphans()
	return len(s.due)
}

// ReapEarliest is Reap of one slot after another, in the order of DueSlots, until limit keys are removed. Writer only.
func (s *Store) ReapEarliest(cutoff Time, limit int) (removed int) {
	for removed < limit {
		first, ok := s.schedule.Min()
		if !ok {
			break
		}
		n := s.Reap(first.slot, cutoff, limit-removed)
		if removed += n; n == 0 {
			break
		}
	}
	return removed
}

// removeDueLocked takes the items in due out.
func (s *Store) removeDueLocked() {
	for _, ref := range s.due {
		r := s.items.record(ref)
		s.removeLocked(s.tables.of(r.slot), s.index.Hash(r.key), &r)
	}
}
