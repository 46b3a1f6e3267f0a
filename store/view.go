package store

import (
	"errors"
	"maps"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

var (
	// ErrViewClosed is a read of a view after its Close.
	ErrViewClosed = errors.New("store: view is closed")
	// ErrViewBroken is a read of a view that had to give way: keeping what was overwritten since the freeze took all the memory
	// that references reach. Its reader begins again with a new one.
	ErrViewBroken = errors.New("store: view was aborted to free memory")
	// ErrDamaged: what lies in memory is not what was written there.
	ErrDamaged = errors.New("store: in-memory data does not match its checksum")
	// ErrSlotNotInView is a read of a slot that the store did not own when it was frozen, or that was
	// read already.
	ErrSlotNotInView = errors.New("store: slot is not in the view, or was already read")
)

// Item is one key as snapshots carry it.
type Item struct {
	Key       []byte // 1..32 KiB
	Value     []byte // 0..64 MiB
	Version   Version
	ExpiresAt Time // 0: does not expire by itself
	// Lease is the key that it is attached to; nil: none. It then has no expiry time of its own.
	Lease []byte
	Typed bool // Value is a Head
}

// View is a store as it was at one moment, read slot by slot while the store goes on.
//
// Freezing notes the write counter and copies nothing: an item whose version is at most the view's was there at that moment. All a
// write has to do meanwhile is to keep what it supersedes, if a view still needs it: the item itself instead of freeing it, or a copy where it
// writes over it:
//
//	slot      pending ──Slot begins──► reading ──Slot ends──► read
//	kept      items at most            the same, and every    nothing more; what was kept is freed, or passed on to
//	          as new as the view       item until sifted      the next older view that needs it
//
// While a slot is being read, none of the items that the view shows is freed, moved or written over, so its reader needs the lock only to gather
// references. Those may be of newer items, too, until they are sifted. A view takes no memory but for what was overwritten or deleted in slots that were not read yet.
//
// An item that several views need is kept by the latest of them. Any goroutine may use a view, beside the writer; several views may be open.
type View struct {
	store   *Store
	version Version // of the latest write before the freeze
	time    Time
	stats   Stats
	leased  int
	slots   slotSet

	// refs and heads are the reader's room for a slot, kept from one to the next: memory that is fresh from the system, or the garbage collector's, would
	// be waited for under the lock.
	refs  []arena.Ref
	heads []uint64
	// shown is the checksum of all that the reader was given.
	shown uint64

	// All below is guarded by store.mu.
	pending slotSet                 // not read yet, or being read
	reading slotSet                 // being read, one at most
	sifted  bool                    // the reader knows which items of that slot it is going to show
	kept    map[uint16][]arena.Ref  // items that only views know of, by slot
	copies  map[uint16][]superseded // all that the view shows of a slot, since it was handed over: see import.go
	closed  bool
	broken  bool
}

// Freeze returns a view of the store as it is now, hidden slots included, in O(1). Close it. Writer only.
func (s *Store) Freeze() *View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.freezeLocked(s.owned.union(&s.hidden))
}

// freezeLocked returns a view of some of the owned and hidden slots.
func (s *Store) freezeLocked(slots slotSet) *View {
	v := &View{
		store:   s,
		version: s.version,
		time:    s.time,
		stats:   s.stats,
		leased:  s.leased,
		slots:   slots,
		pending: slots,
		kept:    map[uint16][]arena.Ref{},
	}
	s.views = append(s.views, v)
	s.items.cells.KeepEmpty(true)
	return v
}

// needsLocked reports whether the view's readers may still come upon an item that is in the store, or kept for a later view.
//
// An imported item has a version of another store's counter, and may pass for one that the view needs. That only keeps
// it longer: the view then reads the slot from the copies that it was handed.
func (v *View) needsLocked(slot uint16, version Version) bool {
	return v.pending.has(slot) && (version <= v.version || v.reading.has(slot) && !v.sifted)
}

// viewThatNeedsLocked returns the latest of the first n views that needs an item.
func (s *Store) viewThatNeedsLocked(r *record, n int) *View {
	for i := n - 1; i >= 0; i-- {
		if s.views[i].needsLocked(r.slot, r.version) {
			return s.views[i]
		}
	}
	return nil
}

