package rediseval

import (
	"bytes"
	"slices"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// The commands about all keys of a database. Each sees the slots of one shard; package client merges the replies.

func init() {
	register(handlers{
		"dbsize": dbsize, "keys": keys, "randomkey": randomkey,
		"flushdb": flush, "flushall": flush, "flushstep": flushstep,
		"cluster|countkeysinslot": countKeysInSlot, "cluster|getkeysinslot": getKeysInSlot,
	})
}

const (
	// visitWork is what passing over a key costs.
	visitWork = 32
	// flushStepKeys is how many keys FLUSHSTEP deletes.
	flushStepKeys = 4096
	// flushKeyBytes of a key and its value count as one more key, since they are read for the checksum.
	flushKeyBytes = 2048
	// walkKeys is how many keys are taken from the store at a time.
	walkKeys = 4096
)

// slotsOf returns the slots in which a database has keys.
func slotsOf(db int) (from, to shard.Slot) {
	if db == 0 {
		return 0, shard.SlotCount
	}
	slot := shard.SlotIn(db, nil)
	return slot, slot + 1
}

// keysIn counts the selected database's keys in one of its slots, expired ones too. A slot not served has none.
func (c *call) keysIn(slot shard.Slot) (n int64) {
	if c.seesAllShards() {
		c.useSlot(slot)
	} else if !c.tx.Serves(uint16(slot)) {
		return 0
	}
	counts := c.tx.Counts(uint16(slot))
	if c.db == 0 {
		n = counts.Ordinary
	}
	if slot == shard.SlotIn(c.db, nil) {
		n += counts.InDatabase
	}
	return n
}

func (c *call) databaseSize() (n int64) {
	from, to := slotsOf(c.db)
	c.spend(int(to-from) * visitWork)
	c.surcharge(int(to-from) * 4 * visitWork)
	for slot := from; slot < to; slot++ {
		n += c.keysIn(slot)
	}
	return n
}

// visible reports whether a key may be listed.
func (c *call) visible(name []byte, e store.Entry) bool {
	if e.ExpiresAt != 0 && e.ExpiresAt <= c.shardTime {
		c.noteExpiring()
		return false
	}
	return c.rights.Allows(name, false)
}

// walkSlot calls fn for the selected database's keys in a slot, from a position on in the store's hash order, until it
// has looked at count. It returns how many it has looked at, and the position to go on from.
func (c *call) walkSlot(slot shard.Slot, from uint64, count int64,
	fn func(name []byte, e store.Entry)) (looked int64, next uint64) {
	at := store.Cursor{Slot: uint16(slot), Database: uint8(c.db), Hash: from}
	for at.Hash < slotPositions && looked < count {
		n, next := c.tx.Walk(at, int(min(count-looked, walkKeys)), func(stored []byte, e store.Entry) {
			if _, name, ok := shard.SplitStoredKey(stored); ok && c.visible(name, e) {
				fn(name, e)
			}
		})
		looked, at.Hash = looked+int64(n), next
		c.surcharge(pageSurcharge)
		c.spendPassed()
	}
	return looked, at.Hash
}

// ascendNames calls fn for a database's keys from a name on, in order, until it returns false. It reports whether it
// came to the end.
func (c *call) ascendNames(db int, from []byte, fn func(name []byte, e store.Entry) bool) bool {
	for slot, end := slotsOf(db); slot < end && c.seesAllShards(); slot++ {
		c.useSlot(slot)
	}
	more := true
	visit := func(stored []byte, e store.Entry) bool {
		c.spendPassed()
		_, name, _ := shard.SplitStoredKey(stored)
		more = fn(name, e)
		return more
	}
	if db > 0 || len(from) == 0 { // in database 0, only the empty key is stored under another name
		c.tx.Ascend(shard.StoredKey(db, from), append(shard.Reserved(shard.KindDatabase), byte(db+1)), visit)
	}
	if db == 0 && more && !shard.IsReserved(from) {
		c.tx.Ascend(from, nil, visit)
	}
	return more
}

func dbsize(c *call) error {
	c.out.Int(c.databaseSize())
	return nil
}

// globMatches is redis.Match, counted as work.
func (c *call) globMatches(pattern, name []byte) bool {
	c.spend(len(name) * (1 + len(pattern)/2))
	c.surcharge(len(name) * (len(pattern) / 2))
	return redis.Match(pattern, name, false)
}

func keys(c *call) error {
	pattern := c.args[1]
	prefix := pattern
	if i := bytes.IndexAny(pattern, `*?[\`); i >= 0 {
		prefix = pattern[:i]
	}
	mark, n := c.out.Defer(), 0
	c.ascendNames(c.db, prefix, func(name []byte, e store.Entry) bool {
		if !bytes.HasPrefix(name, prefix) {
			return false
		}
		if c.globMatches(pattern, name) && c.visible(name, e) {
			c.out.Bulk(name)
			c.checkReply()
			n++
		}
		return true
	})
	c.out.EndArray(mark, n)
	return nil
}

// randomkey chooses a slot by its number of keys, and then one of those.
func randomkey(c *call) error {
	from, to := slotsOf(c.db)
	slot := from
	for rank := c.random().Int64N(max(c.databaseSize(), 1)); slot < to-1 && rank >= c.keysIn(slot); slot++ {
		rank -= c.keysIn(slot)
	}
	salt := c.random().Uint64()
	for range to - from { // the slot's keys may all have expired
		if name, ok := c.drawIn(slot, salt); ok {
			c.out.Bulk(name)
			return nil
		}
		if slot++; slot == to {
			slot = from
		}
	}
	c.out.Null()
	return nil
}

// drawIn returns one of the first few keys of a slot after a random position. The very first would favour the keys that
// follow a wide gap.
func (c *call) drawIn(slot shard.Slot, random uint64) (name []byte, found bool) {
	const candidates = 16
	if c.level < hashOrderLevel {
		return c.lowestIn(slot, random)
	}
	size, from := c.keysIn(slot), random%slotPositions
	var names [][]byte
	wanted := int(min(size, candidates))
	for ends := 0; ends < 2 && len(names) < wanted; { // after two ends, it has seen the whole slot
		_, from = c.walkSlot(slot, from, candidates, func(name []byte, _ store.Entry) { names = append(names, name) })
		if from == slotPositions {
			from, ends = 0, ends+1
		} else if len(names) > 0 {
			break
		}
	}
	if len(names) == 0 {
		return nil, false
	}
	return names[c.random().IntN(min(len(names), wanted))], true
}

// flushedDatabases returns the databases [from, to) that a flush is about.
func (c *call) flushedDatabases(all bool) (from, to int) {
	if all {
		return 0, shard.Databases
	}
	return c.db, c.db + 1
}

// flush is FLUSHDB and FLUSHALL in a transaction or script, where it must be atomic.
func flush(c *call) error {
	if len(c.args) > 2 || len(c.args) == 2 && !is(c.args[1], "sync") && !is(c.args[1], "async") {
		return errSyntax
	}
	first, end := c.flushedDatabases(is(c.args[0], "flushall"))
	if c.level >= hashOrderLevel {
		c.checkFlushSize(first, end)
	}
	for db := first; db < end; db++ {
		from, to := slotsOf(db)
		c.spend(int(to-from) * visitWork)
		for slot := from; slot < to; slot++ {
			c.needSlot(slot)
		}
		c.ascendNames(db, nil, func(name []byte, _ store.Entry) bool {
			c.load(db, name).delete()
			return true
		})
	}
	c.out.OK()
	return nil
}

const errFlushTooLarge = resp.Error("ERR too many keys to flush in a transaction or script, and nothing was written: " +
	"send FLUSHDB or FLUSHALL by itself")

// checkFlushSize aborts the transaction if the databases [first, end) have more keys than it can delete.
func (c *call) checkFlushSize(first, end int) {
	selected, size := c.db, int64(0)
	for c.db = first; c.db < end; c.db++ {
		size += c.databaseSize()
	}
	if c.db = selected; size > keysMax {
		c.abort(errFlushTooLarge)
	}
}

// flushstep's cursor is empty at first, and then the database, in one byte, and the name of the next key.
func flushstep(c *call) error {
	all := is(c.args[1], "all")
	if !all && !is(c.args[1], "db") {
		return errSyntax
	}
	db, end := c.flushedDatabases(all)
	var from []byte
	if cursor := c.args[2]; len(cursor) > 0 {
		db, from = max(db, int(cursor[0])), cursor[1:]
	}
	for deleted := 0; db < end; db, from = db+1, nil {
		if !c.ascendNames(db, from, func(name []byte, e store.Entry) bool {
			if deleted++; deleted > flushStepKeys {
				c.out.Bulk(append([]byte{byte(db)}, name...))
				return false
			}
			if c.level >= hashOrderLevel {
				deleted += (len(name) + len(e.Value)) / flushKeyBytes
			}
			c.load(db, name).delete()
			return true
		}) {
			return nil
		}
	}
	c.out.Null()
	return nil
}

func countKeysInSlot(c *call) error {
	slot, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	if slot < 0 || slot >= shard.SlotCount {
		return resp.Error("ERR Invalid slot")
	}
	c.needSlot(shard.Slot(slot))
	c.out.Int(c.keysIn(shard.Slot(slot)))
	return nil
}

func getKeysInSlot(c *call) error {
	slot, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	count, err := parseInt(c.args[3])
	if err != nil {
		return err
	}
	if slot < 0 || slot >= shard.SlotCount || count < 0 {
		return resp.Error("ERR Invalid slot or number of keys")
	}
	c.needSlot(shard.Slot(slot))
	var names [][]byte
	add := func(name []byte, _ store.Entry) { names = append(names, name) }
	if c.level < hashOrderLevel {
		c.eachInSlot(shard.Slot(slot), add)
	} else {
		for from := uint64(0); from < slotPositions && int64(len(names)) < count; {
			_, from = c.walkSlot(shard.Slot(slot), from, count, add)
		}
	}
	c.spend(len(names) * keyWork)
	slices.SortFunc(names, bytes.Compare)
	c.replyBulks(names[:min(count, int64(len(names)))])
	return nil
}

func (c *call) replyBulks(all [][]byte) {
	c.out.Array(len(all))
	for _, b := range all {
		c.out.Bulk(b)
		c.checkReply()
	}
}
