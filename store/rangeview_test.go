package store_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/ostraka-db/ostraka/store"
)

// frozenRange is an open view of a range, and what it must still show.
type frozenRange struct {
	view  *store.RangeView
	of    *store.Store
	want  []string
	reads map[uint16]bool // the slots that it shows and that were not dropped since
	over  bool            // it must be broken
}

// rangeOf lists what a model shows of a range.
func (m *model) rangeOf(from, to string, endless bool) (items []string) {
	for slot, held := range m.slots {
		for key := range held {
			if item, ok := m.live(slot, key); ok && key >= from && (endless || key < to) {
				items = append(items, shown(key, item.value, store.Meta{Version: item.version, ExpiresAt: m.end(slot, item), Lease: item.lease}))
			}
		}
	}
	slices.Sort(items)
	return items
}

func shown(key, value string, m store.Meta) string {
	return fmt.Sprintf("%x = %q v%d e%d at %q", key, value, m.Version, m.ExpiresAt, m.Lease)
}

// freezeRange begins a view of a range. A step of TestRandomOperations.
func (m *machine) freezeRange(t *rapid.T) {
	if len(m.ranges) == 3 {
		t.Skip("enough views")
	}
	from, to := rapid.SampledFrom(randomKeys).Draw(t, "from"), []byte(nil)
	if rapid.Bool().Draw(t, "bounded") {
		to = []byte(rapid.SampledFrom(randomKeys).Draw(t, "to"))
	}
	v, err := m.store.FreezeRange([]byte(from), to)
	if err != nil {
		t.Fatal(err)
	}
	f := &frozenRange{view: v, of: m.store, want: m.model.rangeOf(from, string(to), to == nil), reads: map[uint16]bool{}}
	for slot := range m.model.slots {
		f.reads[slot] = true
	}
	m.ranges = append(m.ranges, f)
}

// readRange reads another page of a view of a range. A step of TestRandomOperations.
func (m *machine) readRange(t *rapid.T) {
	if len(m.ranges) == 0 {
		t.Skip("no view")
	}
	f := rapid.SampledFrom(m.ranges).Draw(t, "range")
	limit := rapid.IntRange(1, 4).Draw(t, "limit")
	var got []string
	more, err := f.view.Scan(limit, func(key, value []byte, m store.Meta) bool {
		got = append(got, shown(string(key), string(value), m))
		return true
	})
	switch want := f.want[:min(limit, len(f.want))]; {
	case f.over && errors.Is(err, store.ErrViewBroken):
	case f.over || err != nil || !slices.Equal(got, want):
		t.Fatalf("view of a range at version %d: %v, want broken: %v\n got %v\nwant %v", f.view.Version(), err, f.over, got, want)
	case !more && len(f.want) > len(got):
		t.Fatalf("it is over with %v left", f.want[len(got):])
	}
	if f.want = f.want[len(got):]; !more || f.over {
		f.view.Close()
		m.ranges = slices.DeleteFunc(m.ranges, func(other *frozenRange) bool { return other == f })
	}
}

