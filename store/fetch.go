package store

import (
	"bytes"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// Fetcher reads items for the Source of a Scratch store. It leaves out what has expired, and passes a lease and the
// keys attached to it only together. It is for one goroutine, which may be any.
type Fetcher struct {
	store *Store
	emit  func(*Item)
	// Bytes is the size of the keys and values that were passed.
	Bytes int
	// leases are those that were passed with their keys.
	leases map[string]bool
}

// NewFetcher returns a Fetcher that calls emit for each item, under the store's lock. The item is valid only then.
func (s *Store) NewFetcher(emit func(*Item)) *Fetcher {
	return &Fetcher{store: s, emit: emit, leases: map[string]bool{}}
}

// Key passes a key, if it exists.
func (f *Fetcher) Key(slot uint16, key []byte) {
	s, hash := f.store, f.store.index.Hash(key)
	s.mu.RLock()
	defer s.mu.RUnlock()
	var r record
	if t := s.served(slot); t != nil && s.findLocked(t, hash, key, &r) {
		if !isInternal(key) {
			s.recency.noteRead(hash)
		}
		f.passLocked(&r)
	}
}

// Slot passes the users' keys of a slot, and stops early once Bytes is above bytesMax.
func (f *Fetcher) Slot(slot uint16, bytesMax int) {
	s := f.store
	for from, more := uint64(0), true; more && f.Bytes <= bytesMax; more = from != 0 {
		s.mu.RLock()
		if t := s.served(slot); t == nil {
			from = 0
		} else {
			from = s.index.Refs(&t.keys, from, 1, func(ref arena.Ref) {
				if r := s.items.record(ref); !isInternal(r.key) {
					f.passLocked(&r)
				}
			})
		}
		s.mu.RUnlock()
	}
}

// Window passes the next keys of a slot and database in the hash order, until Bytes has reached bytesMax.
// It returns the hash to go on from.
func (f *Fetcher) Window(from Cursor, bytesMax int) (end uint64) {
	s := f.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	if !s.owned.has(from.Slot) {
		return CursorHashes
	}
	w := s.windowLocked(from, ScanSliceKeys)
	for i, k := range w.keys {
		if i > 0 && f.Bytes >= bytesMax && k.hash != w.keys[i-1].hash {
			return k.hash
		}
		r := s.items.record(k.ref)
		f.passLocked(&r)
	}
	return w.end
}

// Range passes the keys in [from, to) until Bytes has reached bytesMax. An empty to means no end. It returns where the
// range goes on, or nil.
func (f *Fetcher) Range(from, to []byte, bytesMax int) (next []byte) {
	for {
		if from = f.slice(from, to, bytesMax); from == nil || f.Bytes >= bytesMax {
			return from
		}
	}
}

// slice is Range for as many keys as may be read while the writer waits. It takes at least one.
func (f *Fetcher) slice(from, to []byte, bytesMax int) (next []byte) {
	s, looked := f.store, 0
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.byKey.Ascend(from, func(refs []arena.Ref) bool {
		for _, ref := range refs {
			r := s.items.record(ref)
			if len(to) > 0 && bytes.Compare(r.key, to) >= 0 {
				return false
			}
			if looked == ScanSliceKeys || looked > 0 && f.Bytes >= bytesMax {
				next = bytes.Clone(r.key)
				return false
			}
			if looked++; s.owned.has(r.slot) {
				f.passLocked(&r)
			}
		}
		return true
	})
	return next
}

// Counts returns how many items a slot has.
func (f *Fetcher) Counts(slot uint16) KeyCounts {
	f.store.mu.RLock()
	defer f.store.mu.RUnlock()
	if t := f.store.served(slot); t != nil {
		return t.counts
	}
	return KeyCounts{}
}

func (f *Fetcher) passLocked(r *record) {
	s := f.store
	if s.expiredLocked(r.slot, s.endOfLocked(r)) {
		return
	}
	t := s.tables.of(r.slot)
	if t.attached == 0 {
		f.pass(r)
		return
	}
	if r.lease != nil {
		lease, ok := s.leaseLocked(t, r.lease)
		if !ok {
			return
		}
		r = &lease
	}
	if !f.leases[string(r.key)] {
		f.pass(r)
		s.eachAttached(t, r.slot, r.key, func(attached *record) bool {
			f.leases[string(r.key)] = true
			return f.pass(attached)
		})
	}
}

func (f *Fetcher) pass(r *record) bool {
	item := r.item()
	f.Bytes += r.bytes()
	f.emit(&item)
	return true
}
