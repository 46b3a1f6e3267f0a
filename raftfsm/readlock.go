package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// A locked slot may be behind a transaction that others have seen in another shard. So a linearizable read waits for
// the round that it finds. It then reads past the locks of later rounds: such a slot is as it was at its lock, which
// was taken while the read was under way. Only a read of several slots can't do that, and goes through the log.

// awaitSlot waits until a slot may be read.
func (r *Read) awaitSlot(slot uint16) error {
	if r.round == nil {
		return nil
	}
	tx := r.Store.BeginRead()
	locked := tx.IsLocked(slot)
	if tx.Rollback(); !locked {
		return nil
	}
	return r.awaitRound()
}

// awaitRound waits for the end of the round that the read has found, as long as a parked write would.
func (r *Read) awaitRound() error {
	select {
	case <-r.round.Unlocked():
	default:
		if err := r.toWait(); err != nil {
			return err
		}
		r.instance.proposer.lockWaits.Add(1)
		timer := time.NewTimer(parkMax)
		defer timer.Stop()
		select {
		case <-r.round.Unlocked():
		case <-timer.C:
			return errStillLocked
		case <-r.ctx.Done():
			return fmt.Errorf("%w: %w", ErrDeadline, r.ctx.Err())
		}
	}
	if r.machine.Store() != r.Store { // a snapshot has closed the channel, and the End is not in this store
		return ErrNotReady
	}
	r.round = nil
	return nil
}

func (r *Read) lockRule() rediseval.LockRule {
	switch {
	case r.level == Stale || knownbad.ReadLocks:
		return rediseval.IgnoreLocks
	case r.round == nil:
		return rediseval.ReadOneLocked
	}
	return rediseval.StopAtLocks
}

// queryInLog runs a query as a write, which is parked until its slots are free.
func (r *Read) queryInLog(key []byte, q *rediseval.Request, dst []byte) ([]byte, error) {
	if err := r.toWait(); err != nil {
		return dst, err
	}
	result, err := r.instance.proposer.write(r.ctx, &Write{instance: r.instance, Op: store.Op{Kind: store.OpRun,
		Key: bytes.Clone(key), Value: bytes.Clone(q.Program), // it may outlive the read
		Old: q.Rights, ValueBytesMax: q.ValueBytesMax, Delta: int64(q.ReplyBytesMax), ScriptMiB: q.ScriptMiB}})
	switch {
	case errors.Is(err, ErrNoSpace): // not what a read fails with
		return dst, errStillLocked
	case err != nil:
		return dst, err
	case result.Status == store.StatusInvalid:
		return dst, store.ErrOpInvalid
	}
	return append(dst, result.Previous...), r.checkOwned(uint16(q.Slot), result.Status)
}
