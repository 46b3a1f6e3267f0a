package server

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm/simnet"
	"github.com/ostraka-db/ostraka/server/internal/forward"
	"github.com/ostraka-db/ostraka/shard"
)

// plainCaller knows one node and nothing of maps, and never retries.
type plainCaller struct {
	pb.KVClient
	t    *testing.T
	ctx  context.Context
	node *Node
	conn *grpc.ClientConn
}

// withPlainCallers runs a test on a virtual cluster, with a caller for each node.
func withPlainCallers(t *testing.T, nodes int, shards, replicas uint32,
	test func(*testing.T, *virtualCluster, []*plainCaller)) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, nodes)
		defer c.stop()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var callers []*plainCaller
		for i, spec := range c.specs {
			conn, err := pb.Dial(spec.GetAddress(), c.clients.Dial)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			callers = append(callers, &plainCaller{pb.NewKVClient(conn), t, ctx, c.nodes[i], conn})
		}
		request := &pb.BootstrapRequest{Nodes: c.specs, Shards: shards, Replicas: replicas}
		if _, err := pb.NewAdminClient(callers[0].conn).Bootstrap(ctx, request); err != nil {
			t.Fatal(err)
		}
		for !preferredLead(c.nodes) {
			succeed(0, ctx.Err())
			time.Sleep(100 * time.Millisecond) // virtual
		}
		test(t, c, callers)
	})
}

func preferredLead(nodes []*Node) bool {
	return !slices.ContainsFunc(nodes, func(n *Node) bool {
		return n.Map() == nil || slices.ContainsFunc(n.Map().Shards(), func(s shard.Shard) bool {
			g, holds := n.Host().Group(s.ID)
			return holds && g.Leader() != s.Preferred
		})
	})
}

// succeed returns the response of a call that must not fail. It panics, so that it works on any goroutine.
func succeed[R any](response R, err error) R {
	if err != nil {
		panic(err)
	}
	return response
}

func withoutReplica(callers []*plainCaller, id shard.ID) *plainCaller {
	return callers[slices.IndexFunc(callers, func(p *plainCaller) bool {
		_, holds := p.node.Map().ReplicaOn(id, p.node.NodeID())
		return !holds
	})]
}

func keyIn(m *shard.Map, id shard.ID) []byte {
	for i := 0; ; i++ {
		if key := fmt.Append(nil, "key", i); m.ShardOf(shard.SlotOf(key)) == id {
			return key
		}
	}
}

func incrementOp(key []byte) *pb.Op {
	return &pb.Op{Op: &pb.Op_Increment{Increment: &pb.IncrementRequest{Key: key, Delta: 1}}}
}

// pipeline sends operations in one message, and returns their results in order.
func (p *plainCaller) pipeline(ops ...*pb.Op) []*pb.OpResult {
	stream, request := succeed(p.Pipeline(p.ctx)), new(pb.PipelineRequest)
	for i, op := range ops {
		request.Calls = append(request.Calls, &pb.PipelineCall{Number: uint64(i), Op: op})
	}
	succeed(0, stream.Send(request))
	succeed(0, stream.CloseSend())
	time.Sleep(20 * time.Millisecond) // virtual: large answers pile up
	results := make([]*pb.OpResult, len(ops))
	for response, err := stream.Recv(); err != io.EOF; response, err = stream.Recv() {
		for _, answer := range succeed(response, err).GetAnswers() {
			results[answer.GetNumber()] = answer.GetResult()
		}
	}
	return results
}

func (p *plainCaller) scan(request *pb.ScanRequest) (keys []string) {
	for {
		page := succeed(p.Scan(p.ctx, request))
		for _, item := range page.GetItems() {
			keys = append(keys, string(item.GetKey()))
		}
		if request.Cursor = page.GetCursor(); len(request.Cursor) == 0 {
			return keys
		}
	}
}

func (p *plainCaller) scanView(request *pb.ScanRequest) (keys []string) {
	stream := succeed(p.ScanView(p.ctx))
	for more := true; more; {
		succeed(0, stream.Send(request))
		page := succeed(stream.Recv())
		for _, item := range page.GetItems() {
			keys = append(keys, string(item.GetKey()))
		}
		more = page.GetMore()
	}
	return keys
}

