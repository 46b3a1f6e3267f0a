package raftfsm

import (
	"context"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// Read is a store to read from, and the shard time by which the reader should judge what has expired.
type Read struct {
	Store *store.Store

	ctx      context.Context
	instance *instance
	machine  *shardMachine
	// layout is the machine's from before Store was taken.
	layout *shardstate.Layout
	level  ReadLevel
	// round is the state of the round that held locks when the read began, and may have been committed before; nil:
	// there was none, or it has ended. A later round takes effect after the read began, which need not wait for it.
	round *shardstate.RoundState
	// age: see Age. late is why the state may be older than was demanded.
	age  time.Duration
	aged bool
	late error
	// opened is the store's version when the read began, or a later one that it is known to have reached.
	opened store.Version
	// leased: no majority was asked; the lease must still hold after each look into the store.
	leased bool
	atOnce bool // see Demand
	waits  func()
}

// OnWait has f called before Get or Peek wait for the log, or for other nodes.
func (r *Read) OnWait(f func()) { r.waits = f }

// toWait comes before each wait; an error: there must be none.
func (r *Read) toWait() error {
	if r.atOnce {
		return ErrWouldWait
	}
	if r.waits != nil {
		r.waits()
	}
	return nil
}

// Read returns the store once it may be read as demanded. Errors as those of Write, ErrNotConfirmed and ErrTooOld; a
// read changes nothing, so all of them mean that it may be tried again.
func (g *Group) Read(ctx context.Context, d Demand) (*Read, error) {
	r, err := g.Open(ctx, d)
	if err == nil {
		err = r.Meets(&d)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Open is Read for many reads of one level, of which d joins the demands: one that can't be met must not fail the others, so each has
// to be asked for with Meets.
func (g *Group) Open(ctx context.Context, d Demand) (*Read, error) {
	inst, m, err := g.instance()
	if err != nil {
		return nil, err
	}
	r := &Read{ctx: ctx, instance: inst, machine: m, level: d.Level, atOnce: d.AtOnce}
	if d.Level == Stale {
		began := time.Now()
		r.late = inst.meet(ctx, &d, began)
		if m.pace.Load().last == 0 {
			return nil, errNothingYet
		}
		r.age, r.aged = inst.fresh.age(began)
	} else if err := r.lead(d.Round); err != nil {
		return nil, err
	}
	if rounds := m.Rounds(); rounds.Holds() && d.Level != Stale && !knownbad.ReadLocks {
		r.round = rounds
	}
	r.layout = m.Layout()
	r.Store = m.Store() // after the age: what it tells of is in any later state
	r.opened = r.Store.Version()
	return r, nil
}

// errNothingYet: a replica that begins, and has not heard yet what is committed, is empty. That is no past state of the shard.
var errNothingYet = fmt.Errorf("%w: it has applied nothing yet", ErrTooOld)

// lead waits until the leader's state may be read: it holds all that was acknowledged before the call.
func (r *Read) lead(begun Round) error {
	if begun.instance == r.instance && begun.confirmation != nil {
		return r.await(begun)
	}
	if r.leased = r.level == Lease && r.instance.hasLease(); !r.leased {
		return r.confirm()
	}
	return r.awaitApplied(r.instance.raft.CommitIndex())
}

// confirm asks a majority. Once that has answered, no lease is needed any more.
func (r *Read) confirm() error {
	if err := r.toWait(); err != nil {
		return err
	}
	if err := r.instance.readIndex(r.ctx); err != nil {
		return err
	}
	r.leased = false
	return nil
}

// led tells whether what was just read counts. If the lease is over, a majority is asked instead, and it has to be read again.
func (r *Read) led() (counts bool, err error) {
	if !r.leased || r.instance.hasLease() {
		return true, nil
	}
	return false, r.confirm()
}

// Meets is ErrTooOld unless the state is as new as demanded.
func (r *Read) Meets(d *Demand) error {
	tooOld := d.MaxAge > 0 && (!r.aged || r.age > d.MaxAge)
	switch {
	case !tooOld && (d.Seen == (Seen{}) || r.hasReached(d.Seen)):
		return nil
	case r.late != nil:
		return r.late
	case tooOld:
		return fmt.Errorf("%w: the read requires an age under %s", ErrTooOld, d.MaxAge)
	}
	return fmt.Errorf("%w: the read's token (version %d, index %d) is ahead of it", ErrTooOld,
		d.Seen.Version, d.Seen.Index)
}

// hasReached tells whether the state is at least as new as an answer was. It may have become so since the read began, by a snapshot that was installed: then
// the store that was there is not the one to read from.
func (r *Read) hasReached(s Seen) bool {
	reached := r.instance.hasReached(s)
	r.Store = r.machine.Store()
	if reached {
		r.opened = max(r.opened, s.Version) // or the answer would say that it shows less than was demanded
	}
	return reached
}

// Age is of a stale read: it sees every write that was acknowledged longer than this before it began. false: nothing shows that.
func (r *Read) Age() (age time.Duration, known bool) { return r.age, r.aged }

// Seen is what was shown by a look into the store that has just ended: another read that demands it sees no less. latest is the highest version
// that was met, 0 where something was found missing: only the store can tell then how new that is.
func (r *Read) Seen(latest store.Version) Seen {
	if latest == 0 {
		latest = r.Store.Version()
	}
	return Seen{Version: max(r.opened, latest), Index: r.machine.Reached()}
}

// Freeze is the store's FreezeRange. The view ends with the replica's instance, and when another store takes this one's place: it would hold all of its
// memory, and a damaged replica must serve nobody. Errors: store.ErrTooManyViews, store.ErrViewBroken.
func (r *Read) Freeze(from, to []byte) (*store.RangeView, error) {
	v, err := r.Store.FreezeRange(from, to)
	if err == nil && r.storeIsGone() {
		v.Close()
		return nil, store.ErrViewBroken
	}
	return v, err
}

// storeIsGone reports whether the store's views have been broken for good. A later one must be closed by its opener.
func (r *Read) storeIsGone() bool { return r.instance.ctx.Err() != nil || r.machine.Store() != r.Store }

// Warm makes reads of up to store.WarmMax keys, which come one by one after it, faster.
func (r *Read) Warm(keys [][]byte) {
	var places [store.WarmMax]store.Place
	keys = keys[:min(len(keys), len(places))]
	for i, key := range keys {
		places[i] = store.Place{Slot: uint16(shard.SlotOf(key)), Key: key}
	}
	r.Store.Warm(places[:len(keys)])
}

// Get appends the value of a key to dst. ok is false where the key is missing or expired. Errors:
// shard.ErrStaleEpoch where the shard does not own the key's slot, store.ErrWrongType, ErrNotConfirmed.
func (r *Read) Get(key, dst []byte) (value []byte, m store.Meta, ok bool, err error) {
	room := len(dst)
	value, m, ok, err = r.get(key, dst)
	if err == nil {
		var counts bool
		if counts, err = r.led(); !counts && err == nil {
			return r.get(key, value[:room])
		}
	}
	return value, m, ok, err
}

func (r *Read) get(key, dst []byte) (value []byte, m store.Meta, ok bool, err error) {
	slot := uint16(shard.SlotOf(key))
	if err := r.awaitSlot(slot); err != nil {
		return dst, m, false, err
	}
	value, m, status := r.Store.Lookup(slot, key, dst)
	for own := false; !own && r.expiredUnlogged(m); {
		if own, err = r.logExpiry(); err != nil {
			return dst, store.Meta{}, false, err
		}
		value, m, status = r.Store.Lookup(slot, key, dst)
	}
	if status == store.StatusWrongType {
		return value, m, false, store.ErrWrongType
	}
	return value, m, status == store.StatusOK, r.checkOwned(slot, status)
}

// Peek is Get without the value.
func (r *Read) Peek(key []byte) (m store.Meta, ok bool, err error) {
	m, ok, err = r.peek(key)
	if err == nil {
		var counts bool
		if counts, err = r.led(); !counts && err == nil {
			return r.peek(key)
		}
	}
	return m, ok, err
}

func (r *Read) peek(key []byte) (m store.Meta, ok bool, err error) {
	slot := uint16(shard.SlotOf(key))
	if err := r.awaitSlot(slot); err != nil {
		return m, false, err
	}
	m, status := r.Store.LookupMeta(slot, key)
	for own := false; status == store.StatusOK && !own && r.expiredUnlogged(m); {
		if own, err = r.logExpiry(); err != nil {
			return store.Meta{}, false, err
		}
		m, status = r.Store.LookupMeta(slot, key)
	}
	return m, status == store.StatusOK, r.checkOwned(slot, status)
}

// expiredUnlogged holds for a key that has expired by this leader's clock, but not yet by the log's time.
func (r *Read) expiredUnlogged(m store.Meta) bool {
	return r.level != Stale && m.ExpiresAt != 0 && r.instance.now() >= m.ExpiresAt
}

// logExpiry commits a tick, so that what is reported as expired after it stays so under every later leader. The proposer
// stamps it, at the moment it is proposed: a time from here could be an earlier term's by then.
//
// Hundreds may read a key that has just expired, and an entry for each would hold up the shard's writes. So who finds a tick on its way waits for
// that, and looks again: it may have failed, or been stamped before the key expired. own: it was this read's.
func (r *Read) logExpiry() (own bool, err error) {
	if err := r.toWait(); err != nil {
		return false, err
	}
	inst, done := r.instance, make(chan struct{})
	if inst.expiring.CompareAndSwap(nil, &done) {
		_, err := inst.proposer.entry(r.ctx, &shardstate.Entry{Kind: shardstate.KindTick})
		inst.expiring.Store(nil)
		close(done)
		if err != nil {
			err = fmt.Errorf("%w: the key's expiry could not be committed: %w", ErrNotConfirmed, err)
		}
		return true, err
	}
	other := inst.expiring.Load()
	if other == nil {
		return false, nil
	}
	select {
	case <-*other:
		return false, nil
	case <-r.ctx.Done():
		return false, fmt.Errorf("%w: %w", ErrNotConfirmed, r.ctx.Err())
	}
}

// checkOwned returns the error of a lookup in a slot that the shard does not serve.
func (r *Read) checkOwned(slot uint16, status store.Status) error {
	if status != store.StatusNotOwned {
		return nil
	}
	if r.machine.Move().Fences(slot) {
		return ErrSlotFenced
	}
	return fmt.Errorf("%w: slot %d does not belong to shard %d", shard.ErrStaleEpoch, slot, r.instance.replica.group)
}

// CheckSlots returns nil if the replica has served exactly the slots of a shard.Shard.SlotsVersion ever since the read
// was opened. Errors: shard.ErrStaleEpoch, which ErrSlotFenced is too.
func (r *Read) CheckSlots(slotsVersion uint64) error {
	switch {
	case !r.layout.Settled || r.machine.Layout() != r.layout:
		return ErrSlotFenced
	case r.layout.SlotsVersion != slotsVersion:
		return fmt.Errorf("%w: the slots of shard %d last changed at version %d, by the map at version %d",
			shard.ErrStaleEpoch, r.instance.replica.group, r.layout.SlotsVersion, slotsVersion)
	}
	return nil
}

// TTL returns what is left of a key's TTL by this node's view of shard time, at least 1 ms; 0: it has no end.
func (r *Read) TTL(m store.Meta) time.Duration {
	if m.ExpiresAt == 0 {
		return 0
	}
	return duration(max(m.ExpiresAt-r.instance.now(), 1))
}

// Query runs a redis.Program that does not write, and appends its replies to dst. key is any key of the slot by which
// it was routed. Errors are those of Get, and store.ErrOpInvalid.
func (r *Read) Query(key, program, rights []byte, valueBytesMax, replyBytesMax int, dst []byte) ([]byte, error) {
	return r.query(key, program, rights, valueBytesMax, replyBytesMax, dst, nil)
}

// query is Query. With a reply, it prepares that instead where it can.
func (r *Read) query(key, program, rights []byte, valueBytesMax, replyBytesMax int, dst []byte,
	reply *Reply) ([]byte, error) {
	q := rediseval.Request{Slot: shard.SlotOf(key), Program: program, Rights: rights, ValueBytesMax: valueBytesMax,
		ReplyBytesMax: replyBytesMax, Offset: r.WallOffset(), StopIfExpiring: r.level != Stale}
	q.ScriptMiB = r.instance.replica.host.memory.scriptMiB
	for now := r.instance.now(); ; {
		q.Locks = r.lockRule()
		o, err := r.evaluate(&q, now, dst, reply)
		switch {
		case err != nil:
			return dst, err
		case o.Locked && r.round != nil:
			if err := r.awaitRound(); err != nil {
				return dst, err
			}
			continue
		case reply != nil && (o.Locked || o.NeedsStore):
			return []byte("-" + redis.ErrReplyTooLarge + "\r\n"), nil
		case o.Locked:
			return r.queryInLog(key, &q, dst)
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
