package store

import (
	"github.com/ostraka-db/ostraka/store/internal/arena"
	"github.com/ostraka-db/ostraka/store/internal/hashindex"
	"github.com/ostraka-db/ostraka/store/internal/prefetch"
)

// WarmMax is how many keys Warm takes at a time: enough to hide the memory's latency, few enough to stay in the first cache.
const WarmMax = 32

// Place is where a key is looked for.
type Place struct {
	Slot uint16
	Key  []byte
}

// Warm fetches, of up to WarmMax keys, what reads of them will look at, and changes nothing.
//
// An operation on a large store waits for memory three times in a row: for the slot's table, a bucket of the index, and the item, each
// of which says where the next one lies. Operations one after another wait for all of it; here each of the three is asked for
// of all keys before the first is looked at, and the items come while the operations begin.
//
// From any goroutine. It pays from two keys on; what changes before the operations come is looked up by them as ever.
func (s *Store) Warm(places []Place) { s.warm(places, false) }

// WarmForWrites is Warm for keys that are about to be written, which is counted with their slots.
func (s *Store) WarmForWrites(places []Place) { s.warm(places, true) }

func (s *Store) warm(places []Place, writes bool) {
	var (
		hashes  [WarmMax]uint64
		buckets [WarmMax]*hashindex.Bucket
	)
	places = places[:min(len(places), WarmMax)]
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i, p := range places {
		prefetch.Value(s.tables.place(p.Slot))
		hashes[i] = s.index.Hash(p.Key)
	}
	for i, p := range places {
		if t := s.tables.of(p.Slot); t != nil {
			buckets[i] = s.index.Home(&t.keys, hashes[i])
			prefetch.Value(buckets[i])
			if writes {
				prefetch.Value(t.tableState)
			}
		}
	}
	for i, b := range buckets[:len(places)] {
		if b == nil {
			continue
		}
		if ref := b.Likely(hashes[i]); ref != 0 {
			prefetch.Bytes(s.items.cells.Bytes(ref))
		}
	}
}

// itemsAhead is how many items are on their way from memory while one is looked at.
const itemsAhead = 12

// ahead returns what is to be fetched by who goes through items in turn, and has come to the i-th.
func ahead(refs []arena.Ref, i int) []arena.Ref {
	refs = refs[:min(i+itemsAhead+1, len(refs))]
	if i == 0 {
		return refs
	}
	return refs[min(i+itemsAhead, len(refs)):]
}

func prefetchAhead(cells arena.Reader, refs []arena.Ref, i int) {
	for _, ref := range ahead(refs, i) {
		prefetch.Bytes(cells.Bytes(ref))
	}
}

// keyReach is how much of an item is fetched for its key: a usual header, and 23 bytes.
const keyReach = 32

func prefetchKeys(cells arena.Reader, refs []arena.Ref) {
	for _, ref := range refs {
		cell := cells.Bytes(ref)
		prefetch.Bytes(cell[:min(len(cell), keyReach)])
	}
}
