package rediseval

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval/internal/pagetree"
	"github.com/ostraka-db/ostraka/store/testseed"
)

func wordsOf(format string, args ...any) []string {
	return strings.Fields(fmt.Sprintf(format, args...))
}

// storedItems returns a copy of all items, by key.
func (s *testShard) storedItems() map[string]store.Item {
	items, view := map[string]store.Item{}, s.store.Freeze()
	defer view.Close()
	for _, slot := range view.Slots() {
		if err := view.Slot(slot, func(item store.Item) error {
			item.Key, item.Value = bytes.Clone(item.Key), bytes.Clone(item.Value)
			items[string(item.Key)] = item
			return nil
		}); err != nil {
			s.t.Fatal(err)
		}
	}
	return items
}

// checkNoPageLeaks reaps, and then checks that the pages are those which the trees link to, with the counted size.
func (s *testShard) checkNoPageLeaks() {
	s.t.Helper()
	s.reap()
	r := newRun(s.store, &Request{})
	defer r.release()
	r.transaction = transaction{}
	items, number, size := s.storedItems(), 0, int64(0)
	err := r.transact(func() {
		for _, item := range items {
			if _, garbage := store.DecodeGarbage(item.Value); shard.IsReserved(item.Key) && !garbage {
				number, size = number+1, size+int64(len(item.Value))
			} else if item.Typed {
				k := r.load(0, item.Key)
				counted := &countedPages{Pages: (*pages)(k)}
				for range pagetree.Open(counted, k.tree.Root()).Ascend(0) {
				}
				g, _ := k.garbage()
				number, size = number-counted.reads, size-k.pages.Bytes-g.Bytes
			}
		}
	})
	if err != nil || number != 0 || size != 0 {
		s.t.Fatalf("%d pages and %d bytes belong to no tree: %v", number, size, err)
	}
}

// restoreItems replaces the store as a restore from a backup of these items would.
func (s *testShard) restoreItems(items map[string]store.Item) {
	s.store = newTestShard(s.t).store
	keys := slices.Sorted(maps.Keys(items))
	slices.Reverse(keys) // pages first
	var releases []string
	restore := func(key []byte, item store.Item) {
		op := store.Op{Kind: store.OpRestore, Key: key, Value: item.Value,
			Backup: &store.BackupItem{Version: 1, Floor: 1 << 30, Typed: item.Typed}}
		err := op.RenamePages()
		if status := s.store.Apply(uint16(shard.SlotOf(key)), &op).Status; err != nil || status != store.StatusOK {
			s.t.Fatalf("restoring %q: %v, %v", key, status, err)
		}
	}
	for _, key := range keys {
		if prefix := shard.PagesOf([]byte(key)); prefix != nil {
			releases = append(releases, string(prefix))
		} else if !shard.IsUserKey([]byte(key)) {
			continue
		}
		restore([]byte(key), items[key])
	}
	for _, prefix := range slices.Compact(releases) {
		restore([]byte(prefix), store.Item{})
	}
}

// followHistory runs fn, and returns the items as a backup that follows the history has them afterwards.
func (s *testShard) followHistory(fn func()) map[string]store.Item {
	items, history := s.storedItems(), store.NewHistory(64<<20)
	s.store.KeepHistory(history)
	at, last := history.End()
	fn()
	history.Publish()
	for end, _ := history.End(); at < end; {
		var err error
		if at, err = history.Read(at, math.MaxInt, func(_ uint64, c *store.Change) bool {
			if !c.Position.After(last) {
				s.t.Errorf("position %v follows %v", c.Position, last)
			}
			if last = c.Position; c.Kind != store.ChangeSet {
				delete(items, string(c.Key))
			} else if shard.KindOf(c.Key) != shard.KindEvent {
				items[string(c.Key)] = store.Item{Value: bytes.Clone(c.Value), Typed: c.Typed}
			}
			return true
		}); err != nil {
			s.t.Fatal(err)
		}
	}
	if !maps.EqualFunc(items, s.storedItems(), func(a, b store.Item) bool { return bytes.Equal(a.Value, b.Value) }) {
		s.t.Fatal("the history does not lead to the store's items")
	}
	return items
}

// twinShards run the same commands. The second is of format level 4, which removes and copies entry by entry.
type twinShards struct {
	*testShard
	plain *testShard
}

func newTwinShards(t *testing.T) twinShards {
	return twinShards{newTestShard(t), newTestShardAt(t, store.LevelMin)}
}

func (s twinShards) agree(commands ...[]string) {
	s.t.Helper()
	p := s.program(commands...)
	p.Atomic = true
	if got, want := s.run(p).Replies, s.plain.run(p).Replies; !bytes.Equal(got, want) || got[0] == '-' {
		s.t.Fatalf("%.300s: got %.200q, want %.200q", fmt.Sprint(commands), got, want)
	}
}

