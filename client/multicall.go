package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

const (
	// A message carries at most messageOpsMax operations and, unless one alone is larger, messageBodyMax bytes of keys
	// and values. Larger messages save little and make others wait behind them.
	messageOpsMax   = 256
	messageBodyMax  = 1 << 20
	messagesAtOnce  = 16
	opOverheadBytes = 16
)

// multiCall is the sender of a multi-key call. It packs each round's requests into messages by node, and sends those
// concurrently.
type multiCall struct {
	call
	parts  []keyRequest
	pooled *[]keyRequest // the memory of parts
	// opsMax shrinks when a message is refused as too large.
	opsMax int
}

// newMultiCall makes a call with room for size keys. The caller must release it.
func (c *Client) newMultiCall(k kind, size int) *multiCall {
	pooled := spareParts.take(size)
	k.bulk = true
	return &multiCall{call: call{c: c, kind: k}, parts: (*pooled)[:0], pooled: pooled, opsMax: messageOpsMax}
}

func (m *multiCall) release() { spareParts.give(m.pooled) }

// add appends a request; h is the header for a write. An invalid one fails at once.
func (m *multiCall) add(op *Op, h *ostrakapb.Header) {
	index := len(m.parts)
	m.parts = m.parts[:index+1]
	p := &m.parts[index]
	p.index, p.anyReplica, p.err = index, m.stale, op.err
	if p.err == nil {
		p.err = m.c.checkSizes(op.key, op.value)
	}
	if p.err == nil {
		p.keyPayload = op.payload(h)
		p.bytes += opOverheadBytes
	}
}

// run gives every part a result or an error.
func (m *multiCall) run(ctx context.Context) {
	if m.c.telemetry == nil {
		m.runUnobserved(ctx)
		return
	}
	_ = m.c.telemetry.observe(ctx, m.name, func(ctx context.Context) callReport {
		m.runUnobserved(ctx)
		r := callReport{last: m.latest, keys: len(m.parts)}
		for i := 0; i < len(m.parts) && r.err == nil; i++ {
			r.err = m.parts[i].err
		}
		return r
	})
}

func (m *multiCall) runUnobserved(ctx context.Context) {
	ctx, cancel := m.c.cfg.bounded(ctx) // one round may be long, and send must see the deadline pass
	defer cancel()
	pending := make([]*request, 0, len(m.parts))
	for i := range m.parts {
		if p := &m.parts[i]; p.err == nil {
			pending = append(pending, &p.request)
		}
	}
	m.retryLoop(ctx, m, pending)
	for i := range m.parts {
		if p := &m.parts[i]; m.write && p.err == nil {
			m.c.near.wrote(p.route.id, p.key, p.op.version(p.result))
		}
	}
}

func (m *multiCall) locate(rt *routes, r *request) (*shardRoute, error) {
	return rt.of(m.parts[r.index].slot), nil
}

// message is the requests of a round that go to one node together.
type message struct {
	node  *node
	parts []*keyRequest
	bytes int
	// large: the parts, or their answers, are too large for the stream.
	large bool

	// Over the stream: calls are the parts on their way over pipe, unless pushErr kept them from it.
	calls   []*pipelineCall
	group   *callGroup
	pipe    *pipe
	pushErr error

	// By the Batch RPC: its results, or its failure.
	results []*ostrakapb.OpResult
	failure *failure
}

// send sends messagesAtOnce messages at a time. Once ctx has ended it sends no more.
func (m *multiCall) send(ctx context.Context, requests []*request) {
	for window := range slices.Chunk(m.pack(requests), messagesAtOnce) {
		if ctx.Err() != nil {
			return
		}
		var alone []*message
		for _, msg := range window {
			if !m.push(msg) {
				alone = append(alone, msg)
			}
		}
		m.sendBatches(ctx, alone)
		alone = alone[:0]
		for _, msg := range window {
			if msg.calls != nil && !m.await(ctx, msg) {
				alone = append(alone, msg)
			}
		}
		m.sendBatches(ctx, alone)
	}
}

