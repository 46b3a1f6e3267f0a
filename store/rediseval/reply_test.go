package rediseval

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

// fillForReplies adds about a megabyte to a key of each type, and as much in names of keys.
func (s *testShard) fillForReplies(filler string) {
	s.do("xgroup", "create", "x", "g", "0", "mkstream")
	for i := range 1000 {
		m := fmt.Sprint(i, strings.Repeat(filler, 1100))
		s.multi([]string{"rpush", "l", m}, []string{"hset", "h", fmt.Sprint(i), m}, []string{"sadd", "s", m},
			[]string{"zadd", "z", fmt.Sprint(i), m}, []string{"xadd", "x", "*", "f", m}, []string{"set", m, filler},
			[]string{"append", "string", m})
	}
	s.do("xreadgroup", "group", "g", "c", "count", "10", "streams", "x", ">")
}

func (s *testShard) requestOf(command string) *Request {
	return &Request{Program: s.program(strings.Fields(command)).Append(nil), Offset: s.offset}
}

func (s *testShard) measure(command string) (Outcome, *Reply) {
	q := s.requestOf(command)
	q.View = s.store.FreezeQuery()
	s.t.Cleanup(q.View.Close)
	defer q.View.Narrow()
	return Measure(q, s.store.Time())
}

func TestStreamedRepliesShowOneMoment(t *testing.T) {
	s := newTestShard(t)
	s.fillForReplies("a")
	s.protocol = resp.RESP3
	for _, command := range []string{"xread streams missing 0", "xpending x g - + 1000", "keys *", "hgetall h",
		"lrange l 0 -1", "smembers s", "zrange z 0 -1 withscores", "xrange x - +", "xread streams x 0", "get string",
		"sunion s s", "dump l", "dump h", "dump s", "dump z", "dump x", "dump string"} {
		want := s.run(s.program(strings.Fields(command))).Replies
		_, reply := s.measure(command)
		var got []byte
		err := reply.Send(func(part []byte, left int) error {
			if got = append(got, part...); len(got)+left != len(want) {
				return fmt.Errorf("%d bytes are left after %d of %d", left, len(got), len(want))
			}
			n := fmt.Sprint(len(got)) // writes would wait forever for a reader that held the lock
			s.multi([]string{"lset", "l", "-1", n}, []string{"hset", "h", "7", n}, []string{"spop", "s"},
				[]string{"zpopmax", "z"}, []string{"xadd", "x", "*", "f", n}, []string{"set", n, n},
				[]string{"setrange", "string", "1000000", n}, []string{"del", "999" + strings.Repeat("a", 1100)})
			return nil
		})
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %v: got %.100q, want %.100q", command, err, got, want)
		}
		if gathers := strings.HasPrefix(command, "sunion"); gathers != (reply.HeldBytes > 4*partBytes) {
			t.Errorf("%s holds %d bytes", command, reply.HeldBytes)
		}
		reply.request.View.Close()
	}
}

func TestStreamedReplyOutlivesItsKeyButNotItsView(t *testing.T) {
	s := newTestShard(t)
	for range 20 { // more than views keep for scans
		s.do("rpush", "l", strings.Repeat("x", 1<<20))
	}
	_, reply := s.measure("lrange l 0 -1")
	err := reply.Send(func([]byte, int) error { s.store.BreakRanges(); return nil })
	if !errors.Is(err, store.ErrViewBroken) {
		t.Errorf("with a broken view: %v", err)
	}
	_, reply = s.measure("lrange l 0 -1")
	s.do("del", "l")
	s.reap()
	if err := reply.Send(func([]byte, int) error { return nil }); err != nil {
		t.Errorf("with a deleted key: %v", err)
	}
}

func TestLongReadsLeaveTheLockAndTheLog(t *testing.T) {
	s := newTestShard(t)
	s.fillForReplies("a")
	for command, long := range map[string]bool{"lrange l 0 9": false, "dbsize": false, "eval_ro return 0": false,
		"lrange l 0 -1": true, "sintercard 2 s s": true, "keys *b": true, "eval_ro while(1)do(type)(1)end 0": true} {
		q := s.requestOf(command)
		q.Short = true
		if o := Query(s.store, q, s.store.Time(), nil); o.Long != long {
			t.Errorf("%s: long is %t: %.100q", command, o.Long, o.Replies)
		}
	}
	incr, read := strings.Fields("incr n"), strings.Fields("lrange l 0 -1")
	programs := map[resp.Error]*redis.Program{"1": s.program(incr, read), errReplyTooLarge: s.program(read, incr)}
	for want, p := range programs {
		if p.Mode = redis.ShortReads; s.reply(p).String() != string(want) {
			t.Errorf("%q: want only %s", p.Commands, want)
		}
	}
	s.transcript("incr n -> 2")
}

func TestViewsKeepTheLocksOfTheirMoment(t *testing.T) {
	s := newTestShard(t)
	q := s.requestOf("get b") // in slot 3300
	before := s.store.FreezeQuery()
	s.store.LockSlots(s.store.Time(), []uint16{3300})
	during := s.store.FreezeQuery()
	if q.View = before; Query(s.store, q, 0, nil).Locked {
		t.Error("a later lock stops the read")
	}
	s.store.UnlockSlots()
	if q.View = during; !Query(s.store, q, 0, nil).Locked {
		t.Error("the read misses a transaction that held the lock")
	}
}
