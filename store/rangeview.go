package store

import (
	"bytes"
	"errors"
	"slices"

	"github.com/tidwall/btree"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// ErrTooManyViews: RangeViewsMax are open.
var ErrTooManyViews = errors.New("store: too many range snapshots are open")

const (
	// RangeViewsMax bounds the views of ranges of one store: each may cost the writer a copy of what it overwrites.
	RangeViewsMax = 16
	// rangesKeptLeast is what the views of ranges may keep together, in bytes, even if a quarter of the store is less.
	rangesKeptLeast = 16 << 20
	// supersededOverhead is about what a copy takes beside its bytes: its place in the order, and what allocations round up.
	supersededOverhead = 128
)

// RangeView is a range of keys as it was at one moment, read in order and once, while the store goes on.
//
// It differs from a View in what is read, which is an order that runs through all slots, and so in what is kept for it: the writer copies an item
// out before it changes or removes it, if the view has not come to its key yet.
//
//	        next                                    to
//	passed   ├── in the store, at most as new as the view ──┤
//	         └── kept: copies of what was there and is not any more, merged in
//
// So items are free to move, a View beside it is none of its business, and closing it takes one step. All views of ranges together keep at most a
// quarter of what the store held when they began. Beyond that the one that keeps most is broken: reads never hold up writes.
//
// One goroutine reads it, beside the writer. It may be closed from any.
type RangeView struct {
	store *Store
	slots slotSet // those owned; what comes with others later has versions of its own
	from  []byte
	to    []byte // nil: there is no end
	all   bool   // see Store.ScanAll

	// All below is guarded by store.mu.
	moment
	leasing slotSet // those in which keys had leases
	// deferred, cuts and queries: see rangecut.go.
	deferred bool
	cuts     []moment
	queries  bool
	// query is set by FreezeQuery.
	query *queryState

	next []byte // keys below it have been read
	kept *btree.BTreeG[superseded]
	// dropped are those of slots that the store has disowned since. All that the view needs of them is in kept; what
	// the store holds in them now was imported later, whatever its versions say.
	dropped slotSet
	// keptBytes counts kept, with its overhead.
	keptBytes int64
	closed    bool
	broken    chan struct{} // closed when the view is
}

// moment is a state of the store: the version of its latest write, and its time.
type moment struct {
	version Version
	time    Time
}

// superseded is a copy of an item that is not in the store any more.
type superseded struct {
	key, cell, large []byte
	// until is the first version without the item. Only a RangeView sets it, which may keep several copies of a key.
	until Version
}

func (s *Store) copyOf(r *record) (k superseded) {
	k.cell = bytes.Clone(s.items.cells.Bytes(r.ref))
	k.key = keyOf(k.cell)
	if r.large != 0 {
		k.large = r.value // it is replaced, never modified
	}
	return k
}

func supersededLess(a, b superseded) bool {
	order := bytes.Compare(a.key, b.key)
	return order < 0 || order == 0 && a.until < b.until
}

func (k *superseded) bytes() int64 { return int64(len(k.cell)+len(k.large)) + supersededOverhead }

func (k *superseded) record() record {
	r := decodeItem(k.cell)
	if r.large != 0 {
		r.value = k.large
	}
	return r
}

// FreezeRange returns a view of the keys in [from, to) as they are now; to nil means no end. Close it. From any goroutine: as for every reader,
// now is between two operations. Errors: ErrTooManyViews.
func (s *Store) FreezeRange(from, to []byte) (*RangeView, error) {
	return s.freezeRange(from, to, false, nil)
}

// FreezeAll is FreezeRange for a view that shows what ScanAll does.
func (s *Store) FreezeAll(from, to []byte) (*RangeView, error) {
	return s.freezeRange(from, to, true, nil)
}

func (s *Store) freezeRange(from, to []byte, all bool, query *queryState) (*RangeView, error) {
	v := &RangeView{store: s, all: all, query: query, from: boundOf(from), to: boundOf(to), broken: make(chan struct{}),
		kept: btree.NewBTreeGOptions(supersededLess, btree.Options{NoLocks: true})}
	s.mu.Lock()
	defer s.mu.Unlock()
	if query != nil {
		query.locked = s.locked
	} else if s.scanViewsLocked() == RangeViewsMax {
		return nil, ErrTooManyViews
	}
	v.slots, v.next = s.owned, v.from
	v.advanceLocked()
	if len(s.ranges) == 0 {
		s.rangesKeptMax = rangesKeptLeast
	}
	s.rangesKeptMax = max(s.rangesKeptMax, s.stats.Bytes/4)
	s.ranges = append(s.ranges, v)
	return v, nil
}

func (s *Store) scanViewsLocked() (n int) {
	for _, v := range s.ranges {
		if v.query == nil {
			n++
		}
	}
	return n
}

// advanceLocked makes the view's moment the present.
func (v *RangeView) advanceLocked() {
	s := v.store
	v.moment = moment{s.version, s.time}
	if s.leased > 0 {
		for _, slot := range s.owned.list() {
			if s.tables.of(slot).attached > 0 {
				v.leasing.add(slot)
			}
		}
	}
}

// boundOf returns a copy of a range's bound. What stands behind the length of the longest key decides nothing, and must not be held: strangers send it.
func boundOf(key []byte) []byte { return bytes.Clone(key[:min(len(key), keyBytesHardMax+1)]) }

// Version returns the store's write counter at the view's moment.
func (v *RangeView) Version() Version { return v.version }

// Broken is closed when the view was aborted, to free memory or because the store was replaced. Nothing is left to read.
func (v *RangeView) Broken() <-chan struct{} { return v.broken }

// Scan calls fn for the next keys of the view, as Store.Scan does: until it returns false, limit keys were passed, or there are no more, which is
// what more tells. Errors, after which what was passed is worth nothing: ErrViewBroken, ErrViewClosed.
func (v *RangeView) Scan(limit int, fn func(key, value []byte, m Meta) bool) (more bool, err error) {
	next, more := scanBy(v.readSlice, scanRange{from: v.next, to: v.to, all: v.all}, limit, 0, fn)
	return more, v.pass(next, more)
}

// passSlice is how many copies are let go of while the lock is held.
const passSlice = 256

// pass lets go of what is kept below next, or of all if there is no more.
func (v *RangeView) pass(next []byte, more bool) error {
	for {
		if done, err := v.passSome(next, more); done || err != nil {
			return err
		}
	}
}

func (v *RangeView) passSome(next []byte, more bool) (done bool, err error) {
	s := v.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := v.errLocked(); err != nil {
		return true, err
	}
	if !more {
		if !v.queries {
			v.closeLocked()
		}
		return true, nil
	}
	passed := make([]superseded, 0, passSlice)
	v.kept.Ascend(superseded{key: v.next}, func(k superseded) bool {
		if bytes.Compare(k.key, next) >= 0 {
			return false
		}
		if len(passed) == passSlice {
			next = k.key
			return false
		}
		passed = append(passed, k)
		return true
	})
	v.next = next
	for i := range passed {
		if r := passed[i].record(); passed[i].until <= v.version || !v.needsLocked(&r) {
			v.kept.Delete(passed[i])
			v.keptBytes -= passed[i].bytes()
			s.rangesKept -= passed[i].bytes()
		}
	}
	return len(passed) < passSlice, nil
}

// Close lets go of what is kept. It may be repeated.
func (v *RangeView) Close() {
	v.store.mu.Lock()
	defer v.store.mu.Unlock()
	v.closeLocked()
}

func (v *RangeView) closeLocked() {
	s := v.store
	if i := slices.Index(s.ranges, v); i >= 0 {
		s.ranges = slices.Delete(s.ranges, i, i+1)
	}
	s.rangesKept -= v.keptBytes
	v.closed, v.keptBytes, v.kept = true, 0, nil
}

func (v *RangeView) breakLocked() {
	v.closeLocked()
	close(v.broken)
}

// errLocked says why the view cannot be read, or is nil.
func (v *RangeView) errLocked() error {
	select {
	case <-v.broken:
		return ErrViewBroken
	default:
	}
	if v.closed {
		return ErrViewClosed
	}
	return nil
}

// BreakRanges breaks all views of ranges. From any goroutine.
func (s *Store) BreakRanges() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.ranges) > 0 {
		s.ranges[0].breakLocked()
	}
}

