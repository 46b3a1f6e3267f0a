package raftfsm

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/internal/metastate"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/testseed"
)

// newEvictionTest is a cluster of three with the policy, of which each node has a limit.
func newEvictionTest(t *testing.T, policy Eviction) (c *memberTest, lead *testNode) {
	c = newMemberTest(t, 3, 3, func(cfg *Config) { cfg.MaxMemory = testMemoryLimit })
	c.setEviction(policy)
	return c, c.leader()
}

func (c *memberTest) setEviction(policy Eviction) {
	c.t.Helper()
	if err := c.change(func(s *ClusterState) (*ClusterState, error) {
		return s.With(&metastate.Entry{Kind: metastate.KindEviction, Eviction: policy})
	}); err != nil {
		c.t.Fatal(err)
	}
}

// Three times what the limit holds is written, while a few of the keys are read again and again: no write is refused, no node comes to its limit, the
// keys that are read stay, and replicas hold the same.
func TestEvictionKeepsBelowTheLimit(t *testing.T) {
	slowWithRace(t, "TestEvictionAfterABurst")
	synctest.Test(t, func(t *testing.T) {
		c, lead := newEvictionTest(t, EvictLRU)
		value := strings.Repeat("v", 1900)
		const fits, hot = testMemoryLimit / 1900, 200
		const keys = 3 * fits
		most, random := int64(0), testseed.New(t)
		for i := range keys {
			if err := lead.set(1, fmt.Sprint("key", i), value); err != nil {
				t.Fatalf("after %d keys: %v", i, err)
			}
			time.Sleep(memoryBeat / 10) // virtual
			for range 2 {
				if _, _, err := lead.get(1, fmt.Sprint("key", random.IntN(min(hot, i+1))), Stale); err != nil {
					t.Fatal(err)
				}
			}
			if i%100 == 0 {
				for _, n := range c.nodes {
					most = max(most, n.host.Memory().Used)
				}
			}
		}
		if most >= testMemoryLimit || most < testMemoryLimit*4/5 {
			t.Errorf("nodes took up to %d bytes of %d", most, testMemoryLimit)
		}
		there := 0
		for i := range hot {
			if _, ok, err := lead.get(1, fmt.Sprint("key", i), Linearizable); err != nil {
				t.Fatal(err)
			} else if ok {
				there++
			}
		}
		c.converged(1)
		use := lead.host.Memory()
		t.Logf("%d of %d keys that are read are there; %d bytes at most, %d keys evicted", there, hot, most, use.Evicted)
		if there < hot*9/10 || use.Evicted < uint64(keys-fits)*3/4 || use.Refused != 0 {
			t.Errorf("%d of %d keys that are read are there; %+v", there, hot, use)
		}
	})
}

// What a view holds is not set free by deletes: a snapshot or a scan of one moment, on whichever node, must not cost the cache what it has, and a scan
// holds up no writes.
func TestEvictionLeavesViewsAlone(t *testing.T) {
	slowWithRace(t, "TestScanBringsNoNodeToItsLimit")
	synctest.Test(t, func(t *testing.T) {
		c, lead := newEvictionTest(t, EvictLRU)
		value, written := strings.Repeat("v", 1900), 0
		write := func(keys int) (refused int) {
			for range keys {
				if err := lead.set(1, fmt.Sprint("key", written), value); err != nil {
					refused++
				}
				written++
				time.Sleep(memoryBeat / 10) // virtual
			}
			return refused
		}
		held := func(n *testNode) *store.Store { _, m, _ := n.group(1).instance(); return m.Store() }
		write(3 * testMemoryLimit / 2 / len(value))
		c.converged(1)
		before, follower := held(lead).Stats().Keys, c.follower(1)
		for _, test := range []struct {
			name  string
			on    *testNode
			scans bool
		}{
			{"a leader's scan", lead, true}, {"a follower's scan", follower, true},
			{"a leader's snapshot", lead, false}, {"a follower's snapshot", follower, false},
		} {
			var view interface{ Close() }
			if test.scans {
				v, err := held(test.on).FreezeRange(nil, nil)
				if err != nil {
					t.Fatal(err)
				}
				view = v
			} else {
				view = held(test.on).Freeze()
			}
			refused := write(500)
			if now := held(lead).Stats().Keys; now < before*4/5 || test.scans && refused > 0 {
				t.Errorf("%s: %d of %d keys are left, and %d writes were refused", test.name, now, before, refused)
			}
			view.Close()
			write(200) // the cache is full again, and evicts as usual
		}
	})
}

