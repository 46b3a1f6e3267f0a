package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/hashicorp/raft"

	"github.com/ostraka-db/ostraka/raftfsm/internal/coordinator"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// instance is one run of raft for a replica, and the state that ends with that run.
//
//	begin: stores opened and checked ─► facade opened ─► raft started ─► proposer and leadership goroutine
//	end:   proposer closed (all answered) ─► leadership goroutine joined ─► raft shut down ─► facade, stores closed
type instance struct {
	replica  *replica
	raft     *raft.Raft
	fsm      *fsm
	stores   *storage.Replica
	facade   *transport.Facade
	proposer *proposer
	// replayTo is the last index for the machine that the log held when this instance began.
	replayTo uint64

	quorum     *quorumView
	reconciler *reconciler
	fresh      freshness
	// These are nil for the meta group.
	mover       *mover
	moveTarget  *moveTarget
	comparer    *comparer
	evictor     *evictor
	throttle    *throttle
	participant *participant
	coordinator *coordinator.Coordinator
	// capacity is store.Op.Capacity as of the last memoryBeat.
	capacity atomic.Int64

	ctx        context.Context // ended first of all
	cancel     context.CancelFunc
	goroutines sync.WaitGroup

	// leads is set while this replica leads and has applied all that earlier leaders committed.
	leads atomic.Pointer[leadTerm]
	// refusing is when a leader's entries began to be refused for a leadership transfer, in nanoseconds of the
	// host's clock, and refused for how long by the latest one; 0: they are taken.
	refusing, refused atomic.Int64
	// quorumFull is the latest result of quorumView.lacksSpace.
	quorumFull atomic.Bool
	// expiring is closed when the tick that Read.logExpiry has in flight completes; nil: there is none.
	expiring atomic.Pointer[chan struct{}]
	// snapshotCopy is the latest snapshot that was sent to a new replica.
	snapshotCopy atomic.Pointer[snapshotCopy]
	catchUp      catchUpTarget
}

// leader is all that an instance's parts know of its leadership.
type leader interface {
	// readyTerm is the term that was last ready, or nil. Unlike leading it does not check that the term still lasts.
	readyTerm() *leadTerm
	leading() (*leadTerm, error)
	notLeader() error
	writable() error
	now() store.Time
	handOverTo(eligible func(voter) bool) error
}

// addParts builds the parts that do the instance's background work. raft and the proposer must exist.
func (inst *instance) addParts() {
	r, h := inst.replica, inst.replica.host
	inst.quorum = &quorumView{group: r.group, self: r.id, raft: inst.raft, entries: inst.stores.Log,
		facade: inst.facade, timing: h.cfg.Timing, log: r.log}
	inst.reconciler = &reconciler{group: r.group, self: r.id, leader: inst, raft: inst.raft, entries: inst.stores.Log,
		quorum: inst.quorum, log: r.log, timeout: h.cfg.Timing.Election, again: h.membersChanged}
	inst.fresh.catchUp, inst.fresh.goroutines = inst.catchUpWithLeader, &inst.goroutines

	m, isShard := inst.fsm.machine.(*shardMachine)
	if !isShard {
		return
	}
	steps := moveLog{group: r.group, leader: inst, proposer: inst.proposer, machine: m,
		election: h.cfg.Timing.Election, state: h.clusterState}
	peers, election := roundPeers{h}, h.cfg.Timing.Election
	inst.participant = &participant{group: r.group, leader: inst, proposer: inst.proposer, machine: m, peers: peers,
		wallOffset: inst.wallOffset, pressed: inst.pressed, home: coordinator.Peer{Peers: peers, Timeout: election}}
	inst.coordinator = coordinator.New(home{inst.participant}, peers, coordinator.Config{Node: h.cfg.Node,
		Timeout: election, QueueMax: h.cfg.Proposer.QueueOpsMax, QueueBytesMax: h.cfg.Proposer.QueueBytesMax})
	inst.goroutines.Go(func() { inst.coordinator.Run(inst.ctx) })
	inst.mover = &mover{moveLog: steps, clock: h.cfg.Clock, onMove: h.cfg.OnMove, log: r.log,
		participant: inst.participant, wakeCoordinator: inst.coordinator.Wake}
	inst.moveTarget = &moveTarget{moveLog: steps, raft: inst.raft, quorum: inst.quorum, memory: h.memory}
	inst.comparer = &comparer{group: r.group, self: r.id, leader: inst, proposer: inst.proposer, quorum: inst.quorum,
		log: r.log}
	inst.evictor = &evictor{proposer: inst.proposer, machine: m, quorum: inst.quorum, memory: h.memory,
		clock: h.cfg.Clock, entryBytesMax: h.cfg.Proposer.EntryBytesMax, evicted: &h.evicted,
		refusesGrowth: func() bool { return inst.pressed() != nil },
		reap:          func(ctx context.Context) reaped { return inst.reapDue(ctx, m, evictReaps, evictKeysMax) }}
	inst.throttle = &throttle{cfg: h.cfg.Proposer, evicting: inst.evicting, resubmit: inst.resubmit,
		wake: make(chan struct{}, 1)}
	inst.goroutines.Go(func() { inst.throttle.run(inst.ctx) })
}

