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

// sendAll sends the messages, a few at once, and returns when all have been answered or have failed. Where the caller gives up
// meanwhile, the rest are not among those tried, and their parts stay pending.
func (m *multi) sendAll(ctx context.Context, rt *routes, messages []*message) (tried []*message) {
	for window := range slices.Chunk(messages, messagesAtOnce) {
		if ctx.Err() != nil {
			break
		}
		tried = messages[:len(tried)+len(window)]
		var alone []*message
		for _, msg := range window {
			if !m.push(ctx, rt, msg) {
				alone = append(alone, msg)
			}
		}
		m.sendAlone(ctx, rt, alone)
		alone = alone[:0]
		for _, msg := range window {
			if msg.calls != nil && !m.await(ctx, msg) {
				alone = append(alone, msg)
			}
		}
		m.sendAlone(ctx, rt, alone)
	}
	return tried
}

// push gives a message's parts to the node's stream, without waiting; false: they are large, or the node has none.
func (m *multi) push(ctx context.Context, rt *routes, msg *message) bool {
	if msg.large || msg.node.pipeline.absent() {
		return false
	}
	a := attempt{write: m.write, epoch: uint64(rt.m.Epoch()), node: msg.node}
	a.deadline, _ = ctx.Deadline() // run gave it one
	now := time.Now()
	msg.calls = make([]*pipelineCall, len(msg.parts))
	for i, p := range msg.parts {
		a.route, a.name = p.route, p.name
		msg.calls[i] = m.c.newCall(&a, p.op, now)
	}
	msg.group = newCallGroup(msg.calls)
	msg.pipe, msg.pushErr = msg.node.pipeline.push(msg.calls...)
	return true
}

// await waits for the answers to what was pushed, and hands them to the parts; false: the node has no stream, and nothing
// was done.
func (m *multi) await(ctx context.Context, msg *message) bool {
	a := attempt{write: m.write, node: msg.node}
	if msg.pushErr == nil {
		msg.pipe.waitAll(ctx, msg.group, msg.calls)
	}
	for i, call := range msg.calls {
		o := outcome{err: msg.pushErr}
		if msg.pushErr == nil {
			o = call.takeOutcome()
		}
		p := msg.parts[i]
		a.route = p.route
		if errors.Is(o.err, errPipelineAbsent) { // then it is so for all, whatever has become of some meanwhile
			for _, p := range msg.parts {
				p.result, p.failure = nil, nil
			}
			msg.calls = nil
			return false
		}
		if p.result, p.failure = m.c.understood(ctx, &a, o); !m.write && p.failure != nil && p.failure.silent() {
			p.unheard++
		}
	}
	return true
}

// sendAlone sends messages by calls of their own, side by side.
func (m *multi) sendAlone(ctx context.Context, rt *routes, messages []*message) {
	var wg sync.WaitGroup
	for i, msg := range messages {
		if i == len(messages)-1 {
			m.send(ctx, rt, msg)
			break
		}
		wg.Go(func() { m.send(ctx, rt, msg) })
	}
	wg.Wait()
}

// send makes one request and hands its results to the parts.
func (m *multi) send(ctx context.Context, rt *routes, msg *message) {
	req := &ostrakapb.BatchRequest{Header: &ostrakapb.Header{
		Epoch:    uint64(rt.m.Epoch()),
		ClientId: m.c.cfg.clientID[:],
	}}
	var shards []*shardRoute
	for _, p := range msg.parts {
		req.Ops = append(req.Ops, p.op)
		shards = append(shards, p.route)
	}
	what := sending{write: m.write, held: msg.held, bytes: msg.bytes}
	msg.failure = m.c.send(ctx, shards, msg.node, what, func(ctx context.Context) error {
		resp, err := msg.node.kv.Batch(ctx, req)
		if err != nil {
			return err
		}
		if len(resp.GetResults()) != len(msg.parts) {
			return fmt.Errorf("%d results for %d operations", len(resp.GetResults()), len(msg.parts))
		}
		for i, p := range msg.parts {
			p.result = resp.GetResults()[i]
		}
		return nil
	})
}