// TestRangeViewsGiveWay: what views of ranges keep is bounded, the one that keeps most goes, and the writer goes on.
func TestRangeViewsGiveWay(t *testing.T) {
	s := newStore(t, store.DefaultLimits())
	const keys = 5000
	key := func(i int) string { return fmt.Sprintf("k%05d", i) }
	for i := range keys {
		set(t, s, testSlot, key(i), strings.Repeat("v", 5000), 0) // 25 MB, of which 16 MiB may be kept
	}
	all, err := s.FreezeRange(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	some, err := s.FreezeRange([]byte(key(0)), []byte(key(10)))
	if err != nil {
		t.Fatal(err)
	}
	for i := range keys {
		set(t, s, testSlot, key(i), "w", 0)
		if kept := s.MemoryStats().Scans; kept > 16<<20 {
			t.Fatalf("%d bytes kept after %d writes", kept, i)
		}
	}
	select {
	case <-all.Broken():
	default:
		t.Error("the large view goes on")
	}
	if _, err := all.Scan(1, func(_, _ []byte, _ store.Meta) bool { return true }); !errors.Is(err, store.ErrViewBroken) {
		t.Errorf("a broken view: %v", err)
	}
	seen := map[string]int{}
	if _, err := some.Scan(0, func(key, value []byte, _ store.Meta) bool { seen[string(key)] = len(value); return true }); err != nil {
		t.Errorf("the small view: %v", err)
	}
	want := map[string]int{}
	for i := range 10 {
		want[key(i)] = 5000
	}
	if !maps.Equal(seen, want) {
		t.Errorf("the small view shows %v", seen)
	}
	if _, err := some.Scan(0, nil); !errors.Is(err, store.ErrViewClosed) {
		t.Errorf("a view that was read to its end: %v", err)
	}
	if kept := s.MemoryStats().Scans; kept != 0 {
		t.Errorf("%d bytes kept for nobody", kept)
	}
}

// TestRangeViewsAreFew: each may cost the writer, so that there is a bound, and closing one makes room.
func TestRangeViewsAreFew(t *testing.T) {
	s := newStore(t, store.DefaultLimits())
	var last *store.RangeView
	for range store.RangeViewsMax {
		var err error
		if last, err = s.FreezeRange(nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.FreezeRange(nil, nil); !errors.Is(err, store.ErrTooManyViews) {
		t.Errorf("one more: %v", err)
	}
	last.Close()
	last.Close()
	if _, err := s.FreezeRange(nil, nil); err != nil {
		t.Errorf("after one was closed: %v", err)
	}
}

// TestRangeViewsRememberLeases: how long a key lived at the moment stands in its lease, which may have been read already, or lie outside of the range.
func TestRangeViewsRememberLeases(t *testing.T) {
	s := newStore(t, store.DefaultLimits())
	set(t, s, testSlot, "lease", "", 100)
	attach := store.Op{Kind: store.OpAttach, Key: []byte("other"), Lease: []byte("lease")}
	if r := s.Apply(testSlot, &attach); r.Status != store.StatusOK {
		t.Fatal(r.Status)
	}
	want := s.Time() + 100
	all, _ := s.FreezeRange(nil, nil)
	behind, _ := s.FreezeRange([]byte("m"), nil)
	if more, err := all.Scan(1, func(_, _ []byte, _ store.Meta) bool { return true }); !more || err != nil {
		t.Fatalf("more %v, %v", more, err)
	}
	s.Apply(testSlot, &store.Op{Kind: store.OpExpire, Key: []byte("lease"), TTL: 500})
	s.Apply(testSlot, &store.Op{Kind: store.OpExpire, Key: []byte("lease"), TTL: 900})
	for name, v := range map[string]*store.RangeView{"passed": all, "outside": behind} {
		_, err := v.Scan(0, func(key, _ []byte, m store.Meta) bool {
			if string(key) != "other" || m.ExpiresAt != want {
				t.Errorf("%s: %q ends at %d, want %d", name, key, m.ExpiresAt, want)
			}
			return true
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// TestRangeViewsHoldNoMoreThanKeys: bounds come from strangers, and may be as long as a message. What is cut off does not change what they mean.
func TestRangeViewsHoldNoMoreThanKeys(t *testing.T) {
	s := newStore(t, store.MaxLimits())
	longest := strings.Repeat("k", 32<<10)
	for _, key := range []string{longest[1:], longest, "l"} {
		set(t, s, testSlot, key, "v", 0)
	}
	behind := []byte(strings.Repeat("k", 4<<20))
	for _, test := range []struct {
		from, to []byte
		want     int
	}{{nil, behind, 2}, {behind, nil, 1}, {[]byte(longest), behind, 1}, {behind, behind, 0}} {
		v, err := s.FreezeRange(test.from, test.to)
		if err != nil {
			t.Fatal(err)
		}
		if held := v.BoundsBytes(); held > 100<<10 {
			t.Errorf("%d bytes are held for the bounds", held)
		}
		got := 0
		if _, err := v.Scan(0, func(_, _ []byte, _ store.Meta) bool { got++; return true }); err != nil || got != test.want {
			t.Errorf("from %d to %d bytes: %d keys, %v, want %d", len(test.from), len(test.to), got, err, test.want)
		}
	}
}
