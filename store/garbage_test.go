package store

import "testing"

// A restore writes pages as they come, so sweeping must end whatever they hold.
func FuzzSweep(f *testing.F) {
	cycle := []byte{1, 0, 12, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0}
	f.Add((&Garbage{Bytes: -5, Roots: []uint32{1, 1, 2, GarbagePage}}).Append(nil), cycle)
	f.Add((&Garbage{Roots: []uint32{1}}).Append(nil), cycle[:9])
	f.Add([]byte{garbageMark, 0, 1}, []byte{})
	f.Fuzz(func(t *testing.T, garbage, page []byte) {
		s, id := New(MaxLimits()), make([]byte, PagesIDBytes)
		s.Own(0)
		s.SetTime(1)
		tx := s.Begin()
		must(tx.Put(AppendPageKey(nil, id, GarbagePage), Entry{Value: garbage}))
		must(tx.Put(AppendPageKey(nil, id, 1), Entry{Value: page}))
		tx.Commit()
		for range len(garbage) + len(page) {
			s.Reap(0, 1, 3)
		}
		if g, _ := s.garbageOf(0, id); len(g.Roots) > 0 || s.Stats().Expiring > 0 {
			t.Errorf("%v and %d triggers are left", g, s.Stats().Expiring)
		}
	})
}
