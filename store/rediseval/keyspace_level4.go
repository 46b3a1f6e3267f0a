package rediseval

import (
	"bytes"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// hashOrderLevel is the format level from which commands in the log use the store's hash order. Older entries read
// whole slots, by the functions of this file, so that they replay with the replies and the work that they had.
const hashOrderLevel = 5

// eachInSlot calls fn for the selected database's keys in a slot, in an order that must not show in a result.
func (c *call) eachInSlot(slot shard.Slot, fn func(name []byte, e store.Entry)) {
	c.tx.Each(uint16(slot), func(stored []byte, e store.Entry) {
		if db, name, ok := shard.SplitStoredKey(stored); ok && db == c.db && c.visible(name, e) {
			fn(name, e)
		}
	})
	c.spendPassed()
}

// lowestIn returns the key of a slot with the lowest salted hash.
func (c *call) lowestIn(slot shard.Slot, salt uint64) (lowest []byte, found bool) {
	if c.keysIn(slot) == 0 {
		return nil, false
	}
	var lowestHash uint64
	c.eachInSlot(slot, func(name []byte, _ store.Entry) {
		hash := store.NameHash(name, salt)
		if !found || hash < lowestHash || hash == lowestHash && bytes.Compare(name, lowest) < 0 {
			lowest, lowestHash, found = name, hash, true
		}
	})
	return lowest, found
}

// visitWhole is visit. It keeps a window of positions so wide that a slot takes at most about 64 calls.
func (s *keyScan) visitWhole(c *call, slot shard.Slot, size int64, from uint64,
	add func(name []byte, e store.Entry)) (window uint64) {
	if window = slotPositions - from; s.count < size {
		window = min(window, max(slotPositions/uint64(size)*uint64(s.count), slotPositions/64))
	}
	s.count = max(s.count-size, 0)
	c.eachInSlot(slot, func(name []byte, e store.Entry) {
		if position := store.NameHash(name, 0) >> (64 - redis.CursorHashBits); position-from < window {
			add(name, e)
		}
	})
	return window
}