// leadTerm is one term of leadership, ready to serve.
type leadTerm struct {
	term uint64
	// floor is a log index up to which everything had been applied when the term became ready.
	floor uint64
	// since is when that was, by the host's clock.
	since time.Duration
	// clock is set for a shard, not for the meta group. Only an operator's decision replaces it.
	clock atomic.Pointer[termClock]
}

// apply hands an entry to raft if this node's disk has space for it. Once it has reached the log, it can only wait.
func (inst *instance) apply(data []byte, timeout time.Duration) raft.ApplyFuture {
	if err := inst.stores.Log.RoomForMore(len(data)); err != nil {
		return refused{fmt.Errorf("%w: %w", ErrNoSpace, err)}
	}
	inst.facade.Hurry()
	return inst.raft.Apply(data, timeout)
}

// refused is the future of an entry that was not handed to raft.
type refused struct{ err error }

func (r refused) Error() error  { return r.err }
func (r refused) Response() any { return nil }
func (r refused) Index() uint64 { return 0 }

// settle ends the joining of a replica that has its group's configuration. It has one once it has applied anything,
// since a group's first entry is a configuration. That must be durable first: a crash could otherwise leave the replica
// empty and settled, which looks like lost data.
func (inst *instance) settle() error {
	r := inst.replica
	if !r.joining.Load() || inst.fsm.applied.load() == 0 {
		return nil
	}
	durable := make(chan error, 1)
	if !inst.stores.Log.Notify(inst.stores.Log.Appended(), func(err error) { durable <- err }) {
		select {
		case err := <-durable:
			if err != nil {
				return err
			}
		case <-inst.ctx.Done():
			return nil
		}
	}
	if err := r.settled(); err != nil {
		return err
	}
	r.joining.Store(false)
	return nil
}

// scanGrace is how long open range views outlive their replica, so that its removal does not end consistent scans.
// They keep the whole store in memory.
const scanGrace = time.Minute

// end stops an instance, and breaks its range views after grace.
func (inst *instance) end(grace time.Duration) error {
	inst.cancel()
	if m, ok := inst.fsm.machine.(*shardMachine); ok {
		breakRangesAfter(m.Store(), grace)
	}
	// A leader whose followers are out of disk space completes no entry, and stays leader. Once it is cut off from them
	// it steps down, and fails all.
	cut := time.AfterFunc(answerElections*inst.replica.host.cfg.Timing.Election, func() { _ = inst.facade.Close() })
	inst.proposer.close()
	inst.fresh.close()
	inst.goroutines.Wait()
	cut.Stop()
	ended := inst.raft.Shutdown()
	// Before waiting: raft's goroutines may be in calls to peers, which end with the facade.
	err := inst.facade.Close()
	return errors.Join(ended.Error(), err, inst.stores.Close())
}

func breakRangesAfter(s *store.Store, grace time.Duration) {
	if grace == 0 {
		s.BreakRanges()
		return
	}
	viewed := weak.Make(s) // only its views may keep it
	time.AfterFunc(grace, func() {
		if s := viewed.Value(); s != nil {
			s.BreakRanges()
		}
	})
}

// followLeadership makes each new term of leadership ready and withdraws it when it is lost. raft overrides
// what is unread in its channel, so two changes may look like one: the term tells.
func (inst *instance) followLeadership() {
	retry := time.NewTimer(0)
	<-retry.C
	defer retry.Stop()
	for {
		select {
		case <-inst.ctx.Done():
			return
		case leads := <-inst.raft.LeaderCh():
			inst.leads.Store(nil)
			inst.allowTransfers(leads)
			if !leads {
				continue
			}
		case <-retry.C:
		}
		if err := inst.becomeReady(); err != nil && inst.ctx.Err() == nil {
			inst.replica.log.Debug("not ready to lead", "error", err)
			retry.Reset(inst.replica.host.cfg.Timing.Election / 10)
		}
	}
}

// allowTransfers doubles a leader's ElectionTimeout, which is also raft's timeout for a leadership transfer.
func (inst *instance) allowTransfers(leads bool) {
	election := inst.replica.host.cfg.Timing.Election
	if leads {
		election *= 2
	}
	c := inst.raft.ReloadableConfig()
	c.ElectionTimeout = election
	if err := inst.raft.ReloadConfig(c); err != nil {
		inst.replica.log.Error("failed to change the election timeout", "error", err)
	}
}

// becomeReady waits until everything that earlier leaders committed is applied here, lets the group prepare,
// and publishes the term.
func (inst *instance) becomeReady() error {
	if inst.raft.State() != raft.Leader {
		return nil
	}
	lead := &leadTerm{term: inst.raft.CurrentTerm(), floor: inst.raft.LastIndex()}
	err := inst.raft.Barrier(inst.replica.host.cfg.Timing.Election).Error()
	inst.noteRefusal(err) // the flag of raft#696 outlives a term: a leader elected with it never gets past here
	if err != nil {
		return err
	}
	if err := inst.replica.ready(inst.ctx, inst, lead); err != nil {
		return err
	}
	if inst.raft.State() != raft.Leader || inst.raft.CurrentTerm() != lead.term {
		return nil // LeaderCh tells of what came after
	}
	lead.since = inst.replica.host.cfg.Clock.Monotonic()
	inst.leads.Store(lead)
	return nil
}

