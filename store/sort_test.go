package store

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// Keys of few different bytes end within each other's heads, have zeros where others are padded, and occur twice.
func TestSortByKey(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{0, 1, insertionMax, 1000, parallelKeys + 1} {
		for _, parts := range [][]string{{"\x00"}, {"\x00", "\x01", "\xff"}, {"a", "b", strings.Repeat("long", 5)}, strings.Split("0123456789", "")} {
			s := New(MaxLimits())
			s.Own(0)
			var refs []arena.Ref
			for range n {
				key := []byte("user:")
				for range random.IntN(18) {
					key = append(key, parts[random.IntN(len(parts))]...)
				}
				refs = append(refs, s.load(s.tables.of(0), &record{key: key, version: 1}))
			}
			all := slices.Sorted(slices.Values(refs))
			sortAllByKey(refs, s.items.cells.Reader())
			if !slices.IsSortedFunc(refs, func(a, b arena.Ref) int { return bytes.Compare(s.items.Key(a), s.items.Key(b)) }) {
				t.Errorf("%d keys of %q are out of order", n, parts)
			}
			if slices.Sort(refs); !slices.Equal(refs, all) {
				t.Errorf("of %d keys of %q some are lost", n, parts)
			}
		}
	}
}