// Writes that come faster than eviction hears of them wait at the limit, and none is refused.
func TestEvictionAfterABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := newEvictionTest(t, EvictLRU)
		value := strings.Repeat("v", 1000)
		// As much is written between two reports of what nodes use as the limit allows in all.
		const writers = 50
		var refused atomic.Pointer[error]
		var burst sync.WaitGroup
		for w := range writers {
			burst.Go(func() {
				for i := w; refused.Load() == nil && i < 4*testMemoryLimit/len(value); i += writers {
					if err := lead.set(1, fmt.Sprint("key", i), value); err != nil {
						refused.Store(&err)
					}
					time.Sleep(memoryBeat * writers * time.Duration(len(value)) / testMemoryLimit) // virtual
				}
			})
		}
		inst, _, _ := lead.group(1).instance()
		waited := false
		for began := time.Now(); !waited && time.Since(began) < 10*time.Second; time.Sleep(throttlePoll / 2) { // virtual
			inst.throttle.mu.Lock()
			waited = len(inst.throttle.held) > 0
			inst.throttle.mu.Unlock()
		}
		burst.Wait()
		if err := refused.Load(); err != nil {
			t.Fatalf("a burst ended with %v", *err)
		}
		if !waited {
			t.Error("no write was held")
		}
		c.converged(1)
	})
}

// A report that says what a node used before keys were deleted does not have as many deleted once more.
func TestEvictionForAnOldReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lead := newMemberTest(t, 1, 1, nil).leader()
		for i := range 500 {
			if err := lead.set(1, fmt.Sprint("key", i), strings.Repeat("v", 1000)); err != nil {
				t.Fatal(err)
			}
		}
		inst, m, err := lead.group(1).instance()
		if err != nil {
			t.Fatal(err)
		}
		used := m.Store().MemoryStats().Live()
		lead.host.memory.note(lead.id, transport.MemoryReport{Used: uint64(used), Limit: uint64(used)})
		surplus := inst.evictor.surplus()
		if surplus < used/11 || surplus > used/9 {
			t.Fatalf("at the limit of %d bytes, %d are to go", used, surplus)
		}
		inst.evictor.evict(t.Context(), EvictLRU, surplus, 0)
		if now := m.Store().MemoryStats().Live(); now > used*19/20 {
			t.Fatalf("%d bytes of %d are left", now, used)
		}
		if more := inst.evictor.surplus(); more > surplus/10 {
			t.Errorf("%d bytes were to go, and %d more for the same report", surplus, more)
		}
	})
}

// A voter that is behind, or is sent a snapshot, answers heartbeats and uses as much as before, whatever is deleted: that must not cost a cache all it has.
func TestEvictionForAVoterThatIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemberTest(t, 3, 3, nil)
		c.setEviction(EvictLRU)
		lead := c.leader()
		const keys = 1000
		for i := range keys {
			if err := lead.set(1, fmt.Sprint("key", i), strings.Repeat("v", 1000)); err != nil {
				t.Fatal(err)
			}
		}
		behind := c.nodes[0]
		if behind == lead {
			behind = c.nodes[1]
		}
		c.isolate(behind.id)
		used := uint64(lead.host.Memory().Used)
		for range 200 {
			lead.host.memory.note(behind.id, transport.MemoryReport{Used: used, Limit: used * 100 / 95})
			time.Sleep(memoryBeat) // virtual
		}
		_, m, _ := lead.group(1).instance()
		if left := m.Store().Stats().Keys; left < keys*2/3 {
			t.Errorf("%d of %d keys are left", left, keys)
		}
	})
}

