package control

import (
	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// Peers refuse a removed node like any stranger, and its replicas are in no group, so it can do no harm even before it
// knows. It learns that from the cluster's state, which peers still give it, or from the answer to a greeting.

// wasRemoved reports whether the sender of a handshake was removed from this node's cluster.
func (n *Node) wasRemoved(from *ostrakapb.Handshake) bool {
	part := n.membership.Load()
	if part == nil || from.GetClusterId() != part.clusterID {
		return false
	}
	state := part.state()
	return state != nil && state.WasRemoved(shard.NodeID(from.GetNodeId()), from.GetIncarnation())
}

// leaveService takes this node out of service for good, once it has learnt of its removal. It wipes nothing: after a
// removal by force its data may still be wanted.
func (n *Node) leaveService() {
	n.adoption.Lock()
	defer n.adoption.Unlock()
	part := n.membership.Load()
	if part == nil || n.closed {
		return
	}
	n.closed = true
	n.refuseService()
	for group := range n.holdings(part) {
		n.stopReplica(part, group)
		part.setLost(group, nil)
	}
	for id := range n.book.snapshot() {
		n.transport.Disconnect(id)
	}
	err := n.identity.Update(func(id *identity.Record) error {
		id.Phase = identity.Removed
		id.Remember(part.state())
		return nil
	})
	if err != nil { // it learns again at its next start
		n.cfg.Logger.Error("cannot record the removal", "error", err)
	}
}

// refuseService tells clients, health checks and the operator that the node was removed.
func (n *Node) refuseService() {
	n.removed.Store(true)
	n.reportReadiness(false, "")
	n.cfg.OnRemoved()
	n.cfg.Logger.Error(reqerr.ErrRemoved.Error(), "cluster", n.ClusterID(), "data_dir", n.cfg.Storage.Dir)
}
