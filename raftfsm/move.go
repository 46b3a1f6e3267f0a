package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// The cluster's state plans a move, and the leaders of its two shards carry it out. shardstate/move.go has the steps
// in their logs. A leader remembers nothing but the copy that it is making, so whoever leads next can tell from the
// replicated phase and the cluster's state what is left to do:
//
//	phase              the state has the move    the move has left the state
//	none yet           copy (transfer.go)
//	Copying, Fenced    abort: the copy's leader is gone
//	Aborted            report
//	Released           activate, report          drop
//	Importing, Ready   wait for the source       discard, drop
//
// A move leaves the state only by its source's report, and a released one only after Activate. So a target that is
// still waiting then knows that the move was aborted. Nothing is decided by a timer alone: a source that times out logs
// Abort, which counts only if no Release came first.

// MovePeers is how the leader of a move's source reaches the others. Any goroutine may call it.
type MovePeers interface {
	// MoveStep calls AcceptMoveStep on a node.
	MoveStep(ctx context.Context, node shard.NodeID, target shard.ID, step []byte) (store.Version, error)
	// ReportMove has the meta group's leader apply ClusterState.WithMoveResult. It may be repeated.
	ReportMove(ctx context.Context, result MoveResult) error
}

// SetMovePeers lets the host's leaders carry out the moves in the cluster's state. Call it once.
func (h *Host) SetMovePeers(p MovePeers) { h.scheduler.movePeers.Store(&p) }

// MoveProgress is how far the copy of a move has come.
type MoveProgress struct {
	ID shard.Epoch
	// Bytes of keys and values were copied so far.
	Bytes int64
}

// SlotsState returns the latest change of the shard's slots that this replica has applied.
func (g *Group) SlotsState() SlotsState {
	_, m, err := g.instance()
	if err != nil {
		return SlotsState{}
	}
	return m.Move().Slots
}

// dropKeys is about how many keys one entry frees. Writes wait behind it.
const dropKeys = 2048

// moves is the scheduler's job. It starts a goroutine for each shard led here that has work to do; close joins them.
func (s *scheduler) moves() {
	peers := s.movePeers.Load()
	if s.cluster.Load() == nil || peers == nil {
		return
	}
	for _, g := range s.host.Groups() {
		inst, _, err := g.instance()
		if err != nil || inst.readyTerm() == nil || !inst.mover.claim(*peers) {
			continue
		}
		s.jobs.Go(func() {
			if err := inst.mover.run(inst.ctx); err == nil {
				token(s.host.movesDue) // the state may have changed since run last read it
			} else if inst.ctx.Err() == nil {
				inst.replica.log.Debug("the move waits", "error", err)
			}
		})
	}
}

// moveLog commits the steps of moves in one shard. A source and a target both use it.
type moveLog struct {
	group    shard.ID
	leader   leader
	proposer *proposer
	machine  *shardMachine
	election time.Duration
	// state returns the newest cluster state known here, or nil.
	state func() *ClusterState
}

// commit replicates a step.
func (l *moveLog) commit(ctx context.Context, step *shardstate.Step) (store.Version, error) {
	response, err := l.proposer.entry(ctx, &shardstate.Entry{Kind: shardstate.KindMove, Step: step})
	if errors.Is(err, ErrNotLeader) {
		return 0, l.leader.notLeader()
	}
	if err != nil {
		return 0, err
	}
	result := response.(shardstate.StepResult)
	return result.Version, result.Err
}

// mayMove returns nil if this replica takes writes, and no clock step waits for an operator. On a full disk a move
// stops as early as writes do, so that there is still space for the steps that end it.
func (l *moveLog) mayMove() error {
	if err := l.leader.writable(); err != nil {
		return err
	}
	if lead := l.leader.readyTerm(); lead != nil && lead.clock.Load().held > 0 {
		return fmt.Errorf("%w: shard %d waits for `ostraka cluster clock accept` or `ostraka cluster clock ignore`",
			ErrMoveRefused, l.group)
	}
	return nil
}

// mover takes the steps of the table above on a shard's leader.
type mover struct {
	moveLog
	clock  Clock
	onMove func(MoveResult, time.Duration)
	log    *slog.Logger
	// participant and wakeCoordinator keep transactions across shards away from a fence.
	participant     *participant
	wakeCoordinator func()

	// copied is the progress of the copy that it is making; nil: it makes none.
	copied atomic.Pointer[MoveProgress]

	// running is set from claim until run returns. The fields below belong to run meanwhile, else to the moves job.
	running atomic.Bool
	peers   MovePeers
	// targetLeader is the node that is asked next. It is kept, so that a silent node is not asked first each time.
	targetLeader shard.NodeID
	// fencedAt is when this leader proposed the fence of its latest move, by the host's clock; 0: it did not.
	fencedAt time.Duration
}

// progress describes the copy that this leader is making; zero if none.
func (m *mover) progress() MoveProgress {
	if copied := m.copied.Load(); copied != nil {
		return *copied
	}
	return MoveProgress{}
}

// claim reports whether a step is due and nobody is taking it. If so, the caller must call run.
func (m *mover) claim(peers MovePeers) bool {
	if m.running.Load() || m.due() == nil {
		return false
	}
	m.peers = peers
	m.running.Store(true)
	return true
}

// run works until nothing is due, or something fails. The job retries at its next interval.
func (m *mover) run(ctx context.Context) error {
	defer m.running.Store(false)
	for task := m.due(); task != nil; task = m.due() {
		if _, err := m.leader.leading(); err != nil {
			return err
		}
		if err := task(ctx); err != nil {
			return err
		}
	}
	return nil
}

