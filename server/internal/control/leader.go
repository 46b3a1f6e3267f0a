package control

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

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

// KnownState is State, but falls back on the state in node.json while the node is starting. current is false from the
// node's start until it is sure that it has missed no change of users and roles while it was down.
func (n *Node) KnownState() (state *raftfsm.ClusterState, current bool) {
	if part := n.membership.Load(); part != nil {
		current = part.confirmed.Load() // first: the state is learned before this is set
		return part.state(), current
	}
	return n.identity.Load().State(), false
}

// confirmUsers reports whether KnownState is current. Until it is, it asks the meta leader for the state.
func (n *Node) confirmUsers(part *membership, state *raftfsm.ClusterState) bool {
	if part.confirmed.Load() {
		return true
	}
	meta, leader := part.host.Meta(), part.metaLeader()
	if state.Auth.Enabled && (meta == nil || !meta.IsLeader()) {
		if meta == nil {
			leader = n.findMetaLeader(n.ctx, part)
		}
		if leader == "" || leader == n.NodeID() {
			return false
		}
		conn, err := n.transport.Conn(leader)
		if err != nil {
			return false
		}
		newer, err := n.clusterStateOf(conn, leader, state.Map.Epoch())
		if err != nil {
			return false
		}
		part.learn(newer)
	}
	part.confirmed.Store(true)
	return true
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

// OnCurrentState is OnMetaLeader for a call that needs ChangeLevel. local gets the current state, and remote a client
// that newClient has made.
func OnCurrentState[C, R any](ctx context.Context, n *Node, forwarded bool, newClient func(grpc.ClientConnInterface) C,
	local func(*raftfsm.Meta, *raftfsm.ClusterState) (*R, error), remote func(C) (*R, error),
) (*R, error) {
	return OnMetaLeader(ctx, n, forwarded,
		func(meta *raftfsm.Meta) (*R, error) {
			state, err := meta.CurrentState(ctx)
			if err != nil {
				return nil, err
			}
			return local(meta, state)
		},
		func(conn *grpc.ClientConn) (*R, error) {
			answer, err := remote(newClient(conn))
			if status.Code(err) == codes.Unimplemented && n.FormatLevel() < raftfsm.ChangeLevel {
				return nil, raftfsm.ErrChangeLevel // the leader runs an older build
			}
			return answer, err
		})
}
