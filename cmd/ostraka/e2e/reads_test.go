package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

// whileNodesFail kills the leader of most shards and pauses a node, for each of them in turn, and waits for so many steps more of each kind of work each time.
func whileNodesFail(t *testing.T, c *cluster.Cluster, steps int64, kinds ...*atomic.Int64) {
	t.Helper()
	more := func() {
		t.Helper()
		var goals []int64
		for _, done := range kinds {
			goals = append(goals, done.Load()+steps)
		}
		deadline := time.Now().Add(patience)
		for i, done := range kinds {
			for done.Load() < goals[i] {
				if time.Now().After(deadline) {
					t.Fatalf("no progress with work %d of %d", i+1, len(kinds))
				}
				time.Sleep(5 * time.Millisecond) // between two looks at a condition
			}
		}
	}
	for _, paused := range c.Nodes() {
		more()
		id, _ := cluster.MostLeading(await(t, c, cluster.Led))
		kill(t, c.Node(id))
		more()
		restart(t, c.Node(id))
		await(t, c, cluster.Healthy) // under load replicas are hardly ever equal
		if err := paused.Pause(); err != nil {
			t.Fatal(err)
		}
		more()
		if err := paused.Resume(); err != nil {
			t.Fatal(err)
		}
	}
	more()
}

// Scans in small pages show each key that stays exactly once and in order, whatever comes and goes between them and whoever leads: no change of leaders ends
// one. Consistent ones also show what was written together, together, but may be lost with a node.
func TestScansWhileNodesFail(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	c := startCluster(t, cluster.Options{ServerArgs: []string{"--election-timeout", "500ms"}})
	cl := connect(t, c)
	ctx, stop := context.WithCancel(testContext(t))
	const keys = 1000
	var items []client.SetItem
	for i := range keys {
		items = append(items, client.SetItem{Key: fmt.Appendf(nil, "stays-%04d", i)})
	}
	if err := errors.Join(cl.MultiSet(ctx, items)...); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { // errors are the faults'
		for n := 0; ctx.Err() == nil; n++ {
			guest := fmt.Appendf(nil, "stays-%04d-not", n%keys)
			_, _ = cl.Set(ctx, guest, nil)
			both := []byte(strconv.Itoa(n))
			_, _ = cl.Atomic(ctx, client.Batch{Then: []client.Op{client.Set([]byte("{pair}1"), both), client.Set([]byte("{pair}2"), both)}})
			_, _ = cl.Delete(ctx, guest)
		}
	})
	var live, viewed, lost atomic.Int64
	patient, err := client.New(ctx, c.Endpoints(), client.WithTimeout(patience)) // the only time that a live scan's pages may take
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { patient.Close() })
	for _, consistent := range []bool{false, true} {
		cl, whole, opts := patient, &live, []client.ScanOption{client.PageSize(50)}
		if consistent {
			cl, whole, opts = connect(t, c), &viewed, append(opts, client.Consistent())
		}
		running.Go(func() {
			for ctx.Err() == nil {
				next, pair := 0, []byte(nil)
				var err error
				for item, failed := range cl.Scan(ctx, client.All(), opts...) {
					if err = failed; err != nil {
						break
					}
					if len(item.Key) == len(items[0].Key) {
						if next == keys || !bytes.Equal(item.Key, items[next].Key) {
							t.Errorf("%s is key %d of a scan", item.Key, next)
							return
						}
						next++
					}
					if string(item.Key) == "{pair}1" {
						pair = item.Value
					} else if string(item.Key) == "{pair}2" && consistent && !bytes.Equal(item.Value, pair) {
						t.Errorf("a consistent scan shows %s and %s, which were never there together", pair, item.Value)
					}
				}
				switch {
				case ctx.Err() != nil:
				case err == nil && next != keys:
					t.Errorf("a scan shows %d of %d keys", next, keys)
				case err == nil:
					whole.Add(1)
				case consistent && errors.Is(err, client.ErrUnavailable): // ErrScanLost is one
					lost.Add(1)
				default:
					t.Errorf("a scan that is consistent %t ended after %d keys: %v", consistent, next, err)
				}
			}
		})
	}
	whileNodesFail(t, c, 3, &live, &viewed)
	t.Logf("%d whole scans, %d consistent ones, %d that were lost", live.Load(), viewed.Load(), lost.Load())
}

// A stale read with a bound sees all that was acknowledged longer ago, whether a replica answers it or the near cache, while nodes are killed and paused.
// One with the token of a write sees that write.
func TestStaleReadsKeepTheirBound(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	c := startCluster(t, cluster.Options{ServerArgs: []string{"--election-timeout", "500ms"}})
	ctx, stop := context.WithCancel(testContext(t))
	key := []byte("counter")
	writer := connect(t, c)

	type acknowledged struct {
		value int64
		at    time.Time
		token client.ReadToken
	}
	var mu sync.Mutex
	var written []acknowledged
	// before is the last write that was acknowledged before a moment.
	before := func(then time.Time) acknowledged {
		mu.Lock()
		defer mu.Unlock()
		for i := len(written) - 1; i >= 0; i-- {
			if written[i].at.Before(then) {
				return written[i]
			}
		}
		return acknowledged{}
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var writes atomic.Int64
	running.Go(func() {
		for ctx.Err() == nil {
			if r, err := writer.Increment(ctx, key, 1); err == nil {
				mu.Lock()
				written = append(written, acknowledged{r.Value, time.Now(), writer.TokenOf(key, r.Version)})
				mu.Unlock()
				writes.Add(1)
			}
			time.Sleep(20 * time.Millisecond) // or the near cache would never have anything
		}
	})
	work := []*atomic.Int64{&writes}
	for name, opts := range map[string][]client.Option{"replicas": nil, "near cache": {client.WithNearCache(1<<20, client.All())}} {
		reader, err := client.New(ctx, c.Endpoints(), opts...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { reader.Close() })
		for _, byToken := range []bool{false, true} {
			reads := new(atomic.Int64)
			work = append(work, reads)
			running.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(2 * time.Millisecond) {
					const bound = 300 * time.Millisecond
					least, demands := before(time.Now().Add(-bound)), []client.ReadOption{client.StaleWithin(bound)}
					if byToken {
						least = before(time.Now())
						demands = []client.ReadOption{client.Stale(), client.AtLeast(least.token)}
					}
					v, err := reader.Get(ctx, key, demands...)
					if ctx.Err() != nil || errors.Is(err, client.ErrUnavailable) {
						continue
					}
					got, _ := strconv.ParseInt(string(v.Value), 10, 64) // 0 where it is not found
					if got < least.value || err != nil && !errors.Is(err, client.ErrNotFound) {
						t.Errorf("%s, by token %t: %d was read (%v), and %d acknowledged %s ago", name, byToken, got, err, least.value, time.Since(least.at))
					}
					reads.Add(1)
				}
			})
		}
	}
	whileNodesFail(t, c, 50, work...) // for longer than the bound
}
