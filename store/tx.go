package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// Errors of a Tx's writes. The transaction is unchanged after them.
var (
	ErrTxTooLarge = errors.New("a transaction may write at most 256 MiB")
	ErrFull       = errors.New("the shard holds as much as it can")
	ErrLeaseFull  = errors.New("too many bytes would be attached to the key's lease")
)

const (
	// txBytesMax bounds the keys, values and notes that a Tx holds, with txItemBytes for each.
	txBytesMax  = 256 << 20
	txItemBytes = 256
	// A Tx hands out memory from a buffer that it leaves to the next one, and doubles it between these sizes.
	txBufferBytesMin, txBufferBytesMax = 64 << 10, 512 << 10
	// noteKeyBytesMax is what the history can hold.
	noteKeyBytesMax = math.MaxUint16
)

// KeepExpiry, as Entry.ExpiresAt of Tx.Put, keeps the key's expiry time or lease.
const KeepExpiry Time = -1

// Entry is the state of a key in a Tx.
type Entry struct {
	Value     []byte
	Typed     bool // Value is a Head
	Slot      uint16
	Version   Version
	ExpiresAt Time // by itself or with its lease; 0: it does not expire
}

// Tx is a transaction over any slots that the store serves. Its writes are kept aside, and Commit makes them all at one
// version. The store does not change meanwhile, so the slices that a Tx returns stay valid until it ends. They must not
// be modified, nor those that it was given. Methods that take a slot need one that it Serves.
type Tx struct {
	store    *Store
	readOnly bool
	// view is read in place of the store, if it is set.
	view *RangeView

	txKeys
	notes []Change
	// orphans are the collections that were given pages.
	orphans []orphan
	// copies has those of them whose pages are copied at the commit, by ID.
	copies map[[PagesIDBytes]byte]*pageCopy
	// What the store is going to hold more, and what the transaction holds.
	moreKeys, moreBytes int64
	moreCounts          map[uint16]KeyCounts
	heldBytes           int
	passed              int // see Passed

	buffer []byte
}

var transactions = sync.Pool{New: func() any {
	return &Tx{buffer: make([]byte, 0, txBufferBytesMin), moreCounts: map[uint16]KeyCounts{}}
}}

// Begin starts a transaction, which must end before the store is written in another way. Writer only.
func (s *Store) Begin() *Tx {
	tx := transactions.Get().(*Tx)
	tx.store, tx.readOnly = s, false
	return tx
}

// BeginRead starts a transaction that must not write. It holds the writer up until it ends. From any goroutine.
func (s *Store) BeginRead() *Tx {
	tx := s.Begin()
	tx.readOnly = true
	s.mu.RLock()
	return tx
}

// Rollback ends the transaction and changes nothing.
func (tx *Tx) Rollback() {
	if tx.readOnly {
		tx.store.mu.RUnlock()
	}
	if len(tx.keys)+len(tx.notes) > 0 {
		tx.resetKeys()
		clear(tx.moreCounts)
		clear(tx.notes)
		if tx.notes = tx.notes[:0]; cap(tx.notes) > txKeysKept {
			tx.notes = nil
		}
	}
	tx.store, tx.orphans, tx.buffer, tx.moreKeys, tx.moreBytes, tx.heldBytes = nil, nil, tx.buffer[:0], 0, 0, 0
	tx.passed, tx.view, tx.copies = 0, nil, nil
	transactions.Put(tx)
}

// Serves reports whether the store serves a slot.
func (tx *Tx) Serves(slot uint16) bool {
	if tx.view != nil {
		return tx.view.slots.has(slot)
	}
	return tx.store.owned.has(slot)
}

// Time is the store's.
func (tx *Tx) Time() Time {
	if tx.view != nil {
		return tx.view.time
	}
	return tx.store.time
}

// Version is the version that the transaction's writes get.
func (tx *Tx) Version() Version { return tx.store.version + 1 }

// Writes reports whether Commit would step the version.
func (tx *Tx) Writes() bool { return len(tx.keys)+len(tx.notes) > 0 }

// Growth is about how many bytes more the store would hold after Commit. It counts the pages of a deleted collection
// as kept, because they are freed later.
func (tx *Tx) Growth() int64 {
	const itemBytes = 32 // beside key and value
	return tx.moreBytes + tx.moreKeys*itemBytes
}

