package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// GroupSpec names a shard's replica on this node.
type GroupSpec struct {
	Shard   shard.ID
	Replica shard.ReplicaID
	// Ranges are the slots the shard is born with. The first leader logs them; afterwards the log decides.
	Ranges []shard.Range
}

// Group is this node's replica of one shard. All methods may be called from any goroutine.
//
// A write waits in the proposer's queue, becomes part of a log entry, and its result comes back once a
// majority holds the entry and this replica applied it. A linearizable read waits for a confirmation of
// leadership that began after it did, and then reads the store.
type Group struct {
	replica replica
	spec    GroupSpec
	// verifying holds a token while the group's replicas are compared: a mark ends the audit of the one before.
	verifying chan struct{}
}

// ReadLevel says what a read promises.
type ReadLevel uint8

const (
	// Linearizable sees every write acknowledged before the read began.
	Linearizable ReadLevel = iota
	// Stale sees some past state of this replica.
	Stale
	// Lease is Linearizable as long as the clocks of nodes run at nearly the same rate. A leader that holds a lease asks nobody.
	Lease
)

func newGroup(h *Host, spec GroupSpec) *Group {
	g := &Group{spec: spec, verifying: make(chan struct{}, 1)}
	g.replica = replica{host: h, group: spec.Shard, id: spec.Replica,
		log: h.cfg.Logger.With("shard", spec.Shard, "replica", spec.Replica),
		newMachine: func() machine {
			m := newShardMachine(spec.Shard, spec.Replica, h.cfg.Clock, h.auditor)
			if h.cfg.HistoryBytes > 0 {
				m.KeepHistory(h.cfg.HistoryBytes)
			}
			return m
		},
		ready: g.prepare,
	}
	return g
}

// Shard returns the group's shard.
func (g *Group) Shard() shard.ID { return g.spec.Shard }

// life returns the current raft instance and its machine; ErrStopped when the group is closed or restarting.
func (g *Group) life() (*life, *shardMachine, error) {
	l := g.replica.current.Load()
	if l == nil {
		return nil, nil, ErrStopped
	}
	return l, l.fsm.machine.(*shardMachine), nil
}

// NoteUse has keys count as read now, for EvictLRU.
func (g *Group) NoteUse(keys [][]byte) {
	if _, m, err := g.life(); err == nil {
		m.Store().NoteUse(keys)
	}
}

// prepare starts a new leader's clock. In a new shard, which has no slots yet, it also logs those of the spec.
func (g *Group) prepare(ctx context.Context, l *life, lead *leadTerm) error {
	if err := g.startClock(ctx, l, lead); err != nil {
		return err
	}
	if len(g.spec.Ranges) == 0 || !l.fsm.machine.(*shardMachine).Unborn() {
		return nil
	}
	_, err := l.proposer.entry(ctx, &shardstate.Entry{Kind: shardstate.KindOwn, Time: lead.clock.Load().last, Ranges: g.spec.Ranges})
	return err
}

// Write replicates one mutation and returns its result. A lost condition is a result, not an error. Errors:
// ErrNotLeader, ErrNotReady, ErrOverloaded, ErrNoSpace, ErrMemory, ErrDeadline, ErrStopped: not done. ErrOutcomeUnknown:
// it may have been, or yet be, done; sent again in the same session it is done once. ErrSessionUnknown, ErrResultForgotten: this
// sending was not done, an earlier one may have been.
func (g *Group) Write(ctx context.Context, op *store.Op, session Session) (store.Result, error) {
	l, err := g.writable()
	if err != nil {
		return store.Result{}, err
	}
	if why := l.pressed(); why != nil && l.grows(op, &session) {
		return store.Result{}, why
	}
	return l.proposer.write(ctx, &Write{Op: *op, Session: session, life: l})
}

// Submit begins mutations without waiting for them: each comes back to its receiver once, with its result or its error.
// It returns how many were taken, the first ones; the others were refused with the error, and nothing of them was done.
func (g *Group) Submit(writes []*Write) (accepted int, err error) {
	l, err := g.writable()
	if err != nil {
		return 0, err
	}
	for _, w := range writes {
		w.life = l
	}
	if why := l.pressed(); why != nil {
		return l.submitPressed(writes, why)
	}
	return l.proposer.submit(writes)
}

// SessionTime is shard time as this replica has applied it: a session that begins now is born then. 0: there is nothing yet.
func (g *Group) SessionTime() store.Time {
	_, m, err := g.life()
	if err != nil {
		return 0
	}
	return m.pace.Load().last
}

// submitPressed is Submit while growth is refused: what is not taken is given back, so that all count as taken.
func (l *life) submitPressed(writes []*Write, why *MemoryError) (accepted int, err error) {
	others := l.refuseGrowth(writes, why)
	taken, err := l.proposer.submit(others)
	if left := others[taken:]; len(left) > 0 {
		for _, w := range left {
			w.Err = err
		}
		giveBack(left)
	}
	return len(writes), nil
}

