package store

import (
	"bytes"
	"sync"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// ScanSliceKeys bounds how many keys Scan looks at, expired and hidden ones among them, while it holds writers up.
const ScanSliceKeys = 256

// Scan calls fn for the keys in [from, to), in order, over all owned slots; to nil means no end.
// It stops after limit keys, and before the key that would take keys and values together over bytesMax;
// a first key over bytesMax is passed nevertheless. limit or bytesMax 0 or less means no bound. fn may
// stop it by returning false. With a limit it also stops where it has looked at scanLooksMax keys, having
// passed any number of them, or none.
//
// more tells whether keys may be left in the range; next is then where to go on.
//
// The lock is taken for slices of at most ScanSliceKeys keys and never while fn runs. Each slice shows
// one moment. A scan over several slices may see a later write and miss an earlier one, but shows every
// key that was there all along exactly once. key and value are valid during the call only and must not
// be modified. Reserved keys are left out; the value of a collection is its Head.
func (s *Store) Scan(from, to []byte, limit, bytesMax int, fn func(key, value []byte, m Meta) bool) (next []byte, more bool) {
	return scanBy(s.readSlice, scanRange{from: from, to: to}, limit, bytesMax, fn)
}

// ScanAll is Scan with the reserved keys, and with typed items that have expired, without which some of the pages
// would have no owner.
func (s *Store) ScanAll(from, to []byte, limit, bytesMax int, fn func(key, value []byte, m Meta) bool) (next []byte, more bool) {
	return scanBy(s.readSlice, scanRange{from: from, to: to, all: true}, limit, bytesMax, fn)
}

// scanLooksMax keeps a page from taking seconds where millions of keys in a row have expired, and are not reaped yet.
const scanLooksMax = 1 << 16

// scanBy is Scan of what read finds.
func scanBy(read func(*scanSlice, scanRange), q scanRange, limit, bytesMax int, fn func(key, value []byte, m Meta) bool) (next []byte, more bool) {
	q.endless, q.sliceKeys = q.to == nil, ScanSliceKeys
	if limit > 0 && limit < ScanSliceKeys {
		q.sliceKeys = limit + 1 // one more shows where to go on
	}
	slice := scanSlices.Get().(*scanSlice)
	defer slice.release()
	passed, passedBytes, looked := 0, 0, 0
	for {
		read(slice, q)
		for i := range slice.found {
			key, value, m := slice.at(i)
			size := len(key) + len(value)
			if (limit > 0 && passed == limit) || (bytesMax > 0 && passed > 0 && size > bytesMax-passedBytes) {
				return bytes.Clone(key), true
			}
			if !fn(key, value, m) {
				return successor(key), true
			}
			passed++
			passedBytes += size
		}
		if !slice.more {
			return nil, false
		}
		if looked += q.sliceKeys; limit > 0 && looked >= scanLooksMax {
			return bytes.Clone(slice.resume), true
		}
		q.from = slice.resume
	}
}

type scanRange struct {
	from, to  []byte // [from, to)
	endless   bool   // to does not count
	all       bool   // see ScanAll
	sliceKeys int
}

// skips reports whether a slice ends at a key, to go on behind the reserved ones.
func (q *scanRange) skips(l *scanSlice, key []byte) bool {
	if q.all || !isReserved(key) {
		return false
	}
	l.resume, l.more = append(l.resume[:0], reservedEnd...), true
	return true
}

// shows reports whether an item with the expiry time that readers see is in the scan.
func (q *scanRange) shows(r *record, now Time) bool {
	return !over(r.expiresAt, now) || q.all && r.typed
}

// scanSliceBytes is how much a slice copies before it ends, large values apart, which it need not copy.
const scanSliceBytes = 64 << 10

// scanSlice is a part of a scan, copied out of the store.
type scanSlice struct {
	bytes  []byte // keys and values
	found  []scanned
	resume []byte // where the range goes on, if more
	more   bool
}

type scanned struct {
	key, value, end int // bytes[key:value] and bytes[value:end]
	large           []byte
	meta            Meta
}

// scanSlices are used again, so that scans leave no garbage.
var scanSlices = sync.Pool{New: func() any { return new(scanSlice) }}

func (l *scanSlice) release() {
	if cap(l.bytes) > 4*scanSliceBytes {
		return // of a key or value far above the usual
	}
	l.clear()
	scanSlices.Put(l)
}

func (l *scanSlice) clear() {
	clear(l.found) // large values are not to be held longer than needed
	l.bytes, l.found, l.more = l.bytes[:0], l.found[:0], false
}

func (l *scanSlice) at(i int) (key, value []byte, m Meta) {
	f := &l.found[i]
	value = f.large
	if value == nil {
		value = l.bytes[f.value:f.end:f.end]
	}
	return l.bytes[f.key:f.value:f.value], value, f.meta
}

func (l *scanSlice) add(r *record) {
	f := scanned{key: len(l.bytes), meta: r.meta()}
	l.bytes = append(l.bytes, r.key...)
	f.value = len(l.bytes)
	if r.large != 0 {
		f.large = r.value
	} else {
		l.bytes = append(l.bytes, r.value...)
	}
	f.end = len(l.bytes)
	l.found = append(l.found, f)
}

// readSlice copies the live items among the next q.sliceKeys of the range.
func (s *Store) readSlice(l *scanSlice, q scanRange) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	from := q.from // may be l.resume
	l.clear()
	looked := 0
	s.byKey.Ascend(from, func(refs []arena.Ref) bool {
		for i, ref := range refs {
			prefetchAhead(s.items.cells.Reader(), refs[:min(i+q.sliceKeys-looked+1, len(refs))], i)
			r := decodeItem(s.items.cells.Bytes(ref))
			if !q.endless && bytes.Compare(r.key, q.to) >= 0 || q.skips(l, r.key) {
				return false
			}
			if looked == q.sliceKeys || len(l.bytes) >= scanSliceBytes {
				l.resume, l.more = append(l.resume[:0], r.key...), true
				return false
			}
			looked++
			if !s.owned.has(r.slot) {
				continue
			}
			if r.expiresAt = s.endOfLocked(&r); q.shows(&r, s.time) {
				s.items.load(&r)
				l.add(&r)
			}
		}
		return true
	})
}

// successor returns the smallest key greater than key.
func successor(key []byte) []byte {
	next := make([]byte, len(key)+1)
	copy(next, key)
	return next
}
