package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// kind is what an operation's attempts have in common.
type kind struct {
	name string
	// write: an attempt may change something, so that it needs a name to be sent again once its outcome is unknown.
	write bool
	// stale: any replica may answer. strict: and must, the leader is not asked instead.
	stale, strict bool
}

// operation is a request to one shard, on its way through as many attempts as it takes.
type operation interface {
	// route finds the shard in the routes of the moment.
	route(*routes) (*shardRoute, error)
	// try makes one attempt and keeps the answer; nil: there is one.
	try(context.Context, *Client, *attempt) *failure
	// toLeader makes a stale read linearizable.
	toLeader()
}

// keyOperation is an operation on one key, which may share its way with others. It holds all that its way takes, so that it
// is made with one allocation.
type keyOperation struct {
	kind
	key []byte
	// bytes of keys and values.
	bytes int
	op    *ostrakapb.Op
	// header is the one in op.
	header *ostrakapb.Header
	demand *demand // of a read; nil: none

	slot    shard.Slot
	attempt attempt
	result  *ostrakapb.OpResult
	// unheard counts attempts of a read that were given up because nothing came.
	unheard int
	// brings: it is a write whose answer has values. A node does not keep large ones to answer a second sending, so that the first must be heard out.
	brings bool
}

func (o *keyOperation) route(r *routes) (*shardRoute, error) { return r.of(o.slot), nil }

// entryBytesMax is what a log entry carries of one operation's keys and values. What is far larger no node takes, but it is gRPC that says so, and not
// whether anything was done: it would be sent again and again, and be of unknown outcome in the end.
const entryBytesMax = 64 << 20

// runKey sends an operation on one key until it is answered, must not be sent again, or is out of time.
func (c *Client) runKey(ctx context.Context, o *keyOperation) (*ostrakapb.OpResult, error) {
	if o.bytes > entryBytesMax+1<<20 { // else a node says which limit it is
		return nil, &LimitError{Limit: "message_bytes_max", Max: entryBytesMax, Got: int64(o.bytes)}
	}
	o.slot = shard.SlotOf(o.key)
	if err := c.repeat(ctx, &o.kind, o, &o.attempt); err != nil {
		return nil, err
	}
	if o.write {
		c.near.wrote(o.attempt.route.id, o.op, o.result)
	}
	return o.result, nil
}

// attempt is one sending of one operation.
type attempt struct {
	write  bool
	name   writeName // of a write
	number uint32    // counted from 1
	epoch  uint64
	route  *shardRoute
	node   *node
	// began is the attempt's, deadline the operation's.
	began, deadline time.Time
}

// held: it must not be made again unless nothing of it was sent, so it waits for its answer.
func (a *attempt) held() bool { return a.write && !a.name.repeatable() }

// fill gives the header of an operation what belongs to the attempt. What else there is to say is in the message's header, or
// the operation goes by itself.
func (c *Client) fill(h *ostrakapb.Header, a *attempt, alone bool) {
	if alone {
		h.Epoch, h.ClientId = a.epoch, c.cfg.clientID[:]
	}
	if a.write {
		h.Attempt = a.number
		a.name.fill(h)
	}
}

// repeat makes an operation of one shard. a is room for its attempts.
func (c *Client) repeat(ctx context.Context, k *kind, o operation, a *attempt) error {
	if c.telemetry == nil {
		return c.admit(ctx, k, o, a)
	}
	return c.telemetry.observe(ctx, k.name, func(ctx context.Context) callReport {
		return callReport{err: c.admit(ctx, k, o, a), last: a}
	})
}

// admit is repeat but for telemetry: it gives the operation its time, and a place in its shard's backlog.
func (c *Client) admit(ctx context.Context, k *kind, o operation, a *attempt) (err error) {
	a.write, a.began = k.write, time.Now()
	deadline, bounded := ctx.Deadline()
	given := c.cfg.timeout
	if bounded {
		a.deadline, given = deadline, deadline.Sub(a.began)
	} else {
		a.deadline = a.began.Add(given)
	}
	sr, err := o.route(c.routes.Load())
	if err != nil {
		return err
	}
	throttle := sr.throttles.of(k, given)
	defer func() { c.leave(throttle, err == nil) }()
	if err := c.enter(sr, throttle, a.began, given); err != nil && !isUrgent(ctx) {
		return &heldError{k.name, err}
	}
	return c.insist(ctx, k, o, a, given)
}

// insist makes attempts.
func (c *Client) insist(ctx context.Context, k *kind, o operation, a *attempt, given time.Duration) error {
	_, bounded := ctx.Deadline()
	defer a.name.drop()
	var way course
	for ; ; a.began = time.Now() {
		if err := c.over(ctx, &way, &a.name); err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
		rt := c.routes.Load()
		sr, err := o.route(rt)
		if err != nil {
			return err
		}
		throttle := sr.throttles.of(k, given)
		if !k.stale && !a.name.maybeDone {
			if err := throttle.hold(); err != nil && !isUrgent(ctx) {
				return &heldError{k.name, err}
			}
		}
		a.route, a.node = sr, way.next(sr, k.stale)
		a.epoch, a.number = uint64(rt.m.Epoch()), uint32(way.attempts)
		if k.write {
			if err := a.name.take(sr.session, c.haveSessions()); err != nil {
				return fmt.Errorf("%s: %w", k.name, err)
			}
		}
		f := o.try(ctx, c, a)
		c.hedging.note(f)
		if f != nil && f.remedy == askLeader && k.tooOld(f, way.attempts, len(sr.replicas)) {
			o.toLeader()
		}
		enough := !k.stale && throttle.note(f)
		if f == nil {
			if !k.stale {
				sr.learn(a.node)
			}
			return nil
		}
		if !bounded {
			// Attempts keep the deadline by themselves; what comes between them needs a context that does. Nearly every
			// operation is settled by its first attempt and spared it.
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, a.deadline)
			defer cancel()
			bounded = true
		}
		if k.write {
			a.name.judge(f)
		}
		if enough && !a.name.maybeDone && !isUrgent(ctx) {
			return fmt.Errorf("%s: %w", k.name, f.err)
		}
		if f.remedy != giveUp && ctx.Err() != nil { // its end is the caller's, and says nothing of nodes
			way.last = f.err
			return fmt.Errorf("%s: %w", k.name, c.ended(ctx, &way, &a.name))
		}
		pause, err := c.settle(ctx, &way, rt, sr, a.node, f)
		if err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
		if !c.pause(ctx, pause, f.room()) {
			return fmt.Errorf("%s: %w", k.name, c.ended(ctx, &way, &a.name))
		}
	}
}

