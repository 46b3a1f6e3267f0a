package store_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/store"
)

// reserved is shard.ReservedPrefix.
var reserved = string(store.AppendPageKey(nil, nil, 0)[:16])

func txStore() *store.Store {
	s := store.New(store.MaxLimits())
	s.Own(0, 1, 2)
	s.SetTime(1000)
	return s
}

func mustPut(t *testing.T, tx *store.Tx, key []byte, e store.Entry) {
	t.Helper()
	if err := tx.Put(key, e); err != nil {
		t.Fatal(err)
	}
}

func checkStore(t *testing.T, s *store.Store) {
	t.Helper()
	if err := s.CheckInvariants(); err != nil {
		t.Fatal(err)
	}
}

// TestTransactionsAgainstAMap also replays the history, which must lead to the same contents.
func TestTransactionsAgainstAMap(t *testing.T) {
	s, history, random := txStore(), store.NewHistory(64<<20), rand.New(rand.NewPCG(1, 2))
	s.KeepHistory(history)
	committed := map[string]string{}
	for range 400 {
		tx, model, before := s.Begin(), maps.Clone(committed), s.Version()
		for range random.IntN(40) {
			n := random.IntN(60)
			key, slot := fmt.Appendf(nil, "k%02d", n), uint16(n%3)
			switch other := random.IntN(60); random.IntN(4) {
			case 0:
				tx.Delete(slot, key)
				delete(model, string(key))
			case 1: // a value that lies in the store, under a key that the commit may overwrite
				if e, ok := tx.Get(uint16(other%3), fmt.Appendf(nil, "k%02d", other)); ok {
					mustPut(t, tx, key, store.Entry{Slot: slot, Value: e.Value})
					model[string(key)] = string(e.Value)
				}
			default:
				value := strings.Repeat(string(rune('a'+other%26)), []int{3, 3, 300, 20_000}[random.IntN(4)])
				mustPut(t, tx, key, store.Entry{Slot: slot, Value: []byte(value)})
				model[string(key)] = value
			}
		}
		checkTx(t, tx, model)
		if random.IntN(4) == 0 {
			tx.Rollback()
		} else {
			tx.Commit()
			committed = model
		}
		if s.Version() > before+1 {
			t.Fatalf("one transaction took the version from %d to %d", before, s.Version())
		}
		tx = s.BeginRead()
		checkTx(t, tx, committed)
		tx.Rollback()
	}
	checkStore(t, s)
	history.Publish()
	changes, err := changesBehind(history, store.Position{}, 1<<20)
	replayed := map[string]string{}
	for _, c := range changes {
		if replayed[string(c.Key)] = string(c.Value); c.Kind == store.ChangeDelete {
			delete(replayed, string(c.Key))
		}
	}
	if err != nil || !maps.Equal(replayed, committed) {
		t.Errorf("the history leads to %d keys, the store has %d: %v", len(replayed), len(committed), err)
	}
}

func checkTx(t *testing.T, tx *store.Tx, model map[string]string) {
	t.Helper()
	var ordered []string
	tx.Ascend(nil, nil, func(key []byte, e store.Entry) bool {
		if ordered = append(ordered, string(key)); string(e.Value) != model[string(key)] {
			t.Fatalf("%s has %.20q, want %.20q", key, e.Value, model[string(key)])
		}
		return true
	})
	each, counted := 0, int64(0)
	for slot := range uint16(3) {
		tx.Each(slot, func([]byte, store.Entry) { each++ })
		counted += tx.Counts(slot).Ordinary
	}
	if want := slices.Sorted(maps.Keys(model)); !slices.Equal(ordered, want) || each != len(want) || int(counted) != each {
		t.Fatalf("in order %v, by slot %d, counted %d; want %v", ordered, each, counted, want)
	}
}

