package control

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// membersService answers peers' questions about replicas.
type membersService struct {
	ostrakapb.UnimplementedMembersServer
	node *Node
}

// checkPeer refuses a caller that is not a current member of this node's cluster, and else returns the membership.
func (s *membersService) checkPeer(from *ostrakapb.Handshake) (*membership, error) {
	part := s.node.membership.Load()
	id := shard.NodeID(from.GetNodeId())
	switch {
	case part == nil || from.GetClusterId() != part.clusterID:
		return nil, transport.ErrWrongCluster
	case from.GetTargetNodeId() != string(s.node.cfg.ID):
		return nil, fmt.Errorf("%w: meant for node %q", transport.ErrWrongNode, from.GetTargetNodeId())
	case s.node.outlived(id, from.GetIncarnation()):
		return nil, transport.ErrOutlived
	case !s.node.book.isMember(id):
		return nil, fmt.Errorf("%w: %q", transport.ErrStranger, id)
	}
	return part, nil
}

// Rejoin implements ostrakapb.MembersServer.
func (s *membersService) Rejoin(ctx context.Context, req *ostrakapb.RejoinRequest) (*ostrakapb.RejoinResponse, error) {
	if target := req.GetFrom().GetTargetNodeId(); target != string(s.node.cfg.ID) {
		return nil, fmt.Errorf("%w: meant for node %q", transport.ErrWrongNode, target)
	}
	if err := s.node.rejoin(ctx, req); err != nil {
		return nil, err
	}
	return &ostrakapb.RejoinResponse{}, nil
}

// ClusterState implements ostrakapb.MembersServer. It also answers a removed node, which learns of its removal so.
func (s *membersService) ClusterState(_ context.Context,
	req *ostrakapb.ClusterStateRequest) (*ostrakapb.ClusterStateResponse, error) {
	if _, err := s.checkPeer(req.GetFrom()); err != nil && !s.node.wasRemoved(req.GetFrom()) {
		return nil, err
	}
	part := s.node.membership.Load()
	answer := &ostrakapb.ClusterStateResponse{MetaLeader: string(part.metaLeader())}
	if state := part.state(); state != nil && uint64(state.Map.Epoch()) > req.GetKnownEpoch() {
		answer.State = identity.PlanOf(state, s.node.identity.Load().Plan())
	}
	return answer, nil
}

// Standing implements ostrakapb.MembersServer.
func (s *membersService) Standing(_ context.Context,
	req *ostrakapb.StandingRequest) (*ostrakapb.StandingResponse, error) {
	part, err := s.checkPeer(req.GetFrom())
	if err != nil {
		return nil, err
	}
	group, id := shard.ID(req.GetGroup()), shard.ReplicaID(req.GetReplica())
	st := part.host.Standing(group, id)
	lost, ok := part.lostReplica(group)
	return &ostrakapb.StandingResponse{Running: st.Running, Joining: st.Joining, Leads: st.Leads, Voter: st.Voter,
		Term:         st.Term,
		AppliedIndex: st.Applied, LastIndex: st.Last, Lost: ok && lost.id == id}, nil
}

// Membership implements ostrakapb.MembersServer.
func (s *membersService) Membership(ctx context.Context,
	req *ostrakapb.StandingRequest) (*ostrakapb.MembershipResponse, error) {
	part, err := s.checkPeer(req.GetFrom())
	if err != nil {
		return nil, err
	}
	return membershipIn(ctx, part.host, shard.ID(req.GetGroup()), shard.ReplicaID(req.GetReplica())), nil
}

// membershipIn describes a replica's place in a group, if this node leads the group.
func membershipIn(ctx context.Context, host *raftfsm.Host, group shard.ID,
	id shard.ReplicaID) *ostrakapb.MembershipResponse {
	member, err := host.HasMember(ctx, group, id)
	if err != nil {
		return &ostrakapb.MembershipResponse{}
	}
	answer := &ostrakapb.MembershipResponse{Leads: true, Member: member}
	if err := host.Spare(group, id); err != nil {
		answer.Needed = err.Error()
	}
	return answer
}

// Report implements ostrakapb.MembersServer.
func (s *membersService) Report(ctx context.Context, req *ostrakapb.ReportRequest) (*ostrakapb.ReportResponse, error) {
	part, err := s.checkPeer(req.GetFrom())
	if err != nil {
		return nil, err
	}
	from, group := shard.NodeID(req.GetFrom().GetNodeId()), shard.ID(req.GetGroup())
	err = s.node.report(ctx, nowhere, from, group, shard.ReplicaID(req.GetReplica()), req.GetEvent())
	if errors.Is(err, raftfsm.ErrNotLeader) {
		return &ostrakapb.ReportResponse{Leader: string(part.metaLeader())}, nil
	}
	if err != nil {
		return nil, err
	}
	return &ostrakapb.ReportResponse{Accepted: true}, nil
}

// handleReport acts on what happened to a replica. It runs on the meta leader.
func (n *Node) handleReport(ctx context.Context, part *membership, meta *raftfsm.Meta, from shard.NodeID,
	group shard.ID, id shard.ReplicaID, event ostrakapb.ReplicaEvent) error {
	switch event {
	case ostrakapb.ReplicaEvent_REPLICA_EVENT_PROMOTED:
		return meta.Promoted(ctx, group, id)
	case ostrakapb.ReplicaEvent_REPLICA_EVENT_LOST:
		held, ok := part.state().MemberOn(group, from)
		if !ok || held.Replica != id {
			return fmt.Errorf("%w: %w: replica %d of shard %d is not on %s", raftfsm.ErrBadMeta,
				raftfsm.ErrStaleReplica, id, group, from)
		}
		if err := n.checkLost(ctx, part, from, group, id); err != nil {
			return err
		}
		_, err := n.replace(ctx, part, meta, group, id)
		return err
	}
	return fmt.Errorf("%w: event %d", reqerr.ErrUnsupported, event)
}