// writable returns the current life if it takes writes.
func (g *Group) writable() (*life, error) {
	l, _, err := g.life()
	if err != nil {
		return nil, err
	}
	return l, l.writable()
}

// writable returns nil if this replica leads and is ready, and its disk and those of a majority have space.
func (l *life) writable() error {
	if _, err := l.leading(); err != nil {
		return err
	}
	if err := l.stores.Log.Full(); err != nil {
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	if l.crowded.Load() {
		return errCrowded
	}
	return nil
}

// errCrowded: see lacksRoom.
var errCrowded = fmt.Errorf("%w: a majority of the shard's replicas are out of disk space", ErrNoSpace)

// Read is a store to read from, and the shard time by which the reader should judge what has expired.
type Read struct {
	Store *store.Store

	ctx     context.Context
	life    *life
	machine *shardMachine
	// layout is the machine's from before Store was taken.
	layout *shardstate.Layout
	level  ReadLevel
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
	l, m, err := g.life()
	if err != nil {
		return nil, err
	}
	r := &Read{ctx: ctx, life: l, machine: m, level: d.Level, atOnce: d.AtOnce}
	if d.Level == Stale {
		began := time.Now()
		r.late = l.meet(ctx, &d, began)
		if m.pace.Load().last == 0 {
			return nil, errNothingYet
		}
		r.age, r.aged = l.fresh.age(began)
	} else if err := r.lead(d.Round); err != nil {
		return nil, err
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
	if begun.life == r.life && begun.confirmation != nil {
		return r.await(begun)
	}
	if r.leased = r.level == Lease && r.life.hasLease(); !r.leased {
		return r.confirm()
	}
	return r.awaitApplied(r.life.raft.CommitIndex())
}

// confirm asks a majority. Once that has answered, no lease is needed any more.
func (r *Read) confirm() error {
	if err := r.toWait(); err != nil {
		return err
	}
	if err := r.life.readIndex(r.ctx); err != nil {
		return err
	}
	r.leased = false
	return nil
}

// led tells whether what was just read counts. If the lease is over, a majority is asked instead, and it has to be read again.
func (r *Read) led() (counts bool, err error) {
	if !r.leased || r.life.hasLease() {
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
	reached := r.life.hasReached(s)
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

// Freeze is the store's FreezeRange. The view ends with the replica's life, and when another store takes this one's place: it would hold all of its
// memory, and a damaged replica must serve nobody. Errors: store.ErrTooManyViews, store.ErrViewBroken.
func (r *Read) Freeze(from, to []byte) (*store.RangeView, error) {
	v, err := r.Store.FreezeRange(from, to)
	if err == nil && (r.life.ctx.Err() != nil || r.machine.Store() != r.Store) { // the views there were are broken already
		v.Close()
		return nil, store.ErrViewBroken
	}
	return v, err
}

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
	return r.level != Stale && m.ExpiresAt != 0 && r.life.now() >= m.ExpiresAt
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
	l, done := r.life, make(chan struct{})
	if l.expiring.CompareAndSwap(nil, &done) {
		_, err := l.proposer.entry(r.ctx, &shardstate.Entry{Kind: shardstate.KindTick})
		l.expiring.Store(nil)
		close(done)
		if err != nil {
			err = fmt.Errorf("%w: the key's expiry could not be committed: %w", ErrNotConfirmed, err)
		}
		return true, err
	}
	other := l.expiring.Load()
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
	return fmt.Errorf("%w: slot %d does not belong to shard %d", shard.ErrStaleEpoch, slot, r.life.replica.group)
}

// CheckSlots returns nil if the replica has served exactly the slots of a shard.Shard.SlotsVersion ever since the read
// was opened. Errors: shard.ErrStaleEpoch, which ErrSlotFenced is too.
func (r *Read) CheckSlots(slotsVersion uint64) error {
	switch {
	case !r.layout.Settled || r.machine.Layout() != r.layout:
		return ErrSlotFenced
	case r.layout.SlotsVersion != slotsVersion:
		return fmt.Errorf("%w: the slots of shard %d last changed at version %d, by the map at version %d",
			shard.ErrStaleEpoch, r.life.replica.group, r.layout.SlotsVersion, slotsVersion)
	}
	return nil
}

// TTL returns what is left of a key's life by this node's view of shard time, at least 1 ms; 0: it has no end.
func (r *Read) TTL(m store.Meta) time.Duration {
	if m.ExpiresAt == 0 {
		return 0
	}
	return duration(max(m.ExpiresAt-r.life.now(), 1))
}

// TransferLeadership hands the lead to the group's voter on node, which raft brings up to date first. It
// returns once raft has given the lead away or gave up; entries are refused meanwhile.
func (g *Group) TransferLeadership(node shard.NodeID) error {
	l, _, err := g.life()
	if err != nil {
		return err
	}
	for _, v := range l.currentVoters() {
		if v.node == node {
			return l.transferLeadership(v)
		}
	}
	return fmt.Errorf("%w: %s has no voter of shard %d", ErrNotLeader, node, g.spec.Shard)
}

// handOver gives the lead to any other voter that has caught up, if this replica leads. A group with one voter keeps it.
func (r *replica) handOver() error { return r.handOverTo(func(voter) bool { return true }) }

// handOverTo is handOver to one of those that are fit for it. Without any it keeps the lead.
func (r *replica) handOverTo(fit func(voter) bool) error {
	l := r.current.Load()
	if l == nil || !l.isLeader() {
		return nil
	}
	var failed error
	for _, v := range l.currentVoters() {
		if v.node == r.host.cfg.Node || !fit(v) {
			continue
		}
		err := l.transferLeadership(v)
		if err == nil || !l.isLeader() {
			return nil
		}
		failed = errors.Join(failed, fmt.Errorf("shard %d to %s: %w", r.group, v.node, err))
		if errors.Is(err, errUnanswered) { // it would be the same with the next
			break
		}
	}
	return failed
}

// IsLeader reports whether this replica leads and is ready to serve.
func (g *Group) IsLeader() bool {
	_, err := g.replica.leading()
	return err == nil
}

// Leader returns the node that this replica believes to lead; empty where none is known.
func (g *Group) Leader() shard.NodeID {
	l := g.replica.current.Load()
	if l == nil {
		return ""
	}
	return l.leaderNode()
}

// Status tells how a replica stands.
type Status struct {
	Shard    shard.ID
	Replica  shard.ReplicaID
	Role     string // "leader", "follower", "candidate", "shutdown"
	Leader   shard.NodeID
	Term     uint64
	Commit   uint64
	Applied  uint64
	Last     uint64 // of the log
	Snapshot uint64 // index of the newest; 0: none
	Voter    bool
	// Joining: it was started empty, and has not settled: see Host.StartJoiner.
	Joining bool
	// Lost: it lost data that it may have vouched for. It has no vote until it has caught up (forgetful.go), or doesn't run, which is set
	// by whoever keeps account of that.
	Lost     bool
	Restarts uint32
	// What the store holds; zero for the meta group.
	Keys, Bytes, Expiring uint64
	Checksum              uint64
	Version               store.Version
	// Reads of keys since the replica began, estimated from samples.
	Reads uint64
	// Alarm: see Host.Alarm.
	Alarm string
	// Queue is of the writes that this replica was given since raft was started for it.
	Queue DelayStats
	// ClockStep is a step of shard time that waits for Host.DecideClock; 0: none does. Only the leader knows it.
	ClockStep time.Duration
	// Move is the copy that this replica is making as a move's source; zero if none.
	Move MoveProgress
	// Hidden are the bytes of keys and values in slots that are moving in or out. Keys, Bytes and Expiring omit them.
	Hidden uint64
}

// Status returns how this replica stands.
func (g *Group) Status() Status {
	s := g.replica.status()
	if l, m, err := g.life(); err == nil {
		s.Queue = l.proposer.delay.Stats()
		if lead := l.leads.Load(); lead != nil {
			s.ClockStep = lead.clock.Load().held
		}
		st := m.Store()
		if copied := l.copied.Load(); copied != nil {
			s.Move = *copied
		}
		stats, hidden := st.Stats(), st.HiddenStats()
		s.Keys, s.Bytes = uint64(max(stats.Keys-hidden.Keys-st.InternalKeys(), 0)), uint64(max(stats.Bytes-hidden.Bytes, 0))
		s.Expiring, s.Hidden = uint64(max(stats.Expiring-hidden.Expiring, 0)), uint64(hidden.Bytes)
		s.Checksum, s.Version, s.Alarm, s.Reads = stats.Checksum, st.Version(), g.replica.host.Alarm(g.spec.Shard), st.Reads()
	}
	return s
}

func (r *replica) status() Status {
	s := Status{Shard: r.group, Replica: r.id, Role: "shutdown", Joining: r.joining.Load(), Restarts: r.restarts.Load()}
	l := r.current.Load()
	if l == nil {
		return s
	}
	s.Role = roleNames[l.raft.State()]
	s.Leader = l.leaderNode()
	s.Term, s.Commit, s.Applied, s.Last = l.raft.CurrentTerm(), l.raft.CommitIndex(), l.fsm.applied.load(), l.raft.LastIndex()
	for _, v := range l.currentVoters() {
		s.Voter = s.Voter || v.replica == r.id
	}
	s.Snapshot, s.Lost = l.snapshotIndex(), l.stores.Log.Forgetful()
	return s
}

// snapshotIndex is the index of the newest snapshot; 0: there is none.
func (l *life) snapshotIndex() uint64 {
	snaps, err := l.stores.Snapshots.List()
	if err != nil || len(snaps) == 0 {
		return 0
	}
	return snaps[0].Index
}

// sameTerm answers another node's question whether this replica is still in the term: the heart of a
// linearizable read. raft raises its term, durably, before it grants a vote in a newer one.
func (r *replica) sameTerm(item transport.ConfirmItem) bool {
	l := r.current.Load()
	return l != nil && r.id == item.Replica && l.raft.CurrentTerm() == item.Term
}
