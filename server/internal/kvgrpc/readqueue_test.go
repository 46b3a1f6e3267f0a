package kvgrpc

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/exec/exectest"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// heldStream is a Pipeline whose client takes an answer when the test does.
type heldStream struct {
	grpc.BidiStreamingServer[pb.PipelineRequest, pb.PipelineResponse]
	ctx     context.Context
	asked   chan []byte // closed: the client has closed its side
	answers chan []byte
	number  uint64
}

func (s *heldStream) Context() context.Context { return s.ctx }

func (s *heldStream) RecvMsg(m any) error {
	message, more := <-s.asked
	if !more {
		return io.EOF
	}
	m.(*pb.PipelineFrame).Bytes = message
	return nil
}

func (s *heldStream) SendMsg(m any) error {
	buffers, err := pb.Codec{}.Marshal(m)
	if err != nil {
		return err
	}
	defer buffers.Free()
	s.answers <- buffers.Materialize()
	return nil
}

// ask sends one operation in a message of its own, and returns its number.
func (s *heldStream) ask(t *testing.T, op *pb.Op, patience time.Duration) uint64 {
	encoded, err := pb.AppendOp(nil, op)
	if err != nil {
		t.Fatal(err)
	}
	s.number++
	s.asked <- pb.AppendCall(nil, s.number, patience.Microseconds(), encoded)
	return s.number
}

// take reads the answers of a message.
func (s *heldStream) take(t *testing.T, message []byte, answered func(number uint64, r *pb.OpResult)) {
	for answers := pb.ReadAnswers(message); ; {
		number, body, more, err := answers.Next()
		if err != nil {
			t.Fatal(err)
		}
		if !more {
			return
		}
		r, err := pb.ReadResult(body)
		if err != nil {
			t.Fatal(err)
		}
		answered(number, r)
	}
}

// valueReplicas hold the same value under every key.
type valueReplicas struct {
	exectest.Replicas
	value []byte
	gets  atomic.Int64
	// stuck, unless it is nil, is what the first Get waits for.
	stuck chan struct{}
}

type valueReplica struct {
	*exectest.Replica
	all *valueReplicas
}

func (all *valueReplicas) find(id shard.ID) (exec.Replica, bool) {
	return valueReplica{all.Replicas[id], all}, true
}

func (r valueReplica) Open(ctx context.Context, d raftfsm.Demand) (exec.Reader, error) {
	from, err := r.Replica.Open(ctx, d)
	return &valueReader{Reader: from, all: r.all, atOnce: d.AtOnce}, err
}

type valueReader struct {
	exec.Reader
	all    *valueReplicas
	waits  func()
	atOnce bool
}

func (r *valueReader) OnWait(f func()) { r.waits = f }

func (r *valueReader) Get(_, dst []byte) ([]byte, store.Meta, bool, error) {
	if r.atOnce && r.all.stuck != nil {
		return dst, store.Meta{}, false, raftfsm.ErrWouldWait
	}
	if r.all.gets.Add(1) == 1 && r.all.stuck != nil {
		r.waits()
		<-r.all.stuck
	}
	return append(dst, r.all.value...), store.Meta{Version: 1, ValueBytes: len(r.all.value)}, true, nil
}

// streamTest runs a stream to a node whose values are that large. It ends when the test does and all is answered.
func streamTest(t *testing.T, valueBytes int, test func(t *testing.T, s *heldStream, all *valueReplicas)) {
	synctest.Test(t, func(t *testing.T) {
		node := exectest.NewNode(t)
		all := &valueReplicas{Replicas: node.Replicas, value: make([]byte, valueBytes)}
		cfg := node.Config()
		cfg.Replica = all.find
		kv := newService(cfg)
		s := &heldStream{ctx: t.Context(), asked: make(chan []byte), answers: make(chan []byte)}
		ended := make(chan error, 1)
		go func() { ended <- kv.Pipeline(s) }()
		test(t, s, all)
		close(s.asked)
		for {
			select {
			case <-s.answers:
			case err := <-ended:
				if err != nil {
					t.Error(err)
				}
				return
			}
		}
	})
}

