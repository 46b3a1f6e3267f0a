package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// A node holds what its identity says, and takes up what the cluster's state says instead:
//
//	lost ──reported──► the state names a fresh id ─► the group's leader has let go of the old one ─► data wiped, the fresh
//	                                ▲                                                               one started empty
//	        `ostraka cluster replace`
//
// The order matters twice. What is there, damaged or not, is wiped only when a majority of the others has shown that it
// can do without: until then it may be the best that is left. And the old id is marked as used up before the identity
// names the fresh one, so that at no moment a crash leaves a node that would start the old one again.

// lostReplica is a replica that must not run again.
type lostReplica struct {
	id  shard.ReplicaID
	why error
}

// setLost notes that a group's replica here is lost; nil: it isn't.
func (m *membership) setLost(group shard.ID, lost *lostReplica) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if lost == nil {
		delete(m.lost, group)
	} else {
		m.lost[group] = *lost
	}
}

func (m *membership) lostReplica(group shard.ID) (lostReplica, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	lost, ok := m.lost[group]
	return lost, ok
}

// lostReplicas are the node's lost replicas by group.
func (m *membership) lostReplicas() map[shard.ID]lostReplica {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.lost)
}

// state is the newest state of the cluster known here; nil: none is. Every change of the state has an epoch of its own. It never goes back, as that of the
// node's own replica of the meta group does when it begins again.
func (m *membership) state() *raftfsm.ClusterState {
	if meta := m.host.Meta(); meta != nil {
		m.learn(meta.State())
	}
	return m.newest.Load()
}

// learn takes a state in, unless a newer one is known. It may be nil.
func (m *membership) learn(state *raftfsm.ClusterState) {
	for {
		known := m.newest.Load()
		if state == nil || known != nil && state.Map.Epoch() <= known.Map.Epoch() || m.newest.CompareAndSwap(known, state) {
			return
		}
	}
}

// newestMap is the map of state, or before that of the plan.
func (m *membership) newestMap() *shard.Map {
	if state := m.state(); state != nil {
		return state.Map
	}
	return m.planned
}

// metaLeader is the node believed to lead the meta group; empty where none is known.
func (m *membership) metaLeader() shard.NodeID {
	if meta := m.host.Meta(); meta != nil {
		return meta.Leader()
	}
	return ""
}

// keepBeat is how often a node looks whether it holds what it should.
const keepBeat = 500 * time.Millisecond

// keepReplicas is the goroutine that makes this node hold what the cluster's state says. It ends with the node's life.
func (n *Node) keepReplicas(part *membership) {
	for n.pause(keepBeat) {
		if n.draining.Load() {
			continue
		}
		if n.metaAway(part) {
			n.askState(part)
		}
		n.noteLost(part)
		n.startMissing(part)
		if state := part.state(); state != nil {
			n.followState(part, state)
		}
	}
}

// metaAway: the node's own replica of the meta group can't be relied on for the newest state. One that hears no leader may
// have been replaced while the node was down, and then never will.
func (n *Node) metaAway(part *membership) bool {
	held := n.identity.Load().Holdings(part.planned)[shard.MetaGroup]
	meta := part.host.Meta()
	return meta == nil || held.Joining || meta.Leader() == ""
}

// askState asks the other nodes, in a random order, for the cluster's state until one knows more than this one.
func (n *Node) askState(part *membership) {
	known := uint64(0)
	if state := part.state(); state != nil {
		known = uint64(state.Map.Epoch())
	}
	for id := range n.book.snapshot() { // in random order
		if id == n.NodeID() || n.ctx.Err() != nil {
			continue
		}
		state, err := n.clusterStateOf(id, known)
		if err != nil {
			n.cfg.Logger.Debug("the cluster's state was not told", "by", id, "error", err)
			continue
		}
		if state != nil && uint64(state.Map.Epoch()) > known {
			part.learn(state)
			return
		}
	}
}

// noteLost finds replicas that were found damaged while they ran.
func (n *Node) noteLost(part *membership) {
	for group, err := range part.host.Damaged() {
		held := n.identity.Load().Holdings(part.planned)[group]
		n.cfg.Logger.Error("a replica is damaged; it stops, and is to be replaced", "shard", group, "replica", held.ID, "error", err)
		if err := part.host.Drop(group); err != nil {
			n.cfg.Logger.Warn("stopping a damaged replica", "shard", group, "error", err)
		}
		part.setLost(group, &lostReplica{id: held.ID, why: err})
	}
}