// putCollection writes a head with pages into slot 0, and returns the head's value.
func putCollection(t *testing.T, tx *store.Tx, key string, pages uint32, expiresAt store.Time) []byte {
	head := store.Head{Type: store.TypeList, Length: 1, Pages: store.Pages{ID: tx.NewPagesID(0, []byte("{ab}"))}}
	for n := range pages {
		mustPut(t, tx, store.AppendPageKey(nil, head.Pages.ID, n), store.Entry{Value: make([]byte, 500)})
		head.Pages.Bytes += 500
	}
	mustPut(t, tx, []byte(key), store.Entry{Value: head.Append(nil), Typed: true, ExpiresAt: expiresAt})
	return head.Append(nil)
}

func withCollection(t *testing.T, pages uint32, expiresAt store.Time) *store.Store {
	s := txStore()
	s.KeepHistory(store.NewHistory(1 << 20))
	tx := s.Begin()
	putCollection(t, tx, "c", pages, expiresAt)
	tx.Commit()
	return s
}

func TestPagesGoInSlicesAfterTheirHead(t *testing.T) {
	key := []byte("c")
	inTx := func(body func(*store.Tx)) func(*store.Store) {
		return func(s *store.Store) { tx := s.Begin(); body(tx); tx.Commit() }
	}
	for name, c := range map[string]struct {
		end  func(*store.Store)
		left int64
	}{
		"delete":    {func(s *store.Store) { s.Apply(0, &store.Op{Kind: store.OpDelete, Key: key}) }, 0},
		"set":       {func(s *store.Store) { s.Apply(0, &store.Op{Kind: store.OpSet, Key: key}) }, 0},
		"batch":     {func(s *store.Store) { s.Apply(0, batch(setTo("c", "v"))) }, 0},
		"expiry":    {func(s *store.Store) { s.SetTime(5000) }, 0},
		"touch":     {func(s *store.Store) { s.Apply(0, &store.Op{Kind: store.OpTouch, Key: key}) }, 100},
		"tx delete": {inTx(func(tx *store.Tx) { tx.Delete(0, key) }), 0},
		"tx replace twice": {inTx(func(tx *store.Tx) {
			putCollection(t, tx, "c", 30, 0)
			putCollection(t, tx, "c", 7, 0)
		}), 7},
		"tx rename": {inTx(func(tx *store.Tx) {
			e, _ := tx.Get(0, key)
			mustPut(t, tx, []byte("d"), e)
			tx.Delete(0, key)
		}), 100},
		"set after expiry": {func(s *store.Store) { s.SetTime(5000); s.Apply(0, &store.Op{Kind: store.OpSet, Key: key}) }, 0},
	} {
		s := withCollection(t, 100, 5000)
		c.end(s)
		if s.InternalKeys() < 100 {
			t.Errorf("%s: pages were freed at once", name)
		}
		for _, _, due := s.Due(s.Time()); due; _, _, due = s.Due(s.Time()) {
			if n := s.Reap(0, s.Time(), 10); n == 0 || n > 11 {
				t.Fatalf("%s: a slice of %d", name, n)
			}
		}
		if checkStore(t, s); s.InternalKeys() != c.left {
			t.Errorf("%s: %d internal items are left, want %d", name, s.InternalKeys(), c.left)
		}
	}
}

func TestCollectionsAreNoStrings(t *testing.T) {
	s, key := withCollection(t, 3, 0), []byte("c")
	for _, op := range []store.Op{{Kind: store.OpIncrement}, {Kind: store.OpAppend}, {Kind: store.OpCompareAndSet},
		{Kind: store.OpSet, ReturnPrevious: true}, *batch(store.Op{Kind: store.OpGet, Key: key})} {
		op.Key = key
		if r := s.Apply(0, &op); r.Status != store.StatusWrongType || r.Previous != nil {
			t.Errorf("%v: %+v", op.Kind, r)
		}
	}
	s.Apply(0, &store.Op{Kind: store.OpExpire, Key: key, TTL: 50})
	restored := rebuild(t, s.Freeze(), store.MaxLimits())
	value, m, status := restored.Lookup(0, key, nil)
	if status != store.StatusWrongType || value != nil || m.Type != store.TypeList || restored.Stats() != s.Stats() {
		t.Errorf("after a snapshot: %q, %+v, %v", value, m, status)
	}
}

