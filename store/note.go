package store

// KeepHistory makes the store note every change from now on in h, whose earlier contents are dropped: h goes on behind the store's
// version. They are seen once h publishes them. Writer only.
func (s *Store) KeepHistory(h *History) {
	h.Reset(behindVersion(s.version))
	s.history = h
}

// note stages a write that is about to be done, next.value followed by tail, as the change with an index at the next version. It comes
// before, since what is written may be part of what the write frees.
func (s *Store) note(next *record, tail []byte, current *record, index uint32) {
	var c Change // not a literal: see applyWrite
	c.Kind, c.Position, c.Time = ChangeSet, Position{s.version + 1, index}, s.time
	c.Key, c.Value, c.ExpiresAt = next.key, next.value, max(next.expiresAt, 0)
	c.Lease, c.Typed = next.lease, next.typed
	c.precededBy(current)
	s.history.stage(&c, tail)
}

// noteBatch stages what a batch is about to write and remove, after so many other changes of its version.
func (s *Store) noteBatch(changed []*batchKey, others int) {
	if len(changed) == 0 {
		s.history.pass(behindVersion(s.version + 1))
	}
	for i, k := range changed {
		index := indexOf(others+i, others+len(changed))
		var before *record
		if k.live() {
			before = &k.held
		}
		if k.exists {
			s.note(&k.now, k.tail, before, index)
		} else {
			s.noteGone(ChangeDelete, before, index)
		}
	}
}

// indexOf is the Position.Index of the i-th of a version's changes.
func indexOf(i, changes int) uint32 {
	if i == changes-1 {
		return LastIndex
	}
	return uint32(i)
}

// noteGone stages the removal of an item, as the change with an index at the next version.
func (s *Store) noteGone(kind ChangeKind, r *record, index uint32) {
	c := Change{Kind: kind, Position: Position{s.version + 1, index}, Time: s.time, Key: r.key}
	c.precededBy(r)
	s.history.stage(&c, nil)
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
	if !r.typed && !isInternal(r.key) {
		c.Previous = r.value
	}
}
