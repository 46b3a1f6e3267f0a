package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/exec/exectest"
	"github.com/ostraka-db/ostraka/server/internal/kvgrpc"
	"github.com/ostraka-db/ostraka/server/internal/watch"
	"github.com/ostraka-db/ostraka/shard"
)

// fakeNode is a nodeView without replicas, whose answers a test sets before it serves.
type fakeNode struct {
	id         shard.NodeID
	m          *shard.Map
	clusterID  string
	adopting   bool
	draining   bool
	limits     Limits
	level      uint32 // 0: this build's
	authorizer exec.Authorizer
	lost       map[shard.ID]shard.ReplicaID
}

func (n *fakeNode) Host() *raftfsm.Host        { return nil }
func (n *fakeNode) Map() *shard.Map            { return n.m }
func (n *fakeNode) ClusterID() string          { return n.clusterID }
func (n *fakeNode) Adopting() bool             { return n.adopting }
func (n *fakeNode) Removed() bool              { return false }
func (n *fakeNode) Draining() bool             { return n.draining }
func (n *fakeNode) NodeID() shard.NodeID       { return n.id }
func (n *fakeNode) FormatLevel() uint32        { return cmp.Or(n.level, FormatLevel) }
func (n *fakeNode) Eviction() raftfsm.Eviction { return raftfsm.EvictLRU }
func (n *fakeNode) Limits() Limits             { return n.limits }

func (n *fakeNode) LostReplicas() map[shard.ID]shard.ReplicaID { return n.lost }

func (n *fakeNode) Address(id shard.NodeID) (string, bool) {
	return fmt.Sprintf("%s.test:7400", id), true
}

// testMap has nodes n1, n2, n3 and shards 1..4 on all three.
func testMap(t testing.TB) *shard.Map {
	t.Helper()
	nodes := []shard.Node{{ID: "n1", Address: "n1.test:7400", Zone: "a", Incarnation: 7},
		{ID: "n2", Address: "n2.test:7400", Zone: "b", Incarnation: 3}, {ID: "n3", Address: "n3.test:7400", State: shard.NodeLeaving}}
	shards := make([]shard.Shard, 4)
	for i, r := range shard.FreshRanges(len(shards)) {
		shards[i] = shard.Shard{ID: shard.ID(i + 1), Ranges: []shard.Range{r}, Preferred: "n2"}
		for j, n := range nodes {
			shards[i].Replicas = append(shards[i].Replicas, shard.Replica{ID: shard.ReplicaID(3*i + j + 1), Node: n.ID, Voter: j < 2})
		}
	}
	m, err := shard.NewMap(5, nodes, shards)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func newFakeNode(t testing.TB) *fakeNode {
	t.Helper()
	limits, err := Limits{}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	return &fakeNode{id: "n1", m: testMap(t), clusterID: "c1", limits: limits}
}

// fakeServer is a node's KV service over replicas without Raft, served in memory with the real interceptors.
type fakeServer struct {
	node     *fakeNode
	replicas exectest.Replicas
	metrics  *metrics
	health   *healthService
	grpc     *grpc.Server
	service  *kvgrpc.Service
	watches  *watch.Hubs
	conn     *grpc.ClientConn
	kv       ostrakapb.KVClient
}

func openToAll(_ auth.Need, page http.Handler) http.Handler { return page }

var discardLogger = slog.New(slog.DiscardHandler)

func fakeMetrics(node *fakeNode) *metrics {
	return newMetrics(node, func() []raftfsm.Status { return nil })
}

func serve(t testing.TB, node *fakeNode) *fakeServer {
	t.Helper()
	f := &fakeServer{node: node, metrics: fakeMetrics(node), health: newHealthService()}
	if node.m != nil {
		f.replicas = exectest.NewReplicas(node.m)
	}
	var background sync.WaitGroup
	cfg := execConfig(node, background.Go)
	cfg.Replica, cfg.Authorizer = f.replicas.Find, node.authorizer
	f.service, f.watches = newKVService(node, cfg, nil, f.metrics, discardLogger, background.Go), cfg.Watches
	f.grpc = grpc.NewServer(serverOptions(node, f.metrics, discardLogger)...)
	ostrakapb.RegisterKVServer(f.grpc, f.service)
	f.health.register(f.grpc)
	listener := bufconn.Listen(1 << 20)
	served := make(chan error, 1)
	go func() { served <- f.grpc.Serve(withResponseBudget(listener)) }()
	f.conn = dial(t, listener)
	f.kv = ostrakapb.NewKVClient(f.conn)
	t.Cleanup(func() {
		f.grpc.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) { // stopped before it served
			t.Error(err)
		}
		background.Wait()
	})
	return f
}

// insecureCredentials are those of every test: nothing leaves the process or loopback.
var insecureCredentials = grpc.WithTransportCredentials(insecure.NewCredentials())

func dial(t testing.TB, listener *bufconn.Listener) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///memory", insecureCredentials,
		grpc.WithStaticStreamWindowSize(64<<10), // else gRPC takes megabytes of an answer before anybody asks for it, as soon as the machine is busy
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// detailOf returns the ErrorDetail of a status; it is an error not to have one.
func detailOf(t testing.TB, err error) *ostrakapb.ErrorDetail {
	t.Helper()
	for _, d := range status.Convert(err).Details() {
		if detail, ok := d.(*ostrakapb.ErrorDetail); ok {
			return detail
		}
	}
	t.Fatalf("no detail in %v", err)
	return nil
}

func wantReason(t testing.TB, err error, want ostrakapb.Reason) *ostrakapb.ErrorDetail {
	t.Helper()
	d := detailOf(t, err)
	if d.GetReason() != want {
		t.Fatalf("reason %v, want %v: %s", d.GetReason(), want, d.GetMessage())
	}
	return d
}

// keysOfAllShards returns n keys, at least one of every shard, in order.
func keysOfAllShards(t testing.TB, m *shard.Map, n int) []string {
	t.Helper()
	shards := make(map[shard.ID]bool)
	var keys []string
	for i := range n {
		keys = append(keys, fmt.Sprintf("key-%04d", i))
		shards[m.ShardOf(shard.SlotOfString(keys[i]))] = true
	}
	if len(shards) != len(m.Shards()) {
		t.Fatalf("%d keys meet shards %v only", n, slices.Sorted(maps.Keys(shards)))
	}
	return keys
}
