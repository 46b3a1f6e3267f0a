package pagetree

import (
	"encoding/binary"
	"errors"
)

const (
	// pageBytes is the size above which a page is split. Every change copies one leaf, so a larger page costs time,
	// and a smaller one spends more memory on the key under which it is stored.
	pageBytes = 1024
	// A page that shrinks below smallBytes is merged with a sibling, if the two fit in mergedBytesMax. The room that
	// is left keeps the next insertion from splitting them again.
	smallBytes     = pageBytes / 3
	mergedBytesMax = pageBytes * 7 / 8
	// interiorRootBytesMax bounds a root that is not a leaf, because the root is rewritten by every change.
	interiorRootBytesMax = 128

	headerBytes = 1
	linkBytes   = 12
)

// ErrDamaged is what a Tree panics with when its pages contradict each other.
var ErrDamaged = errors.New("pagetree: damaged page")

// A page is a level and one or more entries. This format is stored, in snapshots and backups too.
//
//	page   | level (1) | entry | entry | ...                             level 0 is a leaf
//	entry  | key length (uvarint) | value length (uvarint) | key | value |
//	link   | page number (4) | leaf entries under that page (8) |        little-endian
//
// In an interior page each value is a link to a page of the level below, and each key is a separator: it is above
// every key under the previous link, and not above any key under its own. The first separator is ignored.
//
// There is no table of offsets. A page is short enough to be read from its start.
//
// The store reads links too, to free a store.Garbage.
type page []byte

func (p page) level() byte { return p[0] }
func (p page) leaf() bool  { return p[0] == 0 }
func (p page) empty() bool { return len(p) <= headerBytes }

// entry decodes the entry at an offset, and returns the offset of the next.
func (p page) entry(at int) (key, value []byte, next int) {
	keyBytes, valueBytes, start := int(p[at]), int(p[at+1]), at+2
	if keyBytes|valueBytes >= 0x80 {
		keyBytes, start = p.length(at)
		valueBytes, start = p.length(start)
	}
	middle := start + keyBytes
	next = middle + valueBytes
	if next > len(p) {
		panic(ErrDamaged)
	}
	return p[start:middle:middle], p[middle:next:next], next
}

func (p page) length(at int) (length, next int) {
	n, size := binary.Uvarint(p[at:])
	if size <= 0 || n > uint64(len(p)) {
		panic(ErrDamaged)
	}
	return int(n), at + size
}

// weight returns how many leaf entries the entry of p with this value stands for.
func (p page) weight(value []byte) int {
	if p.leaf() {
		return 1
	}
	return link(value).count()
}

// count returns the number of leaf entries in or under p.
func (p page) count() (n int) {
	for at := headerBytes; at < len(p); {
		_, value, next := p.entry(at)
		n, at = n+p.weight(value), next
	}
	return n
}

// offsets appends the offset of each entry.
func (p page) offsets(dst []int) []int {
	for at := headerBytes; at < len(p); _, _, at = p.entry(at) {
		dst = append(dst, at)
	}
	return dst
}

func appendLengths(dst, key, value []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(len(key))), uint64(len(value)))
}

func appendEntry(dst, key, value []byte) []byte {
	return append(append(appendLengths(dst, key, value), key...), value...)
}

// A link is the value of an entry in an interior page.
type link []byte

func (l link) number() uint32 { return binary.LittleEndian.Uint32(l) }
func (l link) setCount(n int) { binary.LittleEndian.PutUint64(l[4:], uint64(n)) }

func (l link) count() int {
	n := int(binary.LittleEndian.Uint64(l[4:]))
	if n <= 0 {
		panic(ErrDamaged)
	}
	return n
}

func appendLink(dst, separator []byte, number uint32, count int) []byte {
	var value [linkBytes]byte
	binary.LittleEndian.PutUint32(value[:], number)
	link(value[:]).setCount(count)
	return appendEntry(dst, separator, value[:])
}

// shortestSeparator returns the shortest prefix of right that is above left.
func shortestSeparator(left, right []byte) []byte {
	n := 0
	for n < len(left) && n < len(right) && left[n] == right[n] {
		n++
	}
	return right[:min(n+1, len(right))]
}