// Passed returns how many items the transaction has gone through since the last call, in Ascend, in Each or under a
// lease, with those that its caller was not shown. Replicas agree on it, except during Each.
func (tx *Tx) Passed() (items int) {
	items, tx.passed = tx.passed, 0
	return items
}

// Alloc returns memory that is valid until the transaction ends. It is not zeroed.
func (tx *Tx) Alloc(size int) []byte {
	used := len(tx.buffer)
	if size > cap(tx.buffer)-used {
		if size > txBufferBytesMin || cap(tx.buffer) == txBufferBytesMax {
			return make([]byte, size)
		}
		used, tx.buffer = 0, make([]byte, 0, 2*cap(tx.buffer))
	}
	tx.buffer = tx.buffer[:used+size]
	return tx.buffer[used : used+size : used+size]
}

// Get returns a key, unless it is missing or expired.
func (tx *Tx) Get(slot uint16, key []byte) (e Entry, ok bool) {
	if tx.view != nil {
		return tx.view.get(slot, key)
	}
	s := tx.store
	hash := s.index.Hash(key)
	if k := tx.written(hash, key); k != nil {
		return tx.entry(&k.now), k.exists
	}
	if s.partial != nil {
		s.partial.load(slot, key)
	}
	t := s.served(slot)
	if !isInternal(key) {
		s.recency.noteRead(hash)
		if tx.readOnly && s.countRead() {
			s.noteReadLocked(t, slot, hash, key)
		}
	}
	var r record
	if s.lookUpLocked(t, hash, key, &r) != Present {
		if value, ok := tx.original(key); ok {
			return Entry{Value: value, Slot: slot, Version: tx.Version()}, true
		}
		return Entry{}, false
	}
	return tx.entry(&r), true
}

func (tx *Tx) entry(r *record) Entry {
	return Entry{Value: slices.Clip(r.value), Typed: r.typed, Slot: r.slot, Version: r.version,
		ExpiresAt: tx.store.endOfLocked(r)}
}

// at returns the place for writes of a key, which it copies.
func (tx *Tx) at(slot uint16, key []byte) *txKey {
	s := tx.store
	hash := s.index.Hash(key)
	if k := tx.written(hash, key); k != nil {
		return k
	}
	if s.partial != nil {
		s.partial.load(slot, key)
	}
	k := tx.addKey(hash)
	k.load(s, slot, append(tx.Alloc(len(key))[:0], key...))
	tx.heldBytes += txItemBytes + len(key)
	if value, ok := tx.original(key); ok {
		tx.becomeClone(k, value)
	}
	return k
}

// Put writes Value, Typed and ExpiresAt, which must not have passed, to a key of e.Slot.
func (tx *Tx) Put(key []byte, e Entry) error {
	s := tx.store
	if err := cmp.Or(s.limits.CheckKey(key), s.limits.CheckValue(e.Value)); err != nil {
		return err
	}
	k, size := tx.at(e.Slot, key), len(key)+len(e.Value)
	keys, bytes := k.size()
	next := expiry{expiresAt: max(e.ExpiresAt, 0)}
	if e.ExpiresAt == KeepExpiry && k.exists {
		next = k.now.expiry
	}
	switch size += len(next.lease); {
	case tx.heldBytes+size > txBytesMax:
		return ErrTxTooLarge
	case !s.limits.admit(s.stats, tx.moreKeys+1-keys, tx.moreBytes+int64(size)-bytes):
		return ErrFull
	case next.lease != nil && !tx.leaseHolds(k, size):
		return ErrLeaseFull
	}
	tx.become(k, &outcome{effect: effectWrite, value: e.Value, typed: e.Typed, expiry: next})
	return nil
}

// leaseHolds reports whether a key that is attached to a lease may take size bytes.
func (tx *Tx) leaseHolds(k *txKey, size int) bool {
	s, keys := tx.store, 0
	s.eachAttached(s.tables.of(k.now.slot), k.now.slot, k.now.lease, func(r *record) bool {
		if other := tx.written(s.index.Hash(r.key), r.key); other == nil {
			size += r.bytes()
		} else if other != k {
			size += other.now.bytes()
		}
		keys++
		return true
	})
	tx.passed += keys
	return leaseHolds(keys, size) == StatusOK
}

// Edit returns the value of a key that exists, for the caller to modify in place. The key must have been written by
// Edit or with memory of the caller's, if at all.
func (tx *Tx) Edit(slot uint16, key []byte) []byte {
	k := tx.at(slot, key)
	if !k.changed && k.exists {
		own := append(tx.Alloc(len(k.now.value))[:0], k.now.value...)
		tx.become(k, &outcome{effect: effectWrite, value: own, typed: k.now.typed, expiry: k.now.expiry})
	}
	return k.now.value
}