// readingLocked reports whether a view is reading a slot.
func (s *Store) readingLocked(slot uint16) bool {
	for _, v := range s.views {
		if v.reading.has(slot) {
			return true
		}
	}
	return false
}

func (v *View) keepLocked(r *record) {
	v.kept[r.slot] = append(v.kept[r.slot], r.ref)
	v.store.viewsKept += v.store.items.bytes(r)
}

// Version returns the store's write counter at the freeze.
func (v *View) Version() Version { return v.version }

// Time returns the store's time at the freeze.
func (v *View) Time() Time { return v.time }

// Stats returns the store's figures at the freeze.
func (v *View) Stats() Stats { return v.stats }

// Leased returns how many keys had a lease at the freeze.
func (v *View) Leased() int { return v.leased }

// Slots returns the slots that were owned or hidden at the freeze, in ascending order.
func (v *View) Slots() []uint16 { return v.slots.list() }

// Slot calls fn for every key of a slot, expired ones too, in key order, and ends with the first error fn returns.
// Slots may be read in any order, each of them once: reading releases it. The item's slices are valid
// during the call only and must not be modified.
func (v *View) Slot(slot uint16, fn func(Item) error) error {
	if err := v.begin(slot); err != nil {
		return err
	}
	defer v.end(slot)
	refs, cells := v.gather(slot)
	if copies, ok := v.copiesOf(slot); ok {
		return v.showCopies(copies, fn)
	}
	refs = v.sift(refs, cells)
	v.heads = slices.Grow(v.heads, len(refs))
	sortByKey(refs, v.heads, cells)
	var before arena.Ref
	for i, ref := range refs {
		prefetchAhead(cells, refs, i)
		if ref == before {
			continue // seen twice: an index's blocks may change between slices
		}
		before = ref
		r := decodeItem(cells.Bytes(ref))
		if r.large != 0 {
			v.store.mu.RLock()
			v.store.items.load(&r)
			v.store.mu.RUnlock()
		}
		v.shown += r.checksum()
		if err := fn(r.item()); err != nil {
			return err
		}
	}
	return nil
}

// Check is for who has read all slots: ErrDamaged, unless they showed what had been written. A store that is built from them makes its checksums anew,
// and would take a bit that has flipped here for the truth.
func (v *View) Check() error {
	if v.shown != v.stats.Checksum {
		return ErrDamaged
	}
	return nil
}

// sift drops the references of items that are newer than the view. They need not be kept any more: a large slot takes long, and a key in it may be written
// a million times meanwhile.
func (v *View) sift(refs []arena.Ref, cells arena.Reader) []arena.Ref {
	kept := refs[:0]
	for i, ref := range refs {
		prefetchAhead(cells, refs, i)
		if versionOf(cells.Bytes(ref)) <= v.version {
			kept = append(kept, ref)
		}
	}
	v.store.mu.Lock()
	v.sifted = true
	v.store.mu.Unlock()
	return kept
}

func (v *View) begin(slot uint16) error {
	v.store.mu.Lock()
	defer v.store.mu.Unlock()
	switch {
	case v.broken:
		return ErrViewBroken
	case v.closed:
		return ErrViewClosed
	case !v.pending.has(slot) || v.reading.has(slot):
		return ErrSlotNotInView
	}
	v.reading.add(slot)
	v.sifted = false
	return nil
}

// gatherSlice is how many references are gathered while the lock is held, and releaseSlice how many kept items are released. Those
// lie anywhere in memory: each takes as long as a hundred references that are gathered from one block.
const (
	gatherSlice  = 512
	releaseSlice = 8
)

// gather returns what the view shows of a slot that is being read, in no order and possibly twice, and what was written since.
func (v *View) gather(slot uint16) ([]arena.Ref, arena.Reader) {
	s := v.store
	room := v.count(slot)
	refs := slices.Grow(v.refs[:0], room+room/8+16) // and what is written meanwhile
	add := func(ref arena.Ref) { refs = append(refs, ref) }
	for from, more := uint64(0), true; more; {
		s.mu.RLock()
		if t := s.tables.of(slot); t == nil {
			from = 0 // disowned: everything was kept
		} else {
			from = s.index.Refs(&t.keys, from, gatherSlice, add)
		}
		more = from != 0
		s.mu.RUnlock()
	}
	s.mu.RLock()
	for _, w := range s.since(v) {
		refs = append(refs, w.kept[slot]...)
	}
	cells := s.items.cells.Reader()
	s.mu.RUnlock()
	v.refs = refs
	return refs, cells
}