// watch returns a function that receives the next message with changes, a token or an end.
func (p *plainCaller) watch(id uint32, create *pb.WatchCreate) func() (*pb.WatchChanges, *pb.ErrorDetail) {
	stream := succeed(p.Watch(p.ctx))
	succeed(0, stream.Send(&pb.WatchRequest{Shard: id, Create: []*pb.WatchCreate{create}}))
	if id == 0 {
		succeed(0, stream.CloseSend())
	}
	return func() (*pb.WatchChanges, *pb.ErrorDetail) {
		for {
			switch response := succeed(stream.Recv()); {
			case len(response.GetChanges()) > 0:
				return response.GetChanges()[0], nil
			case len(response.GetEnds()) > 0:
				return nil, response.GetEnds()[0].GetError()
			}
		}
	}
}

func (p *plainCaller) reshard(shards uint32) {
	cluster := pb.NewClusterClient(p.conn)
	job := succeed(cluster.Change(p.ctx, &pb.ChangeRequest{
		Change: &pb.ChangeRequest_Reshard{Reshard: &pb.Reshard{Shards: shards}}})).GetJob()
	for job.GetState() != pb.JobState_JOB_STATE_DONE {
		time.Sleep(100 * time.Millisecond) // virtual
		job = succeed(cluster.Jobs(p.ctx, &pb.JobsRequest{Id: job.GetId()})).GetJobs()[0]
	}
}

// Of four nodes, one leads the only shard, two follow, and one has no replica.
func TestAnyNodeAnswers(t *testing.T) {
	withPlainCallers(t, 4, 1, 3, func(t *testing.T, _ *virtualCluster, callers []*plainCaller) {
		redirects := 0
		for i, p := range callers {
			ctx, key := p.ctx, fmt.Append(nil, "key", i)
			at := succeed(p.Position(ctx, &pb.PositionRequest{Shard: 1})).GetPosition()
			next := p.watch(1, &pb.WatchCreate{Behind: at, Credit: 1})
			succeed(p.Set(ctx, &pb.SetRequest{Key: key, Value: []byte("1")}))
			succeed(p.CompareAndSet(ctx, &pb.CompareAndSetRequest{Key: key, Old: []byte("1"), New: []byte("2")}))
			succeed(p.Append(ctx, &pb.AppendRequest{Key: key, Value: []byte("0")}))
			succeed(p.Increment(ctx, &pb.IncrementRequest{Key: key, Delta: 1}))
			succeed(p.Expire(ctx, &pb.ExpireRequest{Key: key, TtlMs: 1000}))
			succeed(p.Persist(ctx, &pb.PersistRequest{Key: key}))
			succeed(p.Touch(ctx, &pb.TouchRequest{Key: key}))
			succeed(p.TTL(ctx, &pb.TTLRequest{Key: key}))
			atomic := &pb.AtomicRequest{ThenOps: []*pb.Op{incrementOp(key)}}
			succeed(p.Atomic(ctx, atomic))
			batch := succeed(p.Batch(ctx, &pb.BatchRequest{
				Ops: []*pb.Op{incrementOp(key), {}, incrementOp(nil)}})).GetResults()
			if batch[1].GetError().GetField() != "ops" || batch[2].GetError().GetField() != "key" {
				t.Errorf("%s: batch: %v", key, batch)
			}
			results := p.pipeline(incrementOp(key), &pb.Op{Op: &pb.Op_Atomic{Atomic: atomic}}, &pb.Op{})
			if !results[1].GetAtomic().GetDone() || results[2].GetError().GetField() != "ops" {
				t.Errorf("%s: pipeline: %v", key, results)
			}
			got := succeed(p.Get(ctx, &pb.GetRequest{Key: key}))
			stale := succeed(p.Get(ctx, &pb.GetRequest{Key: key, Level: pb.ReadLevel_READ_LEVEL_STALE,
				AtLeastVersion: got.GetVersion()}))
			if string(got.GetValue()) != "25" || string(stale.GetValue()) != "25" {
				t.Errorf("%s: got %v and %v, want 25", key, got, stale)
			}
			if changes, _ := next(); string(changes.GetChanges()[0].GetKey()) != string(key) {
				t.Errorf("%s: watch: %v", key, changes)
			}
			for id := range uint32(2) {
				scanned := p.scan(&pb.ScanRequest{Shard: id, Limit: 2})
				viewed := p.scanView(&pb.ScanRequest{Shard: id, Limit: 2})
				if len(scanned) != i+1 || !slices.Equal(scanned, viewed) {
					t.Errorf("%s: shard %d has %q, and in a view %q", key, id, scanned, viewed)
				}
			}

			succeed(p.Delete(ctx, &pb.DeleteRequest{Key: key}))
			succeed(p.Set(ctx, &pb.SetRequest{Key: key, Value: []byte("text")}))
			_, err := p.Increment(ctx, &pb.IncrementRequest{Key: key})
			wantReason(t, err, pb.Reason_REASON_NOT_INTEGER)
			_, err = p.Get(ctx, &pb.GetRequest{Key: key, Level: pb.ReadLevel_READ_LEVEL_STALE, AtLeastVersion: 1 << 40})
			wantReason(t, err, pb.Reason_REASON_TOO_OLD)
			_, err = p.Scan(ctx, &pb.ScanRequest{Shard: 9})
			wantReason(t, err, pb.Reason_REASON_STALE_EPOCH)
			if _, end := p.watch(0, &pb.WatchCreate{ResumeToken: "no token"})(); end.GetField() != "resume_token" {
				t.Errorf("%s: bad token: %v", key, end)
			}

			_, routed := p.Get(ctx, &pb.GetRequest{Key: key, Header: &pb.Header{Epoch: uint64(p.node.Map().Epoch())}})
			forwarded := metadata.AppendToOutgoingContext(ctx, forward.MetadataKey, "1")
			_, second := p.Get(forwarded, &pb.GetRequest{Key: key})
			if routed != nil && detailOf(t, routed).GetLeaderNode() != "" && detailOf(t, second).GetLeaderNode() != "" {
				redirects++
			}
		}
		if redirects != 3 {
			t.Errorf("%d nodes redirect routed and forwarded calls, want 3", redirects)
		}
		if n := sample(t, withoutReplica(callers, 1).node.metrics, "ostraka_forward_requests_total"); n < 20 {
			t.Errorf("%v forwarded requests are counted", n)
		}
	})
}

