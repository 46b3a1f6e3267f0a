package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// Bounds of one stream. At them the stream is not read any more, and HTTP/2's flow control holds the client back.
const (
	// pipelineCallsMax bounds the calls that are not answered yet. It is over what one shard's queue and entries in flight
	// hold, so that a shard that stands still can't keep the stream from the others: its further calls are refused.
	pipelineCallsMax = 16384
	// pipelineBytesMax bounds the keys and values of those calls, together with what answers may bring back, but for those of shards that stand still
	// (heldRoom); and the answers that wait to be sent, which may have turned out larger.
	pipelineBytesMax = 16 << 20
	// answerMessageBytes is about what one message of answers carries; a larger answer goes alone.
	answerMessageBytes = 256 << 10
	// flushBytes is what calls of a message may take before they are set going and the bounds are looked at again.
	flushBytes = 1 << 20
)

// Pipeline implements ostrakapb.KVServer. Its calls are checked, routed and answered as those of Batch, but each by
// itself and as soon as it can be.
//
//	receiver (this goroutine) ── writes ──► replica.Submit ──► the shard's goroutine ──┐
//	                          ── reads  ──► a reader (a goroutine) for each message    ├─► outbox ──► sender
//	                                        and shard, none for stale ones ────────────┘     (its goroutine)
//
// It ends when the client has closed its side and all is answered, or when the stream breaks. What it has begun ends with it also where the
// receiver panics, which gate survives.
func (s *kvService) Pipeline(stream grpc.BidiStreamingServer[ostrakapb.PipelineRequest, ostrakapb.PipelineResponse]) (err error) {
	ctx, cancel := context.WithCancel(stream.Context())
	p := &pipeline{kv: s, ctx: ctx, wake: make(chan struct{}, 1), groups: make(chan *readGroup),
		held: make(map[shard.ID]*heldRoom)}
	p.changed = sync.NewCond(&p.mu)
	p.calls = newCalls(ctx, s, p)
	var sendErr error
	p.running.Go(func() {
		if sendErr = p.send(stream, s.stopping); sendErr != nil {
			cancel()
		}
		p.fail() // for the receiver, which may wait for room that only a sender can make
	})
	err = reqerr.ErrPanicked // unless receive returns
	defer func() {
		if err != nil {
			cancel() // nobody is there to hear the answers
			p.fail()
		}
		close(p.groups)
		p.reading.Wait()
		p.finish()
		p.running.Wait()
		cancel()
		err = errors.Join(err, sendErr)
	}()
	return p.receive(stream)
}

// pipeline is one running stream.
type pipeline struct {
	kv  *kvService
	ctx context.Context
	// calls, ops and messageBytes, the size of the message being taken, are the receiver's.
	calls        *calls
	ops          ostrakapb.OpReader
	messageBytes int
	// reading joins the readers. One that has nothing to do waits for groups, and ends when that is closed; idle counts those.
	reading sync.WaitGroup
	groups  chan *readGroup
	idle    atomic.Int32
	// running joins the sender and helpers.
	running sync.WaitGroup
	// delay judges how long reads wait for their turn.
	delay raftfsm.QueueDelay
	// wake holds a token when there is something for the sender.
	wake chan struct{}

	// added is what the receiver's calls since the last flush take.
	added int

	mu sync.Mutex
	// changed is signalled when calls are answered or the stream has failed.
	changed *sync.Cond
	// open counts the calls whose answers aren't sent yet, openBytes what those take that aren't answered.
	open, openBytes int
	// held is what shards hold of openBytes by writes.
	held map[shard.ID]*heldRoom
	// answers wait for the sender.
	answers outbox
	reads   readQueue
	failed  bool // nobody hears answers any more
	ended   bool // no more calls come
}

func (p *pipeline) fail() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed = true
	p.changed.Broadcast()
}

// finish tells the sender to end once all is answered.
func (p *pipeline) finish() {
	p.mu.Lock()
	p.ended = true
	p.mu.Unlock()
	p.signal()
}

