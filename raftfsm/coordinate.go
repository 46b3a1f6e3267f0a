package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm/internal/coordinator"
	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// This file connects a replica to its coordinator of transactions across shards. participant.go is the other side.

// TransactionBytesMax bounds what a transaction across shards reads, and also what it writes.
const TransactionBytesMax = coordinator.BytesMax

// RoundPeers is how the leaders of shards reach each other about transactions. Any goroutine may call it.
type RoundPeers interface {
	// RoundCall calls AcceptRoundCall on another node.
	RoundCall(ctx context.Context, node shard.NodeID, id shard.ID, call []byte) ([]byte, error)
}

// SetRoundPeers lets the host's leaders run transactions across shards. Call it once.
func (h *Host) SetRoundPeers(p RoundPeers) { h.scheduler.roundPeers.Store(&p) }

// RoundStatus describes a replica's part in transactions across shards.
type RoundStatus struct {
	// These count the work of its coordinator, since raft was started for the replica. Deferred counts each time that a
	// transaction was put off to a later round. Waiting is how many wait for one now.
	Rounds, Transactions, Passes, Deferred uint64
	Waiting                                int
	// Waits counts the writes and reads that have waited here for a locked slot.
	Waits uint64
	// LockedSlots have been held for up to LockedFor.
	LockedSlots int
	LockedFor   time.Duration
}

func (inst *instance) roundStatus(m *shardMachine) RoundStatus {
	c := inst.coordinator.Stats()
	s := RoundStatus{Rounds: c.Rounds, Transactions: c.Transactions, Passes: c.Passes, Deferred: c.Deferred,
		Waiting: c.Waiting, Waits: inst.proposer.lockWaits.Load()}
	for _, lock := range m.Rounds().Locks {
		s.LockedSlots += len(lock.Slots)
		s.LockedFor = max(s.LockedFor, duration(inst.now()-lock.At))
	}
	return s
}

// coordinates reports whether a write is for this replica's coordinator.
func (inst *instance) coordinates(w *Write) bool {
	return shardstate.Spans(&w.Op, inst.participant.machine.Store()) && inst.participant.hasHomeSlot()
}

// coordinate submits a write to the coordinator. It comes back to its receiver, and can't be withdrawn.
func (inst *instance) coordinate(w *Write) {
	w.taken.Store(true)
	done := func(result store.Result, err error) {
		w.Result = result
		w.fail(coordinatorError(err))
		w.To.Written([]*Write{w})
	}
	request := coordinator.Request{Op: &w.Op, Session: w.Session, Deadline: w.Deadline, Done: done}
	if err := inst.coordinator.Submit(request); errors.Is(err, coordinator.ErrQueueFull) {
		done(store.Result{}, inst.proposer.delay.full())
	} else if err != nil {
		done(store.Result{}, err)
	}
}

// coordinatorError gives an error of the coordinator its kind in this package.
func coordinatorError(err error) error {
	if full, ok := errors.AsType[*coordinator.Full](err); ok {
		return &MemoryError{Node: full.Node, Used: full.Used, Limit: full.Limit}
	}
	switch err {
	case coordinator.ErrExpired:
		return ErrDeadline
	case coordinator.ErrClosed:
		return ErrStopped
	case coordinator.ErrWaiting:
		return fmt.Errorf("%w: %w", ErrNotReady, err)
	case coordinator.ErrUndelivered:
		return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return err
}

// home is a replica as its coordinator sees it.
type home struct{ *participant }

func (h home) Leads() error {
	if _, err := h.leader.leading(); err != nil {
		return err
	}
	if !h.hasHomeSlot() {
		return ErrSlotFenced
	}
	return nil
}

func (h home) Leaving() bool { return h.withholds(uint16(redis.HomeSlot)) }

// Epoch goes by a map that has the shard's latest move. Any earlier home has claimed by an older one.
func (h home) Epoch() (shard.Epoch, error) {
	if m := h.peers.Map(); m != nil {
		if described, _ := m.Shard(h.group); described.SlotsVersion == h.machine.Move().Slots.Version {
			return m.Epoch(), nil
		}
	}
	return 0, ErrSlotFenced
}

func (h home) Propose(ctx context.Context, step *shardstate.RoundStep) (shardstate.RoundResult, bool, error) {
	response, err := h.proposer.entry(ctx, &shardstate.Entry{Kind: shardstate.KindRound, Round: step})
	if err != nil {
		return shardstate.RoundResult{}, !errors.Is(err, ErrOutcomeUnknown), err
	}
	return response.(shardstate.RoundResult), false, nil
}

func (h home) Rounds() *shardstate.RoundState { return h.machine.Rounds() }
func (h home) Level() uint32                  { return h.machine.Store().Level() }
func (h home) WallTime() store.Time           { return h.leader.now() + h.wallOffset() }

// roundPeers is the coordinator.Peers of a host.
type roundPeers struct{ host *Host }

func (p roundPeers) Map() *shard.Map {
	if state := p.host.clusterState(); state != nil {
		return state.Map
	}
	return nil
}

func (p roundPeers) Call(ctx context.Context, node shard.NodeID, id shard.ID,
	call *coordinator.Call) (*coordinator.Answer, shard.NodeID, error) {
	answer, err := p.call(ctx, node, id, call)
	if redirect, ok := errors.AsType[*NotLeaderError](err); ok {
		return nil, redirect.Leader, err
	}
	return answer, "", err
}

func (p roundPeers) call(ctx context.Context, node shard.NodeID, id shard.ID,
	call *coordinator.Call) (*coordinator.Answer, error) {
	if node == p.host.cfg.Node {
		return p.host.serveRoundCall(ctx, id, call)
	}
	peers := p.host.scheduler.roundPeers.Load()
	if peers == nil {
		return nil, ErrNotReady
	}
	answer, err := (*peers).RoundCall(ctx, node, id, coordinator.Encode(call))
	if err != nil {
		return nil, err
	}
	return coordinator.DecodeAnswer(answer)
}