// startMissing starts replicas that could not be started when they were to take the place of others.
func (n *Node) startMissing(part *membership) {
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if n.closed {
		return
	}
	for group, held := range n.identity.Load().Holdings(part.planned) {
		if _, lost := part.lostReplica(group); lost || part.runs(group) {
			continue
		}
		if err := n.startReplica(part, group, held); err != nil {
			n.cfg.Logger.Error("a replica can't be started; it is tried again", "shard", group, "replica", held.ID, "error", err)
		}
	}
}

// runs tells whether a replica of a group was started here, and not stopped since.
func (m *membership) runs(group shard.ID) bool {
	if group == shard.MetaGroup {
		return m.host.Meta() != nil
	}
	_, ok := m.host.Group(group)
	return ok
}

// followState takes one step with each replica that is not as the state wants it.
func (n *Node) followState(part *membership, state *raftfsm.ClusterState) {
	held := n.identity.Load().Holdings(part.planned)
	for _, group := range slices.Sorted(maps.Keys(held)) {
		want, ok := state.MemberOn(group, n.NodeID())
		lost, isLost := part.lostReplica(group)
		// Ids only grow: a state that names a lower one is older than what is held here.
		if !ok || want.Replica < held[group].ID || want.Replica == held[group].ID && !isLost {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, 5*time.Second)
		var err error
		if want.Replica > held[group].ID {
			err = n.takeUp(ctx, part, state, group, held[group], want.Replica)
		} else if lost.id == want.Replica {
			err = n.report(ctx, toAnyLeader, n.NodeID(), group, lost.id, ostrakapb.ReplicaEvent_REPLICA_EVENT_LOST)
		}
		cancel()
		if err != nil && n.ctx.Err() == nil {
			n.cfg.Logger.Info("a replica can't be replaced yet", "shard", group, "replica", held[group].ID, "error", err)
		}
	}
}

// takeUp gives a fresh replica the place of the one held, once its group has let go of that; until then it goes on, for the
// group may need it to do so.
func (n *Node) takeUp(ctx context.Context, part *membership, state *raftfsm.ClusterState, group shard.ID, old identity.Replica, fresh shard.ReplicaID) error {
	if err := n.letGo(ctx, state, group, old.ID); err != nil {
		return err
	}
	return n.exchange(ctx, part, state, group, old.ID, fresh)
}

// exchange stops a replica, wipes it and begins a fresh one. The group is asked once more in between, when the old one can vouch for
// nothing any more: a leader that knew an older state of the cluster may have taken it in since.
func (n *Node) exchange(ctx context.Context, part *membership, state *raftfsm.ClusterState, group shard.ID, old, fresh shard.ReplicaID) error {
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if n.draining.Load() || n.closed {
		return nil
	}
	if err := part.host.Drop(group); err != nil {
		n.cfg.Logger.Warn("stopping a replica that was replaced", "shard", group, "replica", old, "error", err)
	}
	if err := n.letGo(ctx, state, group, old); err != nil {
		return errors.Join(err, n.startReplica(part, group, n.identity.Load().Holdings(part.planned)[group]))
	}
	if err := part.storage.Remove(group, old); err != nil {
		return err
	}
	held := identity.Replica{ID: fresh, Joining: true}
	if err := n.identity.Update(func(id *identity.Record) error { id.Hold(group, held); return nil }); err != nil {
		return err
	}
	n.cfg.Logger.Info("a replica was wiped, and a fresh one begins in its place", "shard", group, "old", old, "fresh", fresh)
	return n.startReplica(part, group, held)
}

// errStillMember: a group counts a replica among its members that is to be wiped.
var errStillMember = errors.New("the group has not let go of the old replica yet")

// letGo is nil once the leader of a group says that a replica is no member of it.
func (n *Node) letGo(ctx context.Context, state *raftfsm.ClusterState, group shard.ID, id shard.ReplicaID) error {
	switch answer := n.leaderOn(ctx, state, group, id); {
	case answer == nil:
		return fmt.Errorf("%w: nobody leads it", errStillMember)
	case answer.GetMember():
		return errStillMember
	}
	return nil
}