// try makes one attempt, and holds a stale answer to what was demanded.
func (o *keyOperation) try(ctx context.Context, c *Client, a *attempt) *failure {
	if o.demand == nil {
		return o.send(ctx, c, a)
	}
	o.demand.fill(o.op, a.route.id, o.stale)
	f := o.send(ctx, c, a)
	if f == nil && o.stale {
		f = o.demand.judge(o.result, a.route.id)
	}
	return f
}

func (o *keyOperation) toLeader() { linearizable(o.op) }

// unheardMax is how often a read is sent over a stream without hearing anything. A stream shows an answer only once all of it is there, and a large value
// may take longer over a narrow way than an attempt does. A call of its own shows that the answer has begun.
const unheardMax = 2

// goesAlone tells whether an attempt is made by a call of its own: the operation is large, or its answer may be, which only such a call shows to have begun.
func (o *keyOperation) goesAlone(p *pipeline) bool {
	if o.bytes > pipelineValueBytesMax || o.unheard >= unheardMax {
		p.large.Store(true)
		return true
	}
	return o.brings && p.large.Load()
}

// send makes an attempt over the node's stream, or by a call of its own where that is better or the node has no stream.
func (o *keyOperation) send(ctx context.Context, c *Client, a *attempt) *failure {
	if !o.goesAlone(a.node.pipeline) && !a.node.pipeline.absent() {
		c.fill(o.header, a, false)
		f, absent := o.piped(ctx, c, a)
		if !absent {
			if f != nil && f.silent() && !a.write {
				o.unheard++
			}
			return f
		}
	}
	c.fill(o.header, a, true)
	return c.alone(ctx, a, o.bytes, func(ctx context.Context) (err error) {
		o.result, err = unary(ctx, a.node.kv, o.op)
		return err
	})
}

// piped makes an attempt over the node's stream. absent: nothing was done, the node has none.
func (o *keyOperation) piped(ctx context.Context, c *Client, a *attempt) (f *failure, absent bool) {
	var out outcome
	if o.stale && c.hedging != nil {
		out = c.hedging.call(ctx, a, o.op)
	} else {
		out = a.node.pipeline.call(ctx, c.newCall(a, o.op, a.began))
	}
	if errors.Is(out.err, errPipelineAbsent) {
		return nil, true
	}
	o.result, f = c.understood(ctx, a, out)
	return f, false
}

// newCall puts an attempt into the form in which it travels over a stream.
func (c *Client) newCall(a *attempt, op *ostrakapb.Op, now time.Time) *pipelineCall {
	call := newPipelineCall(c.spare)
	var err error
	if call.op, err = ostrakapb.AppendOp(call.op, op); err != nil {
		panic(fmt.Sprintf("client: an operation does not encode: %v", err)) // it has no field that could fail to
	}
	call.write, call.held, call.epoch, call.route, call.deadline = a.write, a.held(), a.epoch, a.route, a.deadline
	call.patience = now.Add(c.cfg.attemptTimeout)
	return call
}

// understood draws the consequences of one answer that came over a stream, or of its absence.
func (c *Client) understood(ctx context.Context, a *attempt, o outcome) (*ostrakapb.OpResult, *failure) {
	if o.err == nil {
		a.node.trust()
		detail := o.result.GetError()
		if detail == nil {
			return o.result, nil
		}
		f := understandDetail(detail, a.write)
		return nil, &f
	}
	f := understandTransport(o.err, a.write, o.sent)
	callersEnd := ctx.Err() != nil || errors.Is(o.err, errDeadline)
	if f.silent() && !callersEnd {
		doubt(a.node, a.route)
	}
	return nil, &f
}

// over is the error of an operation that must not begin another attempt; nil: it may.
func (c *Client) over(ctx context.Context, way *course, name *writeName) error {
	if c.ctx.Err() != nil || ctx.Err() != nil || c.cluster.mismatch.Load() != nil {
		return c.ended(ctx, way, name)
	}
	return nil
}

// ended is the error of an operation that ran out of time, or of a client, between two attempts.
func (c *Client) ended(ctx context.Context, way *course, name *writeName) error {
	switch mismatch := c.checkCluster(); {
	case c.ctx.Err() == nil && mismatch != nil && name.maybeDone:
		return fmt.Errorf("%w: the retry failed: %v", ErrOutcomeUnknown, mismatch)
	case c.ctx.Err() == nil && mismatch != nil:
		return mismatch
	case c.ctx.Err() == nil:
		return overtime(ctx, way.attempts, way.last, name.maybeDone)
	case name.maybeDone:
		return fmt.Errorf("%w: %w, the last: %v", ErrOutcomeUnknown, errClosedMeanwhile, way.last)
	}
	return ErrClosed
}

var errClosedMeanwhile = errors.New("the client was closed meanwhile")
