package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// A node runs the replicas that node.json names, and follows the cluster's state when that names others:
//
//	the state names a replica that is not held ─► record it ─► start it empty, or found its shard
//	the state no longer names one that is held ─► its group removes it ─► stop, wipe, forget it
//	the state names a new ID in its place ──────► its group removes it ─► stop, wipe, start the new one empty
//	          ▲
//	a lost replica was reported, or `ostraka cluster replace`
//
// The order matters three times. Data, damaged or not, is wiped only once its group has committed the removal: until
// then it may be the best copy left. An ID is retired in storage before node.json forgets it, so that no crash leaves a
// node that would start it again. And node.json records the state together with what was derived from it, so that
// neither the bootstrap plan nor the replay of the meta log brings back an older one.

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

// holdings are the replicas that belong on this node, by group.
func (n *Node) holdings(part *membership) map[shard.ID]identity.Replica {
	return n.identity.Load().Holdings(part.planned)
}

// A node compares its replicas with the cluster's state at each change, and else every followPauseMax. While it waits
// for a removal it starts at followPauseMin, and backs off.
const (
	followPauseMin = 10 * time.Millisecond
	followPauseMax = 500 * time.Millisecond
)

// keepReplicas is the goroutine that makes this node hold the replicas that the cluster's state assigns to it.
func (n *Node) keepReplicas(part *membership) {
	var followed *raftfsm.ClusterState
	pause := followPauseMin
	for !n.draining.Load() && !n.removed.Load() {
		changed := part.changed()
		if part.state() == followed && n.metaUnreliable(part) {
			n.askState(part)
		}
		n.noteLost(part)
		state := part.state()
		if state != followed {
			followed, pause = state, followPauseMin
		}
		if waiting := n.followState(part, state); !waiting {
			pause = followPauseMax
		}
		select {
		case <-changed:
		case <-time.After(pause):
			pause = min(2*pause, followPauseMax)
		case <-n.ctx.Done():
			return
		}
	}
}

// followState takes one step towards a state, which may be nil. It reports whether the node waits for the removal of a
// replica, or for its own.
func (n *Node) followState(part *membership, state *raftfsm.ClusterState) (waiting bool) {
	if state == nil {
		n.startMissing(part)
		return false
	}
	if state.WasRemoved(n.NodeID(), n.Incarnation()) {
		n.leaveService()
		return false
	}
	if self, ok := state.Map.Node(n.NodeID()); !ok || shard.Life(self.Incarnation) > shard.Life(n.Incarnation()) {
		return false // the state's replicas belong to a later generation of this node
	}
	if err := n.recordState(part, state); err != nil {
		n.cfg.Logger.Error("cannot save the cluster state; retrying", "error", err)
	}
	n.startMissing(part)
	waiting = n.dropUnwanted(part, state)
	n.reportSize(part, state.Map)
	_, hasMeta := state.MemberOn(shard.MetaGroup, n.NodeID())
	return waiting || !hasMeta
}

// recordState saves a state in node.json, with the replicas that it adds to this node.
func (n *Node) recordState(part *membership, state *raftfsm.ClusterState) error {
	saved := n.identity.Load().State()
	if state.FormatLevel < raftfsm.ChangeLevel || saved != nil && saved.Map.Epoch() >= state.Map.Epoch() {
		return nil
	}
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if n.closed {
		return nil
	}
	return n.identity.Update(func(id *identity.Record) error {
		id.Remember(state)
		held := id.Holdings(part.planned)
		for _, group := range state.GroupsOn(n.NodeID()) {
			if _, ok := held[group]; !ok {
				id.Hold(group, addedReplica(state, group, n.NodeID()))
			}
		}
		return nil
	})
}

// addedReplica says how a node starts a replica that the state names and that it does not hold. A non-voter joins its
// group, and the only voter of a shard that never had slots founds it. Any other voter must have run here before, so
// the data directory is an old copy: it starts as an ordinary replica, which is found empty, and is replaced.
func addedReplica(state *raftfsm.ClusterState, group shard.ID, node shard.NodeID) identity.Replica {
	own, _ := state.MemberOn(group, node)
	described, isShard := state.Map.Shard(group)
	founds := isShard && own.Voter && len(described.Ranges) == 0 && described.SlotsEpoch == 0
	for _, r := range described.Replicas {
		founds = founds && (r.ID == own.Replica || !r.Voter)
	}
	return identity.Replica{ID: own.Replica, Added: true, Joining: !own.Voter, Founding: founds}
}

// reportSize calls OnResize if the number of the node's replicas or peers has changed.
func (n *Node) reportSize(part *membership, m *shard.Map) {
	size := nodeSize{peers: len(m.Nodes()) - 1}
	for _, s := range m.Shards() {
		if _, here := m.ReplicaOn(s.ID, n.NodeID()); here {
			size.replicas++
		}
	}
	if part.size == nil || *part.size != size {
		part.size = &size
		n.cfg.OnResize(m)
	}
}

// nodeSize is what a node's need for file descriptors depends on.
type nodeSize struct{ replicas, peers int }