// counterWatch checks that a watch delivers each value of each counter once, in order.
type counterWatch struct {
	token string
	last  map[string]int
	seen  int
}

func (w *counterWatch) follow(t *testing.T, next func() (*pb.WatchChanges, *pb.ErrorDetail), until int) {
	for w.seen < until {
		changes, end := next()
		if end != nil {
			t.Fatalf("after %d changes: %v", w.seen, end)
		}
		for _, c := range changes.GetChanges() {
			key := string(c.GetKey())
			if w.last[key]++; string(c.GetValue()) != strconv.Itoa(w.last[key]) {
				t.Fatalf("%s: got %s, want %d", key, c.GetValue(), w.last[key])
			}
		}
		w.token, w.seen = changes.GetToken(), w.seen+len(changes.GetChanges())
	}
}

func TestPlainCallersSeeNoErrorInReshardOrRestart(t *testing.T) {
	pause := 20 * time.Millisecond
	if testing.Short() {
		pause *= 10
	}
	withPlainCallers(t, 4, 1, 3, func(t *testing.T, c *virtualCluster, callers []*plainCaller) {
		leader := c.nodes[0].Map().Shards()[0].Preferred
		leads := func(p *plainCaller) bool { return p.node.NodeID() == leader }
		others := slices.DeleteFunc(slices.Clone(callers), leads)
		watcher := withoutReplica(callers, 1)
		var keys []string
		var ops []*pb.Op
		for i := range 12 {
			keys = append(keys, fmt.Sprintf("counter%02d", i))
			ops = append(ops, incrementOp([]byte(keys[i])))
		}
		start := succeed(watcher.Position(watcher.ctx, new(pb.PositionRequest))).GetToken()
		all := watcher.watch(0, new(pb.WatchCreate))
		one := watcher.watch(0, &pb.WatchCreate{Start: []byte(keys[0]), End: []byte(keys[0] + "\x00")})
		all()
		one()
		succeed(watcher.Batch(watcher.ctx, &pb.BatchRequest{Ops: ops}))
		firstPage := succeed(watcher.Scan(watcher.ctx, &pb.ScanRequest{Limit: 5}))

		var load sync.WaitGroup
		stop, rounds := make(chan struct{}), make([]int, len(others))
		for i, p := range others {
			load.Go(func() {
				for ; ; rounds[i]++ {
					select {
					case <-stop:
						return
					case <-time.After(pause):
					}
					var results []*pb.OpResult
					switch (i + rounds[i]) % 3 {
					case 0:
						results = succeed(p.Batch(p.ctx, &pb.BatchRequest{Ops: ops})).GetResults()
					case 1:
						results = p.pipeline(ops...)
					case 2:
						for _, op := range ops {
							succeed(p.Increment(p.ctx, op.GetIncrement()))
						}
					}
					if slices.ContainsFunc(results, func(r *pb.OpResult) bool { return r.GetIncrement() == nil }) {
						t.Errorf("through %s: %v", p.node.NodeID(), results)
					}
					if got := p.scan(&pb.ScanRequest{Limit: 7}); !slices.Equal(got, keys) {
						t.Errorf("through %s: scanned %q", p.node.NodeID(), got)
					}
				}
			})
		}
		watcher.reshard(4)
		if rest := others[0].scan(&pb.ScanRequest{Cursor: firstPage.GetCursor()}); !slices.Equal(rest, keys[5:]) {
			t.Errorf("a cursor from before the reshard gives %q", rest)
		}
		if got := watcher.scanView(&pb.ScanRequest{Limit: 5}); !slices.Equal(got, keys) {
			t.Errorf("a view has %q", got)
		}
		watcher.reshard(2)
		i := slices.IndexFunc(callers, leads)
		c.stops[i]()
		c.run(i)
		time.Sleep(500 * time.Millisecond) // virtual
		close(stop)
		load.Wait()

		each := 1 + rounds[0] + rounds[1] + rounds[2]
		got := succeed(watcher.Get(watcher.ctx, &pb.GetRequest{Key: []byte(keys[0])}))
		if string(got.GetValue()) != strconv.Itoa(each) {
			t.Errorf("a counter is %s after %d increments", got.GetValue(), each)
		}
		(&counterWatch{last: map[string]int{}}).follow(t, all, each*len(keys))
		(&counterWatch{last: map[string]int{}}).follow(t, one, each)
		// From before the first move, and again at another node every so often.
		resumed := &counterWatch{token: start, last: map[string]int{}}
		for part := 1; part <= 6; part++ {
			next := others[part%3].watch(0, &pb.WatchCreate{ResumeToken: resumed.token})
			resumed.follow(t, next, each*len(keys)*part/6)
		}
	})
}

