package client

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// TestThrottleFollowsTheShard: a shard answers 1000 calls a second and refuses the others. Whatever is wanted, it is sent at most
// throttleShare times what it does and keeps being busy; once less is wanted, all of it goes at once.
func TestThrottleFollowsTheShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var th throttle
		busy := understandDetail(&ostrakapb.ErrorDetail{Reason: ostrakapb.Reason_REASON_OVERLOADED,
			Outcome: ostrakapb.Outcome_OUTCOME_NOT_DONE, RetryAfterMs: 50}, true)
		const most = 10 // each 10 ms
		second := func(wanted int) (sent, done, held int) {
			for range 100 {
				room := most
				for range wanted {
					if err := th.hold(); err != nil {
						if !errors.Is(err, ErrOverloaded) {
							t.Fatal(err)
						}
						held++
						continue
					}
					sent++
					if room == 0 {
						th.note(&busy)
						continue
					}
					room--
					done++
					th.note(nil)
				}
				time.Sleep(10 * time.Millisecond)
			}
			return sent, done, held
		}
		if _, done, held := second(most); done != 100*most || held > 0 || th.last.Load() != nil {
			t.Errorf("all is well: %d done, %d held back", done, held)
		}
		second(10 * most) // it is learnt
		if sent, done, _ := second(10 * most); done < 99*most || float64(sent) > 1.1*throttleShare*float64(done) {
			t.Errorf("too much is wanted: %d sent, %d done", sent, done)
		}
		if _, done, held := second(most / 2); done != 100*most/2 || held > 0 {
			t.Errorf("less is wanted: %d done, %d held back", done, held)
		}
		if second(most / 2); th.last.Load() != nil {
			t.Error("it never opens again")
		}
	})
}

// TestBurstsAreNotCutShort: four times a second 500 calls come at once, of which a shard refuses the last ten. That is no reason to keep back the
// others.
func TestBurstsAreNotCutShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var th throttle
		busy := understandDetail(notDone(ostrakapb.Reason_REASON_OVERLOADED), true)
		const calls, refused = 500, 10
		for burst := range 20 {
			sent := 0
			for range calls {
				if th.hold() == nil {
					sent++
				}
			}
			if sent < calls {
				t.Fatalf("burst %d: %d of %d calls were sent", burst, sent, calls)
			}
			for range calls - refused {
				th.note(nil)
			}
			for range refused {
				th.note(&busy)
			}
			time.Sleep(250 * time.Millisecond)
		}
	})
}

// TestCallsInAHurryHoldNobodyBack: a shard whose writes wait for some time refuses those that are given little, and takes the others. So many are
// refused that none of that sort is sent any more for most of the time.
func TestCallsInAHurryHoldNobodyBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, 1, 1)
		f.unary = true
		c := f.client(WithTimeout(5 * time.Second))
		f.node("n1").play(func(ctx context.Context, req any) (any, error) {
			if deadline, ok := ctx.Deadline(); isWrite(req) && ok && time.Until(deadline) < time.Second {
				return nil, detailed(notDone(ostrakapb.Reason_REASON_OVERLOADED))
			}
			return nil, nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		var held atomic.Int64
		var hurried sync.WaitGroup
		for range 50 {
			hurried.Go(func() {
				for ctx.Err() == nil {
					inTime, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
					_, err := c.Set(inTime, []byte("k"), []byte("1"))
					cancel()
					if _, ok := errors.AsType[*heldError](err); ok {
						held.Add(1)
					}
					time.Sleep(5 * time.Millisecond)
				}
			})
		}
		for ctx.Err() == nil {
			if _, err := c.Set(t.Context(), []byte("k"), []byte("2")); err != nil {
				t.Errorf("a write that has time: %v", err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		hurried.Wait()
		if held.Load() < 1000 {
			t.Errorf("%d writes in a hurry were held back: this shows nothing", held.Load())
		}
		c.Close()
	})
}

// A few callers write many keys at once, more than a shard's queue holds. It takes 100 every 20 ms, and so all in a small part of their time.
func TestBulkWritesWaitForTheirTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, 1, 1)
		c := f.client(WithTimeout(10 * time.Second))
		defer c.Close()
		queue := rate.NewLimiter(5000, 100)
		f.node("n1").play(func(_ context.Context, req any) (any, error) {
			if isWrite(req) && !queue.Allow() {
				return nil, detailed(notDone(ostrakapb.Reason_REASON_OVERLOADED))
			}
			return nil, nil
		})
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				_, items := numbered(1000)
				if err := cmp.Or(c.MultiSet(t.Context(), items)...); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	})
}

