package kvgrpc

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/exec/exectest"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A stream may break while it has as many calls as it takes, and none of them is answered: a shard may be without a majority.
func TestAFullPipelineThatBreaksEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := exectest.NewNode(t)
		kv := newService(node.Config())
		replicas, held := node.Replicas, make(chan struct{})
		defer close(held)
		for _, r := range replicas {
			r.Held = held
		}
		ctx, breaks := context.WithCancel(t.Context())
		s := &heldStream{ctx: ctx, asked: make(chan []byte)}
		ended := make(chan error, 1)
		go func() { ended <- kv.Pipeline(s) }()
		op, err := pb.AppendOp(nil, setOp("a", nil))
		if err != nil {
			t.Fatal(err)
		}
		var full []byte
		for i := range uint64(pipelineCallsMax) {
			full = pb.AppendCall(full, i+1, time.Hour.Microseconds(), op)
		}
		s.asked <- full
		s.asked <- pb.AppendCall(nil, pipelineCallsMax+1, time.Hour.Microseconds(), op)
		synctest.Wait()
		breaks()
		if err := <-ended; !errors.Is(err, context.Canceled) { // or never
			t.Errorf("it ended with %v", err)
		}
	})
}

// Two shards stand still, and hold as much as a stream takes. The others' calls go on, and those two get no more.
func TestStandingShardsHoldNoOtherUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := exectest.NewNode(t)
		kv := newService(node.Config())
		replicas, held := node.Replicas, make(chan struct{})
		standing := []string{"a", "b"}
		for _, key := range standing {
			replicas.Of(node.Routes, key).Held = held
		}
		s := &heldStream{ctx: t.Context(), asked: make(chan []byte), answers: make(chan []byte)}
		ended := make(chan error, 1)
		go func() { ended <- kv.Pipeline(s) }()
		const patience, rounds = time.Hour, 3 * pipelineBytesMax >> 20
		go func() {
			for range rounds {
				for _, key := range standing {
					s.ask(t, setOp(key, make([]byte, 1<<20)), patience)
				}
			}
			s.ask(t, getOp(pb.ReadLevel_READ_LEVEL_LINEARIZABLE, "c"), patience)
			close(s.asked)
		}()
		done, refused, read := 0, 0, false
		release := time.AfterFunc(10*time.Second, func() { // virtual
			t.Error("the read of a shard that is well is not answered")
			close(held)
		})
		for running := true; running; {
			select {
			case message := <-s.answers:
				s.take(t, message, func(_ uint64, r *pb.OpResult) {
					switch {
					case r.GetGet() != nil:
						read = true
						if release.Stop() {
							close(held)
						}
					case r.GetError().GetReason() == pb.Reason_REASON_OVERLOADED:
						refused++
					case r.GetSet().GetDone():
						done++
					}
				})
			case err := <-ended:
				if err != nil {
					t.Error(err)
				}
				running = false
			}
		}
		if !read || done+refused != 2*rounds || done > pipelineBytesMax>>20+1 {
			t.Errorf("of %d writes %d were taken, %d refused", 2*rounds, done, refused)
		}
	})
}

// One entry of the log may bring back more previous values than a message can carry.
func TestPreviousValuesTravelApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPipeline(t.Context(), newService(exectest.NewNode(t).Config()))
		p.shares[1] = new(share)
		var writes []*raftfsm.Write
		for i := range 10 {
			writes = append(writes, &raftfsm.Write{Number: uint64(i), Op: store.Op{Kind: store.OpSet, Key: []byte("k"), ReturnPrevious: true},
				Result: store.Result{Status: store.StatusOK, Existed: true, HasPrevious: true, Previous: make([]byte, 8<<20)}})
		}
		p.WritesDone(1, writes, true)
		answered := 0
		for {
			message, _ := p.nextMessage()
			if message == nil {
				break
			}
			wire, err := pb.Codec{}.Marshal(message)
			if err != nil {
				t.Fatal(err)
			}
			if wire.Len() > 9<<20 {
				t.Errorf("a message of %d bytes", wire.Len())
			}
			(&heldStream{}).take(t, wire.Materialize(), func(uint64, *pb.OpResult) { answered++ })
			wire.Free()
		}
		if answered != len(writes) {
			t.Errorf("%d answers", answered)
		}
	})
}