// Delete removes a key, and those attached to it.
func (tx *Tx) Delete(slot uint16, key []byte) {
	k, s := tx.at(slot, key), tx.store
	if !k.exists {
		return
	}
	tx.become(k, &outcome{effect: effectRemove})
	if t := s.tables.of(slot); t.attached > 0 && k.live() {
		s.eachAttached(t, slot, key, func(r *record) bool {
			tx.passed++
			if attached := tx.at(slot, r.key); attached.exists && attached.now.lease != nil {
				tx.become(attached, &outcome{effect: effectRemove})
			}
			return true
		})
	}
}

// become gives a key its next state, and keeps the counts.
func (tx *Tx) become(k *txKey, o *outcome) {
	keys, bytes := k.size()
	if k.changed {
		tx.heldBytes -= len(k.now.value)
	}
	tx.heldBytes += len(o.value)
	k.now.value, k.tail, k.now.large, k.now.typed, k.now.expiry = o.value, o.tail, 0, o.typed, o.expiry
	k.now.version, k.exists, k.changed = tx.Version(), o.effect == effectWrite, true
	keysNow, bytesNow := k.size()
	tx.moreKeys, tx.moreBytes = tx.moreKeys+keysNow-keys, tx.moreBytes+bytesNow-bytes
	if keysNow != keys {
		counts := tx.moreCounts[k.now.slot]
		counts.add(k.now.key, keysNow-keys)
		tx.moreCounts[k.now.slot] = counts
	}
}

// NewPagesID returns the ID for a collection that gets its first page. tag is a hash tag of four bytes for slot. If no
// head has the ID at the commit, the pages are freed.
func (tx *Tx) NewPagesID(slot uint16, tag []byte) []byte {
	o := orphan{slot: slot}
	id := append(o.id[:0], tag...)
	if tx.store.partial != nil {
		id = appendRandomID(id)
	} else {
		id = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(id, uint64(tx.Version())), uint32(len(tx.orphans)))
	}
	tx.orphans = append(tx.orphans, o)
	return id
}

// Note puts a ChangeSet into the history that changes no key.
func (tx *Tx) Note(key, value []byte) error {
	if len(key) > noteKeyBytesMax {
		return &LimitError{Limit: LimitKeyBytes, Got: len(key), Max: noteKeyBytesMax}
	}
	size := txItemBytes + len(key) + len(value)
	if tx.heldBytes+size > txBytesMax {
		return ErrTxTooLarge
	}
	tx.heldBytes += size
	var both []byte
	if len(value) <= itemBytesMax { // the history keeps a longer one without a copy
		both = tx.Alloc(len(key) + len(value))[:0]
	}
	both = append(append(both, key...), value...)
	tx.notes = append(tx.notes, Change{Kind: ChangeSet, Key: both[:len(key)], Value: both[len(key):]})
	return nil
}

// Commit makes the transaction's writes, and ends it.
func (tx *Tx) Commit() {
	defer tx.Rollback()
	if tx.Writes() {
		tx.write(true)
	}
}

// write steps the version. byTx is Change.ByTx, which the changes of a Batch lack.
func (tx *Tx) write(byTx bool) {
	s := tx.store
	tx.gatherEnded()
	changed := tx.changedKeys()
	if s.partial != nil {
		tx.eachEffect(changed, byTx, s.partial.source.Effect)
	}
	tx.writeKeys(changed, byTx)
	if s.orphans = append(s.orphans, tx.orphans...); len(s.orphans) > 0 {
		s.orphans = slices.DeleteFunc(s.orphans, adoptedBy(changed))
		s.buryOrphans()
	}
	tx.triggerSweeps(changed)
}

// gatherEnded puts into the store's due list what is attached to expired keys that the transaction has written anew.
func (tx *Tx) gatherEnded() {
	s := tx.store
	s.due = s.due[:0]
	for _, k := range tx.keys {
		if t := s.tables.of(k.now.slot); k.over && k.exists && t.attached > 0 {
			s.eachAttached(t, k.now.slot, k.now.key, func(r *record) bool {
				if attached := tx.written(s.index.Hash(r.key), r.key); attached == nil || !attached.exists {
					s.due = append(s.due, r.ref)
				}
				return true
			})
		}
	}
}

