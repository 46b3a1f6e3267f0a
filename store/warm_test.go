package store_test

import (
	"fmt"
	"testing"

	"github.com/ostraka-db/ostraka/store"
)

// What Warm does shows in nothing but time: here that it takes whatever comes, and changes nothing.
func TestWarm(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(1, 2)
	for i := range 3000 { // slot 2 stays empty
		s.Apply(1, &store.Op{Kind: store.OpSet, Key: fmt.Append(nil, i), Value: make([]byte, i*10)})
	}
	stats, memory, version := s.Stats(), s.MemoryStats(), s.Version()
	var places []store.Place
	s.Warm(places)
	for i := range 3100 { // many more than it takes, some of them missing, empty or in slots that aren't owned
		places = append(places, store.Place{Slot: uint16(i % 4), Key: fmt.Append(nil, i)}, store.Place{Slot: 1, Key: fmt.Append(nil, i)})
	}
	places = append(places, store.Place{Slot: 1}, store.Place{Slot: store.SlotCount, Key: []byte("x")})
	for from := 0; from < len(places); from += store.WarmMax {
		s.Warm(places[from:])
		s.WarmForWrites(places[from:])
	}
	if s.Stats() != stats || s.MemoryStats() != memory || s.Version() != version {
		t.Fatal("the store is not as it was")
	}
	if allocated := testing.AllocsPerRun(100, func() { s.Warm(places) }); allocated != 0 {
		t.Fatalf("%v allocations", allocated)
	}
}
