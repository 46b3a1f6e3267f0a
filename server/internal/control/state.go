package control

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// A node knows the cluster's state from its meta replica, from node.json, and from its peers. The highest epoch wins.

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

// changed returns a channel that is closed when the node's meta replica applies a change; nil without a replica. Call
// it before state, so that no change is missed.
func (m *membership) changed() <-chan struct{} {
	if meta := m.host.Meta(); meta != nil {
		return meta.Changed()
	}
	return nil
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

// metaUnreliable reports whether the node's own meta replica may lack the newest state. One without a leader may have
// been replaced or removed while the node was down, and then never gets one.
func (n *Node) metaUnreliable(part *membership) bool {
	held := n.holdings(part)[shard.MetaGroup]
	meta := part.host.Meta()
	return meta == nil || held.Joining || meta.Leader() == ""
}

// askState asks the other nodes, in a random order, for the cluster's state until one knows more than this one. Last
// it asks a node that it has met but does not know: all those that it knows may have been removed while it was down.
func (n *Node) askState(part *membership) {
	for id := range n.book.snapshot() { // in random order
		if id == n.NodeID() || n.ctx.Err() != nil {
			continue
		}
		if conn, err := n.transport.Conn(id); err == nil && n.learnFrom(part, conn, id) {
			return
		}
	}
	if other := n.stranger.Swap(nil); other != nil {
		id := shard.NodeID(other.GetNodeId())
		_ = n.withConn(id, other.GetAddress(), func(conn *grpc.ClientConn) error { // it will greet again
			n.learnFrom(part, conn, id)
			return nil
		})
	}
}

// meetStranger notes a node of this cluster that the address book does not know, for askState.
func (n *Node) meetStranger(from *ostrakapb.Handshake) {
	known := n.book.isMember(shard.NodeID(from.GetNodeId()))
	if !known && identity.CheckReachable("address", from.GetAddress()) == nil {
		n.stranger.Store(from)
	}
}

// learnFrom asks a node for the cluster's state, and reports whether that is newer than the one known here.
func (n *Node) learnFrom(part *membership, conn *grpc.ClientConn, id shard.NodeID) bool {
	var known shard.Epoch
	if state := part.state(); state != nil {
		known = state.Map.Epoch()
	}
	state, err := n.clusterStateOf(conn, id, known)
	if err != nil {
		n.cfg.Logger.Debug("cannot get the cluster state", "peer", id, "error", err)
	}
	part.learn(state)
	return state != nil && state.Map.Epoch() > known
}

// clusterStateOf asks another node for the cluster's state; nil: it knows nothing newer.
func (n *Node) clusterStateOf(conn *grpc.ClientConn, id shard.NodeID,
	known shard.Epoch) (*raftfsm.ClusterState, error) {
	ctx, cancel := context.WithTimeout(n.ctx, time.Second)
	defer cancel()
	answer, err := ostrakapb.NewMembersClient(conn).ClusterState(ctx,
		&ostrakapb.ClusterStateRequest{From: n.handshake(id), KnownEpoch: uint64(known)})
	if err != nil || answer.GetState() == nil {
		return nil, err
	}
	if got := answer.GetState().GetClusterId(); got != n.ClusterID() {
		return nil, fmt.Errorf("%w: %q", transport.ErrWrongCluster, got)
	}
	if err := checkState(answer.GetState()); err != nil {
		return nil, err
	}
	return identity.StateOf(answer.GetState())
}
