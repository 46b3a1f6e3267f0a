package redisport_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/server"
	"github.com/ostraka-db/ostraka/server/internal/redisport"
)

func (c *portConn) receiveElements(want int) []resp.Value {
	c.t.Helper()
	v := must(c.reader.ReadValue())
	if len(v.Elements) != want {
		c.t.Fatalf("got %d elements, want %d: %.200s", len(v.Elements), want, v)
	}
	return v.Elements
}

func TestLargeRepliesKeepTheirPlaceInAPipeline(t *testing.T) {
	for _, lanes := range []bool{false, true} {
		t.Run(fmt.Sprint("lanes=", lanes), func(t *testing.T) {
			nodes := startNodes(t, 1, 2, func(_ *server.Config, c *redisport.Config) { c.OrderPerKey = lanes })
			c := dialPort(t, nodes.nodes[0].plain)
			c.expect(`eval "redis.call('sadd', KEYS[1], ('x'):rep(2^20))" 1 a`, "nil")
			// No message holds 65 MiB. The keys a and b are on different shards.
			c.expect("incr b;incr {a}n;incr b;incr {a}n;srandmember a -65;incr b;incr {a}n", "1", "1", "2", "2")
			c.receiveElements(65)
			c.expect("", "3", "3")
			c.expect("get b;srandmember a -5;get b;get {a}n", "*3*")
			c.receiveElements(5)
			c.expect("client reply skip;srandmember a -5;ping", "*3*", "*3*", "PONG")
			c.expect("multi;srandmember a -20;del a;exec", "OK", "QUEUED", "QUEUED")
			if got := c.receiveElements(2)[0]; len(got.Elements) != 20 {
				t.Errorf("in a transaction: %.200s", got)
			}
		})
	}
}

func TestLargeKeysAndDumpRepliesPassAnyNode(t *testing.T) {
	nodes := startNodes(t, 3, 2, nil).nodes
	c := dialPort(t, nodes[0].plain)
	c.expect(`eval "for i = 1, 300 do redis.call('set', '{a}' .. i .. ('k'):rep(2^14), 1) end" 1 a`, "nil")
	c.expect(`eval "for i = 1, 9 do redis.call('rpush', 'b', ('x'):rep(2^20)) end" 1 b`, "nil")
	var payload []byte
	for _, n := range nodes {
		c = dialPort(t, n.plain)
		c.send("keys *;dump b")
		c.receiveElements(301)
		payload = must(c.reader.ReadValue()).Bytes
	}
	must(c.Write(resp.AppendCommand(nil, []byte("restore"), []byte("copy"), []byte("0"), payload)))
	c.expect("lrange copy 0 -1", "OK")
	if last := c.receiveElements(9)[8]; string(last.Bytes) != strings.Repeat("x", 1<<20) {
		t.Errorf("the last element is %.100s", last)
	}
}

func TestVanishedReadersFreeTheirReplies(t *testing.T) {
	node := startNodes(t, 1, 1, nil).nodes[0]
	dialPort(t, node.plain).expect(`eval "redis.call('sadd', 'a', ('x'):rep(2^16))" 1 a`, "nil")
	conn := must(grpc.NewClient(node.address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10)))
	defer conn.Close()
	p := redis.Program{Commands: resp.AppendCommand(nil, []byte("srandmember"), []byte("a"), []byte("-32"))}
	for i := range 70 { // more than a node streams at once
		ctx, cancel := context.WithCancel(t.Context())
		stream := must(pb.NewRepliesClient(conn).Stream(ctx, &pb.QueryRequest{Key: []byte("a"), Program: p.Append(nil)}))
		part, err := stream.Recv()
		if cancel(); part.GetBytesLeft() == 0 {
			t.Fatalf("reader %d got %.100q: %v", i, part.GetData(), err)
		}
	}
}
