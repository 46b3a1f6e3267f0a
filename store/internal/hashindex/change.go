package hashindex

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// entriesMax is how many entries a block of n buckets takes before it grows. One bucket can't overflow to another and is filled.
func entriesMax(n int) int {
	if n == 1 {
		return bucketEntries
	}
	return n * bucketEntries * 7 / 8
}

// bucketsFor returns how many buckets a new block for entries gets: with an eighth to spare.
func bucketsFor(entries int) int {
	n := 1
	if entries > bucketEntries {
		n = (entries*9/7 + bucketEntries - 1) / bucketEntries
	}
	return min(n, bucketsMax)
}

func entriesOf(block []byte) int {
	return int(binary.LittleEndian.Uint16(block[entriesAt:]))
}

func setEntries(block []byte, n int) {
	binary.LittleEndian.PutUint16(block[entriesAt:], uint16(n))
}

// Insert adds a reference whose key is not in the table. The only error is arena.ErrFull, of 64 GiB of blocks: then nothing changed.
func (x *Index) Insert(t *Table, hash uint64, ref arena.Ref) error {
	for {
		blockRef, at := t.blockOf(hash)
		if blockRef == 0 {
			fresh, err := x.newBlock(1)
			if err != nil {
				return err
			}
			t.point(at, 0, fresh)
			blockRef = fresh
		}
		block := x.blocks.Bytes(blockRef)
		n, entries := len(block)/bucketBytes, entriesOf(block)
		if entries < entriesMax(n) {
			place(block, hash, ref)
			setEntries(block, entries+1)
			t.count++
			return nil
		}
		var err error
		if n < bucketsMax {
			err = x.resize(t, at, blockRef, min(n+max(n/4, 1), bucketsMax))
		} else {
			err = x.split(t, at, blockRef)
		}
		if err != nil {
			return err
		}
	}
}

// Remove takes a key out, which must be there.
func (x *Index) Remove(t *Table, hash uint64, key []byte) {
	_, block, at := x.find(t, hash, key)
	found := at / bucketBytes * bucketBytes
	for bucket := homeOf(hash, len(block)/bucketBytes) * bucketBytes; bucket != found; {
		passed := block[bucket+passedAt:]
		binary.LittleEndian.PutUint16(passed, binary.LittleEndian.Uint16(passed)-1)
		if bucket += bucketBytes; bucket == len(block) {
			bucket = 0
		}
	}
	binary.LittleEndian.PutUint32(block[at:], 0)
	block[found+(at-found-refsAt)/4] = 0
	entries := entriesOf(block) - 1
	setEntries(block, entries)
	t.count--
	if t.count == 0 {
		x.Clear(t)
		return
	}
	blockRef, place := t.blockOf(hash)
	if entries == 0 {
		t.point(place, blockRef, 0)
		x.blocks.Free(blockRef)
	} else if n := len(block) / bucketBytes; n > 1 && entries < n*bucketEntries*2/5 {
		_ = x.resize(t, place, blockRef, bucketsFor(entries)) // without room for the smaller one the larger stays
	}
}

// Clear takes everything out and frees the blocks.
func (x *Index) Clear(t *Table) {
	if t.block != 0 {
		x.blocks.Free(t.block)
	}
	if d := t.large; d != nil {
		for i, block := range d.blocks {
			if block != 0 && (i == 0 || block != d.blocks[i-1]) {
				x.blocks.Free(block)
			}
		}
	}
	*t = Table{}
}

// Build adds references, whose keys are different and not in the table, hashes beside them. An empty table gets the right size at once.
func (x *Index) Build(t *Table, hashes []uint64, refs []arena.Ref) error {
	if entries := len(refs); t.count == 0 && entries > 0 && entries <= entriesMax(bucketsMax) {
		fresh, err := x.newBlock(bucketsFor(entries))
		if err != nil {
			return err
		}
		t.block = fresh
	}
	for i, ref := range refs {
		if err := x.Insert(t, hashes[i], ref); err != nil {
			return err
		}
	}
	return nil
}

func (x *Index) newBlock(n int) (arena.Ref, error) {
	ref, err := x.blocks.Alloc(n * bucketBytes)
	if err == nil {
		clear(x.blocks.Bytes(ref))
	}
	return ref, err
}

// place writes an entry into a block that has room.
func place(block []byte, hash uint64, ref arena.Ref) {
	for bucket := homeOf(hash, len(block)/bucketBytes) * bucketBytes; ; {
		b := block[bucket : bucket+bucketBytes]
		if i := bytes.IndexByte(b[:bucketEntries], 0); i >= 0 {
			b[i] = tagOf(hash)
			binary.LittleEndian.PutUint32(b[refsAt+4*i:], uint32(ref))
			return
		}
		binary.LittleEndian.PutUint16(b[passedAt:], binary.LittleEndian.Uint16(b[passedAt:])+1)
		if bucket += bucketBytes; bucket == len(block) {
			bucket = 0
		}
	}
}

