package store

import (
	"github.com/ostraka-db/ostraka/store/internal/arena"
	"github.com/ostraka-db/ostraka/store/internal/prefetch"
)

// items are the cells that hold a store's items, and the values too large to lie in one.
type items struct {
	cells *arena.Arena

	// large holds the large values by number, from 1. A value is replaced, never modified: who has it may read on without
	// the lock. They are few and lie on the Go heap.
	large      [][]byte
	largeFree  []uint32
	largeBytes int64
}

// KeyForUse implements hashindex.Keys.
func (m *items) KeyForUse(ref arena.Ref) []byte {
	cell := m.cells.Bytes(ref)
	prefetch.Bytes(cell)
	return keyOf(cell)
}

// Prefetch implements hashindex.Keys and order.Keys.
func (m *items) Prefetch(refs []arena.Ref) { prefetchKeys(m.cells.Reader(), refs) }

// Key implements hashindex.Keys and order.Keys.
func (m *items) Key(ref arena.Ref) []byte { return keyOf(m.cells.Bytes(ref)) }

func (m *items) dueKey(ref arena.Ref) []byte { return dueKeyOf(m.cells.Bytes(ref)) }

// dueKeys are the keys of the order of reaping: slot, expiry time, key.
type dueKeys struct{ *items }

// Key implements order.Keys.
func (m dueKeys) Key(ref arena.Ref) []byte { return m.dueKey(ref) }

// record returns an item in use.
func (m *items) record(ref arena.Ref) (r record) {
	m.read(ref, &r)
	return r
}

// read is record for who has room for one, which is zero: to copy it takes as long as to decode it.
func (m *items) read(ref arena.Ref, r *record) {
	r.decode(m.cells.Bytes(ref))
	r.ref = ref
	m.load(r)
}

// bytes is what an item takes, with a value that is large.
func (m *items) bytes(r *record) int64 {
	n := len(m.cells.Bytes(r.ref))
	if r.large != 0 {
		n += len(m.large[r.large])
	}
	return int64(n)
}

// load fills in a value that is large.
func (m *items) load(r *record) {
	if r.large != 0 {
		r.value = m.large[r.large]
	}
}

// keepLarge gives a value a number, and keeps the slice itself.
func (m *items) keepLarge(value []byte) uint32 {
	m.largeBytes += int64(len(value))
	if n := len(m.largeFree); n > 0 {
		number := m.largeFree[n-1]
		m.largeFree = m.largeFree[:n-1]
		m.large[number] = value
		return number
	}
	if len(m.large) == 0 {
		m.large = append(m.large, nil)
	}
	m.large = append(m.large, value)
	return uint32(len(m.large) - 1)
}

func (m *items) dropLarge(number uint32) {
	m.largeBytes -= int64(len(m.large[number]))
	m.large[number] = nil
	m.largeFree = append(m.largeFree, number)
}

// free gives back an item's cell, and its value where that is large.
func (m *items) free(ref arena.Ref) {
	if r := decodeItem(m.cells.Bytes(ref)); r.large != 0 {
		m.dropLarge(r.large)
	}
	m.cells.Free(ref)
}