// due returns what the table above asks for now; nil: nothing.
func (m *mover) due() func(context.Context) error {
	own := m.machine.Move()
	end := func(kind shardstate.StepKind, reason string) func(context.Context) error {
		return m.logs(&shardstate.Step{Kind: kind, Move: own.ID, Reason: reason})
	}
	if own.Phase == shardstate.Copying || own.Phase == shardstate.Fenced {
		return end(shardstate.StepAbort, "the source's leader changed")
	}
	state := m.state()
	if state == nil || state.Map.Epoch() < own.ID {
		return nil
	}
	id := m.group
	planned, isPlanned := state.MoveOf(id)
	pending := isPlanned && planned.ID == own.ID
	described, _ := state.Map.Shard(id)
	published := described.SlotsVersion >= own.Slots.Version
	switch phase := own.Phase; {
	case pending && phase == shardstate.Released && knownbad.Release && m.fencedAt == 0:
		return end(shardstate.StepAbort, "the source's leader changed")
	case pending && (phase == shardstate.Released || phase == shardstate.Aborted):
		return func(ctx context.Context) error { return m.finish(ctx, own) }
	case !pending && (phase == shardstate.Importing || phase == shardstate.Ready):
		return end(shardstate.StepDiscard, "the source aborted the move")
	case (phase == shardstate.Discarded || phase == shardstate.Released && published) &&
		len(m.machine.Store().HiddenSlots()) > 0:
		return m.logs(&shardstate.Step{Kind: shardstate.StepDrop, Move: own.ID, Number: dropKeys})
	case isPlanned && planned.From == id && planned.ID > own.ID:
		return func(ctx context.Context) error { return m.transfer(ctx, planned) }
	}
	return nil
}

// logs returns the task of committing one step.
func (m *mover) logs(step *shardstate.Step) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := m.commit(ctx, step)
		return err
	}
}

// finish activates the slots of a released move at the target, and reports the result to the meta group.
func (m *mover) finish(ctx context.Context, own *shardstate.MoveState) error {
	ctx, cancel := context.WithTimeout(ctx, answerElections*m.election)
	defer cancel()
	result := MoveResult{ID: own.ID, Aborted: own.Reason}
	if own.Phase == shardstate.Released {
		activate := &shardstate.Step{Kind: shardstate.StepActivate, Move: own.ID,
			Version: store.Version(own.Slots.Version), Time: max(own.FencedAt, own.Slots.ArrivalTime)}
		version, err := m.send(ctx, own.Peer, activate)
		if err != nil {
			return err
		}
		result.FromVersion, result.ToVersion = own.Slots.Version, uint64(version)
		result.Keys, result.Bytes = own.Keys, own.Bytes
	}
	if err := m.peers.ReportMove(ctx, result); err != nil {
		return err
	}
	var fenced time.Duration
	if m.fencedAt != 0 {
		fenced, m.fencedAt = m.clock.Monotonic()-m.fencedAt, 0
	}
	m.onMove(result, fenced)
	log := m.log.With("move", own.ID, "to", own.Peer)
	if result.Aborted != "" {
		log.Warn("aborted a move of slots", "reason", result.Aborted)
	} else {
		log.Info("moved slots", "slots", len(shard.SlotsIn(own.Ranges)), "keys", own.Keys, "bytes", own.Bytes,
			"fenced", fenced.Round(time.Microsecond))
	}
	return m.awaitEnd(ctx, own.ID)
}

// awaitEnd waits until this node's state shows that a move has ended, so that it is not reported again.
func (m *mover) awaitEnd(ctx context.Context, id shard.Epoch) error {
	for {
		if planned, ok := m.state().MoveOf(m.group); !ok || planned.ID != id {
			return nil
		}
		if err := sleep(ctx, moveRetryPause); err != nil {
			return err
		}
	}
}

// The pause between two attempts of a step doubles from moveRetryPause to moveRetryPauseMax.
const (
	moveRetryPause    = time.Millisecond
	moveRetryPauseMax = 50 * time.Millisecond
)

// send has the target's leader commit a step. It retries until the step is applied or refused, or ctx ends.
func (m *mover) send(ctx context.Context, target shard.ID, step *shardstate.Step) (store.Version, error) {
	for pause := moveRetryPause; ; pause = min(2*pause, moveRetryPauseMax) {
		described, ok := m.state().Map.Shard(target)
		if !ok {
			return 0, fmt.Errorf("%w: shard %d does not exist", ErrMoveRefused, target)
		}
		at := slices.IndexFunc(described.Replicas, func(r shard.Replica) bool { return r.Node == m.targetLeader })
		if at < 0 {
			m.targetLeader = described.Preferred
		}
		if step.Kind == shardstate.StepOpen {
			step.Time = m.leader.now() // its age when it is logged is added to every deadline
		}
		data := step.Encode()
		asked, cancel := context.WithTimeout(ctx, m.stepTimeout(len(data)))
		version, err := m.peers.MoveStep(asked, m.targetLeader, target, data)
		cancel()
		if err == nil || errors.Is(err, ErrMoveRefused) {
			return version, err
		}
		if redirect, ok := errors.AsType[*NotLeaderError](err); ok && redirect.Leader != "" {
			m.targetLeader = redirect.Leader
		} else {
			m.targetLeader = described.Replicas[(at+1)%len(described.Replicas)].Node
		}
		if sleep(ctx, pause) != nil {
			return 0, fmt.Errorf("shard %d did not answer in time: %w", target, err)
		}
	}
}

// slowBytesPerSecond is the least that a target is expected to commit.
const slowBytesPerSecond = 4 << 20

// stepTimeout is how long one attempt at a step of so many bytes may take.
func (m *mover) stepTimeout(bytes int) time.Duration {
	return m.election + time.Duration(bytes)*time.Second/slowBytesPerSecond
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