func (p *pipeline) signal() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// receive takes the client's messages until it closes its side (nil) or the stream breaks.
func (p *pipeline) receive(stream grpc.ServerStream) error {
	for {
		var frame ostrakapb.PipelineFrame // a new one each time: keys and values are parts of it
		err := stream.RecvMsg(&frame)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		message, err := ostrakapb.ReadRequest(frame.Bytes)
		if err != nil {
			return reqerr.Field("pipeline", err.Error())
		}
		if message.Calls > pipelineCallsMax {
			return &limitError{limit: "pipeline_calls_max", max: pipelineCallsMax, got: message.Calls}
		}
		p.messageBytes = len(frame.Bytes)
		if err := p.take(message); err != nil {
			return err
		}
	}
}

// take sorts a message's calls in and sets them going. It waits where there is no room for more. An error breaks the
// stream.
func (p *pipeline) take(message ostrakapb.RequestReader) error {
	p.mu.Lock()
	p.open += message.Calls
	p.mu.Unlock()
	admitted := p.calls.begin(p.ctx)
	now := p.calls.received
	for left := message.Calls; left > 0; left-- {
		c, _, err := message.Next()
		if err != nil {
			return reqerr.Field("pipeline.calls", err.Error())
		}
		op, err := p.ops.Read(c.Op)
		if err != nil {
			return reqerr.Field("pipeline.calls.op", err.Error())
		}
		if admitted != nil {
			p.refuse(c.Number, op, admitted)
			continue
		}
		p.begin(message.Header, c, op, now, left)
		if p.added >= flushBytes {
			if err := p.flush(); err != nil {
				return err
			}
		}
	}
	return p.flush()
}

// begin sorts one call in, or answers it. It survives a panic, as gate does for the others.
func (p *pipeline) begin(client *ostrakapb.Header, c ostrakapb.Call, op *ostrakapb.Op, now time.Time, left int) {
	defer func() {
		if got := recover(); got != nil {
			p.kv.panicked(fmt.Sprint(got), debug.Stack())
			p.refuse(c.Number, op, reqerr.ErrPanicked)
		}
	}()
	patience := p.kv.node.Limits().RequestTimeout
	if c.TimeoutMicros < 0 || c.TimeoutMicros > microsMax {
		p.refuse(c.Number, op, reqerr.Field("timeout_us", fmt.Sprintf("want 0 to %d, got %d", microsMax, c.TimeoutMicros)))
		return
	}
	if c.TimeoutMicros > 0 {
		patience = time.Duration(c.TimeoutMicros) * time.Microsecond
	}
	if set := op.GetSet(); set != nil && p.messageBytes > apartBytes && p.messageBytes > apartParts*(len(set.Key)+len(set.Value)) {
		set.Key, set.Value = bytes.Clone(set.Key), bytes.Clone(set.Value)
	}
	room, err := p.calls.add(c.Number, client, op, now.Add(patience), left)
	if err != nil {
		p.refuse(c.Number, op, err)
		return
	}
	p.added += room
}

// Keys and values are parts of the message that they came with, and would keep all of it for as long as a write waits. So those that are less than one of
// apartParts of a message over apartBytes are copied.
const (
	apartBytes = 64 << 10
	apartParts = 8
)

// flush sets going what was added, and waits until there is room for more; an error: the stream has failed.
func (p *pipeline) flush() error {
	p.mu.Lock()
	p.openBytes += p.added
	p.holdLocked(p.calls.busy)
	p.mu.Unlock()
	p.added = 0
	p.calls.flush()
	p.mu.Lock()
	defer p.mu.Unlock()
	for !p.failed && (p.open > pipelineCallsMax || max(p.openBytes, p.answers.bytes) > pipelineBytesMax) {
		p.waitLocked()
	}
	if p.failed {
		return context.Cause(p.ctx)
	}
	return nil
}

