package store

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// Garbage lists the subtrees that were cut out of a collection and are not freed yet. It is stored as a page of that
// collection, so it goes wherever the others go. Format level 5.
//
//	0xff │ bytes, varint │ page number, 4 bytes little-endian │ ...
//
// The store puts an expired item, the trigger, directly after that page. When Reap meets a trigger, it frees a slice of
// the garbage instead, until none is left. It never writes the head, because that would change the key's version.
type Garbage struct {
	// Bytes and the head's Pages.Bytes add up to the size of all pages but this one. A cut does not read what it
	// removes, so it moves an estimate from the head to here. Once Roots is empty, Bytes is the error of that estimate.
	Bytes int64
	Roots []uint32
}

// GarbagePage is the number of the page that holds a Garbage, unless the tree has taken it.
const GarbagePage = math.MaxUint32

const (
	// garbageMark is no level of a tree.
	garbageMark = 0xff
	// garbageRootsMax is reached only with damaged pages. What is dropped beyond it is freed with its collection.
	garbageRootsMax = 1 << 22
)

// Append appends the encoded garbage to b.
func (g *Garbage) Append(b []byte) []byte {
	b = binary.AppendVarint(append(b, garbageMark), g.Bytes)
	for _, n := range g.Roots {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	return b
}

// DecodeGarbage is the inverse of Garbage.Append. If page is anything else, the result is zero.
func DecodeGarbage(page []byte) (g Garbage, ok bool) {
	page, ok = bytes.CutPrefix(page, []byte{garbageMark})
	size, n := binary.Varint(page)
	if !ok || n <= 0 || (len(page)-n)%4 != 0 {
		return Garbage{}, false
	}
	for number := range slices.Chunk(page[n:], 4) {
		g.Roots = append(g.Roots, binary.LittleEndian.Uint32(number))
	}
	g.Bytes = size
	return g, true
}

func isPageKey(key []byte) bool { return len(key) == PageKeyBytes && hasPrefix(key, pagePrefix) }

// pagesIDOf and pageNumberOf take the key of a page or a trigger.
func pagesIDOf(key []byte) []byte    { return key[len(pagePrefix):claimKeyBytes] }
func pageNumberOf(key []byte) uint32 { return binary.BigEndian.Uint32(key[claimKeyBytes:]) }

func (r *record) isTrigger() bool { return len(r.key) == PageKeyBytes+1 && r.isTombstone() }

// garbageOf returns a collection's garbage and the page that holds it. Both are zero if it has none.
func (s *Store) garbageOf(slot uint16, id []byte) (g Garbage, page record) {
	key := AppendPageKey(nil, id, GarbagePage)
	s.findLocked(s.tables.of(slot), s.index.Hash(key), key, &page)
	if g, ok := DecodeGarbage(page.value); ok {
		return g, page
	}
	return Garbage{}, record{}
}

// bytesWithGarbage returns the size of the values of all pages that belong to a head.
func (s *Store) bytesWithGarbage(slot uint16, p Pages) int64 {
	g, page := s.garbageOf(slot, p.ID)
	return p.Bytes + g.Bytes + int64(len(page.value))
}

// triggerSweep leaves a trigger, at a version of its own, if a collection has garbage and no trigger yet.
func (s *Store) triggerSweep(slot uint16, id []byte) {
	if g, page := s.garbageOf(slot, id); len(g.Roots) > 0 {
		key := successor(page.key)
		if !s.findLocked(s.tables.of(slot), s.index.Hash(key), key, new(record)) {
			s.putExpired(slot, key)
		}
	}
}

// triggerSweeps is triggerSweep for the garbage that a commit has written or copied.
func (tx *Tx) triggerSweeps(changed []*txKey) {
	for _, k := range changed {
		if k.exists && isPageKey(k.now.key) && pageNumberOf(k.now.key) == GarbagePage {
			tx.store.triggerSweep(k.now.slot, pagesIDOf(k.now.key))
		}
	}
	for _, c := range tx.adoptedCopies(changed) {
		tx.store.triggerSweep(c.to.slot, c.to.id[:])
	}
}

// sweepDue frees at most limit pages for the first trigger in the due list that has any left, and returns how many. If
// that is 0, the list is unchanged, and its triggers can be removed.
func (s *Store) sweepDue(limit int) int {
	for _, ref := range s.due {
		if r := s.items.record(ref); r.isTrigger() {
			if g, page := s.garbageOf(r.slot, pagesIDOf(r.key)); len(g.Roots) > 0 {
				visited := s.gatherGarbage(&g, &page, limit)
				s.removeGarbage(&g, &page)
				return visited
			}
		}
	}
	return 0
}

// gatherGarbage moves pages from g to the due list. It goes depth first, which keeps g small.
func (s *Store) gatherGarbage(g *Garbage, list *record, limit int) (visited int) {
	var key []byte
	taken := map[arena.Ref]bool{list.ref: true} // damaged pages may link to anything
	for s.due = s.due[:0]; visited < limit && len(g.Roots) > 0; visited++ {
		last := len(g.Roots) - 1
		key, g.Roots = AppendPageKey(key[:0], pagesIDOf(list.key), g.Roots[last]), g.Roots[:last]
		var page record
		if s.findLocked(s.tables.of(list.slot), s.index.Hash(key), key, &page) && !taken[page.ref] {
			s.due, taken[page.ref] = append(s.due, page.ref), true
			g.Roots, g.Bytes = appendChildren(g.Roots, page.value), g.Bytes-int64(len(page.value))
		}
	}
	return visited
}

// removeGarbage removes the due list and stores what is left of the garbage, at one version.
func (s *Store) removeGarbage(left *Garbage, list *record) {
	next := record{key: bytes.Clone(list.key), value: left.Append(nil), slot: list.slot, version: s.version + 1}
	item := s.compose(list, &next, nil)
	if s.history != nil {
		s.noteDue(ChangeExpire, false)
		s.noteWrite(&next, list, LastIndex, false)
	}
	s.mu.Lock()
	s.version++
	s.removeDueLocked()
	s.replaceLocked(s.tables.of(next.slot), s.index.Hash(next.key), list, &next, item, list.checksum(), next.checksum())
	s.mu.Unlock()
	s.compactAfter(len(s.due))
}

// appendChildren appends the numbers of the pages that a page links to, up to any damage. This is all that the store
// knows of the format in pagetree/page.go.
func appendChildren(numbers []uint32, page []byte) []uint32 {
	const linkBytes = 12
	if len(page) == 0 || page[0] == 0 {
		return numbers
	}
	for page = page[1:]; len(numbers) < garbageRootsMax; page = page[linkBytes:] {
		keyBytes, n := binary.Uvarint(page)
		if n <= 0 || keyBytes > uint64(len(page)) || n+1+int(keyBytes)+linkBytes > len(page) {
			break
		}
		page = page[n+1+int(keyBytes):]
		numbers = append(numbers, binary.LittleEndian.Uint32(page))
	}
	return numbers
}
