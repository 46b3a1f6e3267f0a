package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// TestHedgesAvoidAStalledReplica: one of three replicas takes reads and answers none. Without hedges each reader waits there once, until the attempt is
// given up; with them none waits for much longer than the delay.
func TestHedgesAvoidAStalledReplica(t *testing.T) {
	const readers, reads = 8, 250
	f := newFakeCluster(t, 3, 1)
	// The budget is for a slow machine, on which many reads are late.
	c := f.client(WithHedging(5*time.Millisecond), WithAttemptTimeout(5*time.Second), WithRetryBudget(1, 3*readers*reads))
	mustSet(t, c, "k", "v")
	f.node("n2").play(hang)
	var mu sync.Mutex
	var all []time.Duration
	var running errgroup.Group
	for range readers {
		running.Go(func() error {
			for range reads {
				began := time.Now()
				if v, err := c.Get(t.Context(), []byte("k"), Stale()); err != nil || string(v.Value) != "v" {
					return fmt.Errorf("%q, %w", v.Value, err)
				}
				mu.Lock()
				all = append(all, time.Since(began))
				mu.Unlock()
			}
			return nil
		})
	}
	if err := running.Wait(); err != nil {
		t.Fatal(err)
	}
	slices.Sort(all)
	if p99, slowest := all[len(all)*99/100], all[len(all)-1]; p99 > 500*time.Millisecond || slowest > 2*time.Second {
		t.Errorf("1 in 100 reads took %s, the slowest %s", p99, slowest)
	}
}

// TestHedgesAreBounded: with all replicas as slow as each other, hedges take no more than half of the retry budget; and none is sent for a second
// after a refusal for overload.
func TestHedgesAreBounded(t *testing.T) {
	f := newFakeCluster(t, 3, 1)
	c := f.client(WithHedging(time.Millisecond), WithRetryBudget(0.001, 20))
	mustSet(t, c, "k", "v")
	var busy atomic.Bool
	for _, n := range f.nodes {
		n.play(func(ctx context.Context, req any) (any, error) {
			if _, ok := req.(*ostrakapb.GetRequest); ok {
				time.Sleep(5 * time.Millisecond)
				if busy.Load() {
					return nil, detailed(notDone(ostrakapb.Reason_REASON_OVERLOADED))
				}
			}
			return nil, nil
		})
	}
	read := func(n int) (hedges int) {
		before := asked(f)
		for range n {
			if _, err := c.Get(t.Context(), []byte("k"), Stale()); err != nil {
				t.Fatal(err)
			}
		}
		return asked(f) - before - n
	}
	c.hedging.note(&failure{err: ErrOverloaded})
	if n := read(20); n != 0 {
		t.Errorf("%d hedges after a refusal for overload", n)
	}
	c.hedging.restUntil.Store(0)
	if n := read(50); n < 1 || n > 10 {
		t.Errorf("%d hedges with a budget of 20", n)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	busy.Store(true)
	if _, err := c.Get(ctx, []byte("k"), Stale()); !errors.Is(err, ErrOverloaded) || c.hedging.restUntil.Load() == 0 {
		t.Errorf("a refusal was not noticed: %v", err)
	}
}

// TestHedgesInVirtualTime: a client in a test's bubble suspects nodes and hedges as any other does.
func TestHedgesInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1).client(WithHedging(time.Millisecond))
		defer c.Close()
		sr := c.routes.Load().shards[1]
		first, second := sr.replicas[0], sr.replicas[1]
		if other := c.hedging.other(&request{route: sr, node: first}); other != second {
			t.Errorf("a hedge would go to %v", other)
		}
		second.suspect()
		if other := c.hedging.other(&request{route: sr, node: first}); other != nil || !second.suspected() {
			t.Errorf("a hedge would go to %v, which is suspected", other)
		}
		if time.Sleep(suspectFor); second.suspected() {
			t.Error("it is suspected for ever")
		}
	})
}

// TestHedgeDelayAdapts until one in twenty reads is late, whatever time they take.
func TestHedgeDelayAdapts(t *testing.T) {
	f := newFakeCluster(t, 1, 1)
	h := f.client(WithHedging(0)).hedging
	for _, slowest := range []time.Duration{100 * time.Millisecond, 2 * time.Millisecond} {
		late := 0
		for i := range 20_000 {
			took := slowest * time.Duration(i*7919%1000) / 1000 // evenly from 0 to slowest
			is := int64(took) >= h.after.Load()
			h.learn(is)
			if is && i >= 10_000 {
				late++
			}
		}
		if late < 400 || late > 600 {
			t.Errorf("of 10000 reads of up to %s, %d were late; the delay is %s", slowest, late, time.Duration(h.after.Load()))
		}
	}
}
