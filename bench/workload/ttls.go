package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

// A TTL is real time: downtime counts, and a minority of wrong wall clocks changes nothing. So a key that was set
// between sent and acknowledged must be found by reads that end before
//
//	sent + ttl - drift*ttl - earlySlack
//
// and no read may find it with a deadline after
//
//	acknowledged + ttl + drift*ttl + lateSlack
//
// Whoever injects faults must keep a majority's wall clocks right, and report the faults that excuse a key: see
// Load.ClockBehind and Load.ClockSlow.
const (
	// earlySlack covers rounding, and the drift since a leader last compared its time with the wall clock.
	earlySlack = 100 * time.Millisecond
	// lateSlack covers what elections lose: a new leader knows the wall time only to a round trip, and rounds down.
	lateSlack = 2 * time.Second
	// slowClockLinger is how long after a slow clock was corrected its shard's time may still be off.
	slowClockLinger = 5 * time.Second
	// readsAfterExpiry is how often an expired key is read, to see that it does not come back.
	readsAfterExpiry = 5
)

// ttlRanges has one row for each key that a worker watches. Short TTLs exercise expiry itself. Long ones outlast a
// fault and an election, after which a key that expired early can still be told from one that was due.
var ttlRanges = [...]struct{ from, to time.Duration }{
	{200 * time.Millisecond, 2 * time.Second},
	{5 * time.Second, 15 * time.Second},
}

// ttlKey is a key with a TTL, and what has been seen of it.
type ttlKey struct {
	name               []byte
	ttl                time.Duration
	sent, acknowledged time.Time
	// misses counts the reads that found it expired.
	misses int
}

// ttlRead is one linearizable read of a ttlKey.
type ttlRead struct {
	began, ended time.Time
	found        bool
	left         time.Duration
}

// ttlWorker returns a worker's step, which sets or reads each of its keys.
func (l *Load) ttlWorker() func(c *client.Client, id, n int, random *rand.Rand) {
	var keys [len(ttlRanges)]*ttlKey
	return func(c *client.Client, id, n int, random *rand.Rand) {
		for i, r := range ttlRanges {
			if keys[i] == nil {
				ttl := (r.from + time.Duration(random.Int64N(int64(r.to-r.from)))).Truncate(time.Millisecond)
				keys[i] = l.setTTLKey(c, fmt.Appendf(nil, "ttl-%d-%d-%d", id, n, i), ttl)
			} else if done := l.readTTLKey(l.clients[random.IntN(len(l.clients))], keys[i]); done {
				keys[i] = nil
			}
		}
		l.rest.outside(func() { pauseFor(l.ctx, time.Duration(20+random.IntN(100))*time.Millisecond) })
	}
}

// setTTLKey returns nil unless the write was acknowledged.
func (l *Load) setTTLKey(c *client.Client, name []byte, ttl time.Duration) *ttlKey {
	sent := time.Now()
	if l.call(func(ctx context.Context) error {
		_, err := c.Set(ctx, name, []byte("v"), client.WithTTL(ttl))
		return err
	}) != acknowledged {
		return nil
	}
	return &ttlKey{name: name, ttl: ttl, sent: sent, acknowledged: time.Now()}
}

// readTTLKey reads and checks a key, and reports whether there is nothing more to learn from it.
func (l *Load) readTTLKey(c *client.Client, k *ttlKey) (done bool) {
	read := ttlRead{began: time.Now()}
	if l.call(func(ctx context.Context) error {
		got, err := c.Get(ctx, k.name)
		read.ended, read.found, read.left = time.Now(), !errors.Is(err, client.ErrNotFound), got.TTL
		return err
	}) != acknowledged {
		return false
	}
	if err := k.check(read, l.cfg.Drift, &l.clocks); err != nil {
		l.report("%s with a TTL of %s %v", k.name, k.ttl, err)
		return true
	}
	return k.misses >= readsAfterExpiry
}

// check records a read, and returns how it breaks the contract.
func (k *ttlKey) check(read ttlRead, drift float64, clocks *clockFaults) error {
	drifted := time.Duration(drift * float64(k.ttl))
	slow := clocks.slow.since(k.sent.Add(-slowClockLinger))
	if !read.found {
		k.misses++
		if age := read.ended.Sub(k.sent); age < k.ttl-drifted-earlySlack && !slow {
			return fmt.Errorf("expired early: it was gone after %s", age)
		}
		return nil
	}
	if k.misses > 0 {
		return errors.New("was found again after it had expired")
	}
	age := read.began.Sub(k.acknowledged)
	if age+read.left > k.ttl+drifted+lateSlack && !slow && !clocks.behind.since(k.sent) {
		return fmt.Errorf("outlives its deadline by more than %s: after %s it had %s left", lateSlack, age, read.left)
	}
	return nil
}

// clockFaults are the periods in which the contract is weaker.
type clockFaults struct{ behind, slow episodes }

// ClockBehind reports that a node's wall clock is behind until end is called, while another node may be unreachable.
// No majority has reached the true time then, so keys that exist meanwhile may expire late, but still not early.
// For any goroutine.
func (l *Load) ClockBehind() (end func()) { return l.clocks.behind.begin() }

// ClockSlow reports that a node's monotonic clock is slower than Config.Drift allows until end is called. Keys that
// exist meanwhile are only checked for coming back. For any goroutine.
func (l *Load) ClockSlow() (end func()) { return l.clocks.slow.begin() }

// episodes tracks periods that may overlap.
type episodes struct {
	mu      sync.Mutex
	open    int
	lastEnd time.Time
}

func (e *episodes) begin() (end func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.open++
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.open, e.lastEnd = e.open-1, time.Now()
	}
}

// since reports whether any moment from t until now was in a period.
func (e *episodes) since(t time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.open > 0 || !e.lastEnd.Before(t)
}
