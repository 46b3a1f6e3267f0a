package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ostraka-db/ostraka/bench/history"
	"github.com/ostraka-db/ostraka/client"
)

const (
	// lockTTL is short, so that locks are lost while shards stand still.
	lockTTL = time.Second
	// holdingWrites bounds the writes of one holder.
	holdingWrites = 6
)

// holding is a time for which somebody has the lock of a period. What it guards is a key beside it, which is written on condition that the lock is held.
type holding struct {
	load     *Load
	client   *client.Client
	id       int // the worker's
	recorder *history.Recorder
	name     string // a {tag}
	lock     *client.Lock
	writes   int
}

// guarded takes the current period's lock, writes what it guards some times, gives it back, and tries to write once more.
func (l *Load) guarded(c *client.Client, id, _ int, random *rand.Rand) {
	p := l.periods.enter()
	defer l.periods.leave(p)
	h := &holding{load: l, client: c, id: id, recorder: p.recorder, name: fmt.Sprintf("{guard-%d}", p.number)}
	var err error
	call := h.recorder.Now()
	if l.call(func(ctx context.Context) error {
		h.lock, err = c.Lock(ctx, []byte(h.name+"lock"), lockTTL)
		return err
	}) != acknowledged {
		return
	}
	if err != nil {
		l.report("acquiring %s failed with an unexpected error: %v", h.name, err)
		return
	}
	h.add(call, history.Take, history.LockSeen{})
	for range 1 + random.IntN(holdingWrites) {
		if !h.write() {
			break
		}
		pauseFor(l.ctx, time.Duration(random.IntN(20))*time.Millisecond)
	}
	gone := false
	call = h.recorder.Now()
	l.call(func(ctx context.Context) error {
		err := h.lock.Unlock(ctx)
		gone = err == nil
		if errors.Is(err, client.ErrLeaseLost) {
			return nil
		}
		return err
	})
	if gone {
		h.add(call, history.GiveBack, history.LockSeen{})
		h.write() // which must be refused, or the history is a bad one
	}
}

// write reports whether another write was done for certain.
func (h *holding) write() bool {
	key := []byte(h.name + "register")
	h.writes++
	var done client.BatchResult
	var err error
	call := h.recorder.Now()
	switch h.load.call(func(ctx context.Context) error {
		done, err = h.client.Atomic(ctx, client.Batch{If: []client.Comparison{h.lock.Held()},
			Then: []client.Op{client.Get(key), client.Set(key, fmt.Appendf(nil, "%d %d", h.lock.Token(), h.writes))}})
		return err
	}) {
	case notDone:
		return false
	case unknown: // a holder that doesn't know what it wrote writes no more
		h.add(call, history.WriteHeld, history.LockSeen{Unknown: true})
		return false
	}
	if err != nil { // not held any more
		return false
	}
	var found history.GuardedValue
	if v := done.Results[0].Value; v != nil {
		if _, err := fmt.Sscanf(string(v.Value), "%d %d", &found.Token, &found.Number); err != nil {
			h.load.report("%s holds %q: %v", key, v.Value, err)
		}
	}
	h.add(call, history.WriteHeld, history.LockSeen{Found: found})
	return true
}

func (h *holding) add(call int64, kind history.LockKind, seen history.LockSeen) {
	h.recorder.AddLock(h.id, call, history.LockStep{Lock: h.name, Kind: kind, Value: history.GuardedValue{Token: h.lock.Token(), Number: h.writes}}, seen)
}
