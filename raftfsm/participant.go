package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm/internal/coordinator"
	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// AcceptRoundCall answers a call about transactions across shards, for a shard that is led here. After an error the
// call may be repeated.
func (h *Host) AcceptRoundCall(ctx context.Context, id shard.ID, data []byte) ([]byte, error) {
	call, err := coordinator.DecodeCall(data)
	if err != nil {
		return nil, err
	}
	answer, err := h.serveRoundCall(ctx, id, call)
	if err != nil {
		return nil, err
	}
	return coordinator.Encode(answer), nil
}

func (h *Host) serveRoundCall(ctx context.Context, id shard.ID, call *coordinator.Call) (*coordinator.Answer, error) {
	if id == shard.MetaGroup || h.cfg.FormatLevel() < shardstate.RoundsLevel {
		return nil, fmt.Errorf("%w: shard %d takes no part in transactions", ErrNotReady, id)
	}
	inst, err := h.leading(id)
	if err != nil {
		return nil, err
	}
	if call.Probe != nil {
		return inst.probe(ctx, call.Probe)
	}
	if call.Settle != 0 {
		inst.coordinator.Settle(call.Settle)
	}
	return inst.participant.serve(ctx, call)
}

// participant takes a shard's steps in rounds, on its leader. Any goroutine may use it.
type participant struct {
	group      shard.ID
	leader     leader
	proposer   *proposer
	machine    *shardMachine
	peers      coordinator.Peers
	wallOffset func() store.Time
	pressed    func() *MemoryError

	// withheld are slots that are about to be fenced for a move, and get no new lock; nil: none.
	withheld atomic.Pointer[[]shard.Range]
	// home is for the scheduler's rounds job.
	home coordinator.Peer
}

func (p *participant) hasHomeSlot() bool { return p.machine.Store().Owns(uint16(redis.HomeSlot)) }

func (p *participant) withholds(slot uint16) bool {
	ranges := p.withheld.Load()
	return ranges != nil && slices.ContainsFunc(*ranges, func(r shard.Range) bool { return r.Contains(shard.Slot(slot)) })
}

func (p *participant) serve(ctx context.Context, call *coordinator.Call) (*coordinator.Answer, error) {
	a := &coordinator.Answer{Offset: p.wallOffset()}
	if err := p.endAndLock(ctx, call, a); err != nil {
		return nil, err
	}
	a.Reached = p.machine.Store().Version()
	if call.Fetch == nil || len(call.Lock) > 0 && len(a.Refused) == len(call.Lock) {
		return a, nil
	}
	call.Fetch.Read(p.machine.Store(), p.machine.Rounds().Locks, a)
	// The round was held before, or the coordinator would not ask. If it still is, the items have not changed.
	if call.Round != (shardstate.Round{}) && p.machine.Rounds().Held != call.Round {
		return nil, shardstate.ErrRoundRefused
	}
	return a, nil
}

// endAndLock logs a call's steps one behind the other, with the writes that have waited for the End between them.
func (p *participant) endAndLock(ctx context.Context, call *coordinator.Call, a *coordinator.Answer) error {
	var steps []*shardstate.Entry
	rounds := p.machine.Rounds()
	if end := call.End; end != nil && (len(end.Parts) > 0 || rounds.Holds() && !rounds.Held.After(end.Round)) {
		steps = append(steps, &shardstate.Entry{Kind: shardstate.KindRound, Round: end})
	}
	lock := &shardstate.RoundStep{Kind: shardstate.RoundLock, Round: call.Round}
	writable := len(call.Lock) > 0 && p.leader.writable() == nil // a full disk keeps its last space for Ends
	for _, slot := range call.Lock {
		if writable && !p.withholds(slot) {
			lock.Slots = append(lock.Slots, slot)
		} else {
			a.Refused = append(a.Refused, slot)
		}
	}
	if len(lock.Slots) > 0 {
		steps = append(steps, &shardstate.Entry{Kind: shardstate.KindRound, Round: lock})
	}
	responses, err := p.proposer.entries(ctx, steps)
	if errors.Is(err, ErrNotLeader) {
		return p.leader.notLeader()
	}
	if err != nil || len(lock.Slots) == 0 {
		return err
	}
	result := responses[len(steps)-1].(shardstate.RoundResult)
	if a.Refused = append(a.Refused, result.Unserved...); result.Err != nil {
		a.Refused = call.Lock
	}
	a.Time, a.Version, a.Full = result.Time, result.Version, p.full()
	return nil
}

// full says why the shard takes no growth. An End is applied whatever it adds, so the store keeps room for one.
func (p *participant) full() *coordinator.Full {
	if why := p.pressed(); why != nil {
		return &coordinator.Full{Node: why.Node, Used: why.Used, Limit: why.Limit, State: why.state(),
			Evicting: why.evicting}
	}
	if used := p.machine.Store().Stats().Bytes; used > store.BytesMax-coordinator.BytesMax {
		return &coordinator.Full{Used: used, Limit: store.BytesMax, State: store.MemoryExhausted}
	}
	return nil
}

// rounds is the scheduler's job. A coordinator that has failed leaves parts in the home's outbox, and locks of which
// its successor may know nothing. So the home's leader wakes its coordinator, and a shard reports locks that last.
func (s *scheduler) rounds() {
	var calls sync.WaitGroup
	defer calls.Wait()
	for _, g := range s.host.Groups() {
		inst, m, err := g.instance()
		if err != nil || inst.readyTerm() == nil {
			continue
		}
		p, rounds := inst.participant, m.Rounds()
		if len(rounds.Outbox) > 0 {
			inst.coordinator.Wake()
		}
		routes := p.peers.Map()
		if routes != nil && rounds.Holds() && duration(inst.now()-rounds.Locks[0].At) > p.home.Timeout/4 {
			p.home.Shard = routes.ShardOf(redis.HomeSlot)
			calls.Go(func() { p.home.Call(s.ctx, &coordinator.Call{Settle: p.group}) }) // the next beat repeats it
		}
	}
}
