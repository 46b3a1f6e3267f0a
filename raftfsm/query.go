package raftfsm

import (
	"github.com/ostraka-db/ostraka/raftfsm/internal/rediseval"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Query runs a redis.Program that does not write, and appends its replies to dst. key is any key of the slot by which
// it was routed. Errors are those of Get, and store.ErrOpInvalid.
func (r *Read) Query(key, program, rights []byte, valueBytesMax, replyBytesMax int, dst []byte) ([]byte, error) {
	q := rediseval.Request{Slot: shard.SlotOf(key), Program: program, Rights: rights, ValueBytesMax: valueBytesMax,
		ReplyBytesMax: replyBytesMax, Offset: r.WallOffset()}
	for now := r.life.now(); ; {
		o := rediseval.Query(r.Store, &q, now, dst)
		switch {
		case o.Status == store.StatusInvalid:
			return dst, store.ErrOpInvalid
		case o.Status == store.StatusNotOwned:
			return dst, r.checkOwned(uint16(q.Slot), o.Status)
		case o.Crossed && r.machine.Move().Fences(uint16(o.Missing)):
			return dst, ErrSlotFenced
		case o.Expiring && r.level != Stale:
			if _, err := r.logExpiry(); err != nil {
				return dst, err
			}
			continue
		}
		if counts, err := r.led(); err != nil {
			return dst, err
		} else if counts {
			return o.Replies, nil
		}
	}
}