// TestAnOverloadedShardIsLeftAlone: many callers meet a shard that refuses all writes. Each gets a typed error well before its deadline,
// few of the writes are sent, reads go on, and so do writes once the shard takes them. It is the same for many keys at once.
func TestAnOverloadedShardIsLeftAlone(t *testing.T) {
	t.Run("set", func(t *testing.T) {
		testOverloadedShard(t, func(c *Client, value string) []error {
			_, err := c.Set(t.Context(), []byte("k"), []byte(value))
			return []error{err}
		})
	})
	t.Run("multi-set", func(t *testing.T) {
		testOverloadedShard(t, func(c *Client, value string) []error {
			return c.MultiSet(t.Context(), []SetItem{{Key: []byte("k"), Value: []byte(value)}, {Key: []byte("l"), Value: []byte(value)}})
		})
	})
}

func testOverloadedShard(t *testing.T, set func(c *Client, value string) []error) {
	f := newFakeCluster(t, 1, 1)
	c := f.client(WithTimeout(time.Minute))
	var busy atomic.Bool
	var asked atomic.Int64
	f.node("n1").play(func(_ context.Context, req any) (any, error) {
		if _, ok := req.(*ostrakapb.SetRequest); !ok || !busy.Load() {
			return nil, nil
		}
		asked.Add(1)
		d := notDone(ostrakapb.Reason_REASON_OVERLOADED)
		d.RetryAfterMs = 7
		return nil, detailed(d)
	})
	mustSet(t, c, "k", "1")
	busy.Store(true)
	const callers, calls = 50, 200
	var writing sync.WaitGroup
	var wanted atomic.Int64
	for range callers {
		writing.Go(func() {
			for range calls {
				for _, err := range set(c, "2") {
					wanted.Add(1)
					var told *OverloadedError
					if !errors.As(err, &told) || told.RetryAfter != 7*time.Millisecond || !errors.Is(err, ErrOverloaded) || !errors.Is(err, ErrUnavailable) ||
						errors.Is(err, ErrOutcomeUnknown) {
						t.Errorf("refused with %v", err)
					}
				}
			}
		})
	}
	writing.Wait()
	if n := asked.Load(); n < 1 || n > wanted.Load()/4 {
		t.Errorf("%d of %d writes were sent", n, wanted.Load())
	}
	mustGet(t, c, "k", "1")
	busy.Store(false)
	waitFor(t, "the shard to be found well", func() bool {
		return errors.Join(set(c, "3")...) == nil
	})
}

// TestLateCallsProlongAnOverload: a shard refuses some calls, and then is so late with all that nobody hears of it. Calls are held back on. Where
// none was refused, as at a shard without a leader, late ones are no sign of an overload.
func TestLateCallsProlongAnOverload(t *testing.T) {
	for _, late := range []failure{
		understandTransport(errDeadline, false, true),
		understandDetail(notDone(ostrakapb.Reason_REASON_DEADLINE), false),
	} {
		synctest.Test(t, func(t *testing.T) {
			busy := understandDetail(notDone(ostrakapb.Reason_REASON_OVERLOADED), false)
			for _, refused := range []bool{true, false} {
				var th throttle
				sent, held := 0, 0
				for began := time.Now(); time.Since(began) < 5*time.Second; time.Sleep(time.Millisecond) {
					switch {
					case th.hold() != nil:
						held++
					case refused && time.Since(began) < time.Second:
						th.note(&busy)
					default:
						sent++
						th.note(&late)
					}
				}
				if refused && sent > 5*throttlePerSecond || !refused && held > 0 {
					t.Errorf("refused before: %v: %v: %d sent, %d held back", refused, late.err, sent, held)
				}
			}
		})
	}
}
