package control

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/server/internal/tlsconn"
	"github.com/ostraka-db/ostraka/shard"
)

// setAddress settles the address that the node is configured with. A host name stays a name.
func (n *Node) setAddress(bound net.Addr) error {
	configured := n.cfg.Advertise
	if configured == "" {
		host, _, _ := net.SplitHostPort(n.cfg.Listen)
		_, port, _ := net.SplitHostPort(bound.String())
		configured = net.JoinHostPort(host, port)
	}
	n.configured, n.bound = configured, bound.String()
	// Earlier builds advertised the bound IP. A cluster that was made with it may be unable to resolve the name.
	if id := n.identity.Load(); id.Joined == nil && configured != n.bound && id.PlannedAddress() == n.bound {
		err := n.identity.Update(func(id *identity.Record) error { id.Join(configured, n.bound); return nil })
		if err != nil {
			return err
		}
	}
	n.book.setSelf(n.advertisedAddress(), n.Incarnation())
	return nil
}

// advertisedAddress is where others reach this node: Advertise if that is given, else the address under which it
// joined its cluster, for as long as that holds, else Listen.
func (n *Node) advertisedAddress() string {
	if joined := n.identity.Load().Joined; n.cfg.Advertise == "" && joined.Holds(n.configured, n.bound) {
		return joined.Address
	}
	return n.configured
}

// handshake tells others who this node is.
func (n *Node) handshake(target shard.NodeID) *ostrakapb.Handshake {
	return &ostrakapb.Handshake{Format: handshakeFormat, ClusterId: n.ClusterID(), NodeId: string(n.cfg.ID),
		Address: n.advertisedAddress(), Incarnation: n.Incarnation(), TargetNodeId: string(target), Zone: n.cfg.Zone}
}

// discover is the goroutine that keeps the node and its peers able to find each other. It records the node's address in
// the map, greets peers while one is not connected, and on the meta leader admits those that are blank.
func (n *Node) discover() {
	const interval = time.Second
	for !n.removed.Load() {
		if m := n.membership.Load(); m != nil {
			n.announce(m)
			if !n.connectedToAll() {
				n.greetAll()
			}
			n.reclaimIdentity()
			n.readmitAll(m)
		} else if n.identity.Load().Phase == identity.Blank {
			n.seekCluster()
		}
		select {
		case <-time.After(interval + time.Duration(rand.Int64N(int64(interval/4)))):
		case <-n.nodeAdded:
		case <-n.ctx.Done():
			return
		}
	}
}

func (n *Node) connectedToAll() bool {
	peers := n.transport.Stats()
	for _, other := range n.Map().Nodes() {
		if other.ID != n.NodeID() && !peers[other.ID].Connected {
			return false
		}
	}
	return true
}

// greetAll greets every seed and every known address at once: after all addresses have changed, most don't answer.
func (n *Node) greetAll() {
	known := n.book.snapshot()
	targets := make(map[string]bool)
	for _, p := range n.seeds() {
		targets[p] = true
	}
	for id, e := range known {
		if id != n.NodeID() {
			targets[e.Address] = true
		}
	}
	delete(targets, n.advertisedAddress())
	ctx, cancel := context.WithTimeout(n.ctx, 2*time.Second)
	defer cancel()
	var greeting sync.WaitGroup
	for address := range targets {
		greeting.Go(func() {
			if _, err := n.hello(ctx, address, ""); err != nil {
				n.cfg.Logger.Debug("peer did not answer", "address", address, "error", err)
			}
		})
	}
	greeting.Wait()
}

