package store_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ostraka-db/ostraka/store"
)

// importer imports what an export yields, and sums the deltas.
type importer struct {
	t        testing.TB
	into     *store.Store
	shift    store.Time
	checksum uint64
}

func (i *importer) put(slot uint16, item store.Item) {
	delta, err := i.into.Import(slot, item, i.shift)
	if err != nil {
		i.t.Fatalf("import of %q: %v", item.Key, err)
	}
	i.checksum += delta
}

func (i *importer) drain(e *store.Export) {
	if err := e.Next(math.MaxInt, i.put); err != nil {
		i.t.Fatal(err)
	}
}

// writeRandomly sets, deletes or attaches one of some thousand keys of testSlot. A few values are large.
func writeRandomly(s *store.Store, random *rand.Rand) {
	op := store.Op{Kind: store.OpSet, Key: fmt.Appendf(nil, "key%d", random.IntN(3000))}
	switch op.Value = make([]byte, random.IntN(200)); random.IntN(100) / 10 {
	case 0, 1:
		op.Kind, op.Value = store.OpDelete, nil
	case 2:
		op.Kind, op.Lease = store.OpAttach, fmt.Appendf(nil, "key%d", random.IntN(20))
	case 3:
		op.TTL = 1 + random.Int64N(1e6)
	case 4:
		if random.IntN(50) == 0 {
			op.Value = make([]byte, 20<<10)
		}
	}
	s.Apply(testSlot, &op)
}

// A slot of several index blocks moves there and back while it is written, with the stores' times far apart. Beside
// the writer, one goroutine reads the export and another reads views of the target.
func TestSlotMovesUnderWrites(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	from, to := store.New(store.DefaultLimits()), store.New(store.DefaultLimits())
	from.Own(testSlot)
	from.SetTime(1e9)
	to.SetTime(5e6)
	to.RaiseVersion(1e6)
	for range 3000 {
		writeRandomly(from, random)
	}
	for range 3 {
		var stop atomic.Bool
		var writer, readers sync.WaitGroup
		e := from.Export([]uint16{testSlot})
		writer.Go(func() {
			for i := 0; i < 5000 && !stop.Load(); i++ {
				writeRandomly(from, random)
			}
		})
		to.Hide(testSlot)
		copying := importer{t: t, into: to, shift: to.Time() - from.Time()}
		for !e.Copied() {
			view := to.Freeze()
			readers.Go(func() {
				defer view.Close()
				if err := errors.Join(view.Slot(testSlot, func(store.Item) error { return nil }), view.Check()); err != nil {
					t.Errorf("a view during the import: %v", err)
				}
			})
			if err := e.Next(16<<10, copying.put); err != nil {
				t.Fatal(err)
			}
		}
		stop.Store(true)
		writer.Wait()
		for range 500 {
			writeRandomly(from, random)
		}
		want := lifetimes(from)
		from.Hide(testSlot)
		copying.drain(e)
		if keys, bytes := e.Pending(); keys != 0 || bytes != 0 || copying.checksum != from.SlotStats(testSlot).Checksum {
			t.Fatalf("%d keys and %d bytes pending, checksum %x, want %+v", keys, bytes, copying.checksum, from.Stats())
		}
		to.Reveal(testSlot)
		from.Disown(testSlot)
		readers.Wait()
		if got := lifetimes(to); !slices.Equal(got, want) || len(got) < 1000 {
			t.Fatalf("the target shows %d keys, which differ from the source's %d", len(got), len(want))
		}
		if err := errors.Join(from.CheckInvariants(), to.CheckInvariants()); err != nil || from.Stats() != (store.Stats{}) {
			t.Fatalf("%v; the source holds %+v", err, from.Stats())
		}
		from, to = to, from
	}
}

// lifetimes lists what a store serves, with the time that is left to each key.
func lifetimes(s *store.Store) (items []string) {
	s.Scan(nil, nil, 0, 0, func(key, value []byte, m store.Meta) bool {
		if m.ExpiresAt != 0 {
			m.ExpiresAt -= s.Time()
		}
		items = append(items, fmt.Sprintf("%s %+v", key, m))
		return true
	})
	return items
}