func TestListsAreCutAndCopiedByPages(t *testing.T) {
	s, random := newTwinShards(t), testseed.New(t)
	names := []string{"a", "b", "{a}c"}
	name := func() string { return names[random.IntN(len(names))] }
	command := func() []string {
		switch random.IntN(8) {
		case 0, 1: // sizes differ widely, so that estimates are wrong
			push, size := []string{"rpush", name()}, []int{5, 400, 900}[random.IntN(3)]
			for range 1000 {
				push = append(push, fmt.Sprintf("%*d", size, random.Uint32()))
			}
			return append(push, strings.Repeat("large", 4000))
		case 2:
			return wordsOf("ltrim %s %d %d", name(), random.IntN(500), -1-random.IntN(500))
		case 3:
			return wordsOf("rpop %s %d", name(), random.IntN(400))
		case 4:
			return wordsOf("lset %s %d new", name(), random.IntN(500))
		case 5:
			return wordsOf("rename %s %s", name(), name())
		}
		return wordsOf("copy %s %s replace", name(), name())
	}
	for round := range testseed.Effort(30, 600) {
		backup := s.followHistory(func() {
			s.agree(command(), command(), command(), command(), command(), wordsOf("lrange %s 0 -1", name()))
			s.store.ReapEarliest(s.store.Time(), random.IntN(100))
			s.agree(command())
		})
		switch round % 5 {
		case 1:
			s.store = restored(t, s.store)
		case 3:
			s.restoreItems(backup)
		}
		if s.plain.reap(); round%2 == 1 {
			s.checkNoPageLeaks()
		}
		for _, name := range names {
			s.agree(wordsOf("lrange %s 0 -1", name))
		}
	}
}

func TestLremCopiesEachLeafOnce(t *testing.T) {
	s := newTwinShards(t)
	s.agree(append([]string{"rpush", "k"}, slices.Repeat([]string{"a", "b", "b"}, 2000)...))
	if work := s.workOfLast(wordsOf("lrem k 0 a")); work > 2000*keyWork {
		t.Errorf("2000 matches count %d", work)
	}
	for _, count := range []string{"701 b", "-701 b", "0 a", "-999 b", "0 b"} {
		s.agree(wordsOf("lrem k %s", count), wordsOf("lrange k 0 -1"))
	}
}

func TestSizeIsExactAfterASkewedCut(t *testing.T) {
	s := newTestShard(t)
	s.do(append([]string{"rpush", "k"}, slices.Repeat([]string{"small"}, 100_000)...)...)
	s.do(append([]string{"rpush", "k"}, slices.Repeat([]string{strings.Repeat("x", 100_000)}, 20)...)...)
	s.do("ltrim", "k", "-20", "-1")
	s.do("lset", "k", "0", "small") // more than the head still counts
	s.do("rpop", "k", "9")
	s.checkNoPageLeaks()
	if size := s.do("memory", "usage", "k").Int; size < 1_000_000 || size > 1_100_000 {
		t.Errorf("ten elements of 100,000 bytes take %d", size)
	}
}

func TestSortedSetsHideAndPurgeStaleEntries(t *testing.T) {
	const members = 4 * unindexedMembersMax
	s, random := newTwinShards(t), testseed.New(t)
	for _, twin := range []*testShard{s.testShard, s.plain} {
		family{add: "zadd k # member:#"}.fill(twin, members)
	}
	cut := wordsOf("zremrangebyrank k 100 %d", members/2)
	if work := s.workOfLast(cut); work > 256<<10 {
		t.Errorf("%s counts %d", cut, work)
	}
	s.agree(cut, wordsOf("rename k other"), wordsOf("rename other k"), wordsOf("zscan k 0 count %d", members))
	for range 800 {
		for _, use := range []string{"zscore k member:#", "zrank k member:#", "zadd k # member:#", "zrem k member:#",
			"zincrby k 1 member:#", "zcount k 5 #", "zpopmax k", "zcard k"} {
			s.agree(numbered(use, random.IntN(members)))
		}
	}
	s.checkNoPageLeaks()
	if got, want := s.store.Stats().Bytes, s.plain.store.Stats().Bytes; got > want*11/10 {
		t.Errorf("after purging the set takes %d bytes, want about %d", got, want)
	}
	s.agree(wordsOf("expire k 100"), wordsOf("zremrangebyrank k 100 -100"), wordsOf("ttl k"),
		wordsOf("zrange k 0 -1 withscores"), wordsOf("zscan k 0 count 1000"))
	s.checkNoPageLeaks()
}

func TestStreamsAreCutByPages(t *testing.T) {
	s := newTwinShards(t)
	s.agree(wordsOf("xgroup create k g 0 mkstream"), wordsOf("xgroup create k h 0"))
	var commands [][]string
	for i := range 20_000 {
		if commands = append(commands, wordsOf("xadd k %d field value", i+1)); i < 3000 {
			commands = append(commands, wordsOf("xreadgroup group g c%d streams k >", i%3))
		}
	}
	s.agree(commands...)
	s.agree(wordsOf("xreadgroup group g c1 streams k >"), wordsOf("xreadgroup group h c streams k >"))
	for _, command := range []string{"xgroup delconsumer k g c1", "xgroup delconsumer k g c0", "xgroup destroy k h",
		"xtrim k minid 9000", "xadd k maxlen 10 30000 field value"} {
		if work := s.workOfLast(strings.Fields(command)); work > 2<<20 {
			t.Errorf("%s counts %d", command, work)
		}
		s.agree(strings.Fields(command), wordsOf("xinfo stream k full count 0"))
	}
	s.checkNoPageLeaks()
}

func TestApproximateTrimKeepsWhatRedisKeeps(t *testing.T) {
	s, other := newTestShard(t), startRedis(t)
	for _, size := range []int{1, 50, 200, 1000, 5000} {
		var got, want []int64
		for i := range 300 {
			add := wordsOf("xadd %d maxlen ~ 20 %d field %s", size, i+1, strings.Repeat("x", size))
			s.do(add...)
			other.do(add...)
			got, want = append(got, s.do("xlen", add[1]).Int), append(want, other.do("xlen", add[1]).Int)
		}
		if !slices.Equal(got, want) {
			t.Errorf("lengths with values of %d bytes:\n%v, want\n%v", size, got, want)
		}
	}
}
