package store

import (
	"bytes"
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
	"github.com/ostraka-db/ostraka/store/internal/prefetch"
)

// Victim is a key that may be deleted for room, as it was when it was found: who deletes it names the version, so that a key that was
// written since stays.
type Victim struct {
	Slot    uint16
	Key     []byte
	Version Version
	Bytes   int // that a delete sets free, about
}

// victimsPerLook is how many items are looked at while the lock is held.
const victimsPerLook = 32

// coldItem is an item that was looked at for Coldest.
type coldItem struct {
	ref     arena.Ref
	version Version
	age     int
	read    bool // in its latest generation
}

// colder orders items by their last use, as far as it is known: within a generation, what was only written before what was read.
func (c coldItem) colder(than coldItem) int {
	if c.age == than.age && c.read != than.read {
		if than.read {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(than.age, c.age), cmp.Compare(c.version, than.version), cmp.Compare(c.ref, than.ref))
}

// Coldest looks at items at random, samples of them at most, and returns the limit that were not used for longest, as KeepRecency knows
// it. Items are met in proportion to the memory they take. From any goroutine.
func (s *Store) Coldest(samples, limit int) []Victim {
	met := make([]coldItem, 0, samples)
	for looks := 2*samples/victimsPerLook + 1; looks > 0 && len(met) < samples; looks-- { // some places are free
		met = s.meet(met, min(victimsPerLook, samples-len(met)))
	}
	slices.SortFunc(met, coldItem.colder)
	met = slices.Compact(met) // met twice
	met = met[:min(len(met), limit)]
	victims := make([]Victim, 0, len(met))
	for some := range slices.Chunk(met, victimsPerLook) {
		s.mu.RLock()
		for _, c := range some {
			if !s.items.cells.InUse(c.ref) { // it went, or moved, meanwhile
				continue
			}
			if r := s.items.record(c.ref); r.version == c.version && s.owned.has(r.slot) {
				victims = append(victims, r.victim())
			}
		}
		s.mu.RUnlock()
	}
	return victims
}

// meet adds up to n items at random.
func (s *Store) meet(met []coldItem, n int) []coldItem {
	var refs [victimsPerLook]arena.Ref
	found := 0
	s.mu.RLock()
	defer s.mu.RUnlock()
	for range n {
		if ref := s.items.cells.Any(rand.Uint64()); ref != 0 {
			refs[found] = ref
			found++
			prefetch.Bytes(s.items.cells.Bytes(ref)[:1])
		}
	}
	for _, ref := range refs[:found] {
		r := s.items.record(ref)
		t := s.served(r.slot)
		if t != nil && hasPrefix(r.key, pagePrefix) {
			r = s.anyHeadLocked(r.slot)
			ref = r.ref
		}
		if t == nil || ref == 0 || !s.evictableLocked(t, &r) {
			continue
		}
		hash := s.index.Hash(r.key)
		if s.index.Find(&t.keys, hash, r.key) == ref { // else only a view knows it
			age, read := s.recency.age(hash, r.version)
			met = append(met, coldItem{ref, r.version, age, read})
		}
	}
	return met
}

// anyHeadLocked stands in for a page, which does not know its head: it returns a head with pages from a random part of
// the slot's table, or the zero record. A slot of few large collections is nearly all pages.
func (s *Store) anyHeadLocked(slot uint16) (head record) {
	heads := 0
	s.index.AnyBlock(&s.tables.of(slot).keys, rand.Uint64(), func(ref arena.Ref) {
		if s.items.cells.Bytes(ref)[0]&flagTyped == 0 {
			return
		}
		if r := s.items.record(ref); r.head().Pages.ID != nil {
			if heads++; rand.IntN(heads) == 0 {
				head = r
			}
		}
	})
	return head
}

// looksMax is how many looks a call of FirstToExpire takes, some milliseconds.
const looksMax = 1024

// searchPlace is where FirstToExpire looks next.
type searchPlace struct {
	slotDeadline        // the slot's in the schedule, when the search came to it
	due          []byte // a place in the slot, in the order of reaping; nil: its first
}

// FirstToExpire returns at most limit keys that have an expiry time and are among the next to reach it: a few of each of the slots where one
// is due first, or more where there are few such slots. From any goroutine.
//
// Locks are leases that are always among the first to expire, each in a slot of its own or thousands in one. So a search that finds nothing is gone on
// with by the next call, and later ones begin where it found something, until there is nothing more.
func (s *Store) FirstToExpire(limit int) (victims []Victim) {
	var place searchPlace
	more := true
	if rest := s.searchFrom.Load(); rest != nil {
		place = *rest
	} else {
		place, more = s.nextSlot(slotDeadline{})
	}
	s.mu.RLock()
	few := limit/min(max(s.schedule.Len(), 1), victimsPerLook) + 1
	s.mu.RUnlock()
	left := few // of the slot
	for looks := 0; looks < looksMax && more && len(victims) < limit; looks++ {
		some, due := s.firstOf(place, min(left, limit-len(victims)))
		victims = append(victims, some...)
		if left -= len(some); due != nil {
			place.due = due
		} else {
			place, more = s.nextSlot(place.slotDeadline)
			left = few
		}
	}
	switch {
	case len(victims) > 0: // others are there, and not before
	case more:
		s.searchFrom.Store(&place)
	default:
		s.searchFrom.Store(nil)
	}
	return victims
}

// nextSlot returns the slot behind another in the schedule; false: there is none.
func (s *Store) nextSlot(behind slotDeadline) (place searchPlace, ok bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.schedule.Ascend(behind, func(next slotDeadline) bool {
		place, ok = searchPlace{slotDeadline: next}, next != behind
		return !ok
	})
	return place, ok
}

// firstOf returns at most limit of the next keys of a slot to expire. If there are fewer among those that it looks at, and others behind them, due is
// the place of these.
func (s *Store) firstOf(place searchPlace, limit int) (victims []Victim, due []byte) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := s.served(place.slot)
	if t == nil { // hidden or dropped since the search came to it
		return nil, nil
	}
	looked, last := 0, arena.Ref(0)
	s.dueLocked(place.slot, place.due, math.MaxInt64, victimsPerLook, func(ref arena.Ref) {
		looked, last = looked+1, ref
		if len(victims) == limit {
			return
		}
		if r := s.items.record(ref); s.evictableLocked(t, &r) {
			victims = append(victims, r.victim())
		}
	})
	if len(victims) < limit && looked == victimsPerLook {
		due = successor(s.items.dueKey(last))
	}
	return victims, due
}

// evictableLocked: what has expired is reaped anyway, and leases and what is attached to them are kept by who renews them.
func (s *Store) evictableLocked(t *table, r *record) bool {
	return r.expiresAt >= 0 && !over(r.expiresAt, s.time) && !isInternal(r.key) &&
		(t.attached == 0 || !s.isLease(t, r.slot, r.key))
}

func (r *record) victim() Victim {
	return Victim{Slot: r.slot, Key: bytes.Clone(r.key), Version: r.version,
		Bytes: itemOverhead + r.bytes() + int(r.head().Pages.Bytes)}
}

// itemOverhead is about what an item takes besides key and value, in indexes too.
const itemOverhead = 26
