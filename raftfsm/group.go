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

// instance returns the current raft instance and its machine; ErrStopped when the group is closed or restarting.
func (g *Group) instance() (*instance, *shardMachine, error) {
	inst := g.replica.current.Load()
	if inst == nil {
		return nil, nil, ErrStopped
	}
	return inst, inst.fsm.machine.(*shardMachine), nil
}

// NoteUse has keys count as read now, for EvictLRU.
func (g *Group) NoteUse(keys [][]byte) {
	if _, m, err := g.instance(); err == nil {
		m.Store().NoteUse(keys)
	}
}

// prepare starts a new leader's clock. In a new shard, which has no slots yet, it also logs those of the spec.
func (g *Group) prepare(ctx context.Context, inst *instance, lead *leadTerm) error {
	if err := g.startClock(ctx, inst, lead); err != nil {
		return err
	}
	if len(g.spec.Ranges) == 0 || !inst.fsm.machine.(*shardMachine).Unborn() {
		return nil
	}
	_, err := inst.proposer.entry(ctx, &shardstate.Entry{Kind: shardstate.KindOwn, Time: lead.clock.Load().last, Ranges: g.spec.Ranges})
	return err
}

// Write replicates one mutation and returns its result. A lost condition is a result, not an error. Errors:
// ErrNotLeader, ErrNotReady, ErrOverloaded, ErrNoSpace, ErrMemory, ErrDeadline, ErrStopped: not done.
// ErrOutcomeUnknown: it may have been, or yet be, done; sent again in the same session it is done once.
// ErrSessionUnknown, ErrResultForgotten: this attempt was not done, an earlier one may have been.
func (g *Group) Write(ctx context.Context, op *store.Op, session Session) (store.Result, error) {
	inst, err := g.writable()
	if err != nil {
		return store.Result{}, err
	}
	w := &Write{Op: *op, Session: session, instance: inst}
	inst.stamp(&w.Op)
	why := inst.pressed()
	if why == nil && !inst.coordinates(w) || ctx.Err() != nil {
		return inst.proposer.write(ctx, w)
	}
	done := make(waiter, 1)
	w.To = done
	w.Deadline, _ = ctx.Deadline()
	inst.submitApart([]*Write{w}, why)
	return done.wait(ctx, w)
}

// Submit begins mutations without waiting for them: each comes back to its receiver once, with its result or its error.
// It returns how many were taken, the first ones; the others were refused with the error, and nothing of them was done.
func (g *Group) Submit(writes []*Write) (accepted int, err error) {
	inst, err := g.writable()
	if err != nil {
		return 0, err
	}
	spans := false
	for _, w := range writes {
		w.instance, spans = inst, spans || inst.coordinates(w)
		inst.stamp(&w.Op)
	}
	why := inst.pressed()
	if why == nil && !spans {
		return inst.proposer.submit(writes)
	}
	inst.submitApart(writes, why)
	return len(writes), nil
}

// SessionTime is shard time as this replica has applied it: a session that begins now has that start time. 0: there is
// nothing yet.
func (g *Group) SessionTime() store.Time {
	_, m, err := g.instance()
	if err != nil {
		return 0
	}
	return m.pace.Load().last
}

// submitApart is Submit for writes that don't all go to the proposer: some span shards, or memory is full. What is
// not taken is given back, so that all count as taken.
func (inst *instance) submitApart(writes []*Write, why *MemoryError) {
	var admitted []*Write
	for _, w := range writes {
		switch {
		case inst.coordinates(w):
			inst.coordinate(w)
		case why != nil && why.evicting && inst.mayGrow(&w.Op):
			if err := inst.throttle.hold(w); err != nil {
				refuse([]*Write{w}, err)
			}
		case why == nil || why.evicting || inst.admitPressed(w, why):
			admitted = append(admitted, w)
		default:
			refuse([]*Write{w}, why)
		}
	}
	taken, err := inst.proposer.submit(admitted)
	refuse(admitted[taken:], err)
}

// resubmit takes the writes that the throttle has held.
func (inst *instance) resubmit(writes []*Write) {
	if err := inst.writable(); err != nil {
		refuse(writes, err)
		return
	}
	inst.submitApart(writes, inst.pressed())
}

// writable returns the current instance if it takes writes.
func (g *Group) writable() (*instance, error) {
	inst, _, err := g.instance()
	if err != nil {
		return nil, err
	}
	return inst, inst.writable()
}