// readsLocked reports whether the view reads a slot's items from the store.
func (v *RangeView) readsLocked(slot uint16) bool { return v.slots.has(slot) && !v.dropped.has(slot) }

// needsLocked reports whether the view has yet to show an item. One that may be the lease of others is needed to the end: how long they live stands there.
func (v *RangeView) needsLocked(r *record) bool {
	switch {
	case r.version > v.version:
		return false
	case r.expiresAt > 0 && v.leasing.has(r.slot):
		return true
	case isReserved(r.key) && !v.all:
		return v.queries || r.isStringPage()
	}
	from := v.next
	if v.queries && r.typed {
		from = v.from
	}
	return bytes.Compare(r.key, from) >= 0 && (v.to == nil || bytes.Compare(r.key, v.to) < 0)
}

// keepForRangesLocked is called before an item is changed in its place or taken out.
func (s *Store) keepForRangesLocked(r *record) {
	var k superseded
	for _, v := range s.ranges {
		if !v.readsLocked(r.slot) || !v.needsLocked(r) {
			continue
		}
		if k.cell == nil {
			k = s.copyOf(r)
		}
		k.until = max(s.version, v.version+1) // dropping a slot takes no version
		v.kept.Set(k)
		v.keptBytes += k.bytes()
		s.rangesKept += k.bytes()
	}
	for s.rangesKept > s.rangesKeptMax && s.rangesKept > s.rangesKeptMax+s.queryAllowanceLocked() {
		slices.MaxFunc(s.ranges, func(a, b *RangeView) int { return int(a.keptBytes - b.keptBytes) }).breakLocked()
	}
}