func TestForwardedWriteWithoutReplyIsNotRepeated(t *testing.T) {
	withPlainCallers(t, 4, 1, 3, func(t *testing.T, c *virtualCluster, callers []*plainCaller) {
		p, request := withoutReplica(callers, 1), &pb.IncrementRequest{Key: []byte("k"), Delta: 1}
		entry, leader := string(p.node.NodeID()), string(p.node.Map().Shards()[0].Preferred)
		succeed(p.Increment(p.ctx, request))

		c.network.Change(leader, entry, func(l *simnet.Link) { l.Silent = true })
		time.AfterFunc(100*time.Millisecond, func() {
			c.network.ChangeBoth(leader, entry, func(l *simnet.Link) { l.Down = true })
			c.network.Heal()
		})
		_, err := p.Increment(p.ctx, request)
		if d := wantReason(t, err, pb.Reason_REASON_OUTCOME_UNKNOWN); d.GetOutcome() != pb.Outcome_OUTCOME_UNKNOWN {
			t.Errorf("a lost reply: %v", d)
		}

		c.network.ChangeBoth(leader, entry, func(l *simnet.Link) { l.Down = true })
		time.Sleep(time.Second) // virtual
		ctx, cancel := context.WithTimeout(p.ctx, time.Second)
		defer cancel()
		if _, err = p.Increment(ctx, request); detailOf(t, err).GetOutcome() != pb.Outcome_OUTCOME_NOT_DONE {
			t.Errorf("without a connection: %v", err)
		}
		c.network.Heal()
		if got := succeed(p.Increment(p.ctx, request)).GetValue(); got != 3 {
			t.Errorf("the counter is %d, want 3", got)
		}
	})
}