// Keys without a TTL are never taken for the policy of the others: when those are gone, growth is refused.
func TestEvictionByTTL(t *testing.T) {
	slowWithRace(t, "TestEvictionAfterABurst")
	synctest.Test(t, func(t *testing.T) {
		c, lead := newEvictionTest(t, EvictTTL)
		value := []byte(strings.Repeat("v", 1000))
		kept := 0
		var err error
		for i := 0; err == nil && i < 20_000; i++ {
			op := store.Op{Kind: store.OpSet, Key: fmt.Append(nil, "key", i), Value: value}
			if i%4 == 0 {
				op.TTL = time.Hour.Milliseconds()
			}
			if _, err = lead.write(&op); err == nil && op.TTL == 0 {
				kept++
			}
			time.Sleep(memoryBeat / 20) // virtual
		}
		_, m, _ := lead.group(1).instance()
		stats := m.Store().Stats()
		if use := lead.host.Memory(); !errors.Is(err, ErrMemory) || use.Evicted == 0 ||
			stats.Keys-stats.Expiring != int64(kept) || stats.Expiring > 50 {
			t.Errorf("%d keys without a TTL were written, then %v; %+v, %+v", kept, err, stats, use)
		}
		c.converged(1)
	})
}

// A key is chosen while a client makes a lease of it: it stays, and with it the lock that the client has by now.
func TestEvictionSparesWhatHasBecomeALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemberTest(t, 1, 1, nil)
		n := c.leader()
		lease := []byte("{lock}lease")
		for _, key := range [][]byte{lease, []byte("{lock}cached")} {
			if _, err := n.write(&store.Op{Kind: store.OpSet, Key: key, TTL: time.Hour.Milliseconds()}); err != nil {
				t.Fatal(err)
			}
		}
		inst, _, err := n.group(1).instance()
		if err != nil {
			t.Fatal(err)
		}
		resume := inst.proposer.pause(time.Minute)
		attached, evicted := make(chan error, 1), make(chan int, 1)
		go func() {
			_, err := n.write(&store.Op{Kind: store.OpAttach, Key: []byte("{lock}"), Lease: lease})
			attached <- err
		}()
		synctest.Wait()
		go func() {
			_, keys := inst.evictor.evictBatch(t.Context(), EvictTTL, 1<<30)
			evicted <- keys
		}()
		synctest.Wait()
		resume()
		if err, keys := <-attached, <-evicted; err != nil || keys != 1 {
			t.Errorf("attached: %v; %d keys evicted, want the one that is no lease", err, keys)
		}
		if _, ok, err := n.get(1, "{lock}", Linearizable); !ok || err != nil {
			t.Errorf("the lock: %v, %v", ok, err)
		}
	})
}

// Two fifths of the limit expire at once, each key in a slot of its own, and nobody else reaps them: they make room for what is written, and no living
// key goes for it; nor is a write refused where there is no policy.
func TestExpiredKeysGoFirst(t *testing.T) {
	for _, policy := range []Eviction{EvictNone, EvictLRU, EvictTTL} {
		t.Run(policy.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newMemberTest(t, 1, 1, func(cfg *Config) { cfg.MaxMemory, cfg.Reaping.Every = testMemoryLimit, time.Hour })
				c.setEviction(policy)
				lead := c.leader()
				value, written := make([]byte, 3900), 0
				write := func(until time.Time) {
					for range testMemoryLimit * 2 / 5 / len(value) {
						op := store.Op{Kind: store.OpSet, Key: fmt.Append(nil, "key", written), Value: value, TTL: time.Until(until).Milliseconds()}
						if _, err := lead.write(&op); err != nil {
							t.Fatalf("after %d keys: %v", written, err)
						}
						written++
						time.Sleep(memoryBeat / 2) // virtual
					}
				}
				later, soon := time.Now().Add(time.Hour/2), time.Now().Add(time.Minute)
				write(later)
				write(soon)
				time.Sleep(time.Until(soon) + time.Second)
				write(later)
				if use, reaped := lead.host.Memory(), lead.host.ReapStats().Keys; use.Evicted > 0 || reaped == 0 {
					t.Errorf("%d of %d expired keys were removed; %+v", reaped, written/3, use)
				}
			})
		})
	}
}

