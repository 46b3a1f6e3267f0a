package rediseval

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/rdb/rdbtest"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

func TestKeysAsInRedis(t *testing.T) { differential(t, rdbtest.Keys) }

func TestKeysExpireAtTheirDeadline(t *testing.T) {
	s := newTestShard(t)
	s.transcript(`
		set a 1 px 1500 -> OK
		incr a -> 2
		rename a b -> OK
		ttl b -> 2
		set gone 1 pxat 1 -> OK
		keys * -> ["b"]`)
	s.advance(1499)
	s.transcript(`pttl b -> 1`)
	s.advance(1)
	s.transcript(`
		get b -> nil
		keys * -> []
		randomkey -> nil
		scan 0 -> ["0" []]`)
}

// fill creates keys in the selected database, and returns their names in order.
func (s *testShard) fill(format string, n int) (names []string) {
	mset := []string{"mset"}
	for i := range n {
		names = append(names, fmt.Sprintf(format, i))
		mset = append(mset, names[i], "v")
	}
	s.do(mset...)
	slices.Sort(names)
	return names
}

// keyLayouts are the ways in which keys spread over slots.
var keyLayouts = []struct {
	db     int
	format string
}{{0, "k%d"}, {0, "{one slot}%d"}, {3, "k%d"}}

func TestScanReturnsEachKeyOnce(t *testing.T) {
	for _, c := range keyLayouts {
		s := newTestShard(t)
		s.db = 4
		s.fill("other%d", 10)
		s.db = c.db
		want := s.fill(c.format, 2000)
		var got []string
		for cursor, calls := "0", 0; calls == 0 || cursor != "0"; calls++ {
			reply := s.do("scan", cursor, "match", "*[0-9]")
			cursor, got = string(reply.Elements[0].Bytes), append(got, bulks(reply.Elements[1])...)
			if n := len(reply.Elements[1].Elements); n > 10 || calls > 220 {
				t.Fatalf("%+v: call %d returned %d keys", c, calls, n)
			}
			if added := s.fill(c.format+" added", 100); calls%2 == 0 { // the tag's slot is crowded by turns
				s.do(append([]string{"del"}, added...)...)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%+v: %d of %d keys", c, len(got), len(want))
		}
	}
}

func TestScansCostTheirCount(t *testing.T) {
	const items, workMax = 10_000, 16 << 10
	s := newTestShard(t)
	slot := shard.SlotIn(1, nil)
	tagged := strings.ReplaceAll(string(shard.SlotKey(slot)), "%", "%%") + "%d"
	check := func(what string, command ...string) {
		if work := s.workOfLast(command); work > workMax {
			t.Errorf("%s: %q counts %d, want at most %d", what, command, work, workMax)
		}
	}
	for _, step := range []struct {
		what string
		db   int
		add  func()
	}{
		{"beside pages", 1, func() {
			s.do(append([]string{"rpush", "list"}, slices.Repeat([]string{strings.Repeat("x", 1000)}, items)...)...)
		}},
		{"beside the keys of database 0", 0, func() { s.fill(tagged, items) }},
		{"among many keys", 1, func() { s.fill("k%d", items) }},
	} {
		s.db = step.db
		step.add()
		s.db = 1
		check(step.what, "scan", "0")
		check(step.what, "randomkey")
		check(step.what, "dbsize")
	}
	s.db = 0
	check("under a hash tag", "scan", fmt.Sprint(uint64(slot)*slotPositions))
	check("under a hash tag", "cluster", "getkeysinslot", fmt.Sprint(slot), "10")
}

func TestAScriptScansItsOwnWrites(t *testing.T) {
	const script = `
		for i = 1, 10000 do redis.call('set', string.format(ARGV[1], -i), 'v') end
		local cursor, found = '0', 0
		repeat
			local reply = redis.call('scan', cursor)
			assert(#reply[2] <= 10)
			cursor, found = reply[1], found + #reply[2]
			redis.call('del', 'none', unpack(reply[2]))
		until cursor == '0'
		return {found, redis.call('dbsize'), redis.call('randomkey')}`
	for _, c := range keyLayouts {
		s := newTestShard(t)
		s.db = c.db
		s.fill(c.format, 5000)
		if got := s.do("eval", script, "0", c.format).String(); got != "[15000 0 nil]" {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// A cursor outlasts an upgrade, after which the log's commands read slots in another way.
func TestACursorOfLevel4StaysValid(t *testing.T) {
	s := newTestShardAt(t, 4)
	s.db = 1
	want := s.fill("k%d", 3000)
	first := s.multi([]string{"del", "none"}, []string{"scan", "0"}).Elements[1]
	rest := s.do("scan", string(first.Elements[0].Bytes), "count", "3000")
	got := append(bulks(first.Elements[1]), bulks(rest.Elements[1])...)
	if slices.Sort(got); !slices.Equal(got, want) || len(first.Elements[1].Elements) <= 10 {
		t.Errorf("%d of %d keys, after %v", len(got), len(want), first)
	}
}

func TestAFlushStepCountsBytes(t *testing.T) {
	s := newTestShard(t)
	for i := range 2000 {
		s.do("set", fmt.Sprint(i), strings.Repeat("x", 2*flushKeyBytes))
	}
	s.do("flushstep", "db", "")
	if deleted := 2000 - s.do("dbsize").Int; deleted != flushStepKeys/3+1 {
		t.Errorf("one step deleted %d keys", deleted)
	}
}

func TestRandomKeyPassesExpiredKeys(t *testing.T) {
	s := newTestShard(t)
	s.db = 1
	for i := range 3000 {
		s.do("set", fmt.Sprint(i), "v", "px", "1")
	}
	s.advance(1)
	s.transcript(`
		randomkey -> nil
		set kept v -> OK
		randomkey -> "kept"`)
}

func TestAShardAnswersForItsOwnSlots(t *testing.T) {
	s := newTestShard(t)
	s.store = store.New(store.MaxLimits())
	for slot := range uint16(8000) {
		s.store.Own(slot)
	}
	s.transcript(fmt.Sprintf(`
		set b 1 -> OK
		scan 0 -> ["%d" ["b"]]
		scan %[1]d -> CROSSSLOT…
		dbsize -> 1
		cluster countkeysinslot %d -> 1
		cluster getkeysinslot %[2]d 5 -> ["b"]
		cluster countkeysinslot 9000 -> CROSSSLOT…
		flushdb -> CROSSSLOT…
		move b 15 -> CROSSSLOT…
		get b -> "1"`, uint64(8000)<<redis.CursorHashBits, shard.SlotOfString("b")))
}

func TestFlush(t *testing.T) {
	s := newTestShard(t)
	sizes := func() (all []int64) {
		for _, s.db = range []int{shard.SystemDatabase, 2, 1, 0} {
			all = append(all, int64(len(s.do("keys", "*").Elements)))
		}
		return all
	}
	flushInSteps := func(scope string) (steps int) {
		for cursor := (resp.Value{}); !cursor.IsNull(); steps++ {
			cursor = s.do("flushstep", scope, string(cursor.Bytes))
		}
		return steps
	}
	for _, s.db = range []int{shard.SystemDatabase, 2, 1, 0} {
		s.fill("k%d", flushStepKeys)
		s.do("set", "", "the empty key")
	}
	const full = flushStepKeys + 1
	s.db = 1
	if steps := flushInSteps("db"); steps != 2 || !slices.Equal(sizes(), []int64{full, full, 0, full}) {
		t.Errorf("after %d steps for database 1, the sizes are %v", steps, sizes())
	}
	if steps := flushInSteps("all"); steps != 3 || !slices.Equal(sizes(), []int64{full, 0, 0, 0}) {
		t.Errorf("after %d steps for all, the sizes are %v", steps, sizes())
	}
	got := s.multi([]string{"set", "a", "1"}, []string{"select", "2"}, []string{"set", "a", "2"}, []string{"flushdb"},
		[]string{"get", "a"}, []string{"set", "b", "3"}, []string{"keys", "*"}, []string{"select", "0"},
		[]string{"get", "a"}, []string{"flushall"}, []string{"dbsize"})
	if want := `[OK OK OK OK nil OK ["b"] OK "1" OK 0]`; got.String() != want {
		t.Errorf("in a transaction: got %v, want %s", got, want)
	}
}

func TestRandomKeyFindsEveryKey(t *testing.T) {
	s := newTestShard(t)
	want := append(s.fill("k%d", 3), s.fill("{tag}%d", 3)...)
	seen := map[string]bool{}
	for range 200 {
		seen[string(s.do("randomkey").Bytes)] = true
	}
	if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
