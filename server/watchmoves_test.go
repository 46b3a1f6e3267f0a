package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// keyVersions lists the versions of each key's changes in order.
type keyVersions map[string][]uint64

func (v keyVersions) count() (n int) {
	for _, versions := range v {
		n += len(versions)
	}
	return n
}

// watchCluster is a virtual cluster with a client that writes keys w0, w1, … and notes their versions.
type watchCluster struct {
	*jobCluster
	writer  *client.Client
	written keyVersions
}

const watchedKeys = 6

var watchedRange = client.Prefix([]byte("w"))

func watchedKey(i int) []byte { return fmt.Append(nil, "w", i%watchedKeys) }

// inWatchCluster runs a test on a cluster of one shard.
func inWatchCluster(t *testing.T, nodes, members int, test func(*watchCluster)) {
	inJobCluster(t, nodes, members, 1, 1, func(jobs *jobCluster) {
		c := &watchCluster{jobCluster: jobs, written: make(keyVersions)}
		c.writer = c.connect("writer")
		test(c)
	})
}

func (c *watchCluster) requests() *requestsCluster { return &requestsCluster{c.virtualCluster, c.ctx} }

func (c *watchCluster) connect(host string, opts ...client.Option) *client.Client {
	return c.requests().connect(host, append(opts, client.WithTimeout(time.Minute))...)
}

func (c *watchCluster) write(key []byte) {
	r, err := c.writer.Set(c.ctx, key, nil)
	if err != nil {
		c.t.Errorf("set %s: %v", key, err)
	}
	c.written[string(key)] = append(c.written[string(key)], r.Version)
}

// whileWriting writes every key before, during and after something else.
func (c *watchCluster) whileWriting(do func()) {
	var writing sync.WaitGroup
	ctx, cancel := context.WithCancel(c.ctx)
	writing.Go(func() {
		for i, left := 0, watchedKeys; left > 0; i++ {
			if c.write(watchedKey(i)); ctx.Err() != nil {
				left--
			}
			for waited := 0; waited < 50 && c.idle() && ctx.Err() == nil; waited++ { // few writes, but for the moves
				time.Sleep(5 * time.Millisecond) // virtual
			}
		}
	})
	defer writing.Wait()
	defer cancel()
	do()
}

// idle reports whether no slots are moving, and no node is leaving.
func (c *watchCluster) idle() bool {
	state := c.nodes[c.asked].Host().Meta().State()
	return len(state.Moves) == 0 &&
		!slices.ContainsFunc(state.Map.Nodes(), func(n shard.Node) bool { return n.State == shard.NodeLeaving })
}

func (c *watchCluster) startWatch(cl *client.Client, keys client.KeyRange, opts ...client.WatchOption) *client.Watch {
	c.t.Helper()
	w, err := cl.Watch(c.ctx, keys, opts...)
	if err != nil {
		c.t.Fatal(err)
	}
	return w
}

// watchPoint is a token, with the changes that were delivered before it.
type watchPoint struct {
	token client.Token
	got   keyVersions
}

// expect reads a watch, which has delivered before already, until it has delivered want. It returns each step.
func (c *watchCluster) expect(w *client.Watch, before, want keyVersions) (points []watchPoint) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, 30*time.Second)
	defer cancel()
	got := make(keyVersions)
	maps.Copy(got, before)
	for got.count() < want.count() {
		change, err := w.Next(ctx)
		if err != nil {
			c.t.Fatalf("the watch is not whole: %v after %v, want %v", err, got, want)
		}
		got[string(change.Key)] = append(slices.Clip(got[string(change.Key)]), change.Version)
		points = append(points, watchPoint{w.Token(), maps.Clone(got)})
	}
	if !maps.EqualFunc(got, want, slices.Equal) {
		c.t.Fatalf("the watch is not whole: got %v, want %v", got, want)
	}
	return points
}

// Open watches stay whole over a split and a merge, and new ones resume from each of their tokens.
func TestWatchesResumeFromEveryPositionAcrossMoves(t *testing.T) {
	inWatchCluster(t, 3, 3, func(c *watchCluster) {
		type watched struct {
			keys   client.KeyRange
			watch  *client.Watch
			points []watchPoint
		}
		app, stale := c.connect("app"), c.connect("stale")
		all := map[string]*watched{"": {keys: watchedRange}}
		for i := range watchedKeys {
			all[string(watchedKey(i))] = &watched{keys: client.Key(watchedKey(i))}
		}
		want := func(key string) keyVersions {
			if key == "" {
				return c.written
			}
			return keyVersions{key: c.written[key]}
		}
		for _, w := range all {
			w.watch = c.startWatch(app, w.keys)
			w.points = []watchPoint{{token: w.watch.Token()}}
		}
		unread := c.startWatch(app, watchedRange, client.Buffer(1)) // its shards wait at markers without credit
		for _, shards := range []uint32{3, 1, 2} {
			c.whileWriting(func() { c.complete(reshardChange(shards)) })
			for key, w := range all {
				w.points = append(w.points, c.expect(w.watch, w.points[len(w.points)-1].got, want(key))...)
			}
		}
		c.expect(unread, nil, c.written)
		for key, w := range all {
			for _, point := range w.points {
				resumed := c.startWatch(stale, w.keys, client.From(point.token))
				c.expect(resumed, point.got, want(key))
				resumed.Close()
			}
		}
		c.t.Logf("resumed from %d positions of the range", len(all[""].points))
	})
}