// The leader falls silent without closing a connection. Later the caller's own node does.
func TestForwardingLeavesASilentLeader(t *testing.T) {
	withPlainCallers(t, 4, 1, 3, func(t *testing.T, c *virtualCluster, callers []*plainCaller) {
		isolate := func(node shard.NodeID) {
			for _, other := range c.specs {
				c.network.ChangeBoth(string(node), other.GetId(), func(l *simnet.Link) { l.Silent = true })
			}
		}
		defer c.network.Heal()
		p, increment := withoutReplica(callers, 1), &pb.IncrementRequest{Key: []byte("k"), Delta: 1}
		next, counters := p.watch(0, new(pb.WatchCreate)), &counterWatch{last: map[string]int{}}
		next()
		succeed(p.Increment(p.ctx, increment))
		isolate(p.node.Map().Shards()[0].Preferred)
		began := time.Now()
		succeed(p.Get(p.ctx, &pb.GetRequest{Key: increment.GetKey()}))
		succeed(p.Increment(p.ctx, increment))
		counters.follow(t, next, 2)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("a read, a write and its change took %v", took)
		}

		isolate(p.node.NodeID())
		_, end := next()
		for end == nil {
			_, end = next()
		}
		if end.GetReason() != pb.Reason_REASON_NO_LEADER {
			t.Errorf("the watch of a node that is cut off ends with %v", end)
		}
	})
}

func TestClusterWatchReportsLostChanges(t *testing.T) {
	withPlainCallers(t, 1, 2, 1, func(t *testing.T, c *virtualCluster, callers []*plainCaller) {
		c.stops[0]()
		c.configs[0].WatchHistoryBytes = 1 << 20
		c.run(0)
		p := callers[0]
		c.set(p.ctx, "k")
		time.Sleep(time.Second) // virtual: the caller reconnects
		token := succeed(p.Position(p.ctx, new(pb.PositionRequest))).GetToken()
		for range 20 {
			succeed(p.Set(p.ctx, &pb.SetRequest{Key: []byte("k"), Value: make([]byte, 100<<10)}))
		}
		next := p.watch(0, &pb.WatchCreate{ResumeToken: token})
		changes, end := next()
		for end == nil && len(changes.GetChanges()) == 0 {
			changes, end = next()
		}
		if end.GetReason() != pb.Reason_REASON_COMPACTED {
			t.Errorf("got %d changes, and the end %v", len(changes.GetChanges()), end)
		}
	})
}

func TestForwardedSessionIsNotAppliedTwiceOverAMove(t *testing.T) {
	withPlainCallers(t, 4, 1, 3, func(t *testing.T, _ *virtualCluster, callers []*plainCaller) {
		p := withoutReplica(callers, 1)
		var requests []*pb.IncrementRequest
		for i := range 8 {
			r := &pb.IncrementRequest{Key: fmt.Append(nil, "key", i), Delta: 1,
				Header: &pb.Header{ClientId: fmt.Appendf(nil, "%016d", i), Request: 1, OpenSession: true}}
			_, err := p.Increment(p.ctx, r)
			opened := wantReason(t, err, pb.Reason_REASON_SESSION_UNKNOWN)
			r.Header.SessionBorn, r.Header.OpenSession = opened.GetShardTimeMs(), false
			succeed(p.Increment(p.ctx, r))
			requests = append(requests, r)
		}
		p.reshard(3)
		moved := 0
		for _, r := range requests {
			r.Header.Attempt = 2
			got, err := p.Increment(p.ctx, r)
			if err != nil && detailOf(t, err).GetOutcome() == pb.Outcome_OUTCOME_UNKNOWN {
				moved++
			} else if got.GetValue() != 1 {
				t.Errorf("%s: %v, %v", r.GetKey(), got, err)
			}
			r.Header.Shard = 1
			if got, err := p.Increment(p.ctx, r); got.GetValue() != 1 {
				t.Errorf("%s at the session's shard: %v, %v", r.GetKey(), got, err)
			}
		}
		if moved == 0 {
			t.Error("no key has moved")
		}
	})
}