// count returns how many references gather will find.
func (v *View) count(slot uint16) (refs int) {
	s := v.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	if t := s.tables.of(slot); t != nil {
		refs = int(t.stats.Keys)
	}
	for _, w := range s.since(v) {
		refs += len(w.kept[slot])
	}
	return refs
}

// since returns a view and the later ones, which may keep what it needs. Under the lock.
func (s *Store) since(v *View) []*View {
	if i := slices.Index(s.views, v); i >= 0 {
		return s.views[i:]
	}
	return nil
}

// end lets go of a slot that was read.
func (v *View) end(slot uint16) {
	s := v.store
	s.mu.Lock()
	v.pending.remove(slot)
	v.reading.remove(slot)
	v.dropCopiesLocked(slot)
	s.mu.Unlock()
	v.release(slot)
	v.leave()
}

// release frees the items kept in a slot that is not pending any more, or passes them on, a slice at a time.
func (v *View) release(slot uint16) {
	for more := true; more; {
		v.store.mu.Lock()
		more = v.releaseLocked(slot, releaseSlice)
		v.store.mu.Unlock()
	}
}

func (v *View) releaseLocked(slot uint16, limit int) (more bool) {
	s := v.store
	kept := v.kept[slot]
	rest := max(len(kept)-limit, 0)
	older := max(slices.Index(s.views, v), 0)
	for i, ref := range kept[rest:] {
		prefetchAhead(s.items.cells.Reader(), kept[rest:], i)
		r := decodeItem(s.items.cells.Bytes(ref))
		r.ref = ref
		s.viewsKept -= s.items.bytes(&r)
		if w := s.viewThatNeedsLocked(&r, older); w != nil {
			w.keepLocked(&r)
		} else {
			s.items.free(ref)
		}
	}
	if rest == 0 {
		delete(v.kept, slot)
		return false
	}
	v.kept[slot] = kept[:rest]
	return true
}

// Close releases what was kept for the view and spares the writer from keeping more. It may be repeated, and may be called
// while Slot runs, which then finishes its slot.
func (v *View) Close() {
	s := v.store
	s.mu.Lock()
	v.closed = true
	v.abandonLocked()
	slots := slices.Collect(maps.Keys(v.kept))
	s.mu.Unlock()
	for _, slot := range slots {
		s.mu.RLock()
		reading := v.reading.has(slot)
		s.mu.RUnlock()
		if !reading {
			v.release(slot)
		}
	}
	v.leave()
}

// abandonLocked gives up all slots but the one that is being read.
func (v *View) abandonLocked() {
	v.pending = v.reading
	for slot := range v.copies {
		if !v.reading.has(slot) {
			v.dropCopiesLocked(slot)
		}
	}
}

// leave ends a view if there is nothing left of it. With the last one goes the memory that its copies took.
func (v *View) leave() {
	s := v.store
	s.mu.Lock()
	v.leaveLocked()
	s.mu.Unlock()
	for more := true; more; {
		s.mu.Lock()
		more = len(s.views) == 0 && s.items.cells.Trim()
		s.mu.Unlock()
	}
}

// leaveLocked takes a view that is closed, and has nothing left, from the store.
func (v *View) leaveLocked() {
	s := v.store
	if !v.closed || v.pending != (slotSet{}) || len(v.kept) > 0 {
		return
	}
	if i := slices.Index(s.views, v); i >= 0 {
		s.views = slices.Delete(s.views, i, i+1)
		s.items.cells.Unstick()
		s.items.cells.KeepEmpty(len(s.views) > 0)
	}
}

// breakViewsLocked frees what is kept for views, but for slots that are being read.
func (s *Store) breakViewsLocked() {
	for _, v := range slices.Backward(s.views) {
		v.broken = true
		v.abandonLocked()
		for slot := range v.kept {
			if !v.reading.has(slot) {
				v.releaseLocked(slot, len(v.kept[slot]))
			}
		}
	}
}