func TestImportRefusesBadItems(t *testing.T) {
	s := store.New(store.Limits{KeyBytesMax: 10, ValueBytesMax: 10, BytesMax: 100})
	s.Own(1)
	s.Hide(2)
	set(t, s, 1, "served", "v", 0)
	k, before := []byte("k"), s.Stats()
	for name, test := range map[string]struct {
		slot  uint16
		item  store.Item
		shift store.Time
	}{
		"served slot":       {slot: 1, item: store.Item{Key: k, Version: 9}},
		"slot not held":     {slot: 3, item: store.Item{Key: k, Version: 9}},
		"slot out of range": {slot: math.MaxUint16, item: store.Item{Key: k, Version: 9}},
		"no key":            {slot: 2, item: store.Item{Version: 9}},
		"long key":          {slot: 2, item: store.Item{Key: make([]byte, 1<<16), Version: 9}},
		"negative expiry":   {slot: 2, item: store.Item{Key: k, Version: 9, ExpiresAt: -1}, shift: 5},
		"shifted to zero":   {slot: 2, item: store.Item{Key: k, Version: 9, ExpiresAt: 5}, shift: -5},
		"its own lease":     {slot: 2, item: store.Item{Key: k, Version: 9, Lease: k}},
		"lease and expiry":  {slot: 2, item: store.Item{Key: k, Version: 9, Lease: []byte("l"), ExpiresAt: 5}},
		"no room":           {slot: 2, item: store.Item{Key: k, Value: make([]byte, 100), Version: 9}},
	} {
		if _, err := s.Import(test.slot, test.item, test.shift); err == nil || s.Stats() != before || s.Version() != 1 {
			t.Errorf("%s: %v, %+v at version %d", name, err, s.Stats(), s.Version())
		}
	}
}

// A TTL beyond the end of time saturates. Such a key moves in either direction, and its checksum adds up.
func TestImportOfTheLatestDeadline(t *testing.T) {
	for _, shift := range []store.Time{-1000, 1000} {
		from, to := newStore(t, store.DefaultLimits()), store.New(store.DefaultLimits())
		from.SetTime(5000)
		set(t, from, testSlot, "k", "v", math.MaxInt64)
		set(t, from, testSlot, "near", "v", math.MaxInt64-5500)
		set(t, from, testSlot, "stays", "v", math.MaxInt64)
		to.Hide(testSlot)
		copying, e := importer{t: t, into: to, shift: shift}, from.Export([]uint16{testSlot})
		copying.drain(e)
		set(t, from, testSlot, "k", "again", 10)
		set(t, from, testSlot, "near", "again", 10)
		copying.drain(e)
		to.Reveal(testSlot)
		if m, _ := to.Peek(testSlot, []byte("stays")); copying.checksum != from.Checksum() || m.ExpiresAt < 1<<62 {
			t.Errorf("shift %d: checksum %x, want %x; %+v", shift, copying.checksum, from.Checksum(), m)
		}
	}
}

// An export that nobody reads ends before its list of changed keys takes much more than its slots.
func TestExportIsBounded(t *testing.T) {
	s := newStore(t, store.DefaultLimits())
	e := s.Export([]uint16{testSlot})
	ignore := func(uint16, store.Item) {}
	if err := e.Next(0, ignore); err != nil || !e.Copied() {
		t.Fatalf("%v, copied: %v", err, e.Copied())
	}
	key := make([]byte, 32<<10)
	for i := range 1100 {
		copy(key, fmt.Sprint(i))
		s.Apply(testSlot, &store.Op{Kind: store.OpSet, Key: key})
		s.Apply(testSlot, &store.Op{Kind: store.OpDelete, Key: key})
	}
	if keys, _ := e.Pending(); !errors.Is(e.Next(0, ignore), store.ErrExportBehind) || keys == 0 {
		t.Errorf("%v, with %d keys pending", e.Next(0, ignore), keys)
	}
}