// resize puts a block's entries into one of n buckets.
func (x *Index) resize(t *Table, at int, old arena.Ref, n int) error {
	fresh, err := x.newBlock(n)
	if err != nil {
		return err
	}
	from, to := x.blocks.Bytes(old), x.blocks.Bytes(fresh)
	for _, ref := range x.toMove(from) {
		place(to, x.Hash(x.keys.Key(ref)), ref)
	}
	setEntries(to, entriesOf(from))
	t.point(at, old, fresh)
	x.blocks.Free(old)
	return nil
}

// toMove returns a block's references, until the next call, with their keys on the way from memory.
func (x *Index) toMove(block []byte) []arena.Ref {
	x.moving = x.moving[:0]
	eachRef(block, func(ref arena.Ref) { x.moving = append(x.moving, ref) })
	x.keys.Prefetch(x.moving)
	return x.moving
}

// point makes the directory entries that name old, around place at, name fresh.
func (t *Table) point(at int, old, fresh arena.Ref) {
	d := t.large
	if d == nil {
		t.block = fresh
		return
	}
	first, end := d.span(at, old)
	for i := first; i < end; i++ {
		d.blocks[i] = fresh
	}
}

// span returns the directory entries [first, end) that name block, at among them. Of those that name none it returns as many as one block can stand for:
// a power of two, at a multiple of it.
func (d *directory) span(at int, block arena.Ref) (first, end int) {
	first, end = at, at+1
	if block == 0 {
		for size := 2; size <= len(d.blocks); size *= 2 {
			wider := at / size * size
			if slices.ContainsFunc(d.blocks[wider:wider+size], func(ref arena.Ref) bool { return ref != 0 }) {
				break
			}
			first, end = wider, wider+size
		}
		return first, end
	}
	for first > 0 && d.blocks[first-1] == block {
		first--
	}
	for end < len(d.blocks) && d.blocks[end] == block {
		end++
	}
	return first, end
}

// split distributes a block over two by the next bit of the hash.
func (x *Index) split(t *Table, at int, old arena.Ref) error {
	first, end := 0, 1
	depth := uint8(0) // bits of the hash that the block's entries have in common
	d := t.large
	if d != nil {
		first, end = d.span(at, old)
		for 1<<(d.bits-depth) > end-first {
			depth++
		}
	}
	var hashes [bucketsMax * bucketEntries]uint64
	var counts [2]int
	refs := x.toMove(x.blocks.Bytes(old))
	for i, ref := range refs {
		hashes[i] = x.Hash(x.keys.Key(ref))
		counts[hashes[i]<<depth>>63]++
	}
	var halves [2]arena.Ref
	for i := range halves {
		if counts[i] == 0 {
			continue
		}
		half, err := x.newBlock(bucketsFor(counts[i]))
		if err != nil {
			if halves[0] != 0 {
				x.blocks.Free(halves[0])
			}
			return err
		}
		halves[i] = half
		setEntries(x.blocks.Bytes(half), counts[i])
	}
	for i, ref := range refs {
		place(x.blocks.Bytes(halves[hashes[i]<<depth>>63]), hashes[i], ref)
	}
	switch {
	case d == nil:
		d = &directory{blocks: []arena.Ref{old, old}, bits: 1}
		t.large, t.block = d, 0
		first, end = 0, 2
	case end-first == 1:
		d.blocks, d.bits = doubled(d.blocks), d.bits+1
		first, end = 2*first, 2*end
	}
	for i := first; i < end; i++ {
		d.blocks[i] = halves[(i-first)*2/(end-first)]
	}
	x.blocks.Free(old)
	return nil
}

func doubled(blocks []arena.Ref) []arena.Ref {
	twice := make([]arena.Ref, 0, 2*len(blocks))
	for _, block := range blocks {
		twice = append(twice, block, block)
	}
	return twice
}

// Owners tells which table a reference is in.
type Owners interface {
	Table(arena.Ref) *Table
}

// Fragmented reports whether Compact may have something to do.
func (x *Index) Fragmented() bool { return x.blocks.Fragmented() }

// Compact moves one block where holes are many, and reports whether it did.
func (x *Index) Compact(owners Owners) bool {
	old, ok := x.blocks.NextMove()
	if !ok {
		return false
	}
	from := x.blocks.Bytes(old)
	fresh, err := x.blocks.Alloc(len(from))
	if err != nil {
		x.blocks.SkipMove(old)
		return false
	}
	copy(x.blocks.Bytes(fresh), from)
	entry := anyEntry(from)
	t := owners.Table(entry)
	_, at := t.blockOf(x.Hash(x.keys.Key(entry)))
	t.point(at, old, fresh)
	x.blocks.Free(old)
	return true
}

// anyEntry returns one of a block's references, which tells whose block it is. There is always one.
func anyEntry(block []byte) arena.Ref {
	for ; ; block = block[bucketBytes:] {
		if i := slices.IndexFunc(block[:bucketEntries], func(tag byte) bool { return tag != 0 }); i >= 0 {
			return refAt(block, i)
		}
	}
}
