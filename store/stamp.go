package store

// Stamp tells whether a key has been written between two reads, even by different replicas: it has not if its stamps are
// equal. They may also differ for other reasons, so a Stamp must not show in a replicated result.
type Stamp struct {
	Exists bool
	// Version is that of the key if it exists. Otherwise it is at least that of every item which the key has had, and at
	// most the store's. So a key that is created and goes again leaves a higher one.
	Version Version
}

// Stamp returns the stamp of a key. The transaction must not have written.
func (tx *Tx) Stamp(slot uint16, key []byte) Stamp {
	if tx.view != nil {
		return tx.view.stamp(slot, key)
	}
	return tx.store.stampLocked(slot, key)
}

func (s *Store) stampLocked(slot uint16, key []byte) Stamp {
	t, hash := s.served(slot), s.index.Hash(key)
	var r record // zero if the key is absent
	if s.lookUpLocked(t, hash, key, &r) == Present {
		return Stamp{true, r.version}
	}
	removed := t.removed
	if s.removedByHash != nil {
		removed = min(removed, s.removedByHash[hash%removedBuckets])
	}
	return Stamp{false, max(r.version, removed, s.removedBefore)}
}

// removedBuckets keeps an absent key's stamp from changing with each removal in its slot, which may be a whole database.
const removedBuckets = 4096

func (s *Store) noteRemovedLocked(t *table, hash uint64, r *record) {
	if isInternal(r.key) || s.partial != nil { // nobody asks for their stamps
		return
	}
	if s.removedByHash == nil {
		s.removedByHash = new([removedBuckets]Version)
	}
	bucket := &s.removedByHash[hash%removedBuckets]
	t.removed, *bucket = max(t.removed, r.version), max(*bucket, r.version)
}

func (v *RangeView) stamp(slot uint16, key []byte) Stamp {
	if e, ok := v.get(slot, key); ok {
		return Stamp{true, e.Version}
	}
	s := v.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.owned.has(slot) {
		if now := s.stampLocked(slot, key); !now.Exists && now.Version <= v.version {
			return now
		}
	}
	return Stamp{false, v.version}
}
