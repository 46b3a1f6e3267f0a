package control

import (
	"context"
	"errors"
	"fmt"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// raftService serves the Raft service: transport's streams, and the calls about who nodes are and where they listen.
type raftService struct {
	*transport.Transport
	ostrakapb.UnimplementedRaftServer
	node *Node
}

// Exchange implements ostrakapb.RaftServer.
func (s *raftService) Exchange(stream ostrakapb.Raft_ExchangeServer) error {
	return s.Transport.Exchange(stream)
}

// InstallSnapshot implements ostrakapb.RaftServer.
func (s *raftService) InstallSnapshot(stream ostrakapb.Raft_InstallSnapshotServer) error {
	return s.Transport.InstallSnapshot(stream)
}

// AppendLarge implements ostrakapb.RaftServer.
func (s *raftService) AppendLarge(stream ostrakapb.Raft_AppendLargeServer) error {
	return s.Transport.AppendLarge(stream)
}

// Hello implements ostrakapb.RaftServer. Anyone may ask; only a member of the same cluster is believed.
func (s *raftService) Hello(_ context.Context, from *ostrakapb.Handshake) (*ostrakapb.HelloResponse, error) {
	switch from.GetClusterId() {
	case "":
		s.node.meetBlank(shard.NodeID(from.GetNodeId()), from.GetAddress())
	case s.node.ClusterID():
		if s.node.wasRemoved(from) {
			answer := s.node.helloAnswer()
			answer.CallerRemoved = true
			return answer, nil
		}
		s.node.noteDuplicate(from)
		s.node.meetStranger(from)
		s.node.book.learn(shard.NodeID(from.GetNodeId()), from.GetAddress(), from.GetIncarnation())
	default:
		s.node.greetedByMember.Store(new(time.Now()))
	}
	return s.node.helloAnswer(), nil
}

// helloAnswer is what this node tells of itself.
func (n *Node) helloAnswer() *ostrakapb.HelloResponse {
	id := n.identity.Load()
	answer := &ostrakapb.HelloResponse{Self: n.handshake(""), Plan: id.Plan(), Phase: id.Phase.Proto(),
		AddressFixed: n.cfg.Advertise != "", MemoryLimitBytes: n.cfg.Host.MaxMemory,
		Expect: uint32(n.cfg.Expect), Peers: n.cfg.Peers}
	for id, e := range n.book.snapshot() {
		answer.Nodes = append(answer.Nodes,
			&ostrakapb.MapNode{Id: string(id), Address: e.Address, Incarnation: e.Incarnation})
	}
	return answer
}

// Adopt implements ostrakapb.RaftServer.
func (s *raftService) Adopt(_ context.Context, req *ostrakapb.AdoptRequest) (*ostrakapb.AdoptResponse, error) {
	if target := req.GetFrom().GetTargetNodeId(); target != string(s.node.cfg.ID) {
		return nil, fmt.Errorf("%w: meant for node %q", transport.ErrWrongNode, target)
	}
	already, err := s.node.adopt(req.GetPlan(), req.GetStart())
	if err != nil {
		return nil, err
	}
	return &ostrakapb.AdoptResponse{Already: already}, nil
}

// Announce implements ostrakapb.RaftServer: the meta group's leader records where a node listens.
func (s *raftService) Announce(ctx context.Context, from *ostrakapb.Handshake) (*ostrakapb.AnnounceResponse, error) {
	part := s.node.membership.Load()
	if part == nil || from.GetClusterId() != part.clusterID {
		return nil, transport.ErrWrongCluster
	}
	if err := s.node.checkAnnounced(from); err != nil {
		return nil, err
	}
	answer, err := s.node.recordAddress(ctx, nowhere, from)
	if errors.Is(err, raftfsm.ErrNotLeader) {
		return &ostrakapb.AnnounceResponse{Leader: string(part.metaLeader())}, nil
	}
	return answer, err
}

// checkAnnounced validates an address for the map as strictly as the address book does.
func (n *Node) checkAnnounced(from *ostrakapb.Handshake) error {
	if err := identity.CheckReachable("address", from.GetAddress()); err != nil {
		return err
	}
	if err := identity.CheckZone(from.GetZone()); err != nil {
		return err
	}
	id := shard.NodeID(from.GetNodeId())
	known, member := n.Map().Node(id)
	switch {
	case !member:
		return fmt.Errorf("%w: %q", transport.ErrStranger, id)
	case id == n.NodeID():
		return fmt.Errorf("%w: only node %s can announce its own address", transport.ErrWrongNode, id)
	case !plausible(from.GetIncarnation(), known.Incarnation):
		return fmt.Errorf("%w: node %s claims incarnation %d, the last known is %d", ErrIncarnationLeap, id,
			from.GetIncarnation(), known.Incarnation)
	}
	return nil
}
