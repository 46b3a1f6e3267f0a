package ostrakapb

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ostraka-db/ostraka/shard"
)

// modelCluster is the past of a cluster in which a few keys were written and moved at random.
type modelCluster struct {
	random *rand.Rand
	keys   []string
	// logs are each shard's changes and markers, and versions its counter.
	logs     map[shard.ID][]*Change
	versions map[shard.ID]uint64
	// written is each key's versions, in the order that a watch must deliver.
	written map[string][]uint64
	maps    []*shard.Map
}

func modelShard(id shard.ID, ranges ...shard.Range) shard.Shard {
	return shard.Shard{ID: id, Ranges: ranges, Preferred: "n",
		Replicas: []shard.Replica{{ID: shard.ReplicaID(id), Node: "n", Voter: true}}}
}

func newModelCluster(seed uint64) *modelCluster {
	c := &modelCluster{random: rand.New(rand.NewPCG(seed, 0)), keys: []string{"a", "b", "c", "d"},
		logs: make(map[shard.ID][]*Change), versions: make(map[shard.ID]uint64), written: make(map[string][]uint64)}
	c.publish(modelShard(1, shard.Range{To: shard.SlotCount}))
	for range 50 {
		key, shards := c.keys[c.random.IntN(len(c.keys))], c.newest().Shards()
		switch n := c.random.IntN(10); {
		case n == 0 && len(shards) < 5:
			c.publish(append(slices.Clone(shards), modelShard(shard.ID(len(shards)+1)))...)
		case n < 4:
			c.move(key, shards[c.random.IntN(len(shards))].ID)
		default:
			change := &Change{Kind: ChangeKind_CHANGE_KIND_SET, Key: []byte(key)}
			c.written[key] = append(c.written[key], c.log(c.newest().ShardOf(shard.SlotOfString(key)), change))
		}
	}
	return c
}

func (c *modelCluster) newest() *shard.Map { return c.maps[len(c.maps)-1] }

func (c *modelCluster) publish(shards ...shard.Shard) {
	m, err := shard.NewMap(shard.Epoch(len(c.maps)+1), []shard.Node{{ID: "n"}}, shards)
	if err != nil {
		panic(err)
	}
	c.maps = append(c.maps, m)
}

func (c *modelCluster) log(id shard.ID, change *Change) (version uint64) {
	c.versions[id]++
	change.Position = AfterVersion(c.versions[id]).Message()
	c.logs[id] = append(c.logs[id], change)
	return c.versions[id]
}

func (c *modelCluster) move(key string, to shard.ID) {
	slot := shard.SlotOfString(key)
	from, ranges := c.newest().ShardOf(slot), []*SlotRange{{From: uint32(slot), To: uint32(slot) + 1}}
	if from == to {
		return
	}
	mark := func(id shard.ID, m *SlotMarker) uint64 { // the key only tells modelWatch.send whom the marker concerns
		return c.log(id, &Change{Key: []byte(key), Marker: m})
	}
	departed := mark(from, &SlotMarker{Peer: uint32(to), PeerVersion: c.versions[to], Ranges: ranges})
	c.versions[to] = max(c.versions[to], departed)
	arrived := mark(to, &SlotMarker{Arrived: true, Peer: uint32(from), PeerVersion: departed, Ranges: ranges})
	move := shard.SlotMove{From: from, To: to, Ranges: []shard.Range{{From: uint16(slot), To: uint16(slot) + 1}}}
	m, err := c.newest().WithMoved(move, departed, arrived)
	if err != nil {
		panic(err)
	}
	c.maps = append(c.maps, m)
}

// dropEmptyShards publishes a map without the shards that have no slots, and returns those.
func (c *modelCluster) dropEmptyShards() (dropped []shard.Shard) {
	var kept []shard.Shard
	for _, s := range c.newest().Shards() {
		if s.Slots() == 0 {
			dropped = append(dropped, s)
		} else {
			kept = append(kept, s)
		}
	}
	c.publish(kept...)
	return dropped
}

// modelWatch is a watch of one key, or of all if key is empty, and what it has delivered.
type modelWatch struct {
	*WatchMerger
	cluster *modelCluster
	key     string
	got     map[string][]uint64
	// held counts the changes that were added and not released; lost is Lost as of the last change that was reported.
	held   int
	shards []shard.ID
	lost   bool
}

