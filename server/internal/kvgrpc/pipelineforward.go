package kvgrpc

import (
	"bytes"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/forward"
)

// forwarder handles the calls of a pipeline that came without an epoch. Those for other nodes go to the Router. The
// rest take the usual path, but are kept until they are answered, and go to the Router too if they are refused.
//
// Forwarded calls count against the Router's budget instead of the stream's, so a slow node never stops the receiver.
type forwarder struct {
	pipeline *pipeline
	// queued holds the messages for the next flush. It is owned by the receiver.
	queued []*forward.Message

	mu        sync.Mutex
	kept      map[uint64]keptCall
	keptBytes int
}

// keptBytesMax bounds the kept calls. It is more than the stream's budget admits, unless calls are padded with unknown
// fields.
const keptBytesMax = 2 * pipelineBytesMax

// keptCall is an unanswered call that this node is trying to serve.
type keptCall struct {
	op       []byte
	header   *pb.Header
	deadline time.Time
}

// forwarderFor returns the stream's forwarder if a message leaves the routing to this node, or else nil.
func (p *pipeline) forwarderFor(header *pb.Header) *forwarder {
	if !p.service.mayForward(p.ctx, header.GetEpoch()) || checkClientID(header) != nil {
		return nil
	}
	if header != nil {
		header.ProtoReflect().SetUnknown(nil) // no limit covers them, and the header is kept
	}
	if p.forwarder.Load() == nil {
		p.forwarder.Store(&forwarder{pipeline: p, kept: make(map[uint64]keptCall)})
	}
	return p.forwarder.Load()
}

// take queues a call for another node and reports true, or keeps a call that this node is to try.
func (f *forwarder) take(call pb.Call, op *pb.Op, env *envelope) bool {
	if f.pipeline.service.isLocal(op) && f.keep(call, env) || operationOf(op) == nil {
		return false
	}
	n := len(f.queued)
	if n == 0 || !f.queued[n-1].Deadline.Equal(env.deadline) {
		f.queued, n = append(f.queued, f.newMessage(env.header, env.deadline)), n+1
	}
	f.queued[n-1].Calls = append(f.queued[n-1].Calls, forward.Call{Number: call.Number, Op: proto.CloneOf(op)})
	return true
}

// keep reports false if there is no space, or if the call's number is in use: the refusal of one call would then
// forward the other.
func (f *forwarder) keep(call pb.Call, env *envelope) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, used := f.kept[call.Number]; used || f.keptBytes+len(call.Op) > keptBytesMax {
		return false
	}
	f.kept[call.Number] = keptCall{bytes.Clone(call.Op), env.header, env.deadline}
	f.keptBytes += len(call.Op)
	return true
}

func (f *forwarder) newMessage(header *pb.Header, deadline time.Time) *forward.Message {
	return &forward.Message{Header: header, Deadline: deadline, Done: f.done, Full: f.full}
}

func (f *forwarder) flush() {
	for _, m := range f.queued {
		f.start(m)
	}
	f.queued = nil
}

func (f *forwarder) start(m *forward.Message) {
	p := f.pipeline
	p.mu.Lock()
	p.forwarded += len(m.Calls)
	p.freed.Signal()
	p.mu.Unlock()
	p.service.cfg.Router.Start(p.ctx, m)
}

// forget removes a call that is being answered.
func (f *forwarder) forget(number uint64) (c keptCall, kept bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, kept = f.kept[number]
	delete(f.kept, number)
	f.keptBytes -= len(c.op)
	return c, kept
}

// retry forwards a call that this node has refused, and reports false if the refusal is to be its answer.
func (f *forwarder) retry(number uint64, refusal *pb.ErrorDetail) bool {
	c, kept := f.forget(number)
	op := new(pb.Op)
	if !kept || !forward.Retriable(refusal) || proto.Unmarshal(c.op, op) != nil {
		return false
	}
	m := f.newMessage(c.header, c.deadline)
	m.Calls = []forward.Call{{Number: number, Op: op}}
	f.start(m)
	return true
}

// done implements forward.Message.Done.
func (f *forwarder) done(c forward.Call, result *pb.OpResult) {
	p := f.pipeline
	if detail := result.GetError(); detail != nil {
		p.service.cfg.PipelineError(detail)
	}
	out := p.newAnswers()
	out.append(c.Number, result)
	p.mu.Lock()
	p.forwarded--
	p.putLocked(out)
	p.mu.Unlock()
	p.wakeSender()
}

// full implements forward.Message.Full.
func (f *forwarder) full() <-chan struct{} {
	p := f.pipeline
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.answers.bytes <= pipelineBytesMax {
		return nil
	}
	if p.drained == nil {
		p.drained = make(chan struct{})
	}
	return p.drained
}
