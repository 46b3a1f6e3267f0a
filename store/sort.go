package store

import (
	"encoding/binary"
	"math/bits"

	"github.com/ostraka-db/ostraka/store/internal/arena"
	"github.com/ostraka-db/ostraka/store/internal/parallel"
)

// sortByKey sorts references by their items' keys; heads is room for as many numbers.
//
// To compare keys where they lie would be a cache miss for each of 20 comparisons a key. So some bytes of each, its head, are brought beside
// its reference, from where keys begin to differ. Heads are sorted as numbers, and what has equal ones by the bytes that follow:
//
//	user:1007:name      1007:na 8      head: seven bytes, zeros behind a key's end, and how many the key has left; 8: more than these
//	user:1007:nation    1007:na 8  ──► me····· 2, tion··· 4
//	user:12             12····· 2
func sortByKey(refs []arena.Ref, heads []uint64, cells arena.Reader) {
	headed{refs, heads[:len(refs)]}.sortFrom(0, cells)
}

// parallelKeys are as many as it pays to hand to another processor.
const parallelKeys = 1 << 14

// sortAllByKey is sortByKey for a whole store, on all processors.
func sortAllByKey(refs []arena.Ref, cells arena.Reader) {
	heads, unmap := arena.Numbers[uint64](len(refs))
	defer unmap()
	h := headed{refs, heads}
	if len(refs) <= parallelKeys {
		h.sortFrom(0, cells)
		return
	}
	depth := h.common(0, cells)
	parallel.For(len(refs), parallelKeys, func(from, to int) { h.part(from, to).takeHeads(depth, cells) })
	bounds := h.pile(h.differ())
	parallel.For(piles, 1, func(p, _ int) { h.part(int(bounds[p]), int(bounds[p+1])).sort(depth, cells) })
}

const (
	headBytes = 7
	goesOn    = headBytes + 1
)

func headOf(tail []byte) uint64 {
	if len(tail) >= goesOn {
		return binary.BigEndian.Uint64(tail)&^0xff | goesOn
	}
	padded := [8]byte{headBytes: byte(len(tail))}
	copy(padded[:], tail)
	return binary.BigEndian.Uint64(padded[:])
}

// headed are references, and the heads of their keys.
type headed struct {
	refs  []arena.Ref
	heads []uint64
}

func (h headed) part(from, to int) headed { return headed{h.refs[from:to], h.heads[from:to]} }

// sortFrom sorts keys that have their first depth bytes in common.
func (h headed) sortFrom(depth int, cells arena.Reader) {
	if len(h.refs) < 2 {
		return
	}
	depth = h.common(depth, cells)
	h.takeHeads(depth, cells)
	h.sort(depth, cells)
}

func (h headed) takeHeads(depth int, cells arena.Reader) {
	for i, ref := range h.refs {
		prefetchKeys(cells, ahead(h.refs, i))
		h.heads[i] = headOf(keyOf(cells.Bytes(ref))[depth:])
	}
}

// sort sorts keys whose heads were taken at depth.
func (h headed) sort(depth int, cells arena.Reader) {
	h.sortHeads()
	for from, to := 0, 0; from < len(h.heads); from = to {
		for to < len(h.heads) && h.heads[to] == h.heads[from] {
			to++
		}
		if to-from > 1 && byte(h.heads[from]) == goesOn {
			h.part(from, to).sortFrom(depth+headBytes, cells)
		}
	}
}

// common returns how many bytes all keys begin with alike, which is known of the first depth.
func (h headed) common(depth int, cells arena.Reader) int {
	prefetchKeys(cells, ahead(h.refs, 0))
	shared := keyOf(cells.Bytes(h.refs[0]))[depth:]
	for i := 1; i < len(h.refs) && len(shared) > 0; i++ {
		prefetchKeys(cells, ahead(h.refs, i))
		tail := keyOf(cells.Bytes(h.refs[i]))[depth:]
		n := 0
		for n < len(shared) && n < len(tail) && shared[n] == tail[n] {
			n++
		}
		shared = shared[:n]
	}
	return depth + len(shared)
}

// insertionMax heads are sorted sooner one by one than they are counted.
const insertionMax = 32

// sortHeads is a radix sort in place: into 256 piles by the first eight bits in which heads differ, and then each pile. McIlroy, Bostic and
// McIlroy, "Engineering Radix Sort", 1993.
func (h headed) sortHeads() {
	if len(h.heads) <= insertionMax {
		h.insertEach()
		return
	}
	differ := h.differ()
	if differ == 0 {
		return
	}
	bounds := h.pile(differ)
	for p := range piles {
		if from, to := int(bounds[p]), int(bounds[p+1]); to-from > 1 {
			h.part(from, to).sortHeads()
		}
	}
}

// differ returns the bits that are not alike in all heads.
func (h headed) differ() (mask uint64) {
	for _, head := range h.heads {
		mask |= head ^ h.heads[0]
	}
	return mask
}

const piles = 1 << 8

// pile orders heads by eight bits, from the first that differs on. Pile p is then [bounds[p], bounds[p+1]).
//
// Each swap brings one head to its pile. What comes in exchange is left for the next round: to go on with it, as the paper does, would have
// each swap wait for the one before (Skarupke's ska_sort).
func (h headed) pile(differ uint64) (bounds [piles + 1]uint32) {
	shift := uint(max(bits.Len64(differ)-8, 0)) % 64
	heads, refs, ends := h.heads, h.refs, (*[piles]uint32)(bounds[1:])
	for _, head := range heads {
		ends[byte(head>>shift)]++
	}
	var open [piles]byte // the first n piles in it are not right yet
	n, sum := uint32(0), uint32(0)
	for p, count := range ends {
		open[n], ends[p] = byte(p), sum+count
		n, sum = n+min(count, 1), sum+count
	}
	next := [piles]uint32(bounds[:]) // a pile is right up to here
	for n > 1 {
		round := open[:n]
		n = 0
		for _, p := range round {
			for i, end := next[p], ends[p]; i < end; i++ {
				own := byte(heads[i] >> shift)
				to := next[own]
				next[own]++
				heads[i], heads[to] = heads[to], heads[i]
				refs[i], refs[to] = refs[to], refs[i]
			}
			open[n] = p
			n += min(ends[p]-next[p], 1)
		}
	}
	return bounds
}

func (h headed) insertEach() {
	for i, head := range h.heads {
		ref := h.refs[i]
		for ; i > 0 && h.heads[i-1] > head; i-- {
			h.heads[i], h.refs[i] = h.heads[i-1], h.refs[i-1]
		}
		h.heads[i], h.refs[i] = head, ref
	}
}
