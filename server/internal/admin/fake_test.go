package admin

import (
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// fakeNode is a Node whose answers a test sets, with its service on a connection in memory.
type fakeNode struct {
	id        shard.NodeID
	m         *shard.Map
	clusterID string
	draining  bool
	replaced  shard.ReplicaID
	statuses  []raftfsm.Status
	conns     map[shard.NodeID]*grpc.ClientConn

	admin *Service
	grpc  *grpc.Server
	conn  *grpc.ClientConn
}

func newFakeNode(t *testing.T) *fakeNode {
	n := &fakeNode{id: "n1", m: testMap(t), clusterID: "c1", grpc: grpc.NewServer()}
	for _, s := range n.m.Shards() {
		n.statuses = append(n.statuses,
			raftfsm.Status{Shard: s.ID, Replica: s.Replicas[0].ID, Role: roleLeader, Voter: true})
	}
	n.admin = New(n, nil, Settings{Build: "test", Limits: store.DefaultLimits()})
	ostrakapb.RegisterAdminServer(n.grpc, n.admin)
	listener := bufconn.Listen(1 << 20)
	go n.grpc.Serve(listener)
	conn, err := ostrakapb.Dial("node",
		func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) })
	if err != nil {
		t.Fatal(err)
	}
	n.conn = conn
	t.Cleanup(func() { conn.Close(); n.grpc.Stop() })
	return n
}

func (n *fakeNode) NodeID() shard.NodeID       { return n.id }
func (n *fakeNode) Host() *raftfsm.Host        { return nil }
func (n *fakeNode) Map() *shard.Map            { return n.m }
func (n *fakeNode) ClusterID() string          { return n.clusterID }
func (n *fakeNode) Adopting() bool             { return false }
func (n *fakeNode) Draining() bool             { return n.draining }
func (n *fakeNode) Superseded() bool           { return false }
func (n *fakeNode) MetaLeader() shard.NodeID   { return "n1" }
func (n *fakeNode) FormatLevel() uint32        { return raftfsm.FormatLevel }
func (n *fakeNode) Eviction() raftfsm.Eviction { return raftfsm.EvictLRU }
func (n *fakeNode) Incarnation() uint64        { return 7 }

func (n *fakeNode) Removed() bool                { return false }
func (n *fakeNode) State() *raftfsm.ClusterState { return nil }

func (n *fakeNode) ReplicaStatuses() []raftfsm.Status            { return n.statuses }
func (n *fakeNode) Replaced(_ shard.ID, id shard.ReplicaID) bool { return id == n.replaced }
func (n *fakeNode) Address(id shard.NodeID) (string, bool)       { return string(id) + ".test:7400", true }

func (n *fakeNode) LeaderHints() []*ostrakapb.LeaderHint {
	return []*ostrakapb.LeaderHint{{Shard: 2, Node: "n3", ShardTimeMs: 1_000_000}}
}

func (n *fakeNode) PeerConn(id shard.NodeID) (*grpc.ClientConn, error) {
	if c := n.conns[id]; c != nil {
		return c, nil
	}
	return nil, errors.New("no connection")
}

// testMap has nodes n1, n2, n3 and shards 1..4 on all three.
func testMap(t testing.TB) *shard.Map {
	t.Helper()
	nodes := []shard.Node{{ID: "n1", Address: "n1.test:7400", Zone: "a", Incarnation: 7},
		{ID: "n2", Address: "n2.test:7400", Zone: "b", Incarnation: 3}, {ID: "n3", Address: "n3.test:7400",
			State: shard.NodeLeaving}}
	shards := make([]shard.Shard, 4)
	for i, r := range shard.FreshRanges(len(shards)) {
		shards[i] = shard.Shard{ID: shard.ID(i + 1), Ranges: []shard.Range{r}, Preferred: "n2"}
		for j, n := range nodes {
			shards[i].Replicas = append(shards[i].Replicas,
				shard.Replica{ID: shard.ReplicaID(3*i + j + 1), Node: n.ID, Voter: j < 2})
		}
	}
	m, err := shard.NewMap(5, nodes, shards)
	if err != nil {
		t.Fatal(err)
	}
	return m
}