func readOf(i int) *pb.Op {
	return &pb.Op{Op: &pb.Op_Get{Get: &pb.GetRequest{Key: fmt.Appendf(nil, "key-%04d", i)}}}
}

// TestLargeValuesWaitInTheStore: a client asks for hundreds of large values, each in a message of its own, and takes none. Few of them are in memory
// beside the store's. The answer to a write comes before them, and in the end all come.
func TestLargeValuesWaitInTheStore(t *testing.T) {
	const reads = 300
	streamTest(t, 1<<20, func(t *testing.T, s *heldStream, all *valueReplicas) {
		for i := range reads {
			s.ask(t, readOf(i), time.Hour)
		}
		synctest.Wait()
		if n := all.gets.Load(); n < 1 || n > 2+turnsMax {
			t.Errorf("%d values were read", n)
		}
		write := s.ask(t, setOp("k", nil), time.Hour)
		synctest.Wait()
		answered := make(map[uint64]bool)
		for message := 1; len(answered) < reads+1; message++ {
			s.take(t, <-s.answers, func(number uint64, r *pb.OpResult) {
				if r.GetError() != nil || answered[number] {
					t.Errorf("call %d: %v, before: %v", number, r.GetError(), answered[number])
				}
				answered[number] = true
			})
			if message == 2 && !answered[write] {
				t.Error("a write waits for large values")
			}
			synctest.Wait()
		}
	})
}

// Calls come in messages with megabytes that are refused, and wait: reads since the client takes no answers, writes since their shard stands still.
func TestCallsThatWaitHoldNoMessages(t *testing.T) {
	const messages, junkBytes = 40, 4 << 20
	for name, call := range map[string]func(i int) *pb.Op{
		"reads":  readOf,
		"writes": func(i int) *pb.Op { return setOp(fmt.Sprint(i), []byte("v")) },
	} {
		t.Run(name, func(t *testing.T) {
			streamTest(t, 1<<20, func(t *testing.T, s *heldStream, all *valueReplicas) {
				before, held := heapBytes(), make(chan struct{})
				defer close(held)
				for _, r := range all.Replicas {
					r.Held = held
				}
				junk, err := pb.AppendOp(nil, &pb.Op{Op: &pb.Op_Set{Set: &pb.SetRequest{Key: []byte("k"), Value: make([]byte, junkBytes), TtlMs: -1}}})
				if err != nil {
					t.Fatal(err)
				}
				for i := range messages {
					op, err := pb.AppendOp(nil, call(i))
					if err != nil {
						t.Fatal(err)
					}
					message := pb.AppendCall(nil, uint64(2*i+1), time.Hour.Microseconds(), op)
					s.asked <- pb.AppendCall(message, uint64(2*i+2), time.Hour.Microseconds(), junk)
				}
				synctest.Wait()
				if grown, most := heapBytes()-before, messages*junkBytes/4; grown > most {
					t.Errorf("%d bytes are held, want %d at most", grown, most)
				}
			})
		})
	}
}

// TestPreviousValuesDoNotPileUp where a client asks for them with many small writes, and takes no answers.
func TestPreviousValuesDoNotPileUp(t *testing.T) {
	const writes, valueBytes = 200, 1 << 20
	streamTest(t, 0, func(t *testing.T, s *heldStream, all *valueReplicas) {
		s.ask(t, setOp("k", make([]byte, valueBytes)), time.Hour)
		<-s.answers
		refused := &pb.Op{Op: &pb.Op_Set{Set: &pb.SetRequest{Key: []byte("k"), ReturnPrevious: true,
			Condition: &pb.Condition{Condition: &pb.Condition_IfAbsent{IfAbsent: true}}}}}
		asked := make(chan struct{})
		go func() {
			defer close(asked)
			for range writes {
				s.ask(t, refused, time.Hour)
			}
		}()
		synctest.Wait()
		submits := 0
		for _, r := range all.Replicas {
			submits += r.Submits
		}
		if most := 100; submits > most { // those that wait to be sent, and those that were taken before it showed how large they are
			t.Errorf("%d values of %d bytes are in memory, want %d at most", submits, valueBytes, most)
		}
		for {
			select {
			case <-s.answers:
			case <-asked:
				return
			}
		}
	})
}

