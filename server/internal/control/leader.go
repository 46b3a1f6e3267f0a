package control

import (
	"context"

	"google.golang.org/grpc"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// OnMetaLeader runs local if the node leads the meta group. Otherwise it runs remote with a connection to the node that
// does, unless the request was forwarded already. Errors: *raftfsm.NotLeaderError, those of reqerr.NoMap, and those of
// the two functions.
func OnMetaLeader[R any](ctx context.Context, n *Node, forwarded bool,
	local func(*raftfsm.Meta) (R, error), remote func(*grpc.ClientConn) (R, error),
) (R, error) {
	return onMetaLeader(ctx, n, routeOf(forwarded),
		func(_ *membership, meta *raftfsm.Meta) (R, error) { return local(meta) },
		func(conn *grpc.ClientConn, _ shard.NodeID) (R, error) { return remote(conn) })
}

// State returns the newest cluster state that this node knows; nil while it knows none.
func (n *Node) State() *raftfsm.ClusterState {
	if part := n.membership.Load(); part != nil {
		return part.state()
	}
	return nil
}

// Reaches reports whether an address leads to a member of the cluster, perhaps under another host name.
func (n *Node) Reaches(ctx context.Context, address string, member shard.Node) bool {
	if address == member.Address {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	answer, err := n.sendHello(ctx, address, n.handshake(""))
	self := answer.GetSelf()
	return err == nil && self.GetNodeId() == string(member.ID) &&
		(self.GetClusterId() == n.ClusterID() || self.GetAddress() == member.Address)
}