// endOfLocked returns when an item expires as of the view's moment; 0: it doesn't.
func (v *RangeView) endOfLocked(r *record) Time {
	if r.expiresAt >= 0 {
		return r.expiresAt
	}
	if v.readsLocked(r.slot) {
		if lease, ok := v.store.leaseLocked(v.store.tables.of(r.slot), r.lease); ok && lease.version <= v.version {
			return lease.expiresAt
		}
	}
	if lease, ok := v.keptLocked(r.lease); ok {
		return lease.expiresAt
	}
	return 0 // it had no end, or it would have been kept
}

// keptLocked returns the copy of the item that a key had at the view's moment.
func (v *RangeView) keptLocked(key []byte) (r record, ok bool) {
	v.kept.Ascend(superseded{key: key, until: v.version + 1}, func(k superseded) bool {
		if next := k.record(); next.version <= v.version && bytes.Equal(k.key, key) {
			r, ok = next, true
		}
		return false
	})
	return r, ok
}

// readSlice is Store.readSlice as of the view's moment.
func (v *RangeView) readSlice(l *scanSlice, q scanRange) {
	s := v.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	from := q.from // may be l.resume
	l.clear()
	if v.closed {
		return
	}
	looked := 0
	v.ascendLocked(from, func(r *record, shown bool) bool {
		if !q.endless && bytes.Compare(r.key, q.to) >= 0 || q.skips(l, r.key) {
			return false
		}
		if looked == q.sliceKeys || len(l.bytes) >= scanSliceBytes {
			l.resume, l.more = append(l.resume[:0], r.key...), true
			return false
		}
		if looked++; shown {
			if r.expiresAt = v.endOfLocked(r); q.shows(r, v.time) {
				l.add(r)
			}
		}
		return true
	})
}

// ascendLocked visits the store's items and the copies of the view's moment in order, until visit returns false. shown
// is false for an item that the view does not have.
func (v *RangeView) ascendLocked(from []byte, visit func(r *record, shown bool) bool) {
	s := v.store
	kept := v.kept.Iter()
	defer kept.Release()
	anyKept, more := kept.Seek(superseded{key: from}), true
	// visitKept visits what was kept below a key; nil: all of it.
	visitKept := func(below []byte) {
		for ; more && anyKept && (below == nil || bytes.Compare(kept.Item().key, below) < 0); anyKept = kept.Next() {
			k := kept.Item()
			if r := k.record(); r.version <= v.version && v.version < k.until {
				more = visit(&r, true)
			}
		}
	}
	s.byKey.Ascend(from, func(refs []arena.Ref) bool {
		for i := 0; i < len(refs) && more; i++ {
			prefetchAhead(s.items.cells.Reader(), refs, i)
			r := decodeItem(s.items.cells.Bytes(refs[i]))
			s.items.load(&r)
			visitKept(r.key)
			more = more && visit(&r, r.version <= v.version && v.readsLocked(r.slot))
		}
		return more
	})
	visitKept(nil)
}
