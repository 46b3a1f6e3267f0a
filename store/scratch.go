package store

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// Scratch is a store that stands for all slots of a cluster while transactions across shards are evaluated. It starts
// empty, loads each item from a Source when a Tx first asks for it, and reports each commit to the Source as effects.
// So a command needs no code of its own to run across shards. Only transactions and batches may be used, by one
// goroutine.
type Scratch struct {
	*Store
	source Source
	// loaded has the keys that need no load, whether they exist or not.
	loaded map[string]struct{}
	// counts are those of the loaded items, as they came.
	counts map[uint16]KeyCounts
	// window is the part of the hash order that was loaded last, without its keys.
	window hashWindow
}

// ScratchVersion is below the versions of a Scratch store's own writes, and above those of all shards.
const ScratchVersion Version = 1 << 62

// Source is where a Scratch store's items come from. It has no way to fail: a Source that cannot answer says that there
// is nothing, and discards the results afterwards.
type Source interface {
	// Key returns the item of a key, if it has one. A lease and the keys that are attached to it come together.
	Key(slot uint16, key []byte) []Item
	// Range returns the keys of [from, next) in any order. next is nil if that is all of [from, to).
	Range(from, to []byte) (keys []Place, next []byte)
	// Slot returns the users' keys of a slot that is not crowded.
	Slot(slot uint16) []Place
	// Window returns the keys of a slot and database with a hash in [from.Hash, end), which is not empty.
	Window(from Cursor) (keys []Place, end uint64)
	// Counts returns how many items a slot has.
	Counts(slot uint16) KeyCounts
	// Effect gets the effects of each commit, in order. They are valid only during the call.
	Effect(*Effect)
}

// NewScratch returns a Scratch store, which needs a Reset.
func NewScratch() *Scratch {
	c := &Scratch{Store: New(MaxLimits()), loaded: map[string]struct{}{}, counts: map[uint16]KeyCounts{}}
	for slot := range uint16(SlotCount) {
		c.Own(slot)
	}
	c.partial = c
	return c
}

// Reset empties the store, and gives it a source, a time and a format level. Nothing that the source returns may have
// expired by then.
func (c *Scratch) Reset(source Source, now Time, level uint32) {
	c.due = c.due[:0]
	c.byKey.Ascend(nil, func(refs []arena.Ref) bool {
		c.due = append(c.due, refs...)
		return true
	})
	c.removeDueLocked()
	c.compactAfter(len(c.due))
	if len(c.due)+len(c.loaded) > 1<<14 { // clearing a map takes as long as it ever was large
		c.due, c.loaded = nil, map[string]struct{}{}
	}
	clear(c.loaded)
	clear(c.counts)
	c.source, c.time, c.version, c.orphans, c.window = source, now, ScratchVersion, nil, hashWindow{}
	c.RaiseLevel(level)
}

// load moves no item, so the slices of an open Tx stay valid.
func (c *Scratch) load(slot uint16, key []byte) {
	if _, done := c.loaded[string(key)]; done {
		return
	}
	items := c.source.Key(slot, key)
	if len(items) == 0 {
		c.loaded[string(key)] = struct{}{}
	}
	t, counts := c.tables.of(slot), c.counts[slot]
	for i := range items {
		var held, next record
		next.fill(slot, &items[i])
		c.loaded[string(next.key)] = struct{}{}
		counts.add(next.key, 1)
		c.counts[slot] = counts
		cell := c.compose(&held, &next, nil)
		c.replaceLocked(t, c.index.Hash(next.key), &held, &next, cell, 0, next.checksum())
	}
}

func (c *Scratch) loadAll(keys []Place) {
	for _, p := range keys {
		c.load(p.Slot, p.Key)
	}
}

// ascend is Tx.ascend, and loads the range a part at a time.
func (c *Scratch) ascend(tx *Tx, from, to []byte, fn func(key []byte, e Entry) bool) (more bool) {
	for to == nil || bytes.Compare(from, to) < 0 {
		keys, next := c.source.Range(from, to)
		if c.loadAll(keys); next == nil {
			return tx.ascendHeld(from, to, fn)
		}
		if !tx.ascendHeld(from, next, fn) {
			return false
		}
		from = next
	}
	return true
}

// loadWindow loads the keys that follow a cursor, and returns the hash below which all are loaded.
func (c *Scratch) loadWindow(from Cursor) (end uint64) {
	crowded := c.source.Counts(from.Slot).Crowded() // first, so that the source learns of each use of the slot
	if from.within(c.window.from, c.window.end) {
		return c.window.end
	}
	var keys []Place
	if crowded {
		keys, end = c.source.Window(from)
	} else {
		keys, from.Hash, end = c.source.Slot(from.Slot), 0, CursorHashes
	}
	c.loadAll(keys)
	c.window = hashWindow{from: from, end: end}
	return end
}

// unloaded counts the items of a slot that only the source has.
func (c *Scratch) unloaded(slot uint16) KeyCounts {
	all, loaded := c.source.Counts(slot), c.counts[slot]
	return KeyCounts{all.Ordinary - loaded.Ordinary, all.InDatabase - loaded.InDatabase, all.Internal - loaded.Internal}
}

// appendRandomID appends what follows the tag in a Pages.ID. A scratch version is not unique, but a Scratch store is not
// replicated, and may draw 95 random bits. The first bit tells them from a shard's versions.
func appendRandomID(tag []byte) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(tag, rand.Uint64()|1<<63), rand.Uint32())
}
