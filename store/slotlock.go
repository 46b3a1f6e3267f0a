package store

// A transaction across shards locks the owned slots that it uses. The store only records that: its callers keep other
// writes away. Time stands still in a locked slot, so nothing there expires or is reaped, and the transaction may yet
// renew a key whose deadline passes meanwhile.

// unlockReapKeys is how many expired items UnlockSlots removes. A slot that is locked again at once has no other turn.
const unlockReapKeys = 256

// LockSlots locks those of the slots that are owned and not locked yet, and stops their time at at. Writer only.
func (s *Store) LockSlots(at Time, slots []uint16) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slot := range slots {
		if t := s.served(slot); t != nil && !s.locked.has(slot) {
			s.unscheduleLocked(t, slot)
			s.locked.add(slot)
			s.lockedSlots, t.lockedAt = append(s.lockedSlots, slot), at
		}
	}
	if len(s.ranges) > 0 && s.locked == s.owned {
		s.noteCutLocked()
	}
}

// UnlockSlots unlocks all slots, and reaps some of their expired keys. Writer only.
func (s *Store) UnlockSlots() {
	s.mu.Lock()
	slots := s.lockedSlots
	s.lockedSlots = s.lockedSlots[:0]
	for _, slot := range slots {
		s.locked.remove(slot)
		if t := s.served(slot); t != nil {
			s.scheduleLocked(t, slot)
		}
	}
	s.mu.Unlock()
	limit := unlockReapKeys
	for _, slot := range slots {
		if t := s.served(slot); t != nil && over(t.nextExpiry, s.time) {
			limit -= s.Reap(slot, s.time, limit)
		}
	}
}

// IsLocked reports whether a slot is locked. Writer only; others ask a Tx.
func (s *Store) IsLocked(slot uint16) bool { return len(s.lockedSlots) > 0 && s.locked.has(slot) }

// IsLocked reports whether a slot is locked.
func (tx *Tx) IsLocked(slot uint16) bool {
	if tx.view != nil {
		return tx.view.wasLocked(slot)
	}
	return tx.store.IsLocked(slot)
}

// expiredLocked reports whether an expiry time has passed in a slot. The writer needs no lock for it.
func (s *Store) expiredLocked(slot uint16, end Time) bool {
	return over(end, s.time) && (!s.IsLocked(slot) || over(end, s.tables.of(slot).lockedAt))
}