// errNotLost means that a replica was reported lost, and its node denies that.
var errNotLost = fmt.Errorf("%w: the replica is not lost", raftfsm.ErrBadMeta)

// checkLost asks a node whether its replica is lost: whoever reaches the port can report it.
func (n *Node) checkLost(ctx context.Context, part *membership, from shard.NodeID, group shard.ID,
	id shard.ReplicaID) error {
	if from == n.NodeID() {
		if lost, ok := part.lostReplica(group); !ok || lost.id != id {
			return errNotLost
		}
		return nil
	}
	client, err := n.members(from)
	if err != nil {
		return err
	}
	standing, err := client.Standing(ctx, n.standingRequest(from, group, id))
	if err != nil {
		return err
	}
	if !standing.GetLost() || standing.GetRunning() {
		return errNotLost
	}
	return nil
}

// leaderOn asks the leader of a group about a replica. It returns nil if it finds no leader. All members are asked at
// once, so that one that does not answer costs no time.
func (n *Node) leaderOn(ctx context.Context, state *raftfsm.ClusterState, group shard.ID,
	id shard.ReplicaID) *ostrakapb.MembershipResponse {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var found atomic.Pointer[ostrakapb.MembershipResponse]
	var asking sync.WaitGroup
	members, _ := state.Members(group)
	for _, m := range members {
		asking.Go(func() {
			if answer, err := n.membershipOf(ctx, m.Node, group, id); err == nil && answer.GetLeads() {
				found.Store(answer)
				cancel()
			}
		})
	}
	asking.Wait()
	return found.Load()
}

// report tells the meta group's leader what became of a replica.
func (n *Node) report(ctx context.Context, via route, from shard.NodeID, group shard.ID, id shard.ReplicaID,
	event ostrakapb.ReplicaEvent) error {
	_, err := onMetaLeader(ctx, n, via,
		func(part *membership, meta *raftfsm.Meta) (*ostrakapb.ReportResponse, error) {
			return nil, n.handleReport(ctx, part, meta, from, group, id, event)
		},
		func(conn *grpc.ClientConn, leader shard.NodeID) (*ostrakapb.ReportResponse, error) {
			answer, err := ostrakapb.NewMembersClient(conn).Report(ctx,
				&ostrakapb.ReportRequest{From: n.handshake(leader), Group: uint32(group), Replica: uint64(id),
					Event: event})
			if err == nil && !answer.GetAccepted() {
				err = fmt.Errorf("%w: %s does not lead the meta group", raftfsm.ErrNotLeader, leader)
			}
			return answer, err
		})
	return err
}

// members returns a client of another node's service.
func (n *Node) members(id shard.NodeID) (ostrakapb.MembersClient, error) {
	conn, err := n.transport.Conn(id)
	if err != nil {
		return nil, err
	}
	return ostrakapb.NewMembersClient(conn), nil
}

func (n *Node) standingRequest(to shard.NodeID, group shard.ID, id shard.ReplicaID) *ostrakapb.StandingRequest {
	return &ostrakapb.StandingRequest{From: n.handshake(to), Group: uint32(group), Replica: uint64(id)}
}

// membershipOf asks a node, which may be this one, as the leader of a group.
func (n *Node) membershipOf(ctx context.Context, at shard.NodeID, group shard.ID,
	id shard.ReplicaID) (*ostrakapb.MembershipResponse, error) {
	asked, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if at == n.NodeID() {
		return membershipIn(asked, n.Host(), group, id), nil
	}
	client, err := n.members(at)
	if err != nil {
		return nil, err
	}
	return client.Membership(asked, n.standingRequest(at, group, id))
}

// clusterView implements raftfsm.Cluster: it tells the leaders on this node about the rest of the cluster.
type clusterView struct {
	node *Node
	part *membership
}

// State implements raftfsm.Cluster.
func (v *clusterView) State() *raftfsm.ClusterState { return v.part.state() }

// Standing implements raftfsm.Cluster.
func (v *clusterView) Standing(ctx context.Context, group shard.ID, m raftfsm.Member) (raftfsm.Standing, error) {
	if m.Node == v.node.NodeID() {
		return v.part.host.Standing(group, m.Replica), nil
	}
	client, err := v.node.members(m.Node)
	if err != nil {
		return raftfsm.Standing{}, err
	}
	st, err := client.Standing(ctx, v.node.standingRequest(m.Node, group, m.Replica))
	if err != nil {
		return raftfsm.Standing{}, err
	}
	return raftfsm.Standing{Running: st.GetRunning(), Joining: st.GetJoining(), Leads: st.GetLeads(),
		Voter: st.GetVoter(), Term: st.GetTerm(),
		Applied: st.GetAppliedIndex(), Last: st.GetLastIndex()}, nil
}

// Promoted implements raftfsm.Cluster.
func (v *clusterView) Promoted(ctx context.Context, group shard.ID, id shard.ReplicaID) error {
	return v.node.report(ctx, toAnyLeader, v.node.NodeID(), group, id, ostrakapb.ReplicaEvent_REPLICA_EVENT_PROMOTED)
}
