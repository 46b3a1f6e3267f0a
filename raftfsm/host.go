package raftfsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/raftfsm/wal"
	"github.com/ostraka-db/ostraka/shard"
)

var roleNames = map[raft.RaftState]string{
	raft.Follower: "follower", raft.Candidate: "candidate", raft.Leader: "leader", raft.Shutdown: "shutdown",
}

func (inst *instance) isLeader() bool { return inst.raft.State() == raft.Leader }

// Host runs all replicas of one node: it starts and stops groups, owns the confirmation rounds that they
// share, and the scheduler that takes snapshots, removes expired keys and looks after stuck groups.
type Host struct {
	cfg       Config
	confirmer *confirmer
	scheduler *scheduler
	memory    *memory
	auditor   *auditor
	verifier  *verifier
	longReads *longReads
	reaped    atomic.Uint64
	reapTime  atomic.Int64 // nanoseconds
	evicted   atomic.Uint64
	useWindow atomic.Int64 // nanoseconds; see ShardUse.Window

	snapshotPace *snapshotPace
	// snapshotCopies counts the snapshots that are being sent to new replicas.
	snapshotCopies atomic.Int64
	// checkingClocks holds a token during DecideClock; metaChanged holds one after the cluster's state has changed.
	checkingClocks, metaChanged chan struct{}
	// movesDue holds a token when a move may have work to do.
	movesDue chan struct{}
	// membersChanged holds a token when the reconciler may have a step to take.
	membersChanged chan struct{}

	mu     sync.RWMutex
	closed bool
	groups map[shard.ID]*Group
	// ordered are the groups by shard; a change makes another slice, since Groups gives it out.
	ordered []*Group
	// meta is written under mu, and read without it by every request.
	meta atomic.Pointer[Meta]
}

// NewHost starts a host without replicas.
func NewHost(cfg Config) (*Host, error) {
	full, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	h := &Host{cfg: full, groups: make(map[shard.ID]*Group), snapshotPace: newSnapshotPace(full.Snapshots.BytesPerSecond),
		checkingClocks: make(chan struct{}, 1), metaChanged: make(chan struct{}, 1), movesDue: make(chan struct{}, 1),
		membersChanged: make(chan struct{}, 1)}
	h.confirmer = newConfirmer(full.Node, full.Timing.Election, full.Transport.Confirm)
	h.memory, h.auditor, h.verifier = newMemory(&full), newAuditor(full.Verify), newVerifier()
	h.longReads = newLongReads(full.MaxMemory)
	h.scheduler = newScheduler(h)
	full.Transport.OnGone(h.nodeGone)
	full.Transport.OnInquiry(h.answerInquiry)
	full.Transport.OnWallClock(full.Clock.WallMilli)
	return h, nil
}

// Bootstrap writes the first configuration of one group's replica on this node, without starting it. It is
// safe to repeat as long as no replica of the node has been started.
func (h *Host) Bootstrap(group shard.ID, id shard.ReplicaID, members []Member) error {
	r := replica{host: h, group: group, id: id, log: h.cfg.Logger.With("shard", group, "replica", id)}
	if err := r.bootstrap(members); err != nil {
		return fmt.Errorf("bootstrapping replica %d of shard %d: %w", id, group, err)
	}
	return nil
}

// StartMeta starts this node's replica of the meta group. seed is what the first leader logs if the group
// has no state yet.
func (h *Host) StartMeta(id shard.ReplicaID, seed *ClusterState) (*Meta, error) {
	return h.startMeta(newMeta(h, id, seed))
}

// StartMetaJoiner is StartJoiner for the meta group.
func (h *Host) StartMetaJoiner(id shard.ReplicaID, settled func() error) (*Meta, error) {
	m := newMeta(h, id, nil)
	m.replica.join(settled)
	return h.startMeta(m)
}

func (h *Host) startMeta(m *Meta) (*Meta, error) {
	err := h.start(&m.replica, func() { h.meta.Store(m) })
	if err != nil {
		return nil, err
	}
	return m, nil
}

// StartGroup starts this node's replica of one shard.
func (h *Host) StartGroup(spec GroupSpec) (*Group, error) { return h.startGroup(newGroup(h, spec)) }

// StartJoiner starts this node's replica of a shard empty, under an ID that has never been used. It gets its data from
// the shard's leader, once that has added it as a non-voter.
//
// An empty replica that is started in any other way is taken to have lost its data. So the caller must durably remember
// that the ID is new until settled is called, and no longer: settled must durably record that the replica is an
// ordinary one. The scheduler calls it once the replica's first configuration is durable, and the replica is promoted
// only after that. An error is logged, and settled is called again.
func (h *Host) StartJoiner(spec GroupSpec, settled func() error) (*Group, error) {
	g := newGroup(h, spec)
	g.replica.join(settled)
	return h.startGroup(g)
}

func (h *Host) startGroup(g *Group) (*Group, error) {
	err := h.start(&g.replica, func() {
		h.groups[g.spec.Shard] = g
		h.orderLocked()
	})
	if err != nil {
		return nil, err
	}
	return g, nil
}

// start starts a replica and publishes it, unless the host is closed.
func (h *Host) start(r *replica, publish func()) error {
	if err := r.start(); err != nil {
		return err
	}
	h.mu.Lock()
	closed := h.closed
	if !closed {
		publish()
	}
	h.mu.Unlock()
	if closed {
		return errors.Join(ErrStopped, r.stop())
	}
	token(h.membersChanged)
	return nil
}