// leading returns the term this replica leads and is ready in.
func (inst *instance) leading() (*leadTerm, error) {
	lead := inst.leads.Load()
	if lead != nil && inst.raft.State() == raft.Leader && inst.raft.CurrentTerm() == lead.term {
		return lead, nil
	}
	if inst.raft.State() == raft.Leader {
		return nil, ErrNotReady
	}
	return nil, inst.notLeader()
}

func (inst *instance) readyTerm() *leadTerm { return inst.leads.Load() }

func (inst *instance) handOverTo(eligible func(voter) bool) error {
	return inst.replica.handOverTo(eligible)
}

func (inst *instance) notLeader() error {
	return &NotLeaderError{Group: inst.replica.group, Leader: inst.leaderNode()}
}

// leaderNode is the node this replica believes to lead, or empty.
func (inst *instance) leaderNode() shard.NodeID {
	address, _ := inst.raft.LeaderWithID()
	if address == "" {
		return ""
	}
	node, _, err := transport.ParseAddress(address)
	if err != nil {
		return ""
	}
	return node
}

// noteRefusal gets raft's result for every entry, and tracks how long a leader has refused them all because of a
// leadership transfer. raft#696 leaves that flag set for ever.
func (inst *instance) noteRefusal(err error) {
	if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		inst.refusing.Store(0)
		inst.refused.Store(0)
		return
	}
	now := int64(inst.replica.host.cfg.Clock.Monotonic())
	inst.refusing.CompareAndSwap(0, max(1, now))
	inst.refused.Store(now - inst.refusing.Load())
}

// currentVoters returns the voters of raft's latest configuration, committed or not.
func (inst *instance) currentVoters() []voter { return inst.quorum.voters() }

// waitApplied waits until the machine holds every entry up to index that it will ever see. No-ops and barriers
// never reach it; up to a ready leader's floor all is applied, and above it storage knows which are which.
func (inst *instance) waitApplied(ctx context.Context, index uint64) error {
	if inst.hasApplied(index) {
		return nil
	}
	done := inst.fsm.applied.reached(inst.stores.Log.LastVisible(index))
	if done == nil {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		inst.fsm.applied.forget(done)
		return fmt.Errorf("%w: %w", ErrDeadline, ctx.Err())
	case <-inst.ctx.Done():
		inst.fsm.applied.forget(done)
		return ErrStopped
	}
}

// hasApplied reports whether an index is known to be applied, without reading the log.
func (inst *instance) hasApplied(index uint64) bool {
	lead := inst.leads.Load()
	return inst.fsm.applied.load() >= index || lead != nil && index <= lead.floor
}

// announceCommit tells followers at once what is committed. Without another entry they would learn it only with the
// next heartbeat.
func announceCommit(r *raft.Raft) { r.Barrier(time.Millisecond) }

// errNotCaughtUp: a transfer's target has not lately acknowledged what the leader has.
var errNotCaughtUp = fmt.Errorf("%w: the transfer's target has not caught up", ErrNotReady)

// errUnanswered means that a transfer timed out while it waited for the writes in flight.
var errUnanswered = fmt.Errorf("%w: writes in flight did not complete", ErrNotReady)

// answerElections times the election timeout is how long a transfer or a stop waits for writes in flight.
const answerElections = 3

// transferLeadership moves leadership to a voter. raft would accept any server, and hangs for ever on one whose
// replicator is busy (raft#696), so this checks that the target votes and keeps up. New writes wait meanwhile. Those in
// flight complete first: raft would fail them with an unknown outcome when it steps down.
func (inst *instance) transferLeadership(to voter) error {
	if !slices.Contains(inst.currentVoters(), to) {
		return fmt.Errorf("%w: replica %d on %s is not a voter of shard %d",
			ErrNotLeader, to.replica, to.node, inst.replica.group)
	}
	if !inst.quorum.keepsUp(to) {
		return errNotCaughtUp
	}
	address := transport.Address(to.node, to.replica)
	timeout := answerElections * inst.replica.host.cfg.Timing.Election // raft gives up after two: see allowTransfers
	resume := inst.proposer.pause(timeout)
	if resume == nil {
		return errUnanswered
	}
	defer resume()
	if inst.ctx.Err() != nil {
		return ErrStopped
	}
	transferred := make(chan error, 1)
	// Ends with raft's answer. There is none if raft shuts down at this very moment: then the goroutine stays.
	go func() {
		transferred <- inst.raft.LeadershipTransferToServer(transport.ServerID(to.replica), address).Error()
	}()
	select {
	case err := <-transferred:
		return err
	case <-inst.ctx.Done():
		return ErrStopped
	case <-time.After(timeout):
		return fmt.Errorf("%w: the leadership transfer timed out", ErrNotReady)
	}
}
