package store

import (
	"sync/atomic"

	"github.com/tidwall/btree"

	"github.com/ostraka-db/ostraka/store/internal/arena"
	"github.com/ostraka-db/ostraka/store/internal/hashindex"
	"github.com/ostraka-db/ostraka/store/internal/order"
)

// Store is the memory of one replica. See the package comment for who may call what.
type Store struct {
	limits Limits
	level  atomic.Uint32 // 0 until it is raised

	// reads is of all slots. It lies beside mu, to which a reader writes anyway.
	reads atomic.Uint64

	// mu guards all below. Only the writer modifies, so it reads without the lock; views is the
	// exception, since View.Close comes from elsewhere.
	mu      lock
	time    Time
	version Version // of the latest write; >= that of every record
	// removedByHash is like tableState.removed, by the hash of the key. It is nil until a key is removed.
	removedByHash *[removedBuckets]Version
	// removedBefore stands in for tableState.removed where that is not known: before a snapshot, or a slot's arrival.
	removedBefore Version
	owned         slotSet  // the slots that are served
	hidden        slotSet  // held but not served; disjoint from owned
	tables        tableSet // of the owned and the hidden slots, and no others
	// locked has the slots in lockedSlots; see slotlock.go.
	locked      slotSet
	lockedSlots []uint16

	items     *items
	index     *hashindex.Index // of the tables' items, by slot and hash of the key
	byKey     *order.Tree      // of all items
	byHash    *order.Tree      // of the users' keys in crowded slots; see hashorder.go
	deadlines *order.Tree      // of the items that expire, by slot, expiry time and key

	// schedule holds (table.nextExpiry, slot) of every owned slot that has one.
	schedule *btree.BTreeG[slotDeadline]

	stats       Stats   // the sum over tables
	hiddenStats Stats   // the sum over hidden slots
	leased      int     // keys that have a lease
	views       []*View // open, in order of Freeze
	// viewsKept are the bytes of items that only views know of.
	viewsKept int64
	// viewsCopied are the bytes of the copies that were handed over to views; they are on the Go heap.
	viewsCopied int64

	// ranges are the open views of ranges. They keep rangesKept bytes of at most rangesKeptMax, which stays as long as one is open.
	ranges                    []*RangeView
	rangesKept, rangesKeptMax int64

	exports []*Export // open

	searchFrom atomic.Pointer[searchPlace] // where FirstToExpire goes on; nil: at the first

	// hot and largest have locks of their own, recency needs none.
	recency recency
	hot     sketch
	largest largest
	rotated rotated

	// The writer's own, beside the lock.
	writesSeen uint64
	scratch    []byte      // of the item being written
	digits     [20]byte    // of the number being written
	due        []arena.Ref // of the items being reaped, or removed with their lease
	orphans    []orphan    // of the operation in hand
	history    *History    // where changes are noted; nil: nowhere
	partial    *Scratch    // set if the store holds only the items that it has loaded
}

// slotDeadline is a slot's place in the order of earliest expiry.
type slotDeadline struct {
	at   Time
	slot uint16
}

func slotDeadlineLess(a, b slotDeadline) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	return a.slot < b.slot
}

// New returns an empty store that owns no slot. Limits that don't validate are a programming error and panic.
func New(limits Limits) *Store {
	return newStore(limits, arena.Config{})
}

// newStore is New with the bounds of the items' memory, which tests narrow.
func newStore(limits Limits, config arena.Config) *Store {
	if err := limits.Validate(); err != nil {
		panic(err)
	}
	held := &items{cells: arena.New(itemClasses, config)}
	return &Store{
		limits:    limits,
		items:     held,
		index:     hashindex.New(held),
		byKey:     order.New(held),
		byHash:    order.New(hashOrderKeys{held}),
		deadlines: order.New(dueKeys{held}),
		schedule:  btree.NewBTreeGOptions(slotDeadlineLess, btree.Options{NoLocks: true, Degree: 8}),
	}
}

// Limits returns what the store was built with.
func (s *Store) Limits() Limits {
	return s.limits
}

// SetTime moves the store's time forward to t; an earlier t changes nothing. Writer only.
func (s *Store) SetTime(t Time) {
	if t <= s.time {
		return
	}
	s.mu.Lock()
	s.time = t
	s.mu.Unlock()
	if s.history != nil {
		s.history.repay(t)
	}
}

// Time returns the store's time, 0 before the first SetTime.
func (s *Store) Time() Time {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.time
}

// RaiseVersion lifts the write counter to v where it is lower, and the history's position with it. A slot that moves in
// brings versions of its former shard's counter; without raising ours, a later write could repeat one of them.
// Writer only.
func (s *Store) RaiseVersion(v Version) {
	if v <= s.version {
		return
	}
	s.mu.Lock()
	s.raiseVersionLocked(v)
	s.mu.Unlock()
}

func (s *Store) raiseVersionLocked(v Version) {
	if v <= s.version {
		return
	}
	s.version = v
	if s.history != nil {
		s.history.pass(behindVersion(v))
	}
}

// Mark steps the write counter, notes a ChangeMarker with value at that version, and returns the version. Writer only.
func (s *Store) Mark(value []byte) Version {
	if s.history != nil {
		s.history.stage(&Change{Kind: ChangeMarker, Position: behindVersion(s.version + 1), Time: s.time, Value: value}, false)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	return s.version
}

// Version returns the write counter: the version of the latest write.
func (s *Store) Version() Version {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.version
}

// Stats returns the figures of the whole store, hidden slots included.
func (s *Store) Stats() Stats {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.stats
}

// SlotStats returns the figures of one slot, zeros if it is neither owned nor hidden.
func (s *Store) SlotStats(slot uint16) Stats {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if t := s.tables.of(slot); t != nil {
		return t.stats
	}
	return Stats{}
}

// Checksum returns Stats().Checksum. Replicas compare it after the same log entry.
func (s *Store) Checksum() uint64 {
	return s.Stats().Checksum
}