// A page ends after a bounded number of hidden keys, and the scan goes on behind them.
func TestScanOverHiddenKeys(t *testing.T) {
	s := newStore(t, store.DefaultLimits())
	s.Hide(testSlot + 1)
	copying := importer{t: t, into: s}
	for i := range 1<<16 + 1000 {
		copying.put(testSlot+1, store.Item{Key: fmt.Appendf(nil, "h%06d", i), Version: 1})
	}
	set(t, s, testSlot, "z", "v", 0)
	keys, next, more := scanAll(s, nil, nil, 1000, 0)
	if len(keys) != 0 || !more || !strings.HasPrefix(string(next), "h") {
		t.Fatalf("first page: %q, next %q, more %v", keys, next, more)
	}
	if keys, _, more = scanAll(s, next, nil, 1000, 0); !slices.Equal(keys, []string{"z"}) || more {
		t.Errorf("second page: %q, more %v", keys, more)
	}
}

// Imports and drops add no change to the history, but move its position; a marker is a change of its own.
func TestHistoryOfAMove(t *testing.T) {
	s, h := store.New(store.DefaultLimits()), store.NewHistory(0)
	s.KeepHistory(h)
	s.Hide(testSlot)
	(&importer{t: t, into: s}).put(testSlot, store.Item{Key: []byte("k"), Version: 7})
	h.Publish()
	_, imported := h.End()
	s.RaiseVersion(20)
	h.Publish()
	_, raised := h.End()
	marked := s.Mark([]byte("arrived"))
	s.Disown(testSlot)
	h.Publish()
	var changes []string
	from, err := h.Seek(store.Position{})
	if err == nil {
		_, err = h.Read(from, math.MaxInt, func(_ uint64, c *store.Change) bool {
			marker := c.Kind == store.ChangeMarker
			changes = append(changes, fmt.Sprintf("%v %d %q %s", marker, c.Position.Version, c.Key, c.Value))
			return true
		})
	}
	if err != nil || imported.Version != 7 || raised.Version != 20 || marked != 21 ||
		!slices.Equal(changes, []string{`true 21 "" arrived`}) {
		t.Errorf("positions %v, %v, %d; changes %q, %v", imported, raised, marked, changes, err)
	}
}

// BenchmarkMove times the parts of a move of a million keys, with 16-byte keys and 128-byte values, in 4,096 slots.
func BenchmarkMove(b *testing.B) {
	const keys, slotCount, itemBytes = 1 << 20, 4096, 16 + 128
	slots := make([]uint16, slotCount)
	for i := range slots {
		slots[i] = uint16(i)
	}
	from := store.New(store.DefaultLimits())
	from.Own(slots...)
	value := make([]byte, 128)
	for i := range keys {
		op := store.Op{Kind: store.OpSet, Key: fmt.Appendf(nil, "%016x", i), Value: value}
		from.Apply(uint16(rand.IntN(slotCount)), &op)
	}
	export := func(b *testing.B, fn func(uint16, store.Item)) {
		b.SetBytes(keys * itemBytes)
		e := from.Export(slots)
		defer e.Close()
		if err := e.Next(math.MaxInt, fn); err != nil {
			b.Fatal(err)
		}
	}
	type exported struct {
		store.Place
		version store.Version
	}
	var items []exported
	export(b, func(slot uint16, item store.Item) {
		items = append(items, exported{store.Place{Slot: slot, Key: slices.Clone(item.Key)}, item.Version})
	})
	copied := func(b *testing.B) *store.Store {
		b.SetBytes(keys * itemBytes)
		to := store.New(store.DefaultLimits())
		to.Hide(slots...)
		copying := importer{t: b, into: to, shift: 1}
		for _, item := range items {
			copying.put(item.Slot, store.Item{Key: item.Key, Value: value, Version: item.version})
		}
		return to
	}
	b.Run("export", func(b *testing.B) {
		for b.Loop() {
			export(b, func(uint16, store.Item) {})
		}
	})
	b.Run("import", func(b *testing.B) {
		for b.Loop() {
			copied(b)
		}
	})
	b.Run("disown", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			to := copied(b)
			b.StartTimer()
			for _, slot := range slots {
				to.Disown(slot)
			}
		}
	})
}
