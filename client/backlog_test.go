package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// TestBacklog: calls that are given a second come to a shard that refuses none. Both go by the millisecond.
func TestBacklog(t *testing.T) {
	steady := func(n int) func(int) int { return func(int) int { return n } }
	during := func(from, to, n, otherwise int) func(int) int {
		return func(ms int) int {
			if from <= ms && ms < to {
				return n
			}
			return otherwise
		}
	}
	for _, c := range []struct {
		name           string
		wanted, served func(ms int) int
		leaderless     bool
		most           int // that may wait; 0: any number, and none is held back
	}{
		{name: "ten times too much", wanted: during(1000, 2000, 100, 5), served: steady(10), most: 15_000},
		{name: "a burst after a rest", wanted: during(1000, 1100, 400, 0), served: steady(100)},
		{name: "far more, which the shard can do", wanted: during(1000, 3000, 100, 1), served: during(1000, 1080, 0, 110)},
		{name: "a pause", wanted: steady(10), served: during(1000, 1450, 0, 20)},
		{name: "few calls, and a long pause", wanted: steady(1), served: during(1000, 1900, 0, 20)},
		{name: "an election", wanted: steady(10), served: during(1000, 1900, 0, 20), leaderless: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var client Client
			var sr shardRoute
			var th throttle
			if !c.leaderless {
				sr.leader.Store(new(node))
			}
			began, waiting := time.Now(), 0
			for ms := range 3000 {
				for range c.wanted(ms) {
					if client.enter(&sr, &th, began.Add(time.Duration(ms)*time.Millisecond), time.Second) == nil {
						waiting++
						continue
					}
					client.leave(&th, false)
					if c.most == 0 || ms > 2100 || waiting < 400*c.served(ms) {
						t.Fatalf("a call is held back after %d ms, and %d wait", ms, waiting)
					}
				}
				if c.most > 0 && waiting > c.most {
					t.Fatalf("%d wait after %d ms", waiting, ms)
				}
				for range min(c.served(ms), waiting) {
					client.leave(&th, true)
					waiting--
				}
			}
		})
	}
}

// TestCallsDontPileUp before a shard that says nothing, single ones or multi-operations, and none of them stays counted.
func TestCallsDontPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, 1, 1)
		c := f.client(WithTimeout(800 * time.Millisecond))
		defer c.Close()
		mustSet(t, c, "k", "1")
		goOn := make(chan struct{})
		f.node("n1").play(func(context.Context, any) (any, error) {
			<-goOn
			return nil, nil
		})
		var done atomic.Int64
		count := func(err error) {
			if err == nil {
				done.Add(1)
			} else if !errors.Is(err, ErrOverloaded) || errors.Is(err, ErrOutcomeUnknown) {
				t.Error(err)
			}
		}
		var calls sync.WaitGroup
		for range backlogFree {
			calls.Go(func() {
				_, err := c.Set(t.Context(), []byte("k"), nil)
				count(err)
			})
			synctest.Wait()
			calls.Go(func() {
				count(errors.Join(c.MultiSet(t.Context(), []SetItem{{Key: []byte("k")}, {Key: []byte("l")}})...))
			})
			time.Sleep(500 * time.Microsecond)
		}
		close(goOn)
		calls.Wait()
		if done.Load() != backlogFree || c.underWay.Load() != 0 {
			t.Errorf("%d were done, want %d; %d are still under way", done.Load(), backlogFree, c.underWay.Load())
		}
		mustSet(t, c, "k", "2")
	})
}

// TestRefusalsCountAtOnceWhereCallsAreHeldBack: the refused call is not tried again, and the throttle closes without its grace.
func TestRefusalsCountAtOnceWhereCallsAreHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy := understandDetail(notDone(ostrakapb.Reason_REASON_OVERLOADED), true)
		for ago, want := range map[time.Duration]bool{time.Millisecond: true, time.Second: false} {
			var th throttle
			th.held.Store(monotonic(time.Now().Add(-ago)))
			if enough := th.note(&busy); enough != want || th.last.Load().lasting() != want {
				t.Errorf("one was held back %s ago: enough %v, %+v", ago, enough, th.last.Load())
			}
		}
	})
}

// Reads pile up before a leader. That is not the answer to a stale read, nor to one whose time is up already.
func TestWhomABacklogDoesNotConcern(t *testing.T) {
	var client Client
	sr := shardRoute{throttles: new(throttles)}
	sr.leader.Store(new(node))
	now := time.Now()
	enter := func(k kind, given time.Duration) error {
		now = now.Add(time.Millisecond)
		return client.enter(&sr, sr.throttles.of(&k, given), now, given)
	}
	const given = 50 * time.Millisecond
	for range backlogFree {
		enter(kind{}, given)
	}
	if usual, stale, late := enter(kind{}, given), enter(kind{stale: true}, given), enter(kind{}, -1); usual == nil || stale != nil || late != nil {
		t.Errorf("one more: %v; a stale read: %v; a late one: %v", usual, stale, late)
	}
}
