package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// ErrItemInvalid is an item that no store could have held. It means that what it was read from is damaged.
var ErrItemInvalid = errors.New("store: invalid item")

// Builder fills a new store from a snapshot, aside from the one in use. One goroutine uses it.
type Builder struct {
	store   *Store
	highest Version // of the items put so far

	// Items of the slot in hand that its table does not have yet: as long as they come in order of their keys, none occurs twice,
	// and the table is built at once.
	slot   uint16
	refs   []arena.Ref
	hashes []uint64
	last   []byte // the key put last, of refs
}

// NewBuilder begins a store with the given limits. Items are held against MaxLimits only: they were accepted
// under the limits of their time, which may have been wider.
func NewBuilder(limits Limits) *Builder {
	s := New(limits)
	s.items.cells.Filling()
	return &Builder{store: s}
}

// Own is Store.Own.
func (b *Builder) Own(slots ...uint16) {
	b.store.Own(slots...)
}

// Hide is Store.Hide, at any time before Finish. A slot that is being imported must be hidden here and not afterwards:
// its keys may have arrived before their leases, which Finish accepts only in a hidden slot.
func (b *Builder) Hide(slots ...uint16) {
	b.flush()
	b.store.Hide(slots...)
}

// check returns an error for an item that no store could hold.
func (item *Item) check() error {
	if err := cmp.Or(MaxLimits().CheckKey(item.Key), MaxLimits().CheckValue(item.Value)); err != nil {
		return err
	}
	switch {
	case item.ExpiresAt < 0:
		return fmt.Errorf("%w: negative expiry time %d", ErrItemInvalid, item.ExpiresAt)
	case len(item.Lease) > LeaseNameBytesMax,
		len(item.Lease) > 0 && (item.ExpiresAt != 0 || bytes.Equal(item.Lease, item.Key)):
		return fmt.Errorf("%w: invalid lease (name of %d bytes, expiry time %d)", ErrItemInvalid,
			len(item.Lease), item.ExpiresAt)
	}
	return nil
}

// bytes is what the item counts in Stats.Bytes.
func (item *Item) bytes() int { return len(item.Key) + len(item.Value) + len(item.Lease) }

// Put adds one item; its slices are the caller's again afterwards. It returns ErrItemInvalid, wrapped, for an
// item of a slot that is neither owned nor hidden, a key put before, a version of 0 or a negative expiry time, and the
// errors of Limits.CheckKey and CheckValue.
func (b *Builder) Put(slot uint16, item Item) error {
	if err := item.check(); err != nil {
		return err
	}
	t := b.store.tables.of(slot)
	switch {
	case t == nil:
		return fmt.Errorf("%w: slot %d is not owned", ErrItemInvalid, slot)
	case item.Version == 0:
		return fmt.Errorf("%w: no version", ErrItemInvalid)
	}
	if !(Limits{}).admit(b.store.stats, 1, int64(item.bytes())) {
		return fmt.Errorf("%w: store capacity exceeded", ErrItemInvalid)
	}
	hash := b.store.index.Hash(item.Key)
	if slot != b.slot || t.keys.Count() > 0 || (len(b.refs) > 0 && bytes.Compare(item.Key, b.last) <= 0) {
		b.flush()
	}
	if t.keys.Count() > 0 && b.store.index.Find(&t.keys, hash, item.Key) != 0 {
		return fmt.Errorf("%w: duplicate key", ErrItemInvalid)
	}
	b.highest = max(b.highest, item.Version)
	var r record
	r.fill(slot, &item)
	ref := b.store.load(t, &r)
	b.slot, b.last = slot, append(b.last[:0], item.Key...)
	b.refs, b.hashes = append(b.refs, ref), append(b.hashes, hash)
	return nil
}

// flush puts the items in hand into their table.
func (b *Builder) flush() {
	if len(b.refs) == 0 {
		return
	}
	must(b.store.index.Build(&b.store.tables.of(b.slot).keys, b.hashes, b.refs))
	b.refs, b.hashes = b.refs[:0], b.hashes[:0]
}

// load adds an item without making it known to the indexes of keys. Nobody else has seen the store yet: no lock.
func (s *Store) load(t *table, r *record) arena.Ref {
	item := s.compose(new(record), r, nil)
	if item[0]&flagLarge != 0 {
		r.large = s.items.keepLarge(r.value)
		setLarge(item, r.large)
	}
	r.ref = s.allocLocked(len(item))
	copy(s.items.cells.Bytes(r.ref), item)
	s.addDeadlineLocked(t, r)
	t.counts.add(r.key, 1)
	checksum := r.checksum()
	t.stats.add(r, checksum)
	s.stats.add(r, checksum)
	if s.hidden.has(r.slot) {
		s.hiddenStats.add(r, checksum)
	}
	return r.ref
}

// Finish returns the store with its write counter and time, and makes the builder unusable. A counter below an
// item's version is refused with ErrItemInvalid: versions would repeat.
func (b *Builder) Finish(version Version, time Time) (*Store, error) {
	if version < b.highest {
		return nil, fmt.Errorf("%w: version %d is above the store's version %d", ErrItemInvalid, b.highest, version)
	}
	b.flush()
	s := b.store
	s.items.cells.Filled()
	if err := s.checkLeases(); err != nil {
		return nil, err
	}
	b.store = nil
	s.buildOrder()
	s.version, s.removedBefore = version, version
	s.SetTime(time)
	return s, nil
}

// buildOrder puts all items into the order of keys and the hash order, which are empty.
func (s *Store) buildOrder() {
	refs, unmap := arena.Numbers[arena.Ref](int(s.stats.Keys))
	defer unmap()
	refs = refs[:0]
	held := s.owned.union(&s.hidden)
	for _, slot := range held.list() {
		s.eachRef(s.tables.of(slot), func(ref arena.Ref) { refs = append(refs, ref) })
		s.indexIfCrowdedLocked(s.tables.of(slot))
	}
	sortAllByKey(refs, s.items.cells.Reader())
	must(s.byKey.Build(refs))
}
