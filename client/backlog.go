package client

import (
	"sync/atomic"
	"time"
)

const (
	// backlogFree calls may be under way in a client, whatever becomes of them.
	backlogFree = 1024
	// backlogPaceLeast is how many calls a second any shard is trusted to answer.
	backlogPaceLeast = 500
	// backlogWindow is over how long answers are counted, at least. With each that has some, one part in backlogFade of the best pace is forgotten.
	backlogWindow = 25 * time.Millisecond
	backlogFade   = 16
	// A call may be expected to take one part in backlogParts of its time. A shard refuses what has waited for longer in its own queue.
	backlogParts = 2
	// For one part in backlogGrace of their time calls may pile up as they will: a shard that was asked for little has yet to show what it can do.
	backlogGrace = 8
)

// errBacklog is one for all: to make an error takes as long as the rest of holding a call back.
var errBacklog = &OverloadedError{RetryAfter: throttleSpread,
	Message: "the shard's backlog would take more than half of the call's timeout"}

// backlog is the calls that are under way to a shard. It keeps out those that would come too late: by Little's law one more will take as long as
// there are calls, divided by the pace at which they are answered.
//
// A throttle needs the shard's word, and where ten times too much is wanted all of a sudden, that comes late: seconds of the shard's work are under way by then, each
// call with a goroutine's stack and a copy of its value, and the client's own process does little else than make room for more.
//
// It goes by the best pace of late, and forgets nothing while nothing is answered. So a steady load is not held back by a pause of less than half of its calls' time, nor are
// callers in a loop, however many, that are answered within that.
type backlog struct {
	calls    atomic.Int64
	answered atomic.Int64 // in this window
	began    atomic.Int64 // this window, by monotonic
	pace     atomic.Int64 // calls a second
	// long is since when it has been more than half of what it may be, by monotonic; 0: it is not.
	long atomic.Int64
}

// full tells whether a call that is given so much time would come too late.
func (b *backlog) full(at time.Time, given time.Duration) bool {
	now := monotonic(at)
	b.measure(now)
	most := float64(max(b.pace.Load(), backlogPaceLeast)) * given.Seconds() / backlogParts
	calls, long := float64(b.calls.Load()), b.long.Load()
	switch {
	case calls > most/2 && long != 0:
		return calls > most && time.Duration(now-long) >= given/backlogGrace
	case calls > most/2:
		b.long.Store(now)
	case long != 0:
		b.long.Store(0)
	}
	return false
}

// measure ends a window, if it is time.
func (b *backlog) measure(now int64) {
	began := b.began.Load()
	passed := time.Duration(now - began)
	if passed < backlogWindow || !b.began.CompareAndSwap(began, now) {
		return
	}
	if answered, best := b.answered.Swap(0), b.pace.Load(); answered > 0 {
		b.pace.Store(max(int64(float64(answered)/passed.Seconds()), best-best/backlogFade))
	}
}

// enter counts a call as under way, until leave, and returns its error if it is not to be sent. A shard without a leader is not overloaded, however many wait for it.
func (c *Client) enter(sr *shardRoute, t *throttle, now time.Time, given time.Duration) error {
	full := given > 0 && t.backlog.full(now, given) // who has no time left is to hear that
	t.backlog.calls.Add(1)
	if c.underWay.Add(1) <= backlogFree || !full || sr.leader.Load() == nil {
		return nil
	}
	t.held.Store(monotonic(now))
	return errBacklog
}

func (c *Client) leave(t *throttle, answered bool) {
	c.underWay.Add(-1)
	t.backlog.calls.Add(-1)
	if answered {
		t.backlog.answered.Add(1)
	}
}
