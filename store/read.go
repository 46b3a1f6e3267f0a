package store

import "github.com/ostraka-db/ostraka/store/internal/arena"

// Meta is what is known of a key besides its value.
type Meta struct {
	Version    Version
	ExpiresAt  Time // by itself or with its lease; 0: does not expire
	ValueBytes int  // length of the value
	// Lease is the key that it is attached to; empty: none.
	Lease string

	// Typed means that the value is a Head. The other fields repeat what that says.
	Typed     bool
	Type      Type
	Length    int64
	PageBytes int64
	// Paged is set for a paged string. AppendString reads its value, for a caller that accepts its length.
	Paged *PagedString
}

// StringBytes is the length of a plain or paged string, and 0 for a collection.
func (m *Meta) StringBytes() int {
	switch {
	case m.Paged != nil:
		return m.Paged.Length
	case m.Typed:
		return 0
	}
	return m.ValueBytes
}

// Presence tells a key that is missing from one that is only expired.
type Presence uint8

const (
	Absent  Presence = iota // no such key, or it has been reaped
	Present                 // not expired by the store's time
	Expired                 // expired by the store's time and not yet reaped; reads as missing
)

// Get appends the value of a key to dst and returns it. ok is false where the key is missing, expired or its slot not
// owned; then dst comes back as it was. Use Lookup to tell these apart.
func (s *Store) Get(slot uint16, key, dst []byte) (value []byte, m Meta, ok bool) {
	value, m, status := s.Lookup(slot, key, dst)
	if m.Paged != nil {
		value, err := s.AppendString(dst, m.Paged)
		return value, m, err == nil
	}
	return value, m, status == StatusOK
}

// Lookup appends the value of a key to dst and returns it with StatusOK. With StatusNotFound (missing or expired),
// StatusWrongType and StatusNotOwned, dst comes back as it was. Key and ownership are read at the same moment, so a key whose slot is just
// arriving or leaving is never reported as missing. Nothing is allocated where dst has room, but a lease's name.
// Of a paged string nothing is appended: see Meta.Paged.
func (s *Store) Lookup(slot uint16, key, dst []byte) (value []byte, m Meta, status Status) {
	hash := s.index.Hash(key)
	s.mu.RLock()
	t := s.served(slot)
	if t == nil {
		s.mu.RUnlock()
		return dst, Meta{}, StatusNotOwned
	}
	if s.countRead() {
		s.noteReadLocked(t, slot, hash, key)
	}
	var r record
	if s.lookUpLocked(t, hash, key, &r) != Present {
		s.mu.RUnlock()
		return dst, Meta{}, StatusNotFound
	}
	s.recency.noteRead(hash)
	if m = r.meta(); r.typed {
		s.mu.RUnlock()
		if m.Paged != nil {
			return dst, m, StatusOK
		}
		return dst, m, StatusWrongType
	}
	if r.large != 0 { // never modified, so it is copied while others go on
		s.mu.RUnlock()
		return append(dst, r.value...), m, StatusOK
	}
	value = append(dst, r.value...)
	s.mu.RUnlock()
	return value, m, StatusOK
}

// lookUpLocked fills in the item of a key, valid while the lock is held, unless it is absent. It has the expiry time that readers are to see.
func (s *Store) lookUpLocked(t *table, hash uint64, key []byte, r *record) Presence {
	if !s.findLocked(t, hash, key, r) {
		return Absent
	}
	if r.expiresAt = s.endOfLocked(r); s.expiredLocked(r.slot, r.expiresAt) {
		return Expired
	}
	return Present
}

// findLocked fills in the item that a table holds of a key, if there is one. The writer needs no lock for it.
func (s *Store) findLocked(t *table, hash uint64, key []byte, r *record) bool {
	ref := s.index.Find(&t.keys, hash, key)
	if ref == 0 {
		return false
	}
	s.items.read(ref, r)
	return true
}

// Peek is Get without the value.
func (s *Store) Peek(slot uint16, key []byte) (Meta, bool) {
	m, status := s.LookupMeta(slot, key)
	return m, status == StatusOK
}

// LookupMeta is Lookup without the value.
func (s *Store) LookupMeta(slot uint16, key []byte) (Meta, Status) {
	hash := s.index.Hash(key)
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := s.served(slot)
	if t == nil {
		return Meta{}, StatusNotOwned
	}
	if s.countRead() {
		s.noteReadLocked(t, slot, hash, key)
	}
	var r record
	if s.lookUpLocked(t, hash, key, &r) != Present {
		return Meta{}, StatusNotFound
	}
	return r.meta(), StatusOK
}

// Inspect is Peek that also shows a key which has expired and is still held. A Present key whose ExpiresAt
// lies behind the caller's own time is about to expire, but has not: another replica, or this one after a change
// of leader, would still serve it. The caller commits a time at or past ExpiresAt before it reports the key as gone.
func (s *Store) Inspect(slot uint16, key []byte) (Meta, Presence) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := s.served(slot)
	if t == nil {
		return Meta{}, Absent
	}
	var r record
	presence := s.lookUpLocked(t, s.index.Hash(key), key, &r)
	if presence == Absent {
		return Meta{}, Absent
	}
	return r.meta(), presence
}

// DueKeysMax bounds the count that Due takes.
const DueKeysMax = 1024

// Due returns the slot that holds the earliest expiry time, if that is at most t, and how many of its keys
// have one at most t, counted up to DueKeysMax. t may be ahead of the store's time.
func (s *Store) Due(t Time) (slot uint16, keys int, ok bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	first, ok := s.schedule.Min()
	if !ok || first.at > t {
		return 0, 0, false
	}
	s.dueLocked(first.slot, nil, t, DueKeysMax, func(arena.Ref) { keys++ })
	return first.slot, keys, true
}

// DueSlots returns at most limit of the slots that hold an expiry time of at most t, those with the earliest first.
func (s *Store) DueSlots(t Time, limit int) (slots []uint16) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.schedule.Ascend(slotDeadline{}, func(next slotDeadline) bool {
		if next.at > t || len(slots) == limit {
			return false
		}
		slots = append(slots, next.slot)
		return true
	})
	return slots
}

// NextExpiry returns the earliest expiry time in the store, of keys already expired too; ok is false if no key has one.
func (s *Store) NextExpiry() (t Time, ok bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	first, ok := s.schedule.Min()
	return first.at, ok
}
