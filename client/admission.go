package client

import (
	"context"
	"time"
)

// admission is a call's standing with one shard's backlog (backlog.go) and throttle (throttle.go).
type admission struct {
	// counted is where the call is counted as under way, once for all its requests.
	counted *throttle
	// refused is why that backlog has no room for the call; nil: it has.
	refused error
	// throttle is for the requests that go to the leader.
	throttle *throttle
	answered bool
}

// timeout is the time that the call was given.
func (k *call) timeout() time.Duration { return k.deadline.Sub(k.began) }

func (k *call) enterBacklog(s *callShard, sr *shardRoute) {
	a, timeout := &s.admission, k.timeout()
	a.counted = sr.throttles.of(&k.kind, timeout)
	a.throttle = sr.throttles.of(&kind{write: k.write}, timeout)
	a.refused = k.c.enter(sr, a.counted, k.roundBegan, timeout)
}

func (k *call) leaveBacklogs() {
	for s := range k.shards.each {
		k.c.leave(s.admission.counted, s.admission.answered)
	}
}

// admit reports whether r may be sent in this round. If not, r has failed or waits for the next.
func (k *call) admit(ctx context.Context, r *request) bool {
	if r.id.maybeDone { // only a retry can find out what became of it
		return true
	}
	s := r.shard
	err := s.admission.refused
	if err == nil && !r.anyReplica {
		if s.round.throttled {
			return false
		}
		if err = s.admission.throttle.hold(); err != nil && k.waitsForShard(s) {
			s.round.throttled, s.round.pause, s.history.last = true, jitter(throttleSpread/4), err
			return false
		}
	}
	if err == nil || isUrgent(ctx) {
		return true
	}
	r.finish(&heldError{k.name, err})
	return false
}

// noteLoad tells the throttle how r's attempt ended. It reports whether r should be shed instead of retried.
func (k *call) noteLoad(ctx context.Context, r *request) (shed bool) {
	a, f := &r.shard.admission, r.failure
	a.answered = a.answered || f == nil
	if r.anyReplica || f != nil && f.answerFull {
		return false
	}
	return a.throttle.note(f) && !isUrgent(ctx) && !k.waitsForShard(r.shard)
}

// waitsForShard reports whether the call waits for an overloaded shard instead of failing. A few callers with thousands
// of keys each fill a shard's queue, yet it serves them all well within their timeouts, and while they wait they add no
// load. So bulk calls wait for as much of their time as a backlog may take, provided that the shard answers some
// requests and the client is not crowded.
func (k *call) waitsForShard(s *callShard) bool {
	if !k.bulk {
		return false
	}
	now := time.Now()
	return s.admission.throttle.moves(now) && k.c.underWay.Load() <= backlogFree &&
		now.Sub(k.began) < k.timeout()/backlogParts
}