// A watch that starts in the middle of a move has every change from some point on.
func TestWatchesStartDuringMoves(t *testing.T) {
	inWatchCluster(t, 3, 3, func(c *watchCluster) {
		app := c.connect("app")
		var watches []*client.Watch
		var latest []uint64 // of key w0 when the watch had started
		c.whileWriting(func() {
			job := c.change(reshardChange(3)).GetJob().GetId()
			for len(watches) < 60 && c.ctx.Err() == nil && c.nodes[0].Map().SlotsOf(3) == 0 {
				if time.Sleep(2 * time.Millisecond); !c.idle() { // virtual
					watches = append(watches, c.startWatch(app, watchedRange))
					v, _ := app.Get(c.ctx, watchedKey(0))
					latest = append(latest, v.Version)
				}
			}
			c.await(job, ostrakapb.JobState_JOB_STATE_DONE)
		})
		if len(watches) == 0 {
			c.t.Fatal("no watch has started during a move")
		}
		time.Sleep(time.Second) // virtual: everything has arrived
		for i, w := range watches {
			got := c.drain(w)
			for key, all := range c.written {
				skipped := all[:max(len(all)-len(got[key]), 0)]
				if !slices.Equal(got[key], all[len(skipped):]) || len(got[key]) == 0 ||
					key == "w0" && slices.Max(append([]uint64{0}, skipped...)) > latest[i] {
					c.t.Fatalf("watch %d, key %s: got %v of %v", i, key, got[key], all)
				}
			}
		}
	})
}

// drain returns what a watch delivers until it has been quiet for a moment.
func (c *watchCluster) drain(w *client.Watch) keyVersions {
	for got := make(keyVersions); ; {
		ctx, cancel := context.WithTimeout(c.ctx, 50*time.Millisecond)
		change, err := w.Next(ctx)
		if cancel(); errors.Is(err, context.DeadlineExceeded) {
			return got
		} else if err != nil {
			c.t.Fatal(err)
		}
		got[string(change.Key)] = append(got[string(change.Key)], change.Version)
	}
}

// Once a merged shard has left the map, a token from before the merge is compacted, and a later one still resumes.
func TestWatchTokensOutliveTheirShards(t *testing.T) {
	inWatchCluster(t, 1, 1, func(c *watchCluster) {
		c.complete(reshardChange(2))
		app := c.connect("app")
		key := c.requests().keyIn(2, "w")
		open, ofKey := c.startWatch(app, watchedRange), c.startWatch(app, client.Key(key))
		early := map[client.Token]client.KeyRange{open.Token(): watchedRange, ofKey.Token(): client.Key(key)}
		c.whileWriting(func() { c.complete(reshardChange(1)) })
		points := c.expect(open, nil, c.written)
		late := points[len(points)-1]
		c.requests().update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
			next := *s
			next.Retired = []raftfsm.Retirement{{Shard: 2, At: 1}} // long ago
			return &next, nil
		})
		for len(c.nodes[0].Map().Shards()) > 1 && c.ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond) // virtual
		}
		c.write(key)
		c.expect(open, late.got, c.written)
		c.expect(c.startWatch(c.connect("later"), watchedRange, client.From(late.token)), late.got, c.written)
		for token, keys := range early {
			w := c.startWatch(app, keys, client.From(token))
			var err error
			for _, err = range w.Changes(c.ctx) {
			}
			compacted, ok := errors.AsType[*client.CompactedError](err)
			if !ok {
				c.t.Fatalf("from before the merge: %v", err)
			}
			w = c.startWatch(app, keys, client.From(compacted.Restart))
			c.write(key)
			got, all := c.drain(w)[string(key)], c.written[string(key)]
			if len(got) == 0 || !slices.Equal(got, all[len(all)-len(got):]) {
				c.t.Errorf("from the restart: got %v of %v", got, all)
			}
		}
	})
}

// The only replica moves to a node whose history begins at a snapshot, which is newer than the watch's last heartbeat.
func TestQuietWatchFollowsItsReplicaToAnotherNode(t *testing.T) {
	inWatchCluster(t, 2, 1, func(c *watchCluster) {
		c.stops[0]()
		c.configs[0].Snapshots = raftfsm.SnapshotConfig{LogEntries: 2, TrailingEntries: 1,
			CheckEvery: 20 * time.Millisecond}
		c.run(0)
		add := addNodeChange("n2")
		add.GetAddNode().KeepShards = true
		c.complete(add)
		quiet := []byte("quiet")
		app := c.connect("app")
		ofKey, ofRange := c.startWatch(app, client.Key(quiet)), c.startWatch(app, watchedRange)
		c.asked = 1
		c.whileWriting(func() { c.complete(removeNodeChange("n1", false)) })
		c.expect(ofRange, nil, c.written)
		c.write(quiet)
		c.expect(ofKey, nil, keyVersions{"quiet": c.written["quiet"]})
	})
}