func (c *modelCluster) watch(key string, m *shard.Map, from WatchCut, got map[string][]uint64) *modelWatch {
	w := &modelWatch{cluster: c, key: key, got: make(map[string][]uint64)}
	for key, versions := range got {
		w.got[key] = slices.Clone(versions)
	}
	var end []byte
	if key != "" {
		end = []byte(key + "\x00")
	}
	w.WatchMerger = NewWatchMerger(m, []byte(key), end, from, func(shard.ID, *Change) { w.held-- })
	return w
}

// step does one of the things that are possible, at random, and reports whether there was any.
func (w *modelWatch) step() bool {
	if w.Changed() {
		w.shards, w.lost = w.Shards(), w.Lost()
	}
	var possible []func()
	if w.lost {
		w.shards = nil
	} else if epoch := int(w.m.Epoch()); epoch < len(w.cluster.maps) {
		possible = append(possible, func() { w.SetMap(w.cluster.maps[epoch]) })
	}
	if len(w.ready) > 0 {
		possible = append(possible, func() {
			c := w.Pop()
			w.got[string(c.Key)] = append(w.got[string(c.Key)], c.Position.Version)
		})
	}
	for _, id := range w.shards {
		log := w.cluster.logs[id]
		i := slices.IndexFunc(log, func(c *Change) bool { return c.Position.Value().After(w.Received(id)) })
		if i >= 0 { // the next change, or a duplicate
			possible = append(possible, func() { w.send(id, log[max(i-w.cluster.random.IntN(2), 0)]) })
		}
	}
	if len(possible) > 0 {
		possible[w.cluster.random.IntN(len(possible))]()
	}
	return len(possible) > 0
}

func (w *modelWatch) send(id shard.ID, c *Change) {
	if w.key != "" && string(c.Key) != w.key {
		w.Progress(id, c.Position.Value())
		return
	}
	w.held++
	w.Add(id, c)
}

func (w *modelWatch) finish() *modelWatch {
	for w.step() {
	}
	return w
}

// check returns an error unless every change was delivered once and in order; with prefix, some may be outstanding.
func (w *modelWatch) check(prefix bool) error {
	for key, want := range w.cluster.written {
		if w.key != "" && key != w.key {
			want = nil
		}
		got := w.got[key]
		if prefix {
			want = want[:min(len(got), len(want))]
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("key %s: got versions %v, want %v", key, got, want)
		}
	}
	if !prefix && (w.lost || w.NeedsMap() || w.key == "" && w.held != 0) {
		return fmt.Errorf("lost: %v, needs a map: %v, %d changes not released", w.lost, w.NeedsMap(), w.held)
	}
	return nil
}

func eachModel(t *testing.T, test func(c *modelCluster, key string) error) {
	seeds := uint64(12)
	if testing.Short() {
		seeds = 3
	}
	for seed := range seeds {
		for _, key := range []string{"", "a"} {
			if err := test(newModelCluster(seed), key); err != nil {
				t.Fatalf("seed %d, watch of %q: %v", seed, key, err)
			}
		}
	}
}

// However shards and maps lag, a watch delivers every change once and in order, and so does one from any of its tokens.
func TestWatchResumesFromEveryCut(t *testing.T) {
	eachModel(t, func(c *modelCluster, key string) error {
		w := c.watch(key, c.maps[0], WatchCut{1: {}}, nil)
		for w.step() {
			cut, err := ParseWatchToken(w.Cut().Token("c"), "c")
			if err != nil {
				return err
			}
			known := c.maps
			if key != "" {
				known = c.maps[w.m.Epoch()-1:]
			}
			if err := c.watch(key, known[c.random.IntN(len(known))], cut, w.got).finish().check(false); err != nil {
				return fmt.Errorf("from %v: %w", cut, err)
			}
		}
		return w.check(false)
	})
}