func TestScansSkipReservedKeys(t *testing.T) {
	s := withCollection(t, 600, 0)
	s.Apply(1, &store.Op{Kind: store.OpSet, Key: []byte("\xff\xff")})
	var keys []string
	add := func(key, _ []byte, _ store.Meta) bool { keys = append(keys, string(key)); return true }
	s.Scan(nil, nil, 0, 0, add)
	view, _ := s.FreezeRange(nil, nil)
	s.Apply(0, &store.Op{Kind: store.OpDelete, Key: []byte("c")})
	if _, err := view.Scan(0, add); err != nil || !slices.Equal(keys, []string{"c", "\xff\xff", "c", "\xff\xff"}) {
		t.Errorf("%q, %v", keys, err)
	}
	keys = nil
	if s.ScanAll([]byte(reserved), []byte("\xff\xff"), 0, 0, add); len(keys) != 601 {
		t.Errorf("ScanAll shows %d items, want the pages and their tombstone", len(keys))
	}
}

func TestEvictionFindsTheHeadOfPages(t *testing.T) {
	s := withCollection(t, 5000, 0)
	for range 100 {
		if victims := s.Coldest(64, 1); len(victims) > 0 {
			if v := victims[0]; string(v.Key) != "c" || v.Bytes < 5000*500 {
				t.Errorf("victim %q of %d bytes", v.Key, v.Bytes)
			}
			return
		}
	}
	t.Error("no victim")
}

func TestTransactionsKeepLeasesWhole(t *testing.T) {
	for name, end := range map[string]func(*store.Store, *store.Tx){
		"deleted": func(_ *store.Store, tx *store.Tx) {
			mustPut(t, tx, []byte("a"), store.Entry{Value: []byte("kept"), ExpiresAt: store.KeepExpiry})
			tx.Delete(0, []byte("lease"))
		},
		"expired and written anew": func(s *store.Store, tx *store.Tx) {
			s.SetTime(9000)
			mustPut(t, tx, []byte("lease"), store.Entry{})
		},
	} {
		s := txStore()
		s.KeepHistory(store.NewHistory(1 << 20))
		s.Apply(0, &store.Op{Kind: store.OpSet, Key: []byte("lease"), TTL: 1000})
		for _, key := range []string{"a", "b", "detached"} {
			s.Apply(0, &store.Op{Kind: store.OpAttach, Key: []byte(key), Lease: []byte("lease")})
		}
		tx := s.Begin()
		mustPut(t, tx, []byte("detached"), store.Entry{Value: []byte("own")})
		end(s, tx)
		tx.Commit()
		checkStore(t, s)
		_, a := s.Peek(0, []byte("a"))
		_, b := s.Peek(0, []byte("b"))
		if value, _, _ := s.Get(0, []byte("detached"), nil); a || b || string(value) != "own" {
			t.Errorf("%s: a %v, b %v, detached %q", name, a, b, value)
		}
	}
}

func FuzzDecodeHead(f *testing.F) {
	f.Add((&store.Head{Type: store.TypeHash, Length: 300, Body: []byte("x")}).Append(nil))
	f.Add((&store.Head{Type: store.TypeSet, Pages: store.Pages{ID: make([]byte, 16), Next: 9, Bytes: 999}}).Append(nil))
	f.Fuzz(func(t *testing.T, value []byte) {
		h, _ := store.DecodeHead(value)
		if again, ok := store.DecodeHead(h.Append(nil)); !ok || !bytes.Equal(again.Append(nil), h.Append(nil)) {
			t.Fatalf("%+v became %+v", h, again)
		}
	})
}