// The near cache keeps its bounds while a key moves back and forth, and caches the key again each time.
func TestNearCacheAcrossMoves(t *testing.T) {
	withRequestsCluster(t, 2, func(t *testing.T, c *requestsCluster) {
		key := c.keyIn(1, "w")
		app, other := c.connect("app", client.WithNearCache(1<<20, watchedRange)), c.connect("other")
		cached := func() bool { // only the cache answers in no time
			began := time.Now()
			_, err := app.Get(c.ctx, key, client.Stale())
			return err == nil && time.Since(began) == 0
		}
		for i, to := range []shard.ID{2, 1, 2} {
			if _, err := other.Set(c.ctx, key, []byte("before")); err != nil {
				t.Fatal(err)
			}
			c.await("a cached key", cached)
			c.moveKey(key, to)
			written, err := other.Set(c.ctx, key, fmt.Append(nil, i))
			if err != nil {
				t.Fatal(err)
			}
			c.wantValue(app, key, fmt.Sprint(i), client.Stale(), client.AtLeast(written.Token()))
			time.Sleep(50 * time.Millisecond) // virtual
			c.wantValue(app, key, fmt.Sprint(i), client.StaleWithin(50*time.Millisecond))
		}
	})
}

// Waiters keep their order while the lock's slot moves, and each hears of the release at once.
func TestLockQueueAcrossMoves(t *testing.T) {
	withRequestsCluster(t, 2, func(t *testing.T, c *requestsCluster) {
		name, app := c.keyIn(1, "lock"), c.connect("app")
		holders := make(chan *client.Lock)
		var order []int
		for i := range 4 {
			go func() {
				l, err := app.Lock(c.ctx, name, time.Hour)
				if err != nil {
					t.Error(err)
				}
				order = append(order, i)
				holders <- l
			}()
			time.Sleep(time.Second) // virtual: it has its place
		}
		var token uint64
		for i := range 4 {
			began := time.Now()
			l := <-holders
			if l == nil || order[i] != i || l.Token() <= token || time.Since(began) > 500*time.Millisecond {
				t.Fatalf("holders %v, after %v", order, time.Since(began))
			}
			token = l.Token()
			c.moveKey(name, shard.ID(2-i%2))
			if err := l.Unlock(c.ctx); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A watch that asks for no markers ends where its keys may move, and gets a restart position only with a fresh map.
func TestWatchWithoutMarkersEndsAtAMove(t *testing.T) {
	withRequestsCluster(t, 2, func(t *testing.T, c *requestsCluster) {
		kv, moves, stays := c.leaderOf(1), c.keyIn(1, "moves"), c.keyIn(1, "stays")
		at, err := kv.Position(c.ctx, &ostrakapb.PositionRequest{Shard: 1})
		if err != nil {
			t.Fatal(err)
		}
		c.moveKey(moves, 2)
		c.leaderOf(1)
		if _, err := c.connect("app").Set(c.ctx, stays, nil); err != nil {
			t.Fatal(err)
		}
		first := func(keys client.KeyRange, after *ostrakapb.Position) (*ostrakapb.WatchEnd, *ostrakapb.WatchResponse) {
			ctx, cancel := context.WithCancel(c.ctx)
			defer cancel()
			stream, err := kv.Watch(ctx)
			if err != nil {
				t.Fatal(err)
			}
			create := &ostrakapb.WatchCreate{Start: keys.Start, End: keys.End, Behind: after, Credit: 1 << 20}
			err = stream.Send(&ostrakapb.WatchRequest{Shard: 1, Create: []*ostrakapb.WatchCreate{create}})
			if err != nil {
				t.Fatal(err)
			}
			r, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			return append(r.GetEnds(), nil)[0], r
		}
		if end, r := first(client.Key(stays), at.GetPosition()); end != nil || len(r.GetChanges()) != 1 {
			t.Errorf("a key that stays: %v", r)
		}
		end, r := first(client.All(), at.GetPosition())
		if end.GetError().GetReason() != ostrakapb.Reason_REASON_STALE_EPOCH || end.GetRestart() != nil {
			t.Errorf("at first: %v", r)
		}
		end, r = first(client.All(), at.GetPosition())
		if end.GetError().GetReason() != ostrakapb.Reason_REASON_COMPACTED || len(r.GetChanges()) > 0 {
			t.Errorf("on the next stream: %v", r)
		}
		if again, r := first(client.All(), end.GetRestart()); again != nil {
			t.Errorf("from the restart position: %v", r)
		}
		end, r = first(client.Key(moves), end.GetRestart())
		if end.GetError().GetReason() != ostrakapb.Reason_REASON_COMPACTED {
			t.Errorf("a key that has left: %v", r)
		}
	})
}