func TestSilentPeerDoesNotStallAPipeline(t *testing.T) {
	withPlainCallers(t, 3, 3, 1, func(t *testing.T, c *virtualCluster, callers []*plainCaller) {
		m, p := c.nodes[0].Map(), callers[0]
		remote := slices.DeleteFunc(slices.Clone(m.Shards()), func(s shard.Shard) bool { return s.Preferred == "n1" })
		stalled, healthy := incrementOp(keyIn(m, remote[0].ID)), incrementOp(keyIn(m, remote[1].ID))
		c.network.ChangeBoth("n1", string(remote[0].Preferred), func(l *simnet.Link) { l.Silent = true })
		defer c.network.Heal()

		const messages, each = 18, 1000 // more than a stream may have open
		stream, began := succeed(p.Pipeline(p.ctx)), time.Now()
		go func() {
			for i := range messages {
				request := new(pb.PipelineRequest)
				for j := range each {
					request.Calls = append(request.Calls, &pb.PipelineCall{Number: uint64(1 + i*each + j), Op: stalled})
				}
				succeed(0, stream.Send(request))
			}
			succeed(0, stream.Send(&pb.PipelineRequest{Calls: []*pb.PipelineCall{{Op: healthy}}}))
		}()
		refused, served := 0, false
		for !served {
			for _, answer := range succeed(stream.Recv()).GetAnswers() {
				served = served || answer.GetResult().GetIncrement() != nil
				if answer.GetResult().GetError().GetReason() == pb.Reason_REASON_OVERLOADED {
					refused++
				}
			}
		}
		if took := time.Since(began); took > time.Second || refused == 0 {
			t.Errorf("the other shard's call took %v, and %d calls were refused", took, refused)
		}
	})
}

// The values are more than a Batch's response, or a pipeline's outbox, can hold.
func TestLargeValuesAreForwarded(t *testing.T) {
	if testing.Short() {
		t.Skip("copies much memory")
	}
	withPlainCallers(t, 2, 1, 1, func(t *testing.T, _ *virtualCluster, callers []*plainCaller) {
		p, value := withoutReplica(callers, 1), make([]byte, 1<<20)
		succeed(p.Set(p.ctx, &pb.SetRequest{Key: []byte("k"), Value: value}))
		gets := slices.Repeat([]*pb.Op{{Op: &pb.Op_Get{Get: &pb.GetRequest{Key: []byte("k")}}}}, 40)
		for i, result := range p.pipeline(gets...) {
			if len(result.GetGet().GetValue()) != len(value) {
				t.Fatalf("pipelined read %d: %v", i, result.GetError())
			}
		}
		results := succeed(p.Batch(p.ctx, &pb.BatchRequest{Ops: gets}, grpc.MaxCallRecvMsgSize(32<<20))).GetResults()
		if results[0].GetGet() == nil || results[39].GetError().GetReason() != pb.Reason_REASON_OVERLOADED {
			t.Errorf("a batch begins with %v and ends with %v", results[0].GetError(), results[39].GetError())
		}
	})
}

func TestClusterWatchKeepsToItsCredit(t *testing.T) {
	withPlainCallers(t, 1, 2, 1, func(t *testing.T, _ *virtualCluster, callers []*plainCaller) {
		p := callers[0]
		stream := succeed(p.Watch(p.ctx))
		// changesUntilHeartbeat sends a request, and counts the changes that follow.
		changesUntilHeartbeat := func(request *pb.WatchRequest) (n int) {
			succeed(0, stream.Send(request))
			for r := succeed(stream.Recv()); r.GetProgress() == nil; r = succeed(stream.Recv()) {
				for _, changes := range r.GetChanges() {
					n += len(changes.GetChanges())
				}
			}
			return n
		}
		changesUntilHeartbeat(&pb.WatchRequest{Create: []*pb.WatchCreate{{Watch: 7, Credit: 1}}})
		for range 3 {
			succeed(p.Set(p.ctx, &pb.SetRequest{Key: []byte("k")}))
		}
		first := changesUntilHeartbeat(new(pb.WatchRequest))
		rest := changesUntilHeartbeat(&pb.WatchRequest{Credit: []*pb.WatchCredit{{Watch: 7, Bytes: 1000}}})
		changesUntilHeartbeat(&pb.WatchRequest{Cancel: []uint64{7}})
		if streams := sample(t, p.node.metrics, "ostraka_forward_streams"); first != 1 || rest != 2 || streams != 0 {
			t.Errorf("%d changes, %d with more credit, and %v streams after the cancel", first, rest, streams)
		}
	})
}
