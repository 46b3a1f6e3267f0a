package store

import (
	"errors"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

var (
	// ErrExportBehind ends an Export whose list of changed keys has outgrown its bound.
	ErrExportBehind = errors.New("store: the exported slots change faster than they are copied")
	// ErrExportClosed is a read of an Export after its Close, or after one of its slots was disowned.
	ErrExportClosed = errors.New("store: export is closed")
)

const (
	// dirtyBytesLeast is what the list of an Export's changed keys may take beyond the size of its slots.
	dirtyBytesLeast = 32 << 20
	// dirtyOverhead is about what a changed key takes beside its bytes, in the queue and in the map.
	dirtyOverhead = 64
	// dirtySlice is how many changed keys are looked up while the lock is held.
	dirtySlice = 64
)

// Export copies slots out of a store while they are written, for Import into another.
//
// A first pass reads every key, without a view, so it shows no single moment. The writer meanwhile lists the keys that
// it changes in slots that the pass has reached, and Next then yields their current state, again and again. Once the
// slots are hidden and Pending is zero, all that was yielded, applied in order, equals the slots.
//
// It is no part of the store's state. One goroutine calls Next; the other methods may be called from any.
type Export struct {
	store *Store
	slots slotSet

	// All below is guarded by store.mu. Next changes it under the read lock: all others take the write lock.
	err     error    // why it has ended
	todo    []uint16 // slots that the first pass has not finished
	from    uint64   // where it goes on in todo[0]
	reached slotSet  // slots that it has begun
	left    Stats    // about what it has yet to read

	dirty          []dirtyKey     // in order of their first change
	dirtyAt        map[string]int // a key's place in dirty, plus dirtyTaken
	dirtyTaken     int
	dirtyBytes     int64 // of their items
	dirtyMemory    int64 // of the list itself, at most dirtyMemoryMax
	dirtyMemoryMax int64

	// batch is what was copied out under the lock and is not yielded yet; its slices are parts of buffer.
	batch      []exported
	batchBytes int64
	batchFirst bool // it is of the first pass
	buffer     []byte
	refs       []arena.Ref
}

type dirtyKey struct {
	key   string
	bytes int // of its item after the latest change
	slot  uint16
}

type exported struct {
	slot uint16
	item Item
}

// Export begins to export owned or hidden slots; others count as empty. Close it. From any goroutine.
func (s *Store) Export(slots []uint16) *Export {
	e := &Export{store: s, dirtyAt: map[string]int{}}
	for _, slot := range slots {
		if slot < SlotCount {
			e.slots.add(slot)
		}
	}
	e.todo = e.slots.list()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slot := range e.todo {
		if t := s.tables.of(slot); t != nil {
			e.left = e.left.plus(t.stats)
		}
	}
	e.dirtyMemoryMax = dirtyBytesLeast + e.left.Bytes + e.left.Keys*dirtyOverhead
	s.exports = append(s.exports, e)
	return e
}

// Next calls fn for the next items: as many as fit into bytesMax (keys, values and leases' names), and one at least,
// unless nothing is pending. An item with version 0 is a key that was deleted. Expired keys are included, and a key may
// come more than once. The lock is not held while fn runs. The item's slices are valid during the call only and must
// not be modified. Errors, which are final: ErrExportBehind, ErrExportClosed.
func (e *Export) Next(bytesMax int, fn func(slot uint16, item Item)) error {
	for passed := 0; ; {
		batch, more, err := e.take(bytesMax-passed, passed == 0)
		for i := range batch {
			passed += batch[i].item.bytes()
			fn(batch[i].slot, batch[i].item)
		}
		if !more {
			return err
		}
	}
}

// take returns the next items that fit into room, or one that does not if first. They are valid until the next call.
func (e *Export) take(room int, first bool) (items []exported, more bool, err error) {
	e.store.mu.RLock()
	defer e.store.mu.RUnlock()
	if e.err != nil {
		return nil, false, e.err
	}
	if len(e.batch) == 0 {
		e.batch, e.buffer, e.batchFirst = nil, e.buffer[:0], len(e.todo) > 0
		switch {
		case e.batchFirst:
			e.readBlockLocked()
		case len(e.dirty) > 0:
			e.readDirtyLocked()
		default:
			return nil, false, nil
		}
	}
	n := 0
	for ; n < len(e.batch); n++ {
		size := e.batch[n].item.bytes()
		if size > room && (n > 0 || !first) {
			break
		}
		room -= size
		e.batchBytes -= int64(size)
	}
	items, e.batch = e.batch[:n], e.batch[n:]
	return items, len(e.batch) == 0, nil
}

// readBlockLocked takes the first pass one block of a slot's table further: 700 items at most.
func (e *Export) readBlockLocked() {
	s, slot := e.store, e.todo[0]
	e.reached.add(slot)
	e.refs = e.refs[:0]
	if t := s.tables.of(slot); t != nil {
		e.from = s.index.Refs(&t.keys, e.from, 1, func(ref arena.Ref) { e.refs = append(e.refs, ref) })
	}
	if e.from == 0 {
		e.todo = e.todo[1:]
	}
	e.batch = make([]exported, 0, len(e.refs))
	for i, ref := range e.refs {
		prefetchAhead(s.items.cells.Reader(), e.refs, i)
		r := s.items.record(ref)
		e.addLocked(&r)
	}
	e.left.Keys -= int64(len(e.batch))
	e.left.Bytes -= e.batchBytes
}

// readDirtyLocked reads the current state of the keys that have waited longest.
func (e *Export) readDirtyLocked() {
	s, some := e.store, e.dirty[:min(len(e.dirty), dirtySlice)]
	e.batch = make([]exported, 0, len(some))
	for _, d := range some {
		delete(e.dirtyAt, d.key)
		e.dirtyBytes -= int64(d.bytes)
		e.dirtyMemory -= int64(len(d.key) + dirtyOverhead)
		key := []byte(d.key)
		var r record
		if !s.findLocked(s.tables.of(d.slot), s.index.Hash(key), key, &r) {
			r.key, r.slot = key, d.slot
		}
		e.addLocked(&r)
	}
	clear(some)
	e.dirty, e.dirtyTaken = e.dirty[len(some):], e.dirtyTaken+len(some)
}

// addLocked copies an item into the batch. A large value is never modified, and needs no copy.
func (e *Export) addLocked(r *record) {
	keep := func(b []byte) []byte {
		e.buffer = append(e.buffer, b...)
		return slices.Clip(e.buffer[len(e.buffer)-len(b):])
	}
	item := r.item()
	item.Key = keep(item.Key)
	if r.large == 0 {
		item.Value = keep(item.Value)
	}
	if item.Lease != nil {
		item.Lease = keep(item.Lease)
	}
	e.batch = append(e.batch, exported{r.slot, item})
	e.batchBytes += int64(item.bytes())
}

// Copied reports whether Next has yielded all of the first pass.
func (e *Export) Copied() bool {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	return len(e.todo) == 0 && (!e.batchFirst || len(e.batch) == 0)
}

// Pending returns about what Next has yet to yield. keys is 0 only if the copy is complete as of now: never during the
// first pass, and never after an error.
func (e *Export) Pending() (keys int, bytes int64) {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	keys, bytes = len(e.batch)+len(e.dirty), e.batchBytes+e.dirtyBytes
	if len(e.todo) > 0 || e.err != nil {
		keys, bytes = keys+int(max(e.left.Keys, 1)), bytes+max(e.left.Bytes, 0)
	}
	return keys, bytes
}

// Close ends the export, and the writer's work for it. It may be repeated.
func (e *Export) Close() {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	e.endLocked(ErrExportClosed)
}

func (e *Export) endLocked(err error) {
	s := e.store
	if i := slices.Index(s.exports, e); i >= 0 {
		s.exports = slices.Delete(s.exports, i, i+1)
		e.err, e.dirty, e.dirtyAt, e.dirtyBytes = err, nil, nil, 0
	}
}

// endExportsLocked ends the exports of a slot that is dropped: its keys must not be reported as deleted.
func (s *Store) endExportsLocked(slot uint16) {
	for i := len(s.exports) - 1; i >= 0; i-- {
		if e := s.exports[i]; e.slots.has(slot) {
			e.endLocked(ErrExportClosed)
		}
	}
}

// noteDirtyLocked tells the exports that a key is being written or removed, and what its item takes afterwards.
func (s *Store) noteDirtyLocked(slot uint16, key []byte, bytes int) {
	for i := len(s.exports) - 1; i >= 0; i-- {
		if e := s.exports[i]; e.reached.has(slot) {
			e.noteDirtyLocked(slot, key, bytes)
		}
	}
}

func (e *Export) noteDirtyLocked(slot uint16, key []byte, bytes int) {
	if at, ok := e.dirtyAt[string(key)]; ok {
		d := &e.dirty[at-e.dirtyTaken]
		e.dirtyBytes += int64(bytes - d.bytes)
		d.bytes = bytes
		return
	}
	if e.dirtyMemory += int64(len(key) + dirtyOverhead); e.dirtyMemory > e.dirtyMemoryMax {
		e.endLocked(ErrExportBehind)
		return
	}
	d := dirtyKey{key: string(key), bytes: bytes, slot: slot}
	e.dirtyAt[d.key] = e.dirtyTaken + len(e.dirty)
	e.dirty = append(e.dirty, d)
	e.dirtyBytes += int64(bytes)
}