// read implements answers. Where no other node is asked there is nothing to wait for, and no goroutine needed.
func (p *pipeline) read(group *readGroup) {
	if !group.demand.Waits() {
		if p.answerReads(group) {
			p.mu.Lock()
			p.helpLocked()
			p.mu.Unlock()
		}
		return
	}
	if p.answerAtOnce(group) {
		return
	}
	select {
	case p.groups <- group:
	default:
		p.reading.Go(func() { p.answerGroups(group) })
	}
}

// idleReadersMax bounds the readers that wait for more. They are kept for their stacks, which have grown to what a read takes:
// a new goroutine for each group would grow its own every time.
const idleReadersMax = 8

// answerGroups is a reader.
func (p *pipeline) answerGroups(group *readGroup) {
	for more := true; more; {
		if p.answerReads(group) {
			p.help()
		}
		if p.idle.Add(1) > idleReadersMax {
			p.idle.Add(-1)
			return
		}
		group, more = <-p.groups
		p.idle.Add(-1)
	}
}

// wrote implements answers. It never waits.
func (p *pipeline) wrote(id shard.ID, writes []*raftfsm.Write, taken bool) {
	out := p.newAnswers()
	for _, w := range writes {
		if len(*out.buf) >= answerMessageBytes { // with previous values: all together may be more than a message can carry
			p.putWrites(id, out, taken)
			out = p.newAnswers()
		}
		out.room += writeRoom(&w.Op)
		if err := ended(id, w); err != nil {
			out.refuse(w.Number, p.kv.durations.byKind[w.Op.Kind], w.Received, err)
		} else {
			out.write(w)
		}
		release(w)
	}
	p.putWrites(id, out, taken)
}

func (p *pipeline) putWrites(id shard.ID, out *answerWriter, taken bool) {
	out.tally.Flush()
	p.mu.Lock()
	out.room = p.held[id].give(out.room, taken)
	p.putLocked(out)
	p.mu.Unlock()
	p.signal()
}

// refuse answers a call that was not queued, and so takes no room.
func (p *pipeline) refuse(number uint64, op *ostrakapb.Op, err error) {
	out := p.newAnswers()
	out.refuse(number, p.kv.durations.ofOp(op), p.calls.received, err)
	p.put(out)
}

// put queues answers.
func (p *pipeline) put(out *answerWriter) {
	out.tally.Flush()
	p.mu.Lock()
	p.putLocked(out)
	p.mu.Unlock()
	p.signal()
}

func (p *pipeline) putLocked(out *answerWriter) {
	p.openBytes -= out.room
	p.answers.put(out.buf, out.count)
	if out.room > 0 {
		p.changed.Signal()
	}
}

// send is the sender's goroutine: it joins the answers that are ready into messages, and ends when all calls are answered
// and no more come, or the stream breaks.
func (p *pipeline) send(stream grpc.ServerStream, stopping <-chan struct{}) error {
	for {
		select {
		case <-p.wake:
		case <-stopping:
			stopping = nil
			if err := stream.SendMsg(drainingFrame()); err != nil {
				return err
			}
		case <-p.ctx.Done():
			return nil
		}
		message, done := p.next()
		if done {
			return nil
		}
		if message == nil {
			continue
		}
		if err := stream.SendMsg(message); err != nil {
			return err
		}
	}
}

func drainingFrame() *ostrakapb.PipelineFrame {
	buf := ostrakapb.NewPipelineBuffer()
	*buf = ostrakapb.AppendDraining(*buf)
	frame := new(ostrakapb.PipelineFrame)
	frame.Add(buf)
	return frame
}

// next takes answers for one message; nil: there are none. done: there will be none either.
func (p *pipeline) next() (message *ostrakapb.PipelineFrame, done bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	message, count := p.answers.take()
	p.open -= count
	if message == nil {
		return nil, p.failed || p.ended && p.open == 0
	}
	p.changed.Signal()
	p.helpLocked()
	if p.answers.bytes > 0 || p.ended || p.failed {
		p.signal()
	}
	return message, false
}