// Drop stops this node's replica of a group, if there is one, and forgets it; its data stay. After that another may be
// started.
func (h *Host) Drop(group shard.ID) error {
	r := h.replica(group)
	if r == nil {
		return nil
	}
	err := r.stop()
	h.mu.Lock()
	defer h.mu.Unlock()
	if group == shard.MetaGroup {
		h.meta.Store(nil)
	} else {
		delete(h.groups, group)
		h.orderLocked()
	}
	return err
}

func (h *Host) orderLocked() {
	h.ordered = slices.SortedFunc(maps.Values(h.groups), func(a, b *Group) int { return cmp.Compare(a.spec.Shard, b.spec.Shard) })
}

// Damaged are the groups whose replicas here met damage in their logs while they ran, with what they met. They must be
// dropped, and replaced: what they hold can't be served to others.
func (h *Host) Damaged() map[shard.ID]error {
	damaged := make(map[shard.ID]error)
	for _, r := range h.replicas() {
		if inst := r.current.Load(); inst != nil {
			if err := inst.stores.Log.Damage(); err != nil {
				damaged[r.group] = err
			}
		}
	}
	return damaged
}

// LogStats tells what the node's write-ahead log has done, and holds.
func (h *Host) LogStats() wal.Stats { return h.cfg.Storage.LogStats() }

// Meta returns this node's replica of the meta group; nil: none runs.
func (h *Host) Meta() *Meta { return h.meta.Load() }

// replica returns this node's replica of a group, or nil.
func (h *Host) replica(group shard.ID) *replica {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if group == shard.MetaGroup {
		if meta := h.Meta(); meta != nil {
			return &meta.replica
		}
		return nil
	}
	if g := h.groups[group]; g != nil {
		return &g.replica
	}
	return nil
}

// Group returns this node's replica of a shard.
func (h *Host) Group(id shard.ID) (*Group, bool) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	g, ok := h.groups[id]
	return g, ok
}

// Groups returns the node's replicas ordered by shard. The slice is shared: it must not be changed.
func (h *Host) Groups() []*Group {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.ordered
}

// replicas returns the plumbing of all replicas, the meta group's first.
func (h *Host) replicas() []*replica {
	var all []*replica
	if meta := h.Meta(); meta != nil {
		all = append(all, &meta.replica)
	}
	for _, g := range h.Groups() {
		all = append(all, &g.replica)
	}
	return all
}

// AnswerConfirm answers another node's confirmation round: for each item whether that replica of this node is
// still in that term. It is transport.Config's Confirmer.
func (h *Host) AnswerConfirm(items []transport.ConfirmItem) []bool {
	h.mu.RLock()
	defer h.mu.RUnlock()
	answers := make([]bool, len(items))
	for i, item := range items {
		if item.Group == shard.MetaGroup {
			meta := h.Meta()
			answers[i] = meta != nil && meta.replica.sameTerm(item)
		} else if g := h.groups[item.Group]; g != nil {
			answers[i] = g.replica.sameTerm(item)
		}
	}
	return answers
}

// answerInquiry tells a follower how far its leader, which is a replica here, has applied.
func (h *Host) answerInquiry(ctx context.Context, item transport.ConfirmItem) (uint64, error) {
	r := h.replica(item.Group)
	if r == nil || !r.sameTerm(item) {
		return 0, ErrNotConfirmed
	}
	inst, err := r.leading()
	if err != nil {
		return 0, err
	}
	if err := inst.readIndex(ctx); err != nil {
		return 0, err
	}
	applied := inst.fsm.applied.load()
	if !r.sameTerm(item) { // by now what it has applied may be a later leader's, which the follower's log does not have to hold
		return 0, ErrNotConfirmed
	}
	return applied, nil
}

// HandOver gives every leadership of this node to another voter, a few at a time, until the context ends.
func (h *Host) HandOver(ctx context.Context) error {
	const parallel = 8
	h.scheduler.stopBalancing()
	places := make(chan struct{}, parallel)
	var wg sync.WaitGroup
	var mu sync.Mutex
	var failed error
	for _, r := range h.replicas() {
		select {
		case places <- struct{}{}:
		case <-ctx.Done():
			wg.Wait()
			return errors.Join(failed, ctx.Err())
		}
		wg.Go(func() {
			defer func() { <-places }()
			if err := r.handOver(); err != nil {
				mu.Lock()
				failed = errors.Join(failed, err)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return failed
}

// Close stops every replica and joins all goroutines. It neither hands leaderships over nor drains: see
// HandOver.
func (h *Host) Close() error {
	h.mu.Lock()
	if h.closed {
		h.mu.Unlock()
		return nil
	}
	h.closed = true
	h.mu.Unlock()
	for _, r := range h.replicas() { // the scheduler waits for snapshots, which end with this
		if inst := r.current.Load(); inst != nil {
			inst.cancel()
		}
	}
	h.scheduler.close()
	var failed error
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, r := range h.replicas() {
		wg.Go(func() {
			if err := r.stop(); err != nil {
				mu.Lock()
				failed = errors.Join(failed, err)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	h.confirmer.close()
	return failed
}
