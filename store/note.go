package store

import "bytes"

// KeepHistory makes the store note every change from now on in h, whose earlier contents are dropped: h goes on behind
// the store's version. They are seen once h publishes them. Writer only.
func (s *Store) KeepHistory(h *History) {
	h.Reset(behindVersion(s.version))
	s.history = h
	h.store.Store(s)
}

// The functions below stage changes at the next version. They come before the write, which frees the previous value.

// noteWrite stages the write of a composed record, as the change with an index. current is nil for a new key.
func (s *Store) noteWrite(next, current *record, index uint32, byTx bool) {
	var c Change // not a literal: see applyWrite
	c.Kind, c.Position, c.Time = ChangeSet, Position{s.version + 1, index}, s.time
	c.Key, c.Value, c.ExpiresAt = next.key, next.value, max(next.expiresAt, 0)
	c.Lease, c.Typed, c.ByTx = next.lease, next.typed, byTx
	if next.typed {
		c.Type = next.head().Type
	}
	c.precededBy(current)
	s.history.stage(&c, len(c.Previous) > 0 && !next.typed && !current.typed && bytes.Equal(current.lease, next.lease))
}

// noteKeys stages all changes of a batch or a Tx, whose keys are composed: the items in due, the expiry of keys that
// are written anew, the notes, and the keys.
func (tx *Tx) noteKeys(changed []*txKey, byTx bool) {
	s, notes := tx.store, tx.notes
	s.noteDue(ChangeExpire, false)
	done := len(s.due)
	for _, k := range changed {
		if k.over && s.noteOverwritten(&k.held, done) {
			done++
		}
	}
	done = tx.noteCopies(changed, done)
	all := done + len(notes) + len(changed)
	for i := range notes {
		note := &notes[i]
		note.Position, note.Time = Position{s.version + 1, indexOf(done+i, all)}, s.time
		s.history.stage(note, false)
	}
	for i, k := range changed {
		index := indexOf(done+len(notes)+i, all)
		switch {
		case !k.exists:
			c := s.removal(ChangeDelete, &k.held, index)
			c.ByTx = byTx
			s.history.stage(&c, false)
		case k.live():
			s.noteWrite(&k.now, &k.held, index, byTx)
		default:
			s.noteWrite(&k.now, nil, index, byTx)
		}
	}
	if len(changed) == 0 {
		s.history.pass(behindVersion(s.version + 1))
	}
}

// overwrittenLevel is the format level from which noteOverwritten takes a position.
const overwrittenLevel = 5

// noteOverwritten stages the expiry of an item that is written anew before it was reaped, after so many other changes
// of its version. It reports whether that is a change.
func (s *Store) noteOverwritten(expired *record, others int) bool {
	if s.Level() < overwrittenLevel || isInternal(expired.key) {
		return false
	}
	s.history.stage(&Change{Kind: ChangeExpire, Overwritten: true, Position: Position{s.version + 1, uint32(others)},
		Time: s.time, Key: expired.key}, false)
	return true
}

// indexOf is the Position.Index of the i-th of a version's changes.
func indexOf(i, changes int) uint32 {
	if i == changes-1 {
		return LastIndex
	}
	return uint32(i)
}

func (s *Store) removal(kind ChangeKind, r *record, index uint32) Change {
	c := Change{Kind: kind, Position: Position{s.version + 1, index}, Time: s.time, Key: r.key}
	c.precededBy(r)
	return c
}

// noteGone stages the removal of an item, as the change with an index.
func (s *Store) noteGone(kind ChangeKind, r *record, index uint32) {
	c := s.removal(kind, r, index)
	s.history.stage(&c, false)
}

// noteDue stages the removal of the items in due, which is all of the next version or goes before its last change.
func (s *Store) noteDue(kind ChangeKind, all bool) {
	for i, ref := range s.due {
		changes := len(s.due)
		if !all {
			changes++
		}
		r := s.items.record(ref)
		s.noteGone(kind, &r, indexOf(i, changes))
	}
}

func (c *Change) precededBy(r *record) {
	if r == nil {
		return
	}
	c.Existed, c.PreviousVersion, c.PreviousTyped = true, r.version, r.typed
	if h := r.head(); !r.typed && !isInternal(r.key) || h.IsString() || r.isStringPage() {
		c.Previous = r.value
	}
}
