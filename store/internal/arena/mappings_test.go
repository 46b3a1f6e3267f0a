//go:build linux && !(race || invariants)

package arena_test

import (
	"bytes"
	"os"
	"runtime"
	"testing"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// The system allows a process some 65,000 mappings. An arena that takes one for every few megabytes ends the process, and so do its equals on other nodes.
// No cell is touched here, so that gigabytes are addresses alone.
func TestMappingsAreFew(t *testing.T) {
	const pages, pageBytes = 16 << 10, 256 << 10 // 4 GiB
	cellBytes := classes.Max()
	cellsPerPage := pageBytes / cellBytes
	before := mappings(t)
	a := arena.New(classes, arena.Config{})
	refs := make([]arena.Ref, pages*cellsPerPage)
	for i := range refs {
		ref, err := a.Alloc(cellBytes)
		if err != nil {
			t.Fatal(err)
		}
		refs[i] = ref
	}
	filled := mappings(t) - before
	for i, ref := range refs { // every sixteenth page is given back, as much as can be apart from the next one
		if i/cellsPerPage%16 == 0 {
			a.Free(ref)
		}
	}
	holed := mappings(t) - before
	t.Logf("%d mappings for 4 GiB, %d with holes", filled, holed)
	if filled > 200 || holed > 400 {
		t.Errorf("%d mappings for 4 GiB, %d with holes", filled, holed)
	}
	if a.Usage().Resident >= pages*pageBytes {
		t.Error("no page was given back")
	}
}

func mappings(t *testing.T) int {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Count(maps, []byte{'\n'})
}

// While an arena is filling, another goroutine touches its chunks, and at the end what is left of the last one is given back. No cell loses a byte by either.
func TestFillingKeepsCells(t *testing.T) {
	const cellBytes = 1 << 10
	for _, cells := range []int{9 << 10, 14<<10 + 1, 21 << 10} {
		a := arena.New(classes, arena.Config{HugeFrom: 1})
		content := func(i int) []byte { return bytes.Repeat([]byte{byte(i) | 1}, cellBytes) }
		refs := make([]arena.Ref, cells+4<<10)
		a.Filling()
		for i := range refs {
			if i == cells {
				a.Filled()
			}
			var err error
			if refs[i], err = a.Alloc(cellBytes); err != nil {
				t.Fatal(err)
			}
			copy(a.Bytes(refs[i]), content(i))
		}
		for i, ref := range refs {
			if !bytes.HasPrefix(a.Bytes(ref), content(i)) {
				t.Fatalf("cell %d has changed, of %d that were filled", i, cells)
			}
		}
		runtime.KeepAlive(a)
	}
}