// writable returns nil if this replica leads and is ready, and its disk and those of a majority have space.
func (inst *instance) writable() error {
	if _, err := inst.leading(); err != nil {
		return err
	}
	if err := inst.stores.Log.Full(); err != nil {
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	if inst.quorumFull.Load() {
		return errQuorumFull
	}
	return nil
}

var errQuorumFull = fmt.Errorf("%w: a majority of the shard's replicas are out of disk space", ErrNoSpace)

// TransferLeadership hands the lead to the group's voter on node, which raft brings up to date first. It
// returns once raft has given the lead away or gave up; entries are refused meanwhile.
func (g *Group) TransferLeadership(node shard.NodeID) error {
	inst, _, err := g.instance()
	if err != nil {
		return err
	}
	for _, v := range inst.currentVoters() {
		if v.node == node {
			return inst.transferLeadership(v)
		}
	}
	return fmt.Errorf("%w: %s has no voter of shard %d", ErrNotLeader, node, g.spec.Shard)
}

// handOver gives the lead to any other voter that has caught up, if this replica leads. A group with one voter keeps
// it.
func (r *replica) handOver() error { return r.handOverTo(func(voter) bool { return true }) }

// handOverTo is handOver to one of those that are fit for it. Without any it keeps the lead.
func (r *replica) handOverTo(fit func(voter) bool) error {
	inst := r.current.Load()
	if inst == nil || !inst.isLeader() {
		return nil
	}
	var failed error
	for _, v := range inst.currentVoters() {
		if v.node == r.host.cfg.Node || !fit(v) {
			continue
		}
		err := inst.transferLeadership(v)
		if err == nil || !inst.isLeader() {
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
	inst := g.replica.current.Load()
	if inst == nil {
		return ""
	}
	return inst.leaderNode()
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
	// Lost means that it may have lost acknowledged entries. It has no vote until it has caught up (untrusted.go). The
	// host's owner also sets this for a replica that it keeps stopped.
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
	Rounds RoundStatus
}

// Status returns how this replica stands.
func (g *Group) Status() Status {
	s := g.replica.status()
	if inst, m, err := g.instance(); err == nil {
		s.Queue = inst.proposer.delay.Stats()
		if lead := inst.leads.Load(); lead != nil {
			s.ClockStep = lead.clock.Load().held
		}
		st := m.Store()
		s.Move, s.Rounds = inst.mover.progress(), inst.roundStatus(m)
		stats, hidden := st.Stats(), st.HiddenStats()
		s.Keys, s.Bytes = uint64(max(stats.Keys-hidden.Keys-st.InternalKeys(), 0)), uint64(max(stats.Bytes-hidden.Bytes, 0))
		s.Expiring, s.Hidden = uint64(max(stats.Expiring-hidden.Expiring, 0)), uint64(hidden.Bytes)
		s.Checksum, s.Version, s.Alarm, s.Reads = stats.Checksum, st.Version(), g.replica.host.Alarm(g.spec.Shard), st.Reads()
	}
	return s
}

func (r *replica) status() Status {
	s := Status{Shard: r.group, Replica: r.id, Role: "shutdown", Joining: r.joining.Load(), Restarts: r.restarts.Load()}
	inst := r.current.Load()
	if inst == nil {
		return s
	}
	s.Role = roleNames[inst.raft.State()]
	s.Leader = inst.leaderNode()
	s.Term, s.Commit, s.Applied, s.Last = inst.raft.CurrentTerm(), inst.raft.CommitIndex(), inst.fsm.applied.load(), inst.raft.LastIndex()
	for _, v := range inst.currentVoters() {
		s.Voter = s.Voter || v.replica == r.id
	}
	s.Snapshot, s.Lost = inst.snapshotIndex(), inst.stores.Log.Forgetful()
	return s
}

// snapshotIndex is the index of the newest snapshot; 0: there is none.
func (inst *instance) snapshotIndex() uint64 {
	snaps, err := inst.stores.Snapshots.List()
	if err != nil || len(snaps) == 0 {
		return 0
	}
	return snaps[0].Index
}

// sameTerm answers another node's question whether this replica is still in the term: the heart of a
// linearizable read. raft raises its term, durably, before it grants a vote in a newer one.
func (r *replica) sameTerm(item transport.ConfirmItem) bool {
	inst := r.current.Load()
	return inst != nil && r.id == item.Replica && inst.raft.CurrentTerm() == item.Term
}
