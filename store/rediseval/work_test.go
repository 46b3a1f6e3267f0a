package rediseval

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// workOfLast runs commands in one transaction, which it rolls back, and returns the work of the last.
func (s *testShard) workOfLast(commands ...[]string) (work int) {
	r := newRun(s.store, &Request{Offset: s.offset})
	defer r.release()
	r.out.Protocol, r.transaction = resp.RESP2, transaction{db: s.db}
	if err := r.transact(func() {
		for _, command := range commands {
			r.work = 0
			r.next(s.program(command).Commands)
		}
		work = int(r.work)
		r.abort(errSyntax)
	}); err != errSyntax {
		s.t.Fatalf("%.100q: %v", commands, err)
	}
	return work
}

// A script can repeat a command millions of times, so what takes time must be counted even if nothing comes of it.
func TestFruitlessWorkIsCounted(t *testing.T) {
	const n = 1000
	s, long := newTestShard(t), strings.Repeat("x", 1000)
	mset, sadd := []string{"mset"}, []string{"sadd", "set"}
	for i := range n {
		mset, sadd = append(mset, fmt.Sprint("key", i), "v"), append(sadd, fmt.Sprint(i))
	}
	s.db = 1
	s.do(slices.Concat([]string{"rpush", "pages"}, slices.Repeat([]string{long}, n))...)
	s.do(sadd...)
	s.do("set", "string", strings.Repeat(long, 100))
	s.do("xgroup", "create", "stream", long, "$", "mkstream")
	for _, test := range []struct {
		commands [][]string
		least    int
	}{
		{[][]string{mset, {"scan", "0", "match", "none"}}, n * visitWork},
		{[][]string{mset, {"randomkey"}}, n * visitWork},
		{[][]string{mset, {"keys", "none"}}, n * visitWork},
		{[][]string{mset, {"script", "exists", strings.Repeat("0", 40)}}, n * visitWork},
		{[][]string{{"getex", "string", "ex", "0"}}, 100 * len(long)},
		{[][]string{{"hincrbyfloat", "hash", "field", "1e4000"}}, addFloatsWork(nil, nil)},
		{[][]string{{"pfcount", "none"}}, hllRegisters},
		{[][]string{{"sintercard", "1", "set"}}, n * passWork},
		{[][]string{slices.Concat([]string{"xack", "stream", long}, slices.Repeat([]string{"1"}, n))}, n * len(long)},
		{[][]string{{"copy", "pages", "copy"}}, n * len(long) * copyWork},
	} {
		if work := s.workOfLast(test.commands...); work < test.least {
			t.Errorf("%s counts %d, want at least %d", test.commands[len(test.commands)-1][0], work, test.least)
		}
	}
}

func TestGatheredMembersAreBounded(t *testing.T) {
	const memberBytes = 256 << 10
	s, padding := newTestShard(t), strings.Repeat("x", memberBytes)
	for i := range heldBytesMax / memberBytes / 2 { // a union holds each member twice
		s.do("sadd", "{a}set", fmt.Sprint(i, padding))
	}
	for _, command := range [][]string{{"sunion", "{a}set"}, {"zunionstore", "{a}to", "1", "{a}set"}} {
		if err := s.do(command...).Err(); err != errTooMuchWork {
			t.Errorf("%s: %v", command[0], err)
		}
	}
}

func TestKeysUnderALeaseAreCountedAsWork(t *testing.T) {
	const n = 500
	s, slot := newTestShard(t), uint16(shard.SlotOf([]byte("a")))
	s.do("set", "a", "lease")
	for i := range n {
		s.store.Apply(slot, &store.Op{Kind: store.OpAttach, Key: fmt.Append(nil, "{a}", i), Lease: []byte("a")})
	}
	for _, command := range [][]string{{"append", "{a}0", "x"}, {"del", "a"}} {
		if work := s.workOfLast(command); work < n*visitWork {
			t.Errorf("%s counts %d", command[0], work)
		}
	}
}

func TestTheReplyLimitCoversTheHeaderOfExec(t *testing.T) {
	s := newTestShard(t)
	p := s.program([]string{"echo", strings.Repeat("x", 200)})
	p.Atomic = true
	for limit := 200; limit < 220; limit++ {
		if o := Apply(s.store, &Request{Program: p.Append(nil), ReplyBytesMax: limit}); len(o.Replies) > limit {
			t.Errorf("a reply of %d bytes, where the limit is %d", len(o.Replies), limit)
		}
	}
}

// The caller evaluates such a query again once the expiry is in the log, so it must not pay for all of it twice.
func TestQueryStopsAtAnExpiringKey(t *testing.T) {
	s := newTestShard(t)
	s.do("set", "k", "v", "px", "10")
	for _, command := range []string{"'get', 'k'", "'keys', '*'"} {
		p := s.program([]string{"eval_ro", "redis.pcall(" + command + ") return 'went on'", "0"})
		for _, stop := range []bool{false, true} {
			o := Query(s.store, &Request{Program: p.Append(nil), StopIfExpiring: stop}, s.store.Time()+10, nil)
			if !o.Expiring || strings.Contains(string(o.Replies), "went on") == stop {
				t.Errorf("%s, StopIfExpiring %v: replies %q, Expiring %v", command, stop, o.Replies, o.Expiring)
			}
		}
	}
}