// pack fills messages with the requests that are ready, in their order.
func (m *multiCall) pack(requests []*request) (messages []*message) {
	var open []*message // those that take more: at most one per node and size
	for _, r := range requests {
		if r.state != ready {
			continue
		}
		p := &m.parts[r.index]
		p.fill(&m.call, r)
		large := p.large()
		i := slices.IndexFunc(open, func(msg *message) bool { return msg.node == r.node && msg.large == large })
		if i < 0 || len(open[i].parts) >= m.opsMax || open[i].bytes+p.bytes > messageBodyMax {
			msg := &message{node: r.node, large: large, parts: make([]*keyRequest, 0, min(len(requests), m.opsMax))}
			if messages = append(messages, msg); i < 0 {
				i, open = len(open), append(open, msg)
			}
			open[i] = msg
		}
		open[i].parts = append(open[i].parts, p)
		open[i].bytes += p.bytes
	}
	return messages
}

// push queues a message on the node's stream without waiting; false: it is large, or the node has no stream.
func (m *multiCall) push(msg *message) bool {
	if msg.large || msg.node.pipeline.absent() {
		return false
	}
	now := time.Now()
	msg.calls = make([]*pipelineCall, len(msg.parts))
	for i, p := range msg.parts {
		msg.calls[i] = p.encode(&m.call, &p.request, now)
	}
	msg.group = newCallGroup(msg.calls)
	msg.pipe, msg.pushErr = msg.node.pipeline.push(msg.calls...)
	return true
}

// await waits for the answers to a pushed message; false: the node turned out to have no stream, and did nothing.
func (m *multiCall) await(ctx context.Context, msg *message) bool {
	if msg.pushErr == nil {
		msg.pipe.waitAll(ctx, msg.group, msg.calls)
	}
	for i, call := range msg.calls {
		o := outcome{err: msg.pushErr}
		if msg.pushErr == nil {
			o = call.takeOutcome()
		}
		if errors.Is(o.err, errPipelineAbsent) { // that holds for all parts, whatever ended some of them earlier
			for _, p := range msg.parts {
				p.state = ready
			}
			return false
		}
		p := msg.parts[i]
		p.received(ctx, &m.call, &p.request, o)
	}
	return true
}

// sendBatches sends each message by a Batch RPC, concurrently.
func (m *multiCall) sendBatches(ctx context.Context, messages []*message) {
	if len(messages) == 0 {
		return
	}
	var wg sync.WaitGroup
	for _, msg := range messages[1:] {
		wg.Go(func() { m.sendBatch(ctx, msg) })
	}
	m.sendBatch(ctx, messages[0])
	wg.Wait()
	for _, msg := range messages {
		m.receiveBatch(msg)
	}
}

// sendBatch writes only to msg.
func (m *multiCall) sendBatch(ctx context.Context, msg *message) {
	req := &ostrakapb.BatchRequest{Header: new(ostrakapb.Header)}
	m.identify(req.Header)
	what := rpcInfo{node: msg.node, write: m.write, bytes: msg.bytes}
	for _, p := range msg.parts {
		req.Ops = append(req.Ops, p.message)
		what.shards, what.held = append(what.shards, p.route), what.held || m.held(&p.request)
	}
	msg.failure = m.c.rpc(ctx, what, func(ctx context.Context) error {
		resp, err := msg.node.kv.Batch(ctx, req)
		if msg.results = resp.GetResults(); err == nil && len(msg.results) != len(msg.parts) {
			return fmt.Errorf("%d results for %d operations", len(msg.results), len(msg.parts))
		}
		return err
	})
}

// receiveBatch hands the outcome of a Batch RPC to its parts.
func (m *multiCall) receiveBatch(msg *message) {
	if msg.failure != nil && len(msg.parts) > 1 && errors.Is(msg.failure.err, ErrLimit) {
		m.opsMax = min(m.opsMax, len(msg.parts)/2) // too large as a whole: the next round sends halves
		return
	}
	for i, p := range msg.parts {
		if msg.failure != nil {
			p.attempted(new(*msg.failure)) // a copy, for each write's ID judges it differently
			continue
		}
		f := p.accept(&m.call, &p.request, msg.results[i])
		if f != nil && !m.write {
			f.answerFull = true
		}
		p.attempted(f)
	}
}
