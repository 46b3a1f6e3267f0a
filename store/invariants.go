package store

import "fmt"

// checkPutLocked panics unless an item that was just put is what all indexes find, and reads as it was written. Builds with the race detector or
// the tag "invariants" do this at each write and move, whatever test or process they are. What takes a look at everything is the tests' CheckInvariants.
func (s *Store) checkPutLocked(t *table, hash uint64, put *record, checksum uint64) {
	var r record
	switch {
	case !s.findLocked(t, hash, put.key, &r) || r.ref != put.ref || !s.items.cells.InUse(r.ref):
		panic(fmt.Sprintf("store: key %q was put at %#x, its table has %#x", put.key, put.ref, r.ref))
	case r.slot != put.slot || r.checksum() != checksum:
		panic(fmt.Sprintf("store: key %q does not read as it was written", put.key))
	case s.byKey.Find(r.key) != r.ref || r.expiresAt != 0 && s.deadlines.Find(s.items.dueKey(r.ref)) != r.ref:
		panic(fmt.Sprintf("store: key %q is not in the order of keys, or of expiry", put.key))
	}
	s.checkCountsLocked(t)
}

// checkCountsLocked panics unless indexes hold as many items as the figures say.
func (s *Store) checkCountsLocked(t *table) {
	held := [...]int64{int64(t.keys.Count()), int64(s.byKey.Count()), int64(s.deadlines.Count())}
	if want := [...]int64{t.stats.Keys, s.stats.Keys, s.stats.Expiring}; held != want {
		panic(fmt.Sprintf("store: a table, the order of keys and that of expiry hold %v items, want %v", held, want))
	}
}
