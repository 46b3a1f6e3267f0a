package raftfsm

import (
	"context"
	"slices"
	"sync"
	"time"
)

// throttlePoll is how often held writes are looked at.
const throttlePoll = memoryBeat / 5

// throttle holds the writes that need memory while eviction makes room for them. They wait outside of the proposer's
// queue, which the evictions have to pass, and within the same bounds. Beyond those, or once it has waited for half of
// its time, a write is refused as overload, which clients retry.
type throttle struct {
	cfg ProposerConfig
	// evicting reports whether writes must go on waiting, and resubmit takes them when that ends.
	evicting func() bool
	resubmit func([]*Write)
	// wake has a token after a write was held.
	wake chan struct{}

	mu     sync.Mutex
	closed bool
	held   []*Write
	bytes  int64
}

var errThrottled = &OverloadedError{After: memoryBeat}

// hold takes a write, unless it returns an error.
func (t *throttle) hold(w *Write) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	size := proposal{write: w}.size()
	switch {
	case t.closed:
		return ErrStopped
	case len(t.held) >= t.cfg.QueueOpsMax || len(t.held) > 0 && t.bytes+size > t.cfg.QueueBytesMax:
		return errThrottled
	}
	w.queued = time.Now()
	t.held, t.bytes = append(t.held, w), t.bytes+size
	token(t.wake)
	return nil
}

// run is the goroutine that ends the waits.
func (t *throttle) run(ctx context.Context) {
	all := func(*Write) bool { return true }
	for {
		select {
		case <-t.wake:
		case <-ctx.Done():
			t.mu.Lock()
			t.closed = true
			t.mu.Unlock()
			refuse(t.take(all), ErrStopped)
			return
		}
		for ctx.Err() == nil && t.evicting() {
			time.Sleep(throttlePoll)
			limit := DelayLimit{now: time.Now(), parts: partsMoving}
			refuse(t.take(func(w *Write) bool { return limit.Refuse(w.queued, w.Deadline) != nil }), errThrottled)
		}
		t.resubmit(t.take(all))
	}
}

// take removes and returns the writes that are due. It drops those that were withdrawn.
func (t *throttle) take(due func(*Write) bool) (taken []*Write) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held = slices.DeleteFunc(t.held, func(w *Write) bool {
		if !w.taken.Load() {
			if !due(w) {
				return false
			}
			taken = append(taken, w)
		}
		t.bytes -= proposal{write: w}.size()
		return true
	})
	return taken
}

// refuse ends the writes that have not been withdrawn.
func refuse(writes []*Write, why error) {
	for i, w := range writes {
		if w.taken.CompareAndSwap(false, true) {
			w.fail(why)
			giveBack(writes[i : i+1])
		}
	}
}
