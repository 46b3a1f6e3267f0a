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
	"github.com/ostraka-db/ostraka/shard"
)

// leaseTest grants a lease of 9 s in virtual time, with a cluster that keeps what it is given for ever.
func leaseTest(t *testing.T, test func(t *testing.T, f *fakeCluster, n *fakeNode, l *Lease)) {
	synctest.Test(t, func(t *testing.T) {
		f := newOnceCluster(t, 1, 1)
		f.unary = true
		c := f.client(WithTimeout(5 * time.Second))
		l, err := c.Grant(t.Context(), []byte("lease"), 9*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		test(t, f, f.node("n1"), l)
		c.Close()
	})
}

// held is what a key has; nil: it is missing.
func (f *fakeCluster) held(key string) *ostrakapb.Item {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.keys[key]
}

func TestLeaseIsKeptAlive(t *testing.T) {
	leaseTest(t, func(t *testing.T, f *fakeCluster, n *fakeNode, l *Lease) {
		time.Sleep(time.Hour)
		if got := len(requests[*ostrakapb.SetRequest](n)); l.Err() != nil || got < 1199 || got > 1201 {
			t.Errorf("after an hour: %v, written %d times, want once in 3 s", l.Err(), got)
		}
		if err := l.Revoke(t.Context()); err != nil || !errors.Is(l.Err(), ErrClosed) || f.held("lease") != nil {
			t.Errorf("revoked: %v, %v, left %v", err, l.Err(), f.held("lease"))
		}
		if err := l.Revoke(t.Context()); err != nil {
			t.Errorf("revoked again: %v", err)
		}
	})
}

// The lease is given up before the cluster would do so, though a renewal is still under way.
func TestLeaseIsLostInTime(t *testing.T) {
	leaseTest(t, func(t *testing.T, _ *fakeCluster, n *fakeNode, l *Lease) {
		time.Sleep(10 * time.Second)
		renewed := time.Now().Add(-time.Second) // at 9 s
		n.play(func(ctx context.Context, _ any) (any, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		<-l.Done()
		if held := time.Since(renewed); held < 8*time.Second || held >= 9*time.Second || !errors.Is(l.Err(), ErrLeaseLost) {
			t.Errorf("given up %s after it was renewed, of 9: %v", held, l.Err())
		}
		n.play(nil)
		if err := l.Revoke(t.Context()); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("revoked: %v", err)
		}
	})
}

// The cluster has no leader for longer than the lease is to live, just when it is asked for: it is held nevertheless once it is given.
func TestLeaseIsHeldWhenItIsGranted(t *testing.T) {
	leaseTest(t, func(t *testing.T, f *fakeCluster, n *fakeNode, l *Lease) {
		away := time.Now().Add(3 * time.Second)
		n.play(func(_ context.Context, req any) (any, error) {
			if isWrite(req) && time.Now().Before(away) {
				return nil, detailed(notDone(ostrakapb.Reason_REASON_NO_LEADER))
			}
			return nil, nil
		})
		late, err := l.c.Grant(t.Context(), []byte("late"), time.Second)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if late.Err() != nil || f.held("late") == nil {
			t.Errorf("a minute after it was granted: %v, %v", late.Err(), f.held("late"))
		}
	})
}

// Nor does it outstay its time where each renewal is refused at once, and tried again a little later.
func TestLeaseIsLostInTimeWhenRefused(t *testing.T) {
	leaseTest(t, func(t *testing.T, _ *fakeCluster, n *fakeNode, l *Lease) {
		time.Sleep(10 * time.Second)
		renewed := time.Now().Add(-time.Second) // at 9 s
		n.play(func(_ context.Context, req any) (any, error) {
			if !isWrite(req) {
				return nil, nil
			}
			full := notDone(ostrakapb.Reason_REASON_OVERLOADED)
			full.RetryAfterMs = 1000
			return nil, detailed(full)
		})
		<-l.Done()
		if held := time.Since(renewed); held < 7*time.Second || held > 8100*time.Millisecond || !errors.Is(l.Err(), ErrLeaseLost) {
			t.Errorf("given up %s after it was renewed, of 9: %v", held, l.Err())
		}
		n.play(nil)
	})
}

// Ordinary writes are refused, and then held back, for so long that the lease would be over. It is renewed all the same, and can be revoked.
func TestLeaseOutlivesAnOverload(t *testing.T) {
	leaseTest(t, func(t *testing.T, f *fakeCluster, n *fakeNode, l *Lease) {
		n.play(func(_ context.Context, req any) (any, error) {
			if r, ok := req.(*ostrakapb.SetRequest); ok && string(r.Key) != "lease" {
				return nil, detailed(notDone(ostrakapb.Reason_REASON_OVERLOADED))
			}
			return nil, nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		var writing sync.WaitGroup
		var held atomic.Int64
		for range 200 {
			writing.Go(func() {
				for ctx.Err() == nil {
					inTime, cancel := context.WithTimeout(ctx, 7*time.Second) // as the lease's
					_, err := l.c.Set(inTime, []byte("k"), nil)
					cancel()
					if _, ok := errors.AsType[*heldError](err); ok {
						held.Add(1)
					}
					time.Sleep(50 * time.Millisecond)
				}
			})
		}
		<-ctx.Done()
		if l.Err() != nil || held.Load() < 10000 {
			t.Errorf("%v, while %d other writes were held back", l.Err(), held.Load())
		}
		if err := l.Revoke(t.Context()); err != nil || f.held("lease") != nil {
			t.Errorf("revoked: %v, left %v", err, f.held("lease"))
		}
		writing.Wait()
	})
}

// The cluster is away for longer than the lease lives, just when the lock's key is written: what was locked then is lost, and locked anew.
func TestLockIsHeldWhenItIsGiven(t *testing.T) {
	leaseTest(t, func(t *testing.T, f *fakeCluster, n *fakeNode, l *Lease) {
		away := time.Now().Add(30 * time.Second)
		n.play(func(_ context.Context, req any) (any, error) {
			switch r := req.(type) {
			case *ostrakapb.SetRequest:
				if r.Condition.GetIfAbsent() && r.Lease == nil {
					return nil, nil // a lease is granted
				}
				if time.Now().Before(away) {
					return nil, detailed(notDone(ostrakapb.Reason_REASON_NO_LEADER))
				}
			case *ostrakapb.TTLRequest:
				return &ostrakapb.TTLResponse{Found: f.held("lock") != nil, Version: f.held("lock").GetVersion()}, nil
			case *ostrakapb.AtomicRequest: // where the first lock's key was still there, it has waited for that
				f.mu.Lock()
				defer f.mu.Unlock()
				if f.keys["lock"] != nil {
					return new(ostrakapb.AtomicResponse), nil
				}
				f.put("lock", nil, 0)
				return &ostrakapb.AtomicResponse{Met: true, Done: true, Version: f.version, Results: []*ostrakapb.OpResult{
					{Result: &ostrakapb.OpResult_Set{Set: &ostrakapb.SetResponse{Done: true, Version: f.version}}},
					{Result: &ostrakapb.OpResult_Delete{Delete: &ostrakapb.DeleteResponse{ConditionMet: true}}}}}, nil
			case *ostrakapb.DeleteRequest: // with all that is attached
				f.mu.Lock()
				delete(f.keys, "lock")
				f.mu.Unlock()
			}
			return nil, nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		lock, err := l.c.Lock(ctx, []byte("lock"), 9*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if lock.Err() != nil || lock.Token() != f.held("lock").GetVersion() {
			t.Errorf("as it is given: %v, token %d of %v", lock.Err(), lock.Token(), f.held("lock"))
		}
	})
}

func TestLeaseOfTheSameNameIsNotKept(t *testing.T) {
	leaseTest(t, func(t *testing.T, f *fakeCluster, n *fakeNode, l *Lease) {
		f.mu.Lock()
		f.put("lease", []byte("another's"), 9000)
		version := f.version
		f.mu.Unlock()
		time.Sleep(3*time.Second + 100*time.Millisecond)
		if !errors.Is(l.Err(), ErrLeaseLost) {
			t.Errorf("after another client's grant: %v", l.Err())
		}
		if err := l.Revoke(t.Context()); !errors.Is(err, ErrLeaseLost) || f.held("lease").GetVersion() != version {
			t.Errorf("revoked: %v, it is %v", err, f.held("lease"))
		}
	})
}

// A renewal is done, and the cluster can't say so.
func TestLeaseOutlivesAnUnknownOutcome(t *testing.T) {
	leaseTest(t, func(t *testing.T, _ *fakeCluster, n *fakeNode, l *Lease) {
		var sendings atomic.Int32
		n.play(func(ctx context.Context, req any) (any, error) {
			if !isWrite(req) {
				return nil, nil
			}
			switch sendings.Add(1) {
			case 1:
				n.carryOut(ctx, req)
				return nil, detailed(&ostrakapb.ErrorDetail{Reason: ostrakapb.Reason_REASON_OUTCOME_UNKNOWN, Outcome: ostrakapb.Outcome_OUTCOME_UNKNOWN})
			case 2:
				return nil, detailed(notDone(ostrakapb.Reason_REASON_RESULT_FORGOTTEN))
			}
			return nil, nil
		})
		time.Sleep(time.Minute)
		if l.Err() != nil || sendings.Load() < 20 {
			t.Errorf("after %d sendings: %v", sendings.Load(), l.Err())
		}
	})
}

func TestLeasesNeedTheirLevel(t *testing.T) {
	f := newFakeCluster(t, 1, 1)
	c := f.client()
	if _, err := c.Set(t.Context(), []byte("k"), nil, WithLease([]byte("{k}"))); !errors.Is(err, ErrUnsupported) || f.held("k") != nil {
		t.Errorf("attached below the level: %v", err)
	}
	if _, err := c.Lock(t.Context(), []byte("k"), time.Second); !errors.Is(err, ErrUnsupported) {
		t.Errorf("locked below the level: %v", err)
	}
}

func TestBesideSharesTheSlot(t *testing.T) {
	for _, name := range []string{"a", "{tag}a", "a{tag}", "a{b", "{", "{{", "a{x}{y}"} {
		key, err := beside([]byte(name), []byte("/x{y}"))
		if err != nil || shard.SlotOf(key) != shard.SlotOf([]byte(name)) || string(key) == name {
			t.Errorf("%q: %q, %v", name, key, err)
		}
	}
	for _, name := range []string{"}", "a}b", "{}", "a{}b"} {
		if key, err := beside([]byte(name), []byte("/x")); !errors.Is(err, ErrInvalid) {
			t.Errorf("%q: %q, %v", name, key, err)
		}
	}
}

// The key is written, and has expired by the time that the answer comes. Grant says so, and Lock begins anew.
func TestALeaseThatIsLostIsNotGranted(t *testing.T) {
	leaseTest(t, func(t *testing.T, f *fakeCluster, n *fakeNode, l *Lease) {
		var late atomic.Bool
		n.play(func(_ context.Context, req any) (any, error) {
			if r, ok := req.(*ostrakapb.SetRequest); ok && r.Condition.GetIfAbsent() && late.Swap(false) {
				time.Sleep(LeaseTTLMin)
				return &ostrakapb.SetResponse{Done: true, Version: 99}, nil
			}
			return nil, nil
		})
		late.Store(true)
		if _, err := l.c.Grant(t.Context(), []byte("late"), LeaseTTLMin); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("Grant: %v", err)
		}
		late.Store(true)
		if lock, err := l.c.Lock(t.Context(), []byte("lock"), LeaseTTLMin); err != nil || lock.Err() != nil {
			t.Errorf("Lock: %v", err)
		}
	})
}
