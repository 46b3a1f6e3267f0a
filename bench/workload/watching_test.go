package workload

import (
	"testing"
	"testing/synctest"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

// Of what was acknowledged, only what lies in a watch's gaps may be missing.
func TestWatchesMustTellAll(t *testing.T) {
	w := newWatching(uniquePrefix)
	u := &uniques{acknowledged: make(map[string]written)}
	told := func(key string, version uint64, previous *client.Value) (bad violations) {
		w.note(&client.Change{Kind: client.ChangeSet, Key: []byte(key), Version: version, Previous: previous}, bad.report)
		return bad
	}
	missing := func(want string) {
		t.Helper()
		if _, got := w.missing(u); got != want {
			t.Errorf("%q is missing, want %q", got, want)
		}
	}
	w.gapped(nil, map[uint32]uint64{1: 10, 2: 20})
	u.acknowledged["unique-1-before"] = written{shard: 1, version: 10}
	missing("")
	u.acknowledged["unique-1-after"] = written{shard: 1, version: 11}
	missing("unique-1-after")
	told("unique-1-after", 11, nil)
	missing("")

	// Shard 1 has a gap now, and shard 2 has none.
	told("unique-2-twice", 21, nil)
	w.gapped(map[uint32]uint64{1: 11, 2: 21}, map[uint32]uint64{1: 15, 2: 21})
	u.acknowledged["unique-1-lost"] = written{shard: 1, version: 15}
	missing("")
	u.acknowledged["unique-2-lost"] = written{shard: 2, version: 22}
	missing("unique-2-lost")
	delete(u.acknowledged, "unique-2-lost")
	u.acknowledged["unique-1-later"] = written{shard: 1, version: 16}
	missing("unique-1-later")
	if bad := told("unique-1-after", 17, &client.Value{Version: 13}); len(bad) != 0 {
		t.Errorf("after a gap: %q", bad)
	}
	if bad := told("unique-2-twice", 23, &client.Value{Version: 22}); len(bad) == 0 {
		t.Error("without a gap a change was missing, and nobody noticed")
	}
}

// A token says how far a watch has come.
func TestTokensAreRead(t *testing.T) {
	c := clienttest.Start(t, clienttest.WithShards(3)).Client(t)
	watch, err := c.Watch(t.Context(), client.All())
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()
	for _, key := range []string{"a", "b", "c", "d", "e", "f"} {
		set, err := c.Set(t.Context(), []byte(key), nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := watch.Next(t.Context()); err != nil {
			t.Fatal(err)
		}
		versions, err := versionsOf(watch.Token())
		if shard := uint32(c.ShardOf([]byte(key))); err != nil || versions[shard] != set.Version {
			t.Errorf("after version %d of shard %d: %v, %v", set.Version, shard, versions, err)
		}
		if shard, err := shardOfWrite(set.Token()); err != nil || shard != uint32(c.ShardOf([]byte(key))) {
			t.Errorf("the write of %s names shard %d: %v", key, shard, err)
		}
	}
	for _, token := range []client.Token{"?", "AQ", watch.Token()[:20]} {
		if _, err := versionsOf(token); err == nil {
			t.Errorf("%q was read", token)
		}
	}
}

func TestRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRest()
		var resting, working bool
		expect := func(rests, works bool) {
			t.Helper()
			synctest.Wait()
			if resting != rests || working != works {
				t.Errorf("rest %t, work %t; want %t and %t", resting, working, rests, works)
			}
		}
		r.enter()
		go func() {
			r.begin()
			resting = true
		}()
		expect(false, false)
		r.leave()
		expect(true, false)
		go func() {
			r.enter()
			working = true
		}()
		expect(true, false)
		r.end()
		expect(true, true)
	})
}
