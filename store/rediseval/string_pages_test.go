package rediseval

import (
	"errors"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/testseed"
)

// pagedStringCommand keeps to the edges of pages, in strings of about the size at which they are paged.
func pagedStringCommand(random *rand.Rand, _ int) []string {
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	key := func() string { return pick("a", "{a}2", "b") }
	near := func(unit int) string {
		return strconv.Itoa(max(random.IntN(12)*stringPage*unit+random.IntN(8*unit)-4*unit, 0))
	}
	text := strings.Repeat(pick("\x00", "\xff", "abc"), 1+random.IntN(1<<random.IntN(14)))
	field := pick("i64", "u13", "i8")
	commands := [][]string{
		{"setrange", key(), near(1), text}, {"append", key(), text}, {"setbit", key(), near(8), pick("0", "1")},
		{"bitfield", key(), "incrby", field, near(8), pick("0", "-77"), "get", field, near(8)},
		{"getrange", key(), near(1), pick(near(1), "-3")}, {"getbit", key(), near(8)},
		{"bitcount", key(), near(8), near(8), "bit"}, {"bitpos", key(), pick("0", "1"), near(8), near(8), "bit"},
		{"bitpos", key(), pick("0", "1"), near(1)}, {"bitop", pick("and", "or", "xor"), key(), key(), key()},
		{"bitop", "not", key(), key()}, {"rename", key(), key()}, {"copy", key(), key(), "replace"},
		{pick("get", "getdel", "strlen", "incr", "type", "pfcount", "bitcount", "persist", "expiretime"), key()},
		{"set", key(), text, pick("get", "keepttl")}, {"expireat", key(), "4000000000"},
	}
	return commands[random.IntN(len(commands))]
}

func TestPagedStringsAsInRedis(t *testing.T) { differential(t, pagedStringCommand) }

// Level 4 has only plain strings. A transaction changes its own pages in place, which no other key may see.
func TestPagedStringsInTransactions(t *testing.T) {
	random, paged, plain := testseed.New(t), newTestShard(t), newTestShardAt(t, 4)
	for range testseed.Effort(300, 10_000) {
		var commands [][]string
		for range 1 + random.IntN(8) {
			commands = append(commands, pagedStringCommand(random, 0))
		}
		p := paged.program(append(commands, []string{"mget", "a", "{a}2", "b"})...)
		if p.Atomic = true; string(paged.run(p).Replies) != string(plain.run(p).Replies) {
			t.Fatalf("the replies to %.20q differ", commands)
		}
		paged.reap()
	}
	paged.do("del", "a", "{a}2", "b")
	if paged.reap(); paged.store.InternalKeys() != 0 {
		t.Errorf("%d pages are left", paged.store.InternalKeys())
	}
}

func TestStringsGrowTo512MiB(t *testing.T) {
	s := newTestShard(t)
	s.transcript(`
		setbit a 4294967295 1 -> 0
		strlen a -> 536870912
		bitpos a 1 -> 4294967295
		append a x -> ERR string exceeds maximum allowed size (proto-max-bulk-len)
		bitop not b a -> ERR the result of BITOP may take over 200 MiB…
		bitop or b a -> 536870912
		bitcount b -> 1
		incrbyfloat a 1 -> ERR value is not a valid float
		lcs a b -> ERR Insufficient memory…
		setrange c 9000000 x -> 9000001`)
	s.do("restore", "d", "0", string(s.do("dump", "c").Bytes))
	s.transcript(`getrange d 9000000 -1 -> "x"`)
	if pages := s.store.InternalKeys(); pages != 4 {
		t.Errorf("%d pages, want one for each string", pages)
	}
}

func TestPartsOfStringsCostTheirSize(t *testing.T) {
	for command := range strings.SplitSeq("setbit a N 1; append a N; setrange a N y; bitfield a incrby u8 N 1; "+
		"expire a N", "; ") {
		s := newTestShard(t)
		s.do("set", "a", strings.Repeat("x", 1<<20), "ex", "100")
		s.do(strings.Fields(strings.Replace(command, "N", "8000", 1))...)
		if o := s.run(s.program(strings.Fields(strings.Replace(command, "N", "80000", 1)))); o.Work > 2*stringPage {
			t.Errorf("%s costs %d", command, o.Work)
		}
	}
}

func TestHistoryHasEachValueOfAPagedString(t *testing.T) {
	random, s, history := testseed.New(t), newTestShard(t), store.NewHistory(64<<20)
	s.store.KeepHistory(history)
	from, _ := history.End()
	values := map[store.Version]string{}
	for range 1000 {
		s.do(pagedStringCommand(random, 0)...)
		values[store.Version(s.do("keyversion", "a").Int)] = string(s.do("get", "a").Bytes)
		s.reap()
	}
	history.Publish()
	paged := 0
	check := func(_ uint64, c *store.Change) bool {
		if string(c.Key) != "a" || !c.HasPagedString() {
			return true
		}
		paged++
		got, err := history.Whole(*c, math.MaxInt)
		if err != nil || string(got.Value) != values[c.Position.Version] ||
			string(got.Previous) != values[c.PreviousVersion] {
			t.Fatalf("version %d has other values, or %v", c.Position.Version, err)
		}
		return true
	}
	for end, _ := history.End(); from < end; {
		var err error
		if from, err = history.Read(from, math.MaxInt, check); err != nil {
			t.Fatal(err)
		}
	}
	if paged == 0 {
		t.Error("the string was never paged")
	}
}

func TestAnOldValueOfAPagedStringIsRightOrRefused(t *testing.T) {
	s, history := newTestShard(t), store.NewHistory(16<<10)
	s.store.KeepHistory(history)
	want := strings.Repeat("x", 100_000)
	s.do("append", "a", want)
	view, err := s.store.FreezeRange([]byte("a"), []byte("b"))
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	old, _ := s.store.Peek(uint16(shard.SlotOf([]byte("a"))), []byte("a"))
	s.do("setrange", "a", "0", strings.Repeat("y", 200_000))
	history.Publish()
	if _, err := s.store.AppendString(nil, old.Paged); !errors.Is(err, store.ErrCompacted) {
		t.Errorf("without the old pages: %v", err)
	}
	if got, err := view.AppendString(nil, old.Paged); err != nil || string(got) != want {
		t.Errorf("the view has %.20q, %v", got, err)
	}
}