// noteLost finds replicas that were found damaged while they ran.
func (n *Node) noteLost(part *membership) {
	for group, err := range part.host.Damaged() {
		held := n.holdings(part)[group]
		n.cfg.Logger.Error("replica is damaged; stopping it until it is replaced", "shard", group, "replica", held.ID,
			"error", err)
		n.stopReplica(part, group)
		part.setLost(group, &lostReplica{id: held.ID, why: err})
	}
}

// stopReplica stops the node's replica of a group, if it runs. Its data stays.
func (n *Node) stopReplica(part *membership, group shard.ID) {
	if err := part.host.Drop(group); err != nil {
		n.cfg.Logger.Warn("replica did not stop cleanly", "shard", group, "error", err)
	}
}

// startMissing starts the replicas that are new, or failed to start before.
func (n *Node) startMissing(part *membership) {
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if n.closed {
		return
	}
	for group, held := range n.holdings(part) {
		if _, lost := part.lostReplica(group); lost || part.runs(group) {
			continue
		}
		if err := n.startReplica(part, group, held); err != nil {
			n.cfg.Logger.Error("cannot start replica; retrying", "shard", group, "replica", held.ID, "error", err)
			continue
		}
		n.cfg.Logger.Info("started replica", "shard", group, "replica", held.ID, "founder", held.Founding)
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

// dropParallel bounds the groups that are asked at once. One may wait for a node that does not answer.
const dropParallel = 8

// dropUnwanted takes one step with each replica that is lost, or that the state no longer names. It reports whether one
// of the latter is left.
func (n *Node) dropUnwanted(part *membership, state *raftfsm.ClusterState) bool {
	ctx, cancel := context.WithTimeout(n.ctx, 5*time.Second)
	defer cancel()
	var waiting atomic.Bool
	var steps errgroup.Group
	steps.SetLimit(dropParallel)
	for group, held := range n.holdings(part) {
		want, named := state.MemberOn(group, n.NodeID())
		lost, isLost := part.lostReplica(group)
		switch {
		case !named || want.Replica > held.ID: // IDs only grow: a state that names a lower one is older
			steps.Go(func() error {
				err := n.checkRemoved(ctx, state, group, held.ID)
				if err == nil {
					err = n.wipeReplica(ctx, part, state, group, held.ID)
				}
				if err != nil {
					waiting.Store(true)
					n.noteDelay(group, held.ID, err)
				}
				return nil
			})
		case isLost && lost.id == want.Replica:
			steps.Go(func() error {
				err := n.report(ctx, toAnyLeader, n.NodeID(), group, lost.id, ostrakapb.ReplicaEvent_REPLICA_EVENT_LOST)
				if err != nil {
					n.noteDelay(group, held.ID, err)
				}
				return nil
			})
		}
	}
	_ = steps.Wait() // none fails
	return waiting.Load()
}

// noteDelay logs, now and then, why a replica can't be dropped.
func (n *Node) noteDelay(group shard.ID, id shard.ReplicaID, why error) {
	if n.ctx.Err() == nil {
		n.delayLog.Do(func() {
			n.cfg.Logger.Info("cannot drop or replace replica yet", "shard", group, "replica", id, "error", why)
		})
	}
}

// wipeReplica stops and wipes a replica that its group has removed, and starts its replacement if the state names one.
// The replica has run until now, since the group may have needed it to commit the removal. The group is asked again
// after the stop, when the replica can acknowledge nothing more: a leader with an older state may have added it back.
func (n *Node) wipeReplica(ctx context.Context, part *membership, state *raftfsm.ClusterState, group shard.ID,
	old shard.ReplicaID) error {
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if n.draining.Load() || n.closed {
		return nil
	}
	n.stopReplica(part, group)
	if err := n.checkRemoved(ctx, state, group, old); err != nil {
		return errors.Join(err, n.startReplica(part, group, n.holdings(part)[group]))
	}
	if err := part.storage.Remove(group, old); err != nil {
		return err
	}
	want, replaced := state.MemberOn(group, n.NodeID())
	fresh := identity.Replica{ID: want.Replica, Joining: true}
	err := n.identity.Update(func(id *identity.Record) error {
		id.Remember(state)
		if id.Release(group, part.planned); replaced {
			id.Hold(group, fresh)
		}
		return nil
	})
	if err != nil {
		return err
	}
	part.setLost(group, nil)
	if !replaced {
		n.cfg.Logger.Info("wiped replica", "shard", group, "replica", old)
		return nil
	}
	n.cfg.Logger.Info("wiped replica; starting its replacement", "shard", group, "old", old, "new", fresh.ID)
	return n.startReplica(part, group, fresh)
}

// errStillMember means that a replica that is to be wiped is still in its group's configuration.
var errStillMember = errors.New("the old replica is still a member of its group")

// checkRemoved returns nil once the leader of a group confirms that a replica is not a member, or if the group's
// shard has left the map.
func (n *Node) checkRemoved(ctx context.Context, state *raftfsm.ClusterState, group shard.ID,
	id shard.ReplicaID) error {
	if _, exists := state.Members(group); !exists {
		return nil
	}
	switch answer := n.leaderOn(ctx, state, group, id); {
	case answer == nil:
		return fmt.Errorf("%w: the group has no leader", errStillMember)
	case answer.GetMember():
		return errStillMember
	}
	return nil
}
