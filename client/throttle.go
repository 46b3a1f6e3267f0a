package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// throttleShare is how many calls each answered one lets go, so that up to a third of what an overloaded shard is sent are calls too
	// many. With less it takes longer to find out that the shard can do more again, after a slow sync for instance.
	throttleShare = 1.5
	// throttleSpread is the time over which they go. All at once might meet a full queue, and then none would be left to be answered.
	throttleSpread = 100 * time.Millisecond
	// throttlePerSecond calls go in any case, throttleBurst at once. More go at once where as many were answered just before.
	throttlePerSecond = 10
	throttleBurst     = 100
	// throttleGrace is how long a shard has to go on refusing until calls are held back: a burst, or a slow sync, is soon over, and what was
	// refused then is tried again. throttleMemory is how long it has to refuse nothing until its throttle opens.
	throttleGrace  = 200 * time.Millisecond
	throttleMemory = time.Second
)

// throttle holds back calls that an overloaded shard would refuse: what it has to refuse takes the time in which it could do the
// others, and so does sending it here. Once the shard refuses calls as too many, and goes on with it, each call that it answers lets throttleShare go,
// and the others fail at once. So what is sent follows what the shard can do, whatever its callers want, and as soon as they want no more
// than that nothing is held back. It is the client-side throttling of "Site Reliability Engineering" (Beyer et al., 2016,
// chapter 21) with tokens in the place of probabilities, so that a recovery has not to wait until the overload is forgotten.
//
// A shard has several: see throttles.
type throttle struct {
	// last is the latest refusal; nil: the throttle is open, and costs its calls nothing more than this look.
	last atomic.Pointer[refusal]
	// held is when a call was last held back, served when one was last answered while others were refused; by monotonic, 0: never.
	held, served atomic.Int64
	backlog      backlog

	mu sync.Mutex
	// tokens are never negative. What there is above throttleBurst melts as fast as owed ones come.
	tokens float64
	// owed are the tokens that answered calls have still to bring.
	owed   float64
	filled time.Time
}

// refusal is a shard's word that it is overloaded.
type refusal struct {
	// since is when the first one came that led to this, with no throttleMemory between any two.
	since, at time.Time
	err       error // an *OverloadedError
}

// lasting holds once it is no momentary thing.
func (r *refusal) lasting() bool { return r.at.Sub(r.since) >= throttleGrace }

// hold returns the error of a call that is not to be sent; nil: it may go.
func (t *throttle) hold() error {
	last := t.last.Load()
	if last == nil || !last.lasting() {
		return nil
	}
	now := time.Now()
	if now.Sub(last.at) > throttleMemory {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fillLocked(now)
	if t.tokens < 1 {
		t.held.Store(monotonic(now))
		return last.err
	}
	t.tokens--
	return nil
}

func (t *throttle) fillLocked(now time.Time) {
	since := now.Sub(t.filled)
	t.filled = now
	part := min(1, float64(since)/float64(throttleSpread))
	above := max(0, t.tokens-throttleBurst)
	t.tokens = min(throttleBurst, t.tokens+since.Seconds()*throttlePerSecond) + above*(1-part)
	paid := t.owed * part
	t.owed -= paid
	t.tokens += paid
}

// note learns from how a call ended that was sent. It holds if the call is not to be tried again: it was refused, and with others held back or few tokens
// left it would only take the place of another call, which has waited less.
func (t *throttle) note(f *failure) (enough bool) {
	last := t.last.Load()
	refused := f != nil && errors.Is(f.err, ErrOverloaded)
	if last == nil && !refused {
		return false
	}
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	last = t.last.Load() // others may have been here
	if last != nil && now.Sub(last.at) > throttleMemory {
		last = nil
		t.last.Store(nil)
	}
	if refused {
		next := &refusal{since: now, at: now, err: f.err}
		if last == nil {
			t.tokens, t.owed, t.filled = throttleBurst, 0, now
		} else {
			next.since = last.since
		}
		holding := time.Duration(monotonic(now)-t.held.Load()) < throttleSpread
		if holding && !next.lasting() { // the backlog has said so already
			next.since = now.Add(-throttleGrace)
		}
		t.last.Store(next)
		return holding || next.lasting() && t.tokens+t.owed < throttleBurst/2
	}
	switch {
	case last == nil:
	case f != nil && f.late(): // it may have been refused, too late for its caller to hear. But a shard without a leader is no overload, so this begins none
		t.last.Store(&refusal{since: last.since, at: now, err: last.err})
	case f == nil || f.detail != nil:
		t.fillLocked(now)
		t.owed += throttleShare
		t.served.Store(monotonic(now))
	}
	return false
}

// moves tells whether a shard that refuses calls also answers some.
func (t *throttle) moves(now time.Time) bool {
	served := t.served.Load()
	return served != 0 && time.Duration(monotonic(now)-served) < throttleMemory
}

type urgentKey struct{}

// urgent makes calls that are not held back: they are few, and much depends on them.
func urgent(ctx context.Context) context.Context { return context.WithValue(ctx, urgentKey{}, true) }

func isUrgent(ctx context.Context) bool { return ctx.Value(urgentKey{}) != nil }

// heldError is made for each call that is held back, and seldom read.
type heldError struct {
	operation string
	err       error
}

func (e *heldError) Error() string {
	return e.operation + ": throttled by the client: " + e.err.Error()
}
func (e *heldError) Unwrap() error { return e.err }

// throttles are a shard's. It refuses reads and writes apart, and of each what has waited for too large a part of its caller's time. So calls
// that are in a hurry may be refused while it gladly takes those that have time, and must not hold them back: each is held
// back by what became of others that were given about as much. Stale reads have backlogs of their own: they don't wait for the leader.
type throttles struct{ writes, reads, stale [4]throttle }

// of returns the throttle of calls that are given so much time: less than 100 ms, 800 ms, 6.4 s, or more. The step is that of a shard's patience:
// where a call is refused, one with eight times its time need not be.
func (t *throttles) of(k *kind, given time.Duration) *throttle {
	all := &t.reads
	switch {
	case k.write:
		all = &t.writes
	case k.stale:
		all = &t.stale
	}
	class := 0
	for ; given >= 100*time.Millisecond && class < len(all)-1; class++ {
		given /= 8
	}
	return &all[class]
}

// OverloadedError says when to retry a call that an overloaded shard, or the client's throttle, rejected. It matches
// [ErrOverloaded] and [ErrUnavailable].
type OverloadedError struct {
	RetryAfter time.Duration
	Message    string
}

func (e *OverloadedError) Error() string {
	return withMessage(fmt.Sprintf("overloaded, retry after %s", e.RetryAfter), e.Message)
}

// Is makes errors.Is(err, ErrOverloaded) and errors.Is(err, ErrUnavailable) true.
func (e *OverloadedError) Is(target error) bool {
	return target == ErrOverloaded || target == ErrUnavailable
}
