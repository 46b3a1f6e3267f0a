package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/shard"
)

// Every read and write goes through retryLoop. A call has one request (Get, Set, a page of a scan) or many (MultiGet),
// each for one shard, and works on them in rounds:
//
//	          ┌─► prepare ──────► send ──────► settle ──► finished
//	          │   route           (a sender)   answered, failed for good,
//	waiting ──┤   admit                        or waiting again
//	          │   assign an ID                    │
//	          │   choose a node                   │
//	          └────────────── backOff ◄───────────┘
//	                          redirect, pause
//
// The loop only orders the steps. What each step decides is a policy in a file of its own:
//
//	throttle.go, backlog.go   whether an overloaded shard is sent the request
//	session.go                a write's ID, and whether a write of unknown outcome may be retried
//	redirect.go               which node to try, and what a failure says about leaders, moves and the map
//	level.go                  when a stale read goes to the leader instead
//	hedge.go                  whether a stale read also goes to a second replica
//	backoff.go                how long to pause
//	clusterid.go              whether the cluster is still the same

// kind is what the retry policies need to know about a call.
type kind struct {
	// name is for error messages and telemetry.
	name  string
	write bool
	// stale reads go to any replica. If strict, they do not fall back to the leader.
	stale, strict bool
	// bulk calls wait for an overloaded shard where others fail at once; see call.waitsForShard.
	bulk bool
}

// A sender is the part of a call that knows what the requests say and how they travel.
type sender interface {
	// locate finds a request's shard.
	locate(*routes, *request) (*shardRoute, error)
	// send makes one attempt of each request that is ready, and reports it with request.attempted. A request that it
	// leaves out waits for the next round.
	send(context.Context, []*request)
}

// call is one invocation of a Client's method. It belongs to the caller's goroutine.
type call struct {
	c *Client
	kind
	demand          *demand // of a read; nil: none
	began, deadline time.Time
	shards          callShards
	// routes and roundBegan are those of the current round.
	routes     *routes
	roundBegan time.Time
	// latest is the request that was prepared last, for telemetry; nil: none was.
	latest *request
}

type requestState uint8

const (
	waiting   requestState = iota // for the next round
	ready                         // to be sent
	attempted                     // and not settled yet
	finished
)

// request is a call's request to one shard.
type request struct {
	// index is its position among the call's requests.
	index int
	state requestState
	// anyReplica holds for a stale read until it falls back to the leader.
	anyReplica bool
	attempts   uint32
	id         writeID // of a write
	// shard, route, node and failure are those of the latest attempt. failure is nil if it was answered.
	shard   *callShard
	route   *shardRoute
	node    *node
	failure *failure
	// err is the final result.
	err error
}

// attempted ends an attempt; f is nil if it was answered.
func (r *request) attempted(f *failure) { r.state, r.failure = attempted, f }

func (r *request) finish(err error) {
	r.state, r.err = finished, err
	if err != nil && r.id.maybeDone && r.id.session != nil {
		r.id.with.unsettled.add(r.id.session, r.id.number)
	}
	r.id.drop()
}

// callShard is what a call's requests to one shard share.
type callShard struct {
	id        shard.ID
	history   history
	admission admission
	round     shardRound
}

// shardRound is a callShard's state within one round.
type shardRound struct {
	// leader and replica are the nodes chosen for linearizable and for stale requests; nil: none yet.
	leader, replica *node
	// failed is the first request that failed and will be retried. It decides the redirect for all.
	failed *request
	// throttled: further requests wait for the next round.
	throttled bool
	// pause is how long to wait before the next round; expired: longer than the deadline allows.
	pause   time.Duration
	expired bool
}

// callShards are the shards that a call has met. The first is inline, so a call for one key allocates nothing here.
type callShards struct {
	first  callShard
	used   bool
	others map[shard.ID]*callShard
}

