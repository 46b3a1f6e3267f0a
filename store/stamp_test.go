package store

import "testing"

func TestStampsShowEveryWrite(t *testing.T) {
	const slot = 7
	s, key := New(MaxLimits()), []byte("k")
	s.Own(slot)
	write := func(do func(tx *Tx)) {
		tx := s.Begin()
		do(tx)
		tx.Commit()
	}
	put := func(key []byte, expiresAt Time) {
		write(func(tx *Tx) { must(tx.Put(key, Entry{Slot: slot, ExpiresAt: expiresAt})) })
	}
	remove := func() { write(func(tx *Tx) { tx.Delete(slot, key) }) }
	stamp := func() Stamp {
		tx := s.BeginRead()
		defer tx.Rollback()
		return tx.Stamp(slot, key)
	}
	seen := map[Stamp]bool{stamp(): true}
	for _, row := range []struct {
		name    string
		do      func()
		changes bool
	}{
		{"another key is written", func() { put([]byte("other"), 0) }, false},
		{"another key of the slot comes and goes", func() {
			other := []byte("gone")
			for s.index.Hash(other)%removedBuckets == s.index.Hash(key)%removedBuckets {
				other = append(other, '+')
			}
			put(other, 0)
			write(func(tx *Tx) { tx.Delete(slot, other) })
		}, false},
		{"it comes and goes", func() { put(key, 0); remove() }, true},
		{"it comes and expires", func() { put(key, 10); s.SetTime(10) }, true},
		{"it is reaped", func() { s.Reap(slot, 10, 100) }, false},
		{"it is created", func() { put(key, 0) }, true},
		{"it is overwritten", func() { put(key, 0) }, true},
		{"it is deleted", remove, true},
		{"it comes and goes before a snapshot", func() {
			put(key, 0)
			remove()
			b := NewBuilder(MaxLimits())
			b.Own(slot)
			var err error
			s, err = b.Finish(s.Version(), 10)
			must(err)
		}, true},
	} {
		row.do()
		if got := stamp(); seen[got] == row.changes {
			t.Errorf("%s: the stamp is %+v after %v", row.name, got, seen)
		}
		seen[stamp()] = true
	}
}
