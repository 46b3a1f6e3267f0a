package rediseval

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// SCAN goes through the keys in the store's hash order: by slot and, within a slot, by a fixed hash of the name. Its
// cursor is such a position, and so stays valid through failovers and slot moves.

func init() { register(handlers{"scan": scan}) }

const (
	slotPositions = store.CursorHashes
	// scanCountMax bounds the COUNT of a SCAN outside of transactions and scripts, since writes wait for it.
	scanCountMax = 1 << 14
)

// Commands are routed by the same layout of a cursor.
var _ = [1]struct{}{}[slotPositions-1<<redis.CursorHashBits]

type keyScan struct {
	pattern, typ []byte // nil: any
	count        int64  // the keys still to look at
	names        [][]byte
}

func scan(c *call) error {
	cursor, err := strconv.ParseUint(string(c.args[1]), 10, 64)
	if err != nil {
		return resp.Error("ERR invalid cursor")
	}
	s, err := parseKeyScan(c.args[2:])
	if err != nil {
		return err
	}
	if c.level >= hashOrderLevel && !c.atomic && c == &c.first {
		s.count = min(s.count, scanCountMax)
	}
	from, to := slotsOf(c.db)
	end := uint64(to) * slotPositions
	if cursor = max(cursor, uint64(from)*slotPositions); cursor < end {
		c.needSlot(shard.Slot(cursor / slotPositions))
	}
	for cursor < end && c.tx.Serves(uint16(cursor/slotPositions)) {
		slot := shard.Slot(cursor / slotPositions)
		size := c.keysIn(slot)
		if size > 0 && s.count <= 0 {
			break
		}
		cursor += s.visit(c, slot, size, cursor%slotPositions)
	}
	if cursor >= end {
		cursor = 0
	}
	slices.SortFunc(s.names, bytes.Compare)
	c.out.Array(2)
	c.out.BulkString(strconv.FormatUint(cursor, 10))
	c.replyBulks(s.names)
	return nil
}

func parseKeyScan(args [][]byte) (s keyScan, err error) {
	for s.count = 10; len(args) > 0; args = args[2:] {
		switch {
		case len(args) < 2:
			return s, errSyntax
		case is(args[0], "match"):
			s.pattern = args[1]
		case is(args[0], "type"):
			s.typ = args[1]
		case is(args[0], "count"):
			if s.count, err = parseInt(args[1]); err != nil {
				return s, err
			}
			if s.count < 1 {
				return s, errSyntax
			}
		default:
			return s, errSyntax
		}
	}
	return s, nil
}

// visit collects keys of a slot that has size keys, from a position on. It returns how many positions it has covered.
func (s *keyScan) visit(c *call, slot shard.Slot, size int64, from uint64) (window uint64) {
	c.spend(visitWork)
	if size == 0 {
		return slotPositions - from
	}
	add := func(name []byte, e store.Entry) {
		if s.wants(c, name, e) {
			c.spend(keyWork)
			s.names = append(s.names, name)
		}
	}
	if c.level < hashOrderLevel {
		return s.visitWhole(c, slot, size, from, add)
	}
	looked, next := c.walkSlot(slot, from, s.count, add)
	s.count -= looked
	return next - from
}

func (s *keyScan) wants(c *call, name []byte, e store.Entry) bool {
	if s.typ != nil {
		var head store.Head // of a string, unless the item is typed
		if e.Typed {
			head, _ = store.DecodeHead(e.Value)
		}
		if !is(s.typ, head.Type.String()) {
			return false
		}
	}
	return s.pattern == nil || c.globMatches(s.pattern, name)
}