// A token is good after shards have left the map, unless it needs their changes. Then nothing is skipped silently.
func TestWatchAfterShardsHaveLeftTheMap(t *testing.T) {
	lost, whole := 0, 0
	eachModel(t, func(c *modelCluster, key string) error {
		for _, key := range c.keys {
			if c.newest().ShardOf(shard.SlotOfString(key)) == 2 {
				c.move(key, 1)
			}
		}
		type token struct {
			cut WatchCut
			got map[string][]uint64
		}
		var tokens []token
		for w := c.watch(key, c.maps[0], WatchCut{1: {}}, nil); w.step(); {
			tokens = append(tokens, token{w.Cut(), maps.Clone(w.got)})
		}
		dropped := c.dropEmptyShards()
		for _, from := range tokens {
			w := c.watch(key, c.newest(), from.cut, from.got).finish()
			needed := slices.ContainsFunc(dropped, func(s shard.Shard) bool {
				return from.cut[s.ID].Version < s.SlotsVersion
			})
			if err := w.check(w.lost); err != nil || key == "" && w.lost != needed {
				return fmt.Errorf("from %v: lost: %v, needs a dropped shard: %v: %v", from.cut, w.lost, needed, err)
			}
			if w.lost {
				lost++
				continue
			}
			whole++
			for id := range w.Cut() {
				if shards := c.newest().Shards(); !w.inMap(id) && id < shards[len(shards)-1].ID {
					return fmt.Errorf("shard %d stays in the token for good", id)
				}
			}
		}
		return nil
	})
	if lost == 0 || whole == 0 {
		t.Errorf("%d watches were lost and %d whole; the test needs both", lost, whole)
	}
}

// After a gap in one shard, which may hide markers, a key's changes resume without another gap and never go back.
func TestWatchRestartIsConsistent(t *testing.T) {
	eachModel(t, func(c *modelCluster, key string) error {
		for steps := 0; steps < 100; steps += 3 {
			w := c.watch(key, c.maps[0], WatchCut{1: {}}, nil)
			for range steps {
				w.step()
			}
			id := w.Shards()[c.random.IntN(len(w.Shards()))]
			w.lost = true
			w.Changed()
			w.finish().SetMap(c.newest())
			restart := w.Restart(WatchCut{id: AfterVersion(c.random.Uint64N(c.versions[id] + 1))}, nil)
			for key, got := range c.watch(key, c.newest(), restart, nil).finish().got {
				if all := c.written[key]; !slices.Equal(got, all[max(len(all)-len(got), len(w.got[key])):]) {
					return fmt.Errorf("key %s: %v, then from %v: %v, of %v", key, w.got[key], restart, got, all)
				}
			}
		}
		return nil
	})
}

func TestCutAsksAgainForShardsThatHaveMoved(t *testing.T) {
	c := &modelCluster{logs: make(map[shard.ID][]*Change), versions: map[shard.ID]uint64{1: 10, 2: 20}}
	c.publish(modelShard(1, shard.Range{To: 9000}), modelShard(2, shard.Range{From: 9000, To: shard.SlotCount}),
		modelShard(3))
	cut := make(WatchCut)
	want := func(key string, ids ...shard.ID) {
		t.Helper()
		var end []byte
		if key != "" {
			end = []byte(key + "\x00")
		}
		if got := cut.Missing(c.newest(), []byte(key), end); !slices.Equal(got, ids) {
			t.Fatalf("%v lacks %v, want %v", cut, got, ids)
		}
		for _, id := range ids {
			cut[id] = AfterVersion(c.versions[id])
		}
	}
	want("", 1, 2) // a shard without slots may not run yet
	want("")
	c.move("a", 3) // from shard 2
	want("", 2, 3)
	want("")
	c.move("a", 1)
	if want("a", 1); len(cut) != 1 {
		t.Errorf("the cut of one key is %v", cut)
	}
}

func TestWatchTokens(t *testing.T) {
	// Written by the first release for cluster c1.
	const released = "AVloSrUHf6IIAQEAAoCAgICAgICAgAEBAwABgAIHCVRHgIc"
	want := WatchCut{1: AfterVersion(1), 2: {1 << 63, 0}, 3: {}, 256: {7, 8}}
	got, err := ParseWatchToken(released, "c1")
	if err != nil || !maps.Equal(got, want) || want.Token("c1") != released {
		t.Errorf("got %v, %v; encoded as %s", got, err, want.Token("c1"))
	}
	if _, err := ParseWatchToken(released, "c2"); err != ErrTokenCluster {
		t.Errorf("in another cluster: %v", err)
	}
	for i := range released {
		garbled := []byte(released)
		garbled[i] ^= 1
		if _, err := ParseWatchToken(string(garbled), "c1"); err == nil || err == ErrTokenCluster {
			t.Errorf("with byte %d changed: %v", i, err)
		}
	}
}
