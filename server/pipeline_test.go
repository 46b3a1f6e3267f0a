package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/pprof"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

type testPipeline struct {
	grpc.BidiStreamingClient[ostrakapb.PipelineRequest, ostrakapb.PipelineResponse]
	t        *testing.T
	draining bool
}

func openPipeline(t *testing.T, f *fakeServer) *testPipeline {
	t.Helper()
	stream, err := f.kv.Pipeline(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return &testPipeline{BidiStreamingClient: stream, t: t}
}

// send numbers the operations from a number on.
func (p *testPipeline) send(from uint64, h *ostrakapb.Header, ops ...*ostrakapb.Op) {
	p.t.Helper()
	r := &ostrakapb.PipelineRequest{Header: h}
	for i, op := range ops {
		r.Calls = append(r.Calls, &ostrakapb.PipelineCall{Number: from + uint64(i), Op: op})
	}
	if err := p.Send(r); err != nil {
		p.t.Fatal(err)
	}
}

// answers waits for n answers; each number may come once.
func (p *testPipeline) answers(n int) map[uint64]*ostrakapb.OpResult {
	p.t.Helper()
	got := make(map[uint64]*ostrakapb.OpResult)
	for len(got) < n {
		r, err := p.Recv()
		if err != nil {
			p.t.Fatalf("after %d of %d answers: %v", len(got), n, err)
		}
		p.draining = p.draining || r.GetDraining()
		for _, a := range r.GetAnswers() {
			if got[a.GetNumber()] != nil {
				p.t.Fatalf("call %d was answered twice", a.GetNumber())
			}
			got[a.GetNumber()] = a.GetResult()
		}
	}
	return got
}

func TestPipeline(t *testing.T) {
	f := serve(t, newFakeNode(t))
	p := openPipeline(t, f)
	keys := keysOfAllShards(t, f.node.m, 300)
	value := func(i int) []byte { return fmt.Appendf(nil, "v%d", i) }
	id := bytes.Repeat([]byte{9}, 16)
	p.send(1, &ostrakapb.Header{ClientId: id, LowestUnanswered: 4}, setOps(value, keys...)...)
	for number, r := range p.answers(len(keys)) {
		if !r.GetSet().GetDone() {
			t.Fatalf("set %d: %v", number, r)
		}
	}
	for _, r := range f.replicas {
		for _, s := range r.sessions {
			if s.ClientID != [16]byte(id) || s.Lowest != 4 || s.Attempt != 2 {
				t.Fatalf("session %v", s)
			}
		}
	}
	p.send(1000, nil, getOps(0, keys...)...)
	for number, r := range p.answers(len(keys)) {
		if !bytes.Equal(r.GetGet().GetValue(), value(int(number-1000))) {
			t.Fatalf("get %d: %v", number, r)
		}
	}
	for id, r := range f.replicas {
		if r.reads != 1 {
			t.Errorf("shard %d was opened %d times for one message of reads", id, r.reads)
		}
	}
	// What a batch doesn't offer.
	p.send(5000, nil, &ostrakapb.Op{Op: &ostrakapb.Op_Set{Set: &ostrakapb.SetRequest{Key: []byte(keys[0]), Value: []byte("w"), ReturnPrevious: true}}})
	if got := p.answers(1)[5000].GetSet(); !bytes.Equal(got.GetPrevious().GetValue(), value(0)) {
		t.Errorf("previous: %v", got)
	}
	if err := p.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Recv(); !errors.Is(err, io.EOF) {
		t.Errorf("after all: %v", err)
	}
}

// Each call is refused by itself.
func TestPipelineErrors(t *testing.T) {
	f := serve(t, newFakeNode(t))
	p := openPipeline(t, f)
	set := func(r *ostrakapb.SetRequest) *ostrakapb.Op { return &ostrakapb.Op{Op: &ostrakapb.Op_Set{Set: r}} }
	p.send(1, nil,
		set(&ostrakapb.SetRequest{}),
		&ostrakapb.Op{},
		set(&ostrakapb.SetRequest{Key: []byte("k"), TtlMs: -1}),
		getOps(99, "k")[0],
		set(&ostrakapb.SetRequest{Key: []byte("k"), Value: []byte("v")}),
		set(&ostrakapb.SetRequest{Key: []byte("k"), Value: make([]byte, f.node.limits.ValueBytesMax+1)}),
	)
	got := p.answers(6)
	for number, want := range map[uint64]ostrakapb.Reason{1: ostrakapb.Reason_REASON_INVALID, 2: ostrakapb.Reason_REASON_INVALID,
		3: ostrakapb.Reason_REASON_INVALID, 4: ostrakapb.Reason_REASON_UNSUPPORTED, 6: ostrakapb.Reason_REASON_LIMIT} {
		if d := got[number].GetError(); d.GetReason() != want {
			t.Errorf("call %d: %v, want %v", number, got[number], want)
		}
	}
	if !got[5].GetSet().GetDone() {
		t.Errorf("the good one: %v", got[5])
	}
}

// A panic of the receiver ends the stream, and what the stream has begun.
func TestPipelineEndsWithAPanic(t *testing.T) {
	f := serve(t, newFakeNode(t))
	p := openPipeline(t, f)
	p.send(1, nil, getOps(ostrakapb.ReadLevel_READ_LEVEL_LINEARIZABLE, "a")...)
	p.answers(1) // its reader waits for more
	for _, r := range f.replicas {
		r.submitPanics = true
	}
	p.send(2, nil, setOps(func(int) []byte { return nil }, "a")...)
	if r, err := p.Recv(); status.Code(err) != codes.Internal {
		t.Errorf("%v, %v", r, err)
	}
	var running bytes.Buffer
	if err := pprof.Lookup("goroutine").WriteTo(&running, 1); err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(running.Bytes(), []byte("answerGroups")) {
		t.Error("a reader is left")
	}
}

// A stream may break while it has as many calls as it takes, and none of them is answered: a shard may be without a majority.
func TestAFullPipelineThatBreaksEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newFakeNode(t)
		kv := newKVService(node)
		replicas, held := newFakeReplicas(node.m), make(chan struct{})
		defer close(held)
		for _, r := range replicas {
			r.held = held
		}
		kv.replicas = replicas
		ctx, breaks := context.WithCancel(t.Context())
		s := &heldStream{ctx: ctx, asked: make(chan []byte)}
		ended := make(chan error, 1)
		go func() { ended <- kv.Pipeline(s) }()
		op, err := ostrakapb.AppendOp(nil, setOps(func(int) []byte { return nil }, "a")[0])
		if err != nil {
			t.Fatal(err)
		}
		var full []byte
		for i := range uint64(pipelineCallsMax) {
			full = ostrakapb.AppendCall(full, i+1, time.Hour.Microseconds(), op)
		}
		s.asked <- full
		s.asked <- ostrakapb.AppendCall(nil, pipelineCallsMax+1, time.Hour.Microseconds(), op)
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
		node := newFakeNode(t)
		kv := newKVService(node)
		replicas, held := newFakeReplicas(node.m), make(chan struct{})
		kv.replicas = replicas
		standing := []string{"a", "b"}
		for _, key := range standing {
			replicas.of(node.m, key).held = held
		}
		s := &heldStream{ctx: t.Context(), asked: make(chan []byte), answers: make(chan []byte)}
		ended := make(chan error, 1)
		go func() { ended <- kv.Pipeline(s) }()
		const patience, rounds = time.Hour, 3 * pipelineBytesMax >> 20
		go func() {
			for range rounds {
				for _, key := range standing {
					s.ask(t, setOps(func(int) []byte { return make([]byte, 1<<20) }, key)[0], patience)
				}
			}
			s.ask(t, getOps(ostrakapb.ReadLevel_READ_LEVEL_LINEARIZABLE, "c")[0], patience)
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
				s.take(t, message, func(_ uint64, r *ostrakapb.OpResult) {
					switch {
					case r.GetGet() != nil:
						read = true
						if release.Stop() {
							close(held)
						}
					case r.GetError().GetReason() == ostrakapb.Reason_REASON_OVERLOADED:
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
		p := &pipeline{kv: newKVService(newFakeNode(t)), wake: make(chan struct{}, 1), held: map[shard.ID]*heldRoom{1: new(heldRoom)}}
		p.changed = sync.NewCond(&p.mu)
		var writes []*raftfsm.Write
		for i := range 10 {
			writes = append(writes, &raftfsm.Write{Number: uint64(i), Op: store.Op{Kind: store.OpSet, Key: []byte("k"), ReturnPrevious: true},
				Result: store.Result{Status: store.StatusOK, Existed: true, HasPrevious: true, Previous: make([]byte, 8<<20)}})
		}
		p.wrote(1, writes, true)
		answered := 0
		for {
			message, _ := p.next()
			if message == nil {
				break
			}
			wire, err := ostrakapb.Codec{}.Marshal(message)
			if err != nil {
				t.Fatal(err)
			}
			if wire.Len() > 9<<20 {
				t.Errorf("a message of %d bytes", wire.Len())
			}
			(&heldStream{}).take(t, wire.Materialize(), func(uint64, *ostrakapb.OpResult) { answered++ })
			wire.Free()
		}
		if answered != len(writes) {
			t.Errorf("%d answers", answered)
		}
	})
}

// A node that is about to stop says so, and answers what still comes until the client closes its side.
func TestPipelineDrains(t *testing.T) {
	f := serve(t, newFakeNode(t))
	p := openPipeline(t, f)
	p.send(1, nil, setOps(func(int) []byte { return nil }, "a")...)
	p.answers(1)
	close(f.stopping)
	for !p.draining {
		r, err := p.Recv()
		if err != nil {
			t.Fatal(err)
		}
		p.draining = r.GetDraining()
	}
	p.send(2, nil, setOps(func(int) []byte { return nil }, "b")...)
	if got := p.answers(1)[2]; !got.GetSet().GetDone() {
		t.Errorf("a call that was on its way: %v", got)
	}
	if err := p.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Recv(); !errors.Is(err, io.EOF) {
		t.Errorf("after all: %v", err)
	}
	f.grpc.GracefulStop() // hangs if the stream's handler is still there
}

// busyStream always has another answer to send.
type busyStream struct {
	grpc.ServerStream
	p        *pipeline
	messages int
	stopping chan struct{}
}

var errDrainingTold = errors.New("it was told")

func (s *busyStream) SendMsg(m any) error {
	buffers, err := ostrakapb.Codec{}.Marshal(m)
	if err != nil {
		return err
	}
	defer buffers.Free()
	answers := ostrakapb.ReadAnswers(buffers.Materialize())
	for more := true; more && err == nil; {
		_, _, more, err = answers.Next()
	}
	if s.messages == 0 {
		close(s.stopping)
	}
	if s.messages++; answers.Draining || s.messages == 1000 {
		return errDrainingTold
	}
	s.p.refuse(1, new(ostrakapb.Op), reqerr.ErrStarting)
	return err
}

// A client that never runs out of answers hears as well that the node is about to stop.
func TestABusyPipelineDrains(t *testing.T) {
	p := &pipeline{kv: newKVService(newFakeNode(t)), ctx: t.Context(), calls: new(calls), wake: make(chan struct{}, 1)}
	p.changed = sync.NewCond(&p.mu)
	p.refuse(1, new(ostrakapb.Op), reqerr.ErrStarting)
	s := &busyStream{p: p, stopping: make(chan struct{})}
	if err := p.send(s, s.stopping); !errors.Is(err, errDrainingTold) || s.messages == 1000 {
		t.Errorf("after %d messages: %v", s.messages, err)
	}
}
