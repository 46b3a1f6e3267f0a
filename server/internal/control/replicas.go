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

// A node runs the replicas that node.json names, and follows the cluster's state when that names others:
//
//	lost ──reported──► the state names a new ID ─► the group removes the old one ─► wipe, start the new one empty
//	                              ▲
//	                 `ostraka cluster replace`
//
// The order matters twice. The old data, damaged or not, is wiped only once a majority of the others has shown that it
// is not needed: until then it may be the best copy left. And the old ID is retired before node.json names the new one,
// so that no crash leaves a node that would start the old one again.

// lostReplica is a replica that must not run again.
type lostReplica struct {
	id  shard.ReplicaID
	why error
}

// setLost records that a group's replica here is lost; nil clears that.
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

// state returns the newest cluster state known here, or nil. Every change has its own epoch. Unlike the state of the
// node's meta replica, which may restart, it never goes back.
func (m *membership) state() *raftfsm.ClusterState {
	if meta := m.host.Meta(); meta != nil {
		m.learn(meta.State())
	}
	return m.newest.Load()
}

// learn records a state, which may be nil, unless a newer one is known.
func (m *membership) learn(state *raftfsm.ClusterState) {
	for {
		known := m.newest.Load()
		if state == nil || known != nil && state.Map.Epoch() <= known.Map.Epoch() ||
			m.newest.CompareAndSwap(known, state) {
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

// reconcileInterval is how often a node compares its replicas with the cluster's state.
const reconcileInterval = 500 * time.Millisecond

// keepReplicas is the goroutine that makes this node hold the replicas that the cluster's state assigns to it.
func (n *Node) keepReplicas(part *membership) {
	for n.pause(reconcileInterval) {
		if n.draining.Load() {
			continue
		}
		if n.metaUnreliable(part) {
			n.askState(part)
		}
		n.noteLost(part)
		n.startMissing(part)
		if state := part.state(); state != nil {
			n.followState(part, state)
		}
	}
}

// metaUnreliable reports whether the node's own meta replica may lack the newest state. One without a leader may have
// been replaced while the node was down, and then never gets one.
func (n *Node) metaUnreliable(part *membership) bool {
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
			n.cfg.Logger.Debug("cannot get the cluster state", "peer", id, "error", err)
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
		n.cfg.Logger.Error("replica is damaged; stopping it until it is replaced", "shard", group, "replica", held.ID,
			"error", err)
		if err := part.host.Drop(group); err != nil {
			n.cfg.Logger.Warn("stopping a damaged replica", "shard", group, "error", err)
		}
		part.setLost(group, &lostReplica{id: held.ID, why: err})
	}
}

// startMissing retries replacement replicas that failed to start.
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
			n.cfg.Logger.Error("cannot start replica; retrying", "shard", group, "replica", held.ID, "error", err)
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

// followState takes one step with each replica that is lost or has been replaced.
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
			err = n.replaceHeld(ctx, part, state, group, held[group], want.Replica)
		} else if lost.id == want.Replica {
			err = n.report(ctx, toAnyLeader, n.NodeID(), group, lost.id, ostrakapb.ReplicaEvent_REPLICA_EVENT_LOST)
		}
		cancel()
		if err != nil && n.ctx.Err() == nil {
			n.cfg.Logger.Info("cannot replace replica yet", "shard", group, "replica", held[group].ID, "error", err)
		}
	}
}

// replaceHeld swaps a replica for its replacement once its group has removed it. Until then it keeps running, since the
// group may need it to commit the removal.
func (n *Node) replaceHeld(ctx context.Context, part *membership, state *raftfsm.ClusterState, group shard.ID,
	old identity.Replica, fresh shard.ReplicaID) error {
	if err := n.checkRemoved(ctx, state, group, old.ID); err != nil {
		return err
	}
	return n.swapReplica(ctx, part, state, group, old.ID, fresh)
}

// swapReplica stops a replica, wipes it and starts its replacement. It asks the group again after the stop, when the
// old replica can acknowledge nothing more: a leader with an older cluster state may have added it back.
func (n *Node) swapReplica(ctx context.Context, part *membership, state *raftfsm.ClusterState, group shard.ID, old,
	fresh shard.ReplicaID) error {
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if n.draining.Load() || n.closed {
		return nil
	}
	if err := part.host.Drop(group); err != nil {
		n.cfg.Logger.Warn("stopping a replica that was replaced", "shard", group, "replica", old, "error", err)
	}
	if err := n.checkRemoved(ctx, state, group, old); err != nil {
		return errors.Join(err, n.startReplica(part, group, n.identity.Load().Holdings(part.planned)[group]))
	}
	if err := part.storage.Remove(group, old); err != nil {
		return err
	}
	held := identity.Replica{ID: fresh, Joining: true}
	if err := n.identity.Update(func(id *identity.Record) error { id.Hold(group, held); return nil }); err != nil {
		return err
	}
	n.cfg.Logger.Info("wiped replica; starting its replacement", "shard", group, "old", old, "new", fresh)
	return n.startReplica(part, group, held)
}

// errStillMember means that a replica that is to be wiped is still in its group's configuration.
var errStillMember = errors.New("the old replica is still a member of its group")

// checkRemoved returns nil once the leader of a group confirms that a replica is not a member.
func (n *Node) checkRemoved(ctx context.Context, state *raftfsm.ClusterState, group shard.ID,
	id shard.ReplicaID) error {
	switch answer := n.leaderOn(ctx, state, group, id); {
	case answer == nil:
		return fmt.Errorf("%w: the group has no leader", errStillMember)
	case answer.GetMember():
		return errStillMember
	}
	return nil
}