// TestLargeAnswersAreNotPassedForEver: there are new small answers for each message, and a large one is in the second all the same.
func TestLargeAnswersAreNotPassedForEver(t *testing.T) {
	var o outbox
	put := func(bytes, count int) {
		buf := make([]byte, bytes)
		o.put(&buf, count)
	}
	const large = 100
	put(answerMessageBytes, large)
	for i, want := range []int{1, large, 2} {
		put(100, 1)
		if _, count := o.take(); count != want {
			t.Errorf("message %d: %d answers, want %d", i+1, count, want)
		}
	}
}

// TestReadsPassOneThatWaits: a read that has to wait for the log holds up no others.
func TestReadsPassOneThatWaits(t *testing.T) {
	streamTest(t, 100<<10, func(t *testing.T, s *heldStream, all *valueReplicas) {
		all.stuck = make(chan struct{})
		for i := range 50 {
			s.ask(t, readOf(i), time.Hour)
			synctest.Wait()
		}
		for answered := 0; answered < 49; {
			select {
			case message := <-s.answers:
				s.take(t, message, func(uint64, *pb.OpResult) { answered++ })
			case <-time.After(time.Minute):
				t.Fatalf("%d were answered", answered)
			}
		}
		close(all.stuck)
	})
}

// A lone read by lease is answered once, whether or not it has to wait, and while it does the stream is read on.
func TestALoneReadByLease(t *testing.T) {
	streamTest(t, 10, func(t *testing.T, s *heldStream, all *valueReplicas) {
		read := readOf(1)
		read.GetGet().Level = pb.ReadLevel_READ_LEVEL_LEASE
		next := func(want uint64) {
			t.Helper()
			s.take(t, <-s.answers, func(number uint64, r *pb.OpResult) {
				if number != want || len(r.GetGet().GetValue()) != 10 {
					t.Errorf("call %d is answered, want %d: %v", number, want, r)
				}
			})
			synctest.Wait()
		}
		all.stuck = make(chan struct{})
		waits := s.ask(t, read, time.Hour)
		synctest.Wait()
		next(s.ask(t, read, time.Hour))
		close(all.stuck)
		next(waits)
		all.stuck = nil
		for range 2 {
			next(s.ask(t, read, time.Hour))
		}
	})
}

// TestOverloadedStreamStaysUseful: a client takes 250 values a second, and asks for ten times as many. It gets as many as ever, in time, and hears soon
// of those that it does not get.
func TestOverloadedStreamStaysUseful(t *testing.T) {
	const (
		valueBytes = 64 << 10
		each       = 4 * time.Millisecond
		patience   = 500 * time.Millisecond
		lasts      = 5 * time.Second
	)
	streamTest(t, valueBytes, func(t *testing.T, s *heldStream, _ *valueReplicas) {
		began := time.Now()
		var asked [int(10 * lasts / each)]atomic.Int64
		inTime, late, refused := 0, 0, 0
		var longest time.Duration
		taken := make(chan struct{})
		go func() {
			defer close(taken)
			for time.Since(began) < lasts {
				message := <-s.answers
				time.Sleep(time.Duration(len(message)) * each / valueBytes)
				now := time.Since(began)
				s.take(t, message, func(number uint64, r *pb.OpResult) {
					switch waited := now - time.Duration(asked[number-1].Load()); {
					case r.GetError() != nil:
						refused++
						if now > time.Second { // it has found out
							longest = max(longest, waited)
						}
					case waited <= patience:
						inTime++
					default:
						late++
					}
				})
			}
		}()
		for i := range asked {
			asked[i].Store(int64(time.Since(began)))
			s.ask(t, readOf(i%1000), patience)
			time.Sleep(each / 10)
		}
		<-taken
		if inTime < int(lasts/each)*95/100 || late > 0 || refused == 0 || longest > patience/2 {
			t.Errorf("of %d possible ones %d in time, %d late; %d refused, after up to %s", int(lasts/each), inTime, late, refused, longest)
		}
	})
}