// get returns a shard's state, and whether it is new.
func (all *callShards) get(id shard.ID) (s *callShard, isNew bool) {
	if !all.used || all.first.id == id {
		isNew, all.used, all.first.id = !all.used, true, id
		return &all.first, isNew
	}
	if s = all.others[id]; s != nil {
		return s, false
	}
	if all.others == nil {
		all.others = make(map[shard.ID]*callShard)
	}
	s = &callShard{id: id}
	all.others[id] = s
	return s, true
}

func (all *callShards) each(yield func(*callShard) bool) {
	if !all.used || !yield(&all.first) {
		return
	}
	for _, s := range all.others {
		if !yield(s) {
			return
		}
	}
}

// singleCall is a call with one request. Senders embed it.
type singleCall struct {
	call
	req  request
	list [1]*request
}

// do runs the call and returns its request's error.
func (s *singleCall) do(ctx context.Context, via sender) error {
	if s.c.telemetry == nil {
		return s.doUnobserved(ctx, via)
	}
	return s.c.telemetry.observe(ctx, s.name, func(ctx context.Context) callReport {
		err := s.doUnobserved(ctx, via)
		return callReport{err: err, last: s.latest}
	})
}

// doUnobserved is do without telemetry.
func (s *singleCall) doUnobserved(ctx context.Context, via sender) error {
	s.req.anyReplica, s.list[0] = s.stale, &s.req
	s.retryLoop(ctx, via, s.list[:])
	return s.req.err
}

// retryLoop finishes all requests: each is answered, fails for good, or runs out of time. It overwrites pending.
func (k *call) retryLoop(ctx context.Context, via sender, pending []*request) {
	k.began = time.Now()
	deadline, bounded := ctx.Deadline()
	if !bounded {
		deadline = k.began.Add(k.c.cfg.timeout)
	}
	k.deadline = deadline
	defer k.leaveBacklogs()
	if k.stale && k.demand.newerThan(k.c.routes.Load()) {
		k.fetchMapOfToken(ctx)
	}

	for k.roundBegan = k.began; !k.stopped(ctx); k.roundBegan = time.Now() {
		k.round(ctx, via, pending)
		if pending = unfinished(pending); len(pending) == 0 {
			return
		}
		if !bounded {
			// Senders keep the deadline themselves, so most calls, answered at once, never pay for this context.
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, deadline)
			defer cancel()
			bounded = true
		}
		if pending = k.backOff(ctx, pending); len(pending) == 0 {
			return
		}
	}
	for _, r := range pending {
		k.abandon(ctx, r)
	}
}

func unfinished(requests []*request) []*request {
	return slices.DeleteFunc(requests, func(r *request) bool { return r.state == finished })
}

// stopped reports whether no further attempt may begin.
func (k *call) stopped(ctx context.Context) bool {
	return ctx.Err() != nil || k.c.ctx.Err() != nil || k.c.cluster.mismatch.Load() != nil
}

// round makes at most one attempt of each request, by the newest map.
func (k *call) round(ctx context.Context, via sender, pending []*request) {
	k.routes = k.c.routes.Load()
	anyReady := false
	for _, r := range pending {
		k.prepare(ctx, via, r)
		anyReady = anyReady || r.state == ready
	}
	if !anyReady {
		return
	}
	via.send(ctx, pending)
	for _, r := range pending {
		switch r.state {
		case attempted:
			k.settle(ctx, r)
		case ready:
			r.state = waiting
		}
	}
}

// prepare makes a request ready, fails it, or leaves it waiting.
func (k *call) prepare(ctx context.Context, via sender, r *request) {
	sr, err := via.locate(k.routes, r)
	if err != nil {
		k.fail(r, err)
		return
	}
	if r.id.maybeDone { // only the shard of its session knows what became of it
		sr = cmp.Or(k.routes.shards[r.route.id], sr)
	}
	if r.anyReplica && k.demand.newerThan(k.routes) {
		if k.strict {
			k.fail(r, errTokenAhead)
			return
		}
		r.anyReplica = false
	}
	s, isNew := k.shards.get(sr.id)
	if isNew {
		k.enterBacklog(s, sr)
	}
	r.shard, r.route = s, sr
	if !k.admit(ctx, r) {
		return
	}
	if k.write {
		if err := r.id.take(sr.session, k.c.haveSessions()); err != nil {
			k.fail(r, err)
			return
		}
	}
	r.node = s.choose(sr, r.anyReplica)
	r.attempts++
	r.state, k.latest = ready, r
}

