package server

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/ostraka-db/ostraka/client"
	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

func loopProgram(turns int, argument []byte) *redis.Program {
	source := fmt.Appendf(nil, "for i = 1, %d do end", turns)
	return &redis.Program{Commands: resp.AppendCommand(nil, []byte("eval_ro"), source, []byte("0"), argument)}
}

// A query that takes longer than its caller accepts silence is evaluated once, on every path.
func TestSlowQueryIsNotRetried(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	const attemptTimeout, slow = 500 * time.Millisecond, 800 * time.Millisecond
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	conns := make(map[*Node]*grpc.ClientConn)
	bootstrap := &pb.BootstrapRequest{Shards: 1, Replicas: 2}
	var forwarder *Node
	for _, id := range []string{"n1", "n2", "n3"} {
		node, address, conn := startNamedNode(t, id)
		for conn.Connect(); conn.GetState() != connectivity.Ready; time.Sleep(time.Millisecond) { // until it listens
			succeed(0, ctx.Err())
		}
		forwarder, conns[node] = node, conn
		bootstrap.Nodes = append(bootstrap.Nodes, &pb.NodeSpec{Id: id, Address: address})
	}
	succeed(pb.NewAdminClient(conns[forwarder]).Bootstrap(ctx, bootstrap))
	c := succeed(client.New(ctx, []string{bootstrap.Nodes[0].Address}, client.WithWaitForReady(),
		client.WithAttemptTimeout(attemptTimeout), client.WithHedging(time.Millisecond)))
	defer c.Close()
	succeed(c.Set(ctx, []byte("k"), []byte("v")))
	for node, conn := range conns {
		whenLed(ctx, t, func() error {
			_, err := pb.NewKVClient(conn).Get(ctx, &pb.GetRequest{Key: []byte("k")})
			return err
		})
		if _, holds := c.Map().ReplicaOn(1, node.NodeID()); !holds {
			forwarder = node
		}
	}
	began := time.Now()
	succeed(c.Run(ctx, 0, loopProgram(1e6, nil)))
	turns := int(1e6 * slow / time.Since(began))

	evaluations := func() (n float64) {
		for node := range conns {
			for _, family := range succeed(node.metrics.registry.Gather()) {
				for _, m := range family.GetMetric() {
					labels := m.GetLabel() // code, method, service
					if family.GetName() == "ostraka_request_duration_seconds" && labels[1].GetValue() == "Query" &&
						labels[0].GetValue() == "OK" {
						n += float64(m.GetHistogram().GetSampleCount())
					}
				}
			}
		}
		return n
	}
	succeed(c.Run(ctx, 0, loopProgram(turns, nil), client.Stale()))
	succeed(c.Run(ctx, 0, loopProgram(turns, nil)))
	succeed(c.Run(ctx, 0, loopProgram(turns, make([]byte, 100<<10)))) // too large for the stream
	query := &pb.QueryRequest{Key: shard.SlotKey(0), Program: loopProgram(turns, nil).Append(nil)}
	batch := &pb.BatchRequest{Ops: slices.Repeat([]*pb.Op{{Op: &pb.Op_Query{Query: query}}}, 3)} // over a second
	for _, result := range succeed(pb.NewKVClient(conns[forwarder]).Batch(ctx, batch)).GetResults() {
		if result.GetQuery() == nil {
			t.Errorf("a forwarded query: %v", result)
		}
	}
	if n := evaluations(); n != 7 {
		t.Errorf("7 queries were evaluated %v times", n)
	}
}
