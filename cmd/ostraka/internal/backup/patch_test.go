package backup

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A store's patches and a base that was scanned at any time give each later state, however little memory there is.
func TestPatchesOfAStore(t *testing.T) {
	const keys, scanned, steps = 4, 40, 120
	random := rand.New(rand.NewPCG(1, 0))
	s, history := store.New(store.DefaultLimits()), store.NewHistory(1<<20)
	s.Own(0)
	s.KeepHistory(history)
	state := make(map[string]string)
	write := func(key string, value []byte) (r *pb.BackupRecord) {
		from, _ := history.End()
		s.Apply(0, &store.Op{Kind: store.OpSet, Key: []byte(key), Value: value})
		history.Publish()
		state[key] = string(value)
		must(history.ReadKeys(from, 1, func(_ uint64, c *store.Change) bool {
			own := must(history.Clone(c, store.PartValue|store.PartPatch))
			if r = (&pb.BackupRecord{Key: own.Key, Value: own.Value}); own.Patch {
				r.Type = pb.ValueType_VALUE_TYPE_PATCH
			}
			return true
		}))
		return r
	}
	for i := range keys {
		write(fmt.Sprint(i), make([]byte, 50_000))
	}
	var base, changes []*pb.BackupRecord
	wantBefore, patches := make(map[int64]map[string]string), 0
	for now := int64(1); now <= steps; now++ {
		if wantBefore[now] = maps.Clone(state); now%10 == 5 && now < scanned {
			base = append(base, set(fmt.Sprint(now/10), state[fmt.Sprint(now/10)], 0))
		}
		key := fmt.Sprint(random.IntN(keys))
		value := []byte(state[key])
		switch random.IntN(20) {
		case 0:
			value = bytes.Repeat([]byte{byte(now)}, 40_000+random.IntN(20_000))
		case 1, 2, 3:
			value = value[:len(value)-random.IntN(3000)]
		case 4, 5, 6:
			value = append(value, bytes.Repeat([]byte{byte(now % 2)}, random.IntN(6000))...)
		}
		for range random.IntN(8) {
			value[random.IntN(len(value))]++
		}
		r := write(key, value)
		if r.TimeMs, changes = now, append(changes, r); isPatch(r) {
			patches++
		}
	}
	target := directory(t.TempDir())
	m := forge(t, target, spanning(atMs(scanned), atMs(steps)), base, slices.Collect(slices.Chunk(changes, 25))...)
	if verified(t, target); patches < steps*3/4 || m.Format != formatPatches {
		t.Errorf("%d patches, format %d", patches, m.Format)
	}
	for until := int64(scanned); until <= steps; until += 20 {
		for _, indexKeys := range []int{indexKeysMax, 1000} {
			p := must(Select(t.Context(), target, "", atMs(until)))
			if p.indexKeysMax = indexKeys; until%40 == 0 { // the base may be stored after changes
				p.files = append(slices.Clone(p.files[1:]), p.files[0])
			}
			if !maps.Equal(valuesOf(must(itemsOf(t, p))), wantBefore[until]) {
				t.Errorf("until %d, %d keys: the values differ", until, indexKeys)
			}
		}
	}
}

// Whole values of the bitmap would be hundreds of megabytes.
func TestBackupsBesideABitmap(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	_, c := startCluster(t, 1, 0)
	fill(t, c, 200)
	random := rand.NewChaCha8([32]byte{})
	bitmap := make([]byte, 6_000_000)
	random.Read(bitmap) // so that it does not compress
	put(t, c, "filter", string(bitmap))
	must(c.Client.Do(t.Context(), "bitfield", "filter", "incrby", "u1", "0", "1")) // it is paged, and written once more
	followed := directory(t.TempDir())
	f := follow(t, c, followed, time.Hour, time.Hour)
	f.catchUp(t)

	backingUp, done := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; i < 70 || backingUp.Err() == nil; i++ {
			bit := fmt.Sprint(random.Uint64() % 48_000_000)
			if _, err := c.Client.Do(t.Context(), "bitfield", "filter", "incrby", "u1", bit, "1"); err != nil {
				t.Error(err)
			}
		}
	})
	created := directory(t.TempDir())
	_, err := Create(t.Context(), c, created, Options{})
	done()
	writer.Wait()
	check(t, err)
	if got := withWholeStrings(must(restorable(t, created, time.Time{})))["filter"]; len(got.Value) != len(bitmap) {
		t.Errorf("the backup has %d bytes of the bitmap", len(got.Value))
	}
	f.catchUp(t)
	if summary := f.stop(); summary.Changes < 70 || summary.StoredBytes > 7_000_000 {
		t.Errorf("%d changes in %d bytes", summary.Changes, summary.StoredBytes)
	}
	expectWhole(t, c, followed, 1)
}

// withWholeStrings returns a copy of items in which each string's pages are joined. None may be all zeros.
func withWholeStrings(items map[string]Item) map[string]Item {
	whole := maps.Clone(items)
	for key, item := range items {
		if head, _ := store.DecodeHead(item.Value); item.Head && head.IsString() {
			item.Value = nil
			delete(whole, string(shard.PagesOf(store.AppendPageKey(nil, head.Pages.ID, 0)))) // their claim
			for n := uint32(0); int64(n)*store.StringPageBytes < head.Length; n++ {
				page := string(store.AppendPageKey(nil, head.Pages.ID, n))
				item.Value = append(item.Value, items[page].Value...)
				delete(whole, page)
			}
			item.Value = item.Value[:min(len(item.Value), int(head.Length))]
			whole[key] = item
		}
	}
	return whole
}

func FuzzPatch(f *testing.F) {
	f.Add([]byte("value"), []byte("\x07\x01\x01A\x05\x02!!"))
	f.Add([]byte("value"), []byte("\x02\x01\x02AB"))
	f.Fuzz(func(t *testing.T, value, patch []byte) {
		if length, ok := readPatch(patch, func(int, []byte) {}); ok {
			once := applyPatch(bytes.Clone(value), patch)
			if len(once) != length || !bytes.Equal(applyPatch(bytes.Clone(once), patch), once) {
				t.Errorf("%q with %q is %.100q", value, patch, once)
			}
		}
	})
}