func TestParseEviction(t *testing.T) {
	for _, want := range []Eviction{EvictNone, EvictLRU, EvictTTL} {
		if got, err := metastate.ParseEviction(want.String()); got != want || err != nil {
			t.Errorf("%s: %s, %v", want, got, err)
		}
	}
	for _, name := range []string{"", "random"} {
		if _, err := metastate.ParseEviction(name); err == nil {
			t.Errorf("%q, a policy that there is none of, was taken", name)
		}
	}
}

// The policy changes while the nodes run: growth that was refused is taken again, and refused again once there is none any more.
func TestEvictionIsSetWhileNodesRun(t *testing.T) {
	slowWithRace(t, "TestEvictionAfterABurst")
	synctest.Test(t, func(t *testing.T) {
		c, lead := newEvictionTest(t, EvictNone)
		keys, err := lead.fill(0)
		if use := lead.host.Memory(); !errors.Is(err, ErrMemory) || use.Evicted != 0 {
			t.Fatalf("without a policy: %v after %d keys, %+v", err, keys, use)
		}
		c.setEviction(EvictLRU)
		c.eventually("growth is taken again", func() bool { return lead.set(1, "new", "v") == nil })
		known := c.state
		_ = c.change(func(*ClusterState) (*ClusterState, error) { return nil, nil }) // as while the meta group's replica starts again
		if _, err := lead.fill(keys); err != nil {
			t.Errorf("while the state is not known: %v", err)
		}
		_ = c.change(func(*ClusterState) (*ClusterState, error) { return known, nil })
		c.setEviction(EvictNone)
		c.eventually("growth is refused again", func() bool {
			_, err := lead.fill(2 * keys)
			return errors.Is(err, ErrMemory)
		})
		time.Sleep(5 * time.Second) // virtual
		evicted := lead.host.Memory().Evicted
		time.Sleep(5 * time.Second)
		if now := lead.host.Memory().Evicted; evicted == 0 || now != evicted {
			t.Errorf("%d keys were evicted with the policy, %d after it", evicted, now-evicted)
		}
	})
}

// A scan of one moment that nobody goes on reading is given up before writes are refused for what it keeps, on whichever node it is.
func TestScansGiveWayToWrites(t *testing.T) {
	slowWithRace(t, "TestScanBringsNoNodeToItsLimit")
	synctest.Test(t, func(t *testing.T) {
		c, lead := newEvictionTest(t, EvictLRU)
		const size = 1900
		var views []*store.RangeView
		for i := range 4 * testMemoryLimit / size {
			if i == 2*testMemoryLimit/size {
				for _, n := range c.nodes {
					_, m, _ := n.group(1).instance()
					v, err := m.Store().FreezeRange(nil, nil)
					if err != nil {
						t.Fatal(err)
					}
					views = append(views, v)
				}
			}
			_ = lead.set(1, fmt.Sprint("key", i), strings.Repeat("v", size))
			time.Sleep(memoryBeat / 10) // virtual
		}
		for i, v := range views {
			select {
			case <-v.Broken():
			default:
				t.Errorf("the scan on node %d goes on", i)
			}
		}
		if use := lead.host.Memory(); use.Refused > 100 {
			t.Errorf("%d writes were refused", use.Refused)
		}
	})
}

