package store

import (
	"bytes"
	"slices"
)

// A view that was deferred for queries can also be read in any order, until it is closed. It has the collections of its
// range and all reserved keys. Another key is missing from it once it has been written again.

// queryState is the part of a view that serves one long query. Its reader changes it under the store's read lock.
type queryState struct {
	locked slotSet // at the view's moment
	// used are the slots that have been read, and largestBytes is the size of the largest collection among their keys.
	used         slotSet
	largestBytes int64
	// pages are the latest copies, by hash. Lookups in a tree come to the same upper pages again and again.
	pages [256]copiedItem
}

// copiedItem is an item that stays valid without the store's lock.
type copiedItem struct {
	key []byte
	Entry
}

// FreezeQuery returns a view of all items as they are now, for BeginRead. It does not count against RangeViewsMax: the
// caller bounds their number. Close it. From any goroutine.
func (s *Store) FreezeQuery() *RangeView {
	v, _ := s.freezeRange(nil, nil, true, new(queryState))
	return v
}

// Narrow ends the copying for slots that a view of FreezeQuery has not read. They must not be read afterwards.
func (v *RangeView) Narrow() {
	v.store.mu.Lock()
	defer v.store.mu.Unlock()
	for i, used := range v.query.used {
		v.dropped[i] |= ^used
	}
}

// queryAllowanceLocked is what views may keep beyond their usual bound, so that a key can be deleted while it is read.
func (s *Store) queryAllowanceLocked() (bytes int64) {
	for _, v := range s.ranges {
		if v.query != nil {
			bytes = max(bytes, v.query.largestBytes*3/2)
		}
	}
	return bytes
}

func (v *RangeView) wasLocked(slot uint16) bool { return v.query != nil && v.query.locked.has(slot) }

// Err returns ErrViewBroken or ErrViewClosed if the view has ended. What a query has read counts only if Err returns
// nil afterwards.
func (v *RangeView) Err() error {
	v.store.mu.RLock()
	defer v.store.mu.RUnlock()
	return v.errLocked()
}

// Store returns the store that the view is of.
func (v *RangeView) Store() *Store { return v.store }

// ScanReserved is Store.ScanAll at the view's moment, for a range of reserved keys. Errors: those of Err.
func (v *RangeView) ScanReserved(from, to []byte, limit int,
	fn func(key, value []byte, m Meta) bool) (next []byte, more bool, err error) {
	next, more = scanBy(v.readSlice, scanRange{from: from, to: to, all: true}, limit, 0, fn)
	return next, more, v.Err()
}

// BeginRead is Store.BeginRead at the view's moment. The transaction holds nobody up: it takes the store's lock only to
// copy a few items. Its Each and Counts find nothing, and it has no Version.
func (v *RangeView) BeginRead() *Tx {
	tx := v.store.Begin()
	tx.view = v
	return tx
}

func (v *RangeView) get(slot uint16, key []byte) (e Entry, ok bool) {
	s := v.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	if v.closed {
		return e, false
	}
	q, hash := v.query, s.index.Hash(key)
	if q == nil {
		return v.copyLocked(slot, hash, key)
	}
	q.used.add(slot)
	cached := &q.pages[hash%uint64(len(q.pages))]
	if cached.key != nil && bytes.Equal(cached.key, key) {
		return cached.Entry, true
	}
	if e, ok = v.copyLocked(slot, hash, key); e.Typed {
		head, _ := DecodeHead(e.Value)
		q.largestBytes = max(q.largestBytes, min(head.Pages.Bytes, s.stats.Bytes))
	} else if ok && hasPrefix(key, pagePrefix) && len(e.Value) <= itemBytesMax {
		*cached = copiedItem{append(cached.key[:0], key...), e}
	}
	return e, ok
}

func (v *RangeView) copyLocked(slot uint16, hash uint64, key []byte) (e Entry, ok bool) {
	s := v.store
	r, ok := v.keptLocked(key)
	if !ok && v.readsLocked(slot) {
		ok = s.findLocked(s.tables.of(slot), hash, key, &r) && r.version <= v.version
	}
	// Nothing expires in a locked slot: its transaction may yet renew the key.
	if !ok || over(v.endOfLocked(&r), v.time) && !v.wasLocked(slot) {
		return e, false
	}
	return v.entryLocked(&r), true
}

func (v *RangeView) entryLocked(r *record) Entry {
	value := r.value
	if r.large == 0 { // a large one is replaced, never modified
		value = bytes.Clone(value)
	}
	return Entry{Value: slices.Clip(value), Typed: r.typed, Slot: r.slot, Version: r.version, ExpiresAt: v.endOfLocked(r)}
}

// viewSliceItems is how many items a transaction of a view passes while it holds the store's lock.
const viewSliceItems = 128

// ascendView is ascend for a transaction of a view.
func (tx *Tx) ascendView(from, to []byte, fn func(key []byte, e Entry) bool) (more bool) {
	var items []copiedItem
	for first := true; first || from != nil; first = false {
		items, from = tx.copySlice(items[:0], from, to)
		for _, item := range items {
			if !fn(item.key, item.Entry) {
				return false
			}
		}
	}
	return true
}

// copySlice appends the view's first items in [from, to). next is nil if there are no more.
func (tx *Tx) copySlice(items []copiedItem, from, to []byte) (_ []copiedItem, next []byte) {
	v, passed, size := tx.view, 0, 0
	v.store.mu.RLock()
	defer v.store.mu.RUnlock()
	if v.closed {
		return items, nil
	}
	var last []byte
	v.ascendLocked(from, func(r *record, shown bool) bool {
		if to != nil && bytes.Compare(r.key, to) >= 0 {
			return false
		}
		if (passed >= viewSliceItems || size >= scanSliceBytes) && !bytes.Equal(r.key, last) { // a copy follows its item
			next = bytes.Clone(r.key)
			return false
		}
		if passed, last = passed+1, r.key; shown && !over(v.endOfLocked(r), v.time) {
			items, size = append(items, copiedItem{bytes.Clone(r.key), v.entryLocked(r)}), size+r.bytes()
			if v.query != nil {
				v.query.used.add(r.slot)
			}
		}
		return true
	})
	tx.passed += passed
	return items, next
}
