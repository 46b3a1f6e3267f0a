package backup

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/ostraka-db/ostraka/proto"
)

func valuesOf(items map[string]Item) map[string]string {
	values := make(map[string]string)
	for key, item := range items {
		values[key] = string(item.Value)
	}
	return values
}

// A base that was scanned while keys changed, plus the changes, equals a plain map at any later time, however little
// memory the index may use.
func TestItemsAgainstAMap(t *testing.T) {
	const keys, scanned, steps = 40, 100, 300
	for seed := range uint64(3) {
		random := rand.New(rand.NewPCG(seed, 0))
		state := make(map[string]*pb.BackupRecord)
		name := func(i int) string { return fmt.Sprintf("{%d}%d", i/2, i%2) } // an even key may be a lease
		for i := range keys {
			state[name(i)] = set(name(i), "old", 0)
		}
		var base, changes []*pb.BackupRecord
		wantBefore := make(map[int64]map[string]string)
		for now := int64(1); now <= steps; now++ {
			wantBefore[now] = make(map[string]string)
			for key, r := range state {
				wantBefore[now][key] = string(r.Value)
			}
			if r := state[name(int(now/2))]; now%2 == 1 && r != nil {
				base = append(base, &pb.BackupRecord{Key: r.Key, Value: r.Value, Lease: r.Lease})
			}
			i := random.IntN(keys - 4) // the last keys never change
			r := set(name(i), fmt.Sprint(now), now)
			if state[name(i)] = r; i%2 == 1 {
				switch random.IntN(3) {
				case 0:
					r.Lease = []byte(name(i - 1))
				case 1:
					r.Deleted = true
					delete(state, name(i))
				}
			}
			changes = append(changes, r)
		}
		target := directory(t.TempDir())
		forge(t, target, spanning(atMs(scanned), atMs(steps)), base, slices.Collect(slices.Chunk(changes, 70))...)
		for _, until := range []int64{scanned, 141, 142, steps} {
			for _, indexKeys := range []int{indexKeysMax, 8} {
				p := must(Select(t.Context(), target, "", atMs(until)))
				p.indexKeysMax = indexKeys
				if got := valuesOf(must(itemsOf(t, p))); !maps.Equal(got, wantBefore[until]) {
					t.Fatalf("seed %d, until %d, %d keys:\n got %v\nwant %v", seed, until, indexKeys, got,
						wantBefore[until])
				}
			}
		}
	}
}

func TestUntilGivesAStateThatExistedWhenTimesStepBack(t *testing.T) {
	in := func(shard uint32, r *pb.BackupRecord) *pb.BackupRecord { r.Shard = shard; return r }
	target := directory(t.TempDir())
	forge(t, target, spanning(atMs(100), atMs(200)), nil, []*pb.BackupRecord{
		in(1, set("a", "kept", 149)),
		in(1, set("a", "too late", 150)),
		in(1, set("b", "after that in its shard", 148)),
		in(2, set("c", "kept", 149)),
		in(2, set("a", "after that in its slot, which has moved", 147)),
	})
	want := map[string]string{"a": "kept", "c": "kept"}
	if got := valuesOf(must(restorable(t, target, atMs(150)))); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSelect(t *testing.T) {
	target, ctx := directory(t.TempDir()), t.Context()
	at := func(seconds int64) time.Time { return atMs(1000 * seconds) }
	check(t, markUnfinished(ctx, target, spanning(at(90), at(90)).ID))
	if _, err := Select(ctx, target, "", time.Time{}); !errors.Is(err, ErrNoBackup) ||
		!strings.Contains(err.Error(), "unfinished") {
		t.Errorf("with an unfinished backup: %v", err)
	}
	record := []*pb.BackupRecord{set("a", "1", 0)}
	first := forge(t, target, spanning(at(10), at(30)), record).ID
	within := forge(t, target, spanning(at(20), at(20)), record).ID
	last := forge(t, target, spanning(at(50), at(60)), record).ID
	for _, c := range []struct {
		id          string
		until, time time.Time
		want        string
	}{
		{"", time.Time{}, at(60), last},
		{"", at(25), at(25), first},
		{"", at(40), at(30), first}, // in a gap
		{"", at(50), at(50), last},
		{"", at(99), at(60), last},
		{within, time.Time{}, at(20), within},
	} {
		p := must(Select(ctx, target, c.id, c.until))
		if p.ID != c.want || !p.Time.Equal(c.time) || p.Settings.Eviction != "lru" {
			t.Errorf("ID %q until %v: got %s at %v, want %s at %v", c.id, c.until, p.ID, p.Time, c.want, c.time)
		}
	}
	if _, err := Select(ctx, target, "", at(9)); !errors.Is(err, ErrNoBackup) ||
		!strings.Contains(err.Error(), stamp(at(10))) {
		t.Errorf("before all backups: %v", err)
	}
	if p := must(Select(ctx, directory(target.Locate(within)), "", time.Time{})); p.ID != within {
		t.Errorf("a backup's own directory gives %s", p.ID)
	}

	check(t, os.Remove(target.Locate(path.Join(last, manifestName))))
	if _, err := Select(ctx, target, "", time.Time{}); !errors.Is(err, ErrDamaged) {
		t.Errorf("the newest backup is damaged, and an older one is taken in silence: %v", err)
	}
	if p := must(Select(ctx, target, "", at(25))); p.ID != first {
		t.Errorf("before the damaged backup: got %s", p.ID)
	}
}

func TestPrune(t *testing.T) {
	target, ctx := directory(t.TempDir()), t.Context()
	ago := func(hours time.Duration) time.Time { return time.Now().Add(-hours * time.Hour) }
	add := func(from, to time.Duration, change func(*Summary)) *manifest {
		s := spanning(ago(from), ago(to))
		if change != nil {
			change(&s)
		}
		return forge(t, target, s, []*pb.BackupRecord{set("a", "1", 0)})
	}
	oldest := add(90, 80, nil)
	add(89, 89, func(s *Summary) { s.ClusterID = "another" })
	add(88, 88, func(s *Summary) { s.Follow = true })
	add(70, 60, nil) // a restore to 48 hours ago needs it, because the next one is damaged
	damaged := add(55, 50, nil)
	check(t, target.Delete(ctx, path.Join(damaged.ID, damaged.Files[0].Name)))
	newest := add(40, 30, nil)
	abandoned, running := spanning(ago(30), ago(30)).ID, spanning(ago(29), ago(29)).ID
	check(t, errors.Join(markUnfinished(ctx, target, abandoned), markUnfinished(ctx, target, running)))
	check(t, os.Chtimes(target.Locate(path.Join(abandoned, unfinishedName)), ago(30), ago(30)))
	check(t, target.Put(ctx, "notes/todo.txt", nil))

	removed := must(Prune(ctx, target, newest.Summary, 48*time.Hour))
	if want := []string{oldest.ID, abandoned}; !slices.Equal(removed, want) {
		t.Errorf("removed %v, want %v", removed, want)
	}
	if left := must(target.List(ctx, "")); len(left) != 7 {
		t.Errorf("left %v", left)
	}
	must(Prune(ctx, target, Summary{ClusterID: "c"}, time.Second))
	if p := must(Select(ctx, target, "", time.Time{})); p.ID != newest.ID {
		t.Errorf("the newest backup is %s, was %s", p.ID, newest.ID)
	}
}