// busyStream always has another answer to send.
type busyStream struct {
	grpc.ServerStream
	p        *pipeline
	messages int
}

var errDrainingTold = errors.New("it was told")

func (s *busyStream) SendMsg(m any) error {
	buffers, err := pb.Codec{}.Marshal(m)
	if err != nil {
		return err
	}
	defer buffers.Free()
	answers := pb.ReadAnswers(buffers.Materialize())
	for more := true; more && err == nil; {
		_, _, more, err = answers.Next()
	}
	if s.messages == 0 {
		s.p.service.Drain()
	}
	if s.messages++; answers.Draining || s.messages == 1000 {
		return errDrainingTold
	}
	s.p.refuse(1, new(pb.Op), time.Now(), reqerr.ErrStarting)
	return err
}

// A client that never runs out of answers hears as well that the node is about to stop.
func TestABusyPipelineDrains(t *testing.T) {
	p := newPipeline(t.Context(), newService(exectest.NewNode(t).Config()))
	p.refuse(1, new(pb.Op), time.Now(), reqerr.ErrStarting)
	s := &busyStream{p: p}
	if err := p.send(s); !errors.Is(err, errDrainingTold) || s.messages == 1000 {
		t.Errorf("after %d messages: %v", s.messages, err)
	}
}

// instantReplica completes writes at once, without applying them, so that it allocates nothing itself.
type instantReplica struct{ *exectest.Replica }

func (instantReplica) Submit(writes []*raftfsm.Write) (int, error) {
	for _, w := range writes {
		w.Result.Status = store.StatusOK
	}
	writes[0].To.Written(writes)
	return len(writes), nil
}

// Gets and Sets allocate for each message, never for each operation.
func TestPipelineDoesNotAllocatePerOperation(t *testing.T) {
	const calls = 512
	node := exectest.NewNode(t)
	cfg := node.Config()
	cfg.Replica = func(id shard.ID) (exec.Replica, bool) { return instantReplica{node.Replicas[id]}, true }
	p := newPipeline(t.Context(), newService(cfg))
	program := func(command, key string) []byte {
		return (&redis.Program{Commands: resp.AppendCommand(nil, []byte(command), []byte(key))}).Append(nil)
	}
	for name, op := range map[string]func(key string) *pb.Op{
		"Get": func(key string) *pb.Op { return getOp(pb.ReadLevel_READ_LEVEL_STALE, key) },
		"Set": func(key string) *pb.Op { return setOp(key, []byte("v")) },
		"Run": func(key string) *pb.Op {
			return &pb.Op{Op: &pb.Op_Run{Run: &pb.RunRequest{Key: []byte(key), Program: program("incr", key)}}}
		},
		"Query": func(key string) *pb.Op {
			return &pb.Op{Op: &pb.Op_Query{Query: &pb.QueryRequest{Key: []byte(key), Program: program("get", key),
				Level: pb.ReadLevel_READ_LEVEL_STALE}}}
		},
	} {
		var frame []byte
		for i := range uint64(calls) {
			encoded, err := pb.AppendOp(nil, op(fmt.Sprint("{tag}", i)))
			if err != nil {
				t.Fatal(err)
			}
			frame = pb.AppendCall(frame, i, time.Hour.Microseconds(), encoded)
		}
		allocations := testing.AllocsPerRun(20, func() {
			if err := p.handle(frame); err != nil {
				t.Fatal(err)
			}
			if p.nextMessage(); p.open != 0 {
				t.Fatalf("%d calls are not answered", p.open)
			}
		})
		// Under the race detector, sync.Pool drops a quarter of the writes.
		if t.Logf("%s: %v", name, allocations); allocations > calls/2 {
			t.Errorf("%s: %v allocations for %d operations", name, allocations, calls)
		}
	}
}