// settle finishes a request after an attempt, or leaves it waiting for a retry.
func (k *call) settle(ctx context.Context, r *request) {
	f := r.failure
	k.c.hedging.note(f)
	shed := k.noteLoad(ctx, r)
	if f == nil {
		if !r.anyReplica {
			r.route.learn(r.node)
		}
		r.finish(nil)
		return
	}
	if k.write {
		r.id.judge(f)
	}
	if f.remedy == askLeader {
		k.fallBackToLeader(r)
	}
	switch s := r.shard; {
	case f.remedy == giveUp:
		k.c.noteFailure(r.route, r.node, f)
		k.fail(r, f.err)
	case shed && !r.id.maybeDone:
		k.fail(r, f.err)
	default:
		r.state = waiting
		if s.round.failed == nil {
			s.round.failed, s.history.last = r, f.err
		}
	}
}

// backOff follows the round's redirects and pauses for as long as any shard needs. It returns the requests that have
// time for another round: a shard that needs more than is left holds no other up.
func (k *call) backOff(ctx context.Context, pending []*request) []*request {
	var longest time.Duration
	anyInTime, onlyMoves := false, true
	for s := range k.shards.each {
		room := retryRoom
		// A failure caused by the caller's own cancellation says nothing about the nodes.
		if r := s.round.failed; r != nil && ctx.Err() == nil {
			s.round.pause = k.c.redirect(ctx, &s.history, k.routes, r.route, r.node, r.failure)
			room = r.failure.room()
		}
		s.round.expired = s.round.pause >= time.Until(k.deadline)-room
	}
	for _, r := range pending {
		if round := &r.shard.round; !round.expired {
			longest, anyInTime = max(longest, round.pause), true
			onlyMoves = onlyMoves && round.failed != nil && round.failed.failure.remedy == refreshMap
		}
	}
	var paused bool
	switch {
	case !anyInTime || k.stopped(ctx):
	case onlyMoves: // a move is no fault, and must not use up the retry budget
		paused = sleep(ctx, longest)
	default:
		paused = k.c.pause(ctx, longest, retryRoom)
	}
	for _, r := range pending {
		if !paused || r.shard.round.expired {
			k.abandon(ctx, r)
		}
	}
	for s := range k.shards.each {
		s.round = shardRound{}
	}
	return unfinished(pending)
}

func (k *call) fail(r *request, err error) { r.finish(fmt.Errorf("%s: %w", k.name, err)) }

var errClosedMeanwhile = errors.New("the client was closed")

// abandon fails a request between two attempts, because the call has stopped or is out of time.
func (k *call) abandon(ctx context.Context, r *request) {
	var h history
	if r.shard != nil {
		h = r.shard.history
	}
	closed, mismatch := k.c.ctx.Err() != nil, k.c.checkCluster()
	switch {
	case closed && r.id.maybeDone:
		k.fail(r, fmt.Errorf("%w: %w; last error: %v", ErrOutcomeUnknown, errClosedMeanwhile, h.last))
	case closed:
		k.fail(r, ErrClosed)
	case mismatch != nil && r.id.maybeDone:
		k.fail(r, fmt.Errorf("%w: the retry failed: %v", ErrOutcomeUnknown, mismatch))
	case mismatch != nil:
		k.fail(r, mismatch)
	default:
		k.fail(r, overtime(ctx, h.attempts, h.last, r.id.maybeDone))
	}
}