// hello exchanges identities with whoever listens at an address, and learns from the answer.
func (n *Node) hello(ctx context.Context, address string, target shard.NodeID) (*ostrakapb.HelloResponse, error) {
	answer, err := n.sendHello(ctx, address, n.handshake(target))
	if err != nil {
		return nil, err
	}
	switch self := answer.GetSelf(); {
	case self.GetClusterId() == "" && answer.GetPhase() == ostrakapb.NodePhase_NODE_PHASE_BLANK:
		n.meetBlank(shard.NodeID(self.GetNodeId()), address)
	case self.GetClusterId() == n.ClusterID() && answer.GetCallerRemoved():
		n.leaveService()
	case self.GetClusterId() == n.ClusterID():
		n.meetStranger(self)
		n.book.learn(shard.NodeID(self.GetNodeId()), self.GetAddress(), self.GetIncarnation())
		for _, other := range answer.GetNodes() {
			n.book.learn(shard.NodeID(other.GetId()), other.GetAddress(), other.GetIncarnation())
			n.learnOfSelf(other)
		}
	}
	return answer, nil
}

func (n *Node) sendHello(ctx context.Context, address string,
	from *ostrakapb.Handshake) (answer *ostrakapb.HelloResponse, err error) {
	var reached peer.Peer
	err = n.withConn("", address, func(conn *grpc.ClientConn) (err error) {
		answer, err = ostrakapb.NewRaftClient(conn).Hello(ctx, from, grpc.Peer(&reached))
		return err
	})
	proven, claimed := tlsconn.NodeAt(reached.Addr), shard.NodeID(answer.GetSelf().GetNodeId())
	if err == nil && proven != "" && proven != claimed {
		return nil, fmt.Errorf("%w: %s answers as node %.64q with the certificate of node %s", transport.ErrWrongNode,
			address, claimed, proven)
	}
	return answer, err
}

// withConn runs use with a temporary connection to a node at an address. id is empty if any node will do.
func (n *Node) withConn(id shard.NodeID, address string, use func(*grpc.ClientConn) error) error {
	dial := n.cfg.Dial
	if n.cfg.DialNode != nil {
		dial = func(ctx context.Context, _ string) (net.Conn, error) { return n.cfg.DialNode(ctx, id, address) }
	}
	conn, err := ostrakapb.Dial(address, dial, n.cfg.DialOptions...)
	if err != nil {
		return err
	}
	defer conn.Close()
	return use(conn)
}

// announce makes sure that the meta group knows where this node listens, and its zone.
func (n *Node) announce(part *membership) {
	state := part.state()
	if state == nil {
		return
	}
	known, ok := state.Map.Node(n.NodeID())
	if !ok || known.Address == n.advertisedAddress() && !changesZone(state, n.handshake("")) {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, 2*time.Second)
	defer cancel()
	_, err := n.recordAddress(ctx, toKnownLeader, n.handshake(""))
	if err != nil && !errors.Is(err, raftfsm.ErrNotLeader) {
		n.cfg.Logger.Info("address not announced yet", "error", err)
	}
}

// recordAddress has the meta group's leader put a node's address and zone into the map.
func (n *Node) recordAddress(ctx context.Context, via route,
	of *ostrakapb.Handshake) (*ostrakapb.AnnounceResponse, error) {
	return onMetaLeader(ctx, n, via,
		func(part *membership, meta *raftfsm.Meta) (*ostrakapb.AnnounceResponse, error) {
			epoch, err := meta.SetNode(ctx, shard.NodeID(of.GetNodeId()), of.GetAddress(), of.GetIncarnation())
			if err == nil && changesZone(part.state(), of) {
				_, err = meta.Update(ctx, func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
					return s.WithZone(shard.NodeID(of.GetNodeId()), of.GetZone(), of.GetIncarnation())
				})
			}
			if err != nil {
				return nil, err
			}
			return &ostrakapb.AnnounceResponse{Accepted: true, Epoch: uint64(epoch)}, nil
		},
		func(conn *grpc.ClientConn, _ shard.NodeID) (*ostrakapb.AnnounceResponse, error) {
			return ostrakapb.NewRaftClient(conn).Announce(ctx, of)
		})
}

// changesZone reports whether a node was started with another zone than the state has, and the state can record that.
func changesZone(state *raftfsm.ClusterState, of *ostrakapb.Handshake) bool {
	known, _ := state.Map.Node(shard.NodeID(of.GetNodeId()))
	return of.GetZone() != "" && of.GetZone() != known.Zone && state.FormatLevel >= raftfsm.ChangeLevel
}