// The same where nothing is evicted, and a node is close to its limit without the scan.
func TestScanBringsNoNodeToItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := newEvictionTest(t, EvictNone)
		const size = 1900
		set := func(i int) {
			if err := lead.set(1, fmt.Sprint("key", i), strings.Repeat("v", size)); err != nil {
				t.Fatalf("key %d: %v", i, err)
			}
			time.Sleep(memoryBeat / 10) // virtual
		}
		keys := 0
		for ; lead.host.Memory().Used < testMemoryLimit*24/25; keys++ {
			set(keys)
		}
		for _, n := range c.nodes {
			_, m, _ := n.group(1).instance()
			if _, err := m.Store().FreezeRange(nil, nil); err != nil {
				t.Fatal(err)
			}
		}
		for i := range keys / 5 {
			set(i)
		}
		time.Sleep(time.Second) // virtual
		set(keys)
	})
}

// What a snapshot or a scan under way still shows, takes its memory until that ends, although it was deleted. No more is deleted for that.
func TestEvictionBesideViews(t *testing.T) {
	slowWithRace(t, "TestScanBringsNoNodeToItsLimit")
	for name, open := range map[string]func(*store.Store) (closeView func()){
		"snapshot": func(s *store.Store) func() { return s.Freeze().Close },
		"scan": func(s *store.Store) func() {
			v, err := s.FreezeRange(nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			return v.Close
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, lead := newEvictionTest(t, EvictLRU)
				const size = 1900
				const room = testMemoryLimit / size
				next := 0
				write := func(keys int) {
					for range keys {
						if err := lead.set(1, fmt.Sprint("key", next), strings.Repeat("v", size)); err != nil {
							t.Fatalf("after %d keys: %v", next, err)
						}
						next++
						time.Sleep(memoryBeat / 10) // virtual
					}
				}
				write(2 * room)
				_, m, _ := lead.group(1).instance()
				defer open(m.Store())()
				before := lead.host.Memory().Evicted
				write(room / 20)
				if evicted := lead.host.Memory().Evicted - before; evicted > 3*room/20 {
					t.Errorf("%d keys were evicted while %d were written", evicted, room/20)
				}
			})
		})
	}
}

// A snapshot, on whichever node, costs a cache nothing: not while it is open and keeps what is written over and deleted, and not after it, when that
// memory lies free between the items.
func TestSnapshotCostsACacheNothing(t *testing.T) {
	slowWithRace(t, "TestScanBringsNoNodeToItsLimit")
	for _, test := range []struct {
		name   string
		leader bool
	}{{"the leader's", true}, {"a follower's", false}} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, lead := newEvictionTest(t, EvictLRU)
				on := lead
				for _, n := range c.nodes {
					if !test.leader && n != lead {
						on = n
					}
				}
				const size = 1900
				written, refused, random := 0, 0, testseed.New(t)
				write := func(keys int) {
					for range keys {
						if err := lead.set(1, fmt.Sprint("key", written), strings.Repeat("v", size-200+random.IntN(400))); err != nil {
							refused++
						}
						written++
						time.Sleep(memoryBeat / 10) // virtual
					}
				}
				write(3 * testMemoryLimit / 2 / size)
				_, m, _ := lead.group(1).instance()
				before := m.Store().Stats().Keys
				least := before
				for range 3 {
					_, frozen, _ := on.group(1).instance()
					v := frozen.Store().Freeze()
					for i := range 60 {
						if i == 20 {
							v.Close()
						}
						write(10)
						least = min(least, m.Store().Stats().Keys)
					}
				}
				t.Logf("%d keys before, %d at least, %d writes refused", before, least, refused)
				if least < before*19/20 || refused > 0 {
					t.Errorf("%d keys before, %d at least, %d writes refused", before, least, refused)
				}
			})
		})
	}
}

func TestNoMoreCollectionsAreEvictedThanNeeded(t *testing.T) {
	victims := []store.Victim{{Bytes: 100}, {Bytes: 1 << 20}, {Bytes: 1 << 20}}
	for bytes, want := range map[int64]int{100: 1, 5000: 2, 1 << 30: 3} {
		if got := len(enough(victims, bytes)); got != want {
			t.Errorf("%d victims for %d bytes, want %d", got, bytes, want)
		}
	}
}
