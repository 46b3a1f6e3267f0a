package coordinator

import (
	"bytes"
	"cmp"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// This file makes a round the store.Source of its scratch store.
//
// Scripts and counts of subscribers are read from the home, which has a copy like any shard, and without a lock.

const (
	// namesBytesMax bounds the keys that one call asks for, beyond the first, and slotsAhead the slots.
	namesBytesMax = 256 << 10
	slotsAhead    = 256
	// fetchCostBytes is about how many bytes could be sent in the time of one more call. A collection is fetched whole
	// once its single pages have cost as much.
	fetchCostBytes = 16 << 10
	// hotPagesMax bounds Coordinator.hotPages.
	hotPagesMax = 128
)

// failure is why a source could not answer. The transaction that asked has no valid result.
type failure uint8

const (
	noFailure failure = iota
	shardDown
	tooLarge
)

// source holds what a round has fetched, for all its passes.
type source struct {
	// items has nil for a key that is known to be absent. Expiry times are the round's.
	items map[string]*store.Item
	bytes int
	// attached has the keys of each lease.
	attached map[string][]*store.Item
	// collections are those with pages, by the prefix of those.
	collections map[string]*collection
	ranges      map[Range]fetchedRange
	slots       map[uint16][]store.Place
	windows     map[store.Cursor]fetchedWindow

	// Of the pass at hand.
	current   *txn
	failure   failure
	usedPages [][]byte
}

type collection struct {
	bytes, fetches int64
	complete       bool
}

type fetchedRange struct {
	keys []store.Place
	next []byte
}

type fetchedWindow struct {
	keys []store.Place
	end  uint64
}

func newSource() source {
	return source{items: map[string]*store.Item{}, attached: map[string][]*store.Item{},
		collections: map[string]*collection{}, ranges: map[Range]fetchedRange{}, slots: map[uint16][]store.Place{},
		windows: map[store.Cursor]fetchedWindow{}}
}

// needsLock reports whether a stored key is an application's, or part of one.
func needsLock(key []byte) bool {
	kind := shard.KindOf(key)
	return kind == 0 || kind == shard.KindDatabase || kind == shard.KindPage
}

// holder returns the shard that has locked a slot. If there is none, the current transaction wants the slot.
func (r *round) holder(slot uint16) *member {
	m := r.locked[slot]
	if wants := r.current.wants; m == nil && (len(wants) == 0 || wants[len(wants)-1] != slot) {
		r.current.wants = append(wants, slot)
	}
	return m
}

// holderOfWhole is holder for a transaction that needs all keys of the slot.
func (r *round) holderOfWhole(slot uint16) *member {
	m := r.holder(slot)
	r.current.blind = r.current.blind || m == nil
	return m
}

// holdsAll reports whether all slots are locked, and wants the others.
func (r *round) holdsAll() bool {
	if len(r.locked) == shard.SlotCount {
		return true
	}
	if len(r.current.wants) < shard.SlotCount || !r.current.blind { // a script may ask again and again
		for slot := range uint16(shard.SlotCount) {
			r.holderOfWhole(slot)
		}
	}
	return false
}

func (r *round) mayExist(key []byte) bool {
	item, known := r.items[string(key)]
	return item != nil || !known
}

// Key implements store.Source.
func (r *round) Key(slot uint16, key []byte) []store.Item {
	item, known := r.items[string(key)]
	pages := r.collections[string(shard.PagesOf(key))]
	if pages != nil && len(r.usedPages) < hotPagesMax {
		r.usedPages = append(r.usedPages, bytes.Clone(key))
	}
	if !known {
		r.fetchKey(slot, bytes.Clone(key), pages)
		item = r.items[string(key)]
	}
	if item == nil {
		return nil
	}
	if item.Lease != nil {
		item = cmp.Or(r.items[string(item.Lease)], item)
	}
	group := []store.Item{*item}
	for _, attached := range r.attached[string(item.Key)] {
		group = append(group, *attached)
	}
	return group
}

func (r *round) fetchKey(slot uint16, key []byte, pages *collection) {
	if !needsLock(key) {
		r.fetch(nil, &Fetch{Keys: [][]byte{key}})
		return
	}
	m := r.holder(slot)
	switch prefix := shard.PagesOf(key); {
	case prefix != nil && (pages == nil || pages.complete): // without a head, the round has made the collection
	case m == nil:
		r.current.guesses = append(r.current.guesses, key)
	case prefix != nil && (pages.fetches+1)*fetchCostBytes >= pages.bytes && pages.bytes < int64(BytesMax-r.bytes):
		all := Range{From: string(prefix) + "\x00", To: string(prefix) + "\xff\xff\xff\xff\x00"}
		most := int64(r.bytes) + 2*pages.bytes + fetchCostBytes
		for !pages.complete && r.failure == noFailure {
			if int64(r.bytes) > most { // the head does not count the pages that wait to be freed
				pages.bytes = BytesMax
				r.fetchKey(slot, key, pages)
				return
			}
			if a, _ := r.fetch(m, &Fetch{Range: &all}); a != nil {
				all.From, pages.complete = string(a.Next), a.Next == nil
			}
		}
	default:
		if prefix != nil {
			pages.fetches++
		}
		r.fetch(m, &Fetch{Keys: r.nextExpected(m, key)})
	}
}

// nextExpected returns the keys to ask a shard for: the one that is needed now, if any, and some that are expected.
func (r *round) nextExpected(m *member, needed []byte) (keys [][]byte) {
	if needed != nil {
		keys = append(keys, needed)
	}
	asked := make(map[string]bool)
	for size := 0; len(m.expected) > 0 && size < namesBytesMax; m.expected = m.expected[1:] {
		key := m.expected[0]
		if _, known := r.items[string(key)]; !known && !asked[string(key)] {
			keys, size, asked[string(key)] = append(keys, key), size+len(key), true
		}
	}
	return keys
}

// Range implements store.Source.
func (r *round) Range(from, to []byte) (keys []store.Place, next []byte) {
	span := Range{string(from), string(to)}
	if found, known := r.ranges[span]; known {
		return found.keys, found.next
	}
	asked := []*member{nil}
	if db, _, ok := shard.SplitStoredKey(from); ok && shard.IsReserved(from) {
		if asked[0] = r.holderOfWhole(uint16(shard.SlotIn(db, nil))); asked[0] == nil {
			return nil, nil
		}
	} else if ok {
		if !r.holdsAll() {
			return nil, nil
		}
		asked = nil
		for _, m := range r.members {
			if m.joined {
				asked = append(asked, m)
			}
		}
	}
	for _, m := range asked {
		a, found := r.fetch(m, &Fetch{Range: &span})
		if a == nil {
			return nil, nil
		}
		if keys = append(keys, found...); a.Next != nil && (next == nil || bytes.Compare(a.Next, next) < 0) {
			next = a.Next
		}
	}
	r.ranges[span] = fetchedRange{keys, next}
	return keys, next
}

// Slot implements store.Source.
func (r *round) Slot(slot uint16) []store.Place {
	m := r.holderOfWhole(slot)
	if keys, known := r.slots[slot]; known || m == nil {
		return keys
	}
	f := &Fetch{Slots: []uint16{slot}}
	for next := slot + 1; next < slot+slotsAhead; next++ {
		if _, known := r.slots[next]; !known && r.locked[next] == m && !m.counts[next].Crowded() {
			f.Slots = append(f.Slots, next)
		}
	}
	a, found := r.fetch(m, f)
	if a == nil {
		return nil
	}
	for _, covered := range f.Slots[:a.Slots] {
		r.slots[covered] = nil
	}
	for _, key := range found {
		r.slots[key.Slot] = append(r.slots[key.Slot], key)
	}
	return r.slots[slot]
}

// Window implements store.Source.
func (r *round) Window(from store.Cursor) (keys []store.Place, end uint64) {
	if found, known := r.windows[from]; known {
		return found.keys, found.end
	}
	m := r.holderOfWhole(from.Slot)
	if m == nil {
		return nil, store.CursorHashes
	}
	a, keys := r.fetch(m, &Fetch{Window: &from})
	if a == nil {
		return nil, store.CursorHashes
	}
	r.windows[from] = fetchedWindow{keys, a.WindowEnd}
	return keys, a.WindowEnd
}

// Counts implements store.Source.
func (r *round) Counts(slot uint16) store.KeyCounts {
	m := r.holderOfWhole(slot)
	if m == nil {
		return store.KeyCounts{}
	}
	if m.counts == nil {
		if a, _ := r.fetch(m, &Fetch{Counts: true}); a != nil {
			m.counts = a.Counts
		}
	}
	return m.counts[slot]
}

// Effect implements store.Source.
func (r *round) Effect(e *store.Effect) {
	var id shard.ID
	if !e.Kind.Commits() {
		slot := shard.SlotOf(e.Key)
		r.holder(uint16(slot))
		id = r.routes.ShardOf(slot)
	}
	r.current.addEffect(id, e)
}

// fetch reads from a member, or with nil from the home without a lock. It returns nil after a failure.
func (r *round) fetch(m *member, f *Fetch) (*Answer, []store.Place) {
	if r.failure != noFailure {
		return nil, nil
	}
	var a *Answer
	if m == nil {
		home := Peer{Peers: r.peers, Shard: r.routes.ShardOf(redis.HomeSlot), Timeout: r.cfg.Timeout, leader: r.cfg.Node}
		a, _ = home.Call(r.ctx, &Call{Fetch: f})
	} else if !m.down {
		a, _ = m.Call(r.ctx, &Call{Round: r.id, Fetch: f})
		m.down = a == nil
	}
	if a == nil {
		r.failure = shardDown
		return nil, nil
	}
	keys := r.receive(m, f, a)
	if a.TooLarge || r.bytes > BytesMax {
		r.failure = tooLarge
		return nil, nil
	}
	return a, keys
}

// receive keeps the items of an answer, and returns their keys. It drops what is not locked and needs to be.
func (r *round) receive(m *member, f *Fetch, a *Answer) (keys []store.Place) {
	shift := a.Offset
	if m != nil {
		shift = m.shift
	}
	isValid := func(slot shard.Slot) bool { return m == nil || r.locked[uint16(slot)] == m }
	for items := (codec.Reader{Data: a.Items}); items.Left() > 0; {
		item := shardstate.ReadItem(&items)
		if slot := shard.SlotOf(item.Key); items.Err == nil && isValid(slot) {
			item.ExpiresAt = item.ExpiresAt.Shifted(shift)
			r.keep(&item)
			keys = append(keys, store.Place{Slot: uint16(slot), Key: item.Key})
		}
	}
	a.Keys, a.Slots = min(max(a.Keys, 0), len(f.Keys)), min(max(a.Slots, 0), len(f.Slots))
	for _, key := range f.Keys[:a.Keys] {
		if _, known := r.items[string(key)]; !known && isValid(shard.SlotOf(key)) {
			r.items[string(key)] = nil
		}
	}
	if m != nil && a.Keys < len(f.Keys) && !a.TooLarge {
		m.expected = append(f.Keys[a.Keys:], m.expected...)
	}
	return keys
}

func (s *source) keep(item *store.Item) {
	const itemBytes = 32 // keeps a flood of tiny keys within bounds
	if _, known := s.items[string(item.Key)]; known {
		return
	}
	s.items[string(item.Key)] = item
	s.bytes += itemBytes + len(item.Key) + len(item.Value)
	if item.Lease != nil {
		s.attached[string(item.Lease)] = append(s.attached[string(item.Lease)], item)
	}
	if head, _ := store.DecodeHead(item.Value); item.Typed && head.Pages.ID != nil {
		s.collections[string(shard.PagesOf(store.AppendPageKey(nil, head.Pages.ID, 0)))] = &collection{bytes: head.Pages.Bytes}
	}
}