// adoptedBy returns whether one of the keys that were just written is the head of some pages.
func adoptedBy(written []*txKey) func(orphan) bool {
	ids := make(map[string]bool)
	for _, k := range written {
		if k.exists && k.now.typed {
			ids[string(k.now.head().Pages.ID)] = true
		}
	}
	return func(o orphan) bool { return ids[string(o.id[:])] }
}

// Counts returns how many items a slot has.
func (tx *Tx) Counts(slot uint16) KeyCounts {
	if tx.view != nil {
		return KeyCounts{}
	}
	counts := tx.store.served(slot).counts.plus(tx.moreCounts[slot])
	if partial := tx.store.partial; partial != nil {
		return counts.plus(partial.unloaded(slot))
	}
	return counts
}

// Ascend calls fn for the keys in [from, to) of all served slots, in order, until it returns false. to nil means no end.
// Reserved keys are included only if from is one. fn may write; keys that it adds are not visited.
func (tx *Tx) Ascend(from, to []byte, fn func(key []byte, e Entry) bool) {
	if !isReserved(from) && string(from) < reservedPrefix && (to == nil || string(to) > reservedPrefix) {
		if !tx.ascend(from, []byte(reservedPrefix), fn) {
			return
		}
		from = []byte(reservedEnd)
	}
	tx.ascend(from, to, fn)
}

func (tx *Tx) ascend(from, to []byte, fn func(key []byte, e Entry) bool) (more bool) {
	if tx.view != nil {
		return tx.ascendView(from, to, fn)
	}
	if partial := tx.store.partial; partial != nil {
		return partial.ascend(tx, from, to, fn)
	}
	return tx.ascendHeld(from, to, fn)
}

func (tx *Tx) ascendHeld(from, to []byte, fn func(key []byte, e Entry) bool) (more bool) {
	within := func(key []byte) bool { return to == nil || bytes.Compare(key, to) < 0 }
	var added []*txKey
	tx.passed += len(tx.keys)
	for _, k := range tx.keys {
		if k.held.ref == 0 && bytes.Compare(k.now.key, from) >= 0 && within(k.now.key) {
			added = append(added, k)
		}
	}
	slices.SortFunc(added, func(a, b *txKey) int { return bytes.Compare(a.now.key, b.now.key) })
	more = true
	visitAdded := func(below []byte) {
		for ; more && len(added) > 0 && (below == nil || bytes.Compare(added[0].now.key, below) < 0); added = added[1:] {
			more = !added[0].exists || fn(added[0].now.key, tx.entry(&added[0].now))
		}
	}
	tx.store.byKey.Ascend(from, func(refs []arena.Ref) bool {
		for i, ref := range refs {
			prefetchAhead(tx.store.items.cells.Reader(), refs, i)
			key := tx.store.items.Key(ref)
			if !within(key) {
				return false
			}
			if visitAdded(key); more {
				more = tx.visit(ref, fn)
			}
			if !more {
				return false
			}
		}
		return true
	})
	visitAdded(nil)
	return more
}

// visit calls fn with the state of an item's key, unless that is missing, expired or not served.
func (tx *Tx) visit(ref arena.Ref, fn func(key []byte, e Entry) bool) (more bool) {
	s := tx.store
	r := s.items.record(ref)
	tx.passed++
	if len(tx.keys) > 0 {
		if k := tx.written(s.index.Hash(r.key), r.key); k != nil {
			return !k.exists || fn(r.key, tx.entry(&k.now))
		}
	}
	return !s.owned.has(r.slot) || over(s.endOfLocked(&r), s.time) || fn(r.key, tx.entry(&r))
}

// Each calls fn for all keys of a slot, reserved ones too. Their order differs between replicas, and must not show in
// a result.
func (tx *Tx) Each(slot uint16, fn func(key []byte, e Entry)) {
	if tx.view != nil {
		return
	}
	visit := func(key []byte, e Entry) bool { fn(key, e); return true }
	if partial := tx.store.partial; partial != nil {
		partial.loadAll(partial.source.Slot(slot))
	}
	written := tx.keys
	tx.passed += len(written)
	tx.store.eachRef(tx.store.served(slot), func(ref arena.Ref) { tx.visit(ref, visit) })
	for _, k := range written {
		if k.held.ref == 0 && k.exists && k.now.slot == slot {
			fn(k.now.key, tx.entry(&k.now))
		}
	}
}
