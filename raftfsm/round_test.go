package raftfsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/proto/rdb/rdbtest"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
	"github.com/ostraka-db/ostraka/store/testseed"
)

// In a moveTest the keys b and c begin in the home, and a and d in the other shard.

// roundCalls is the RoundPeers of one node.
type roundCalls struct {
	c    *moveTest
	from *testNode
}

func (r roundCalls) RoundCall(ctx context.Context, node shard.NodeID, id shard.ID, call []byte) ([]byte, error) {
	n := r.c.nodes[slices.IndexFunc(r.c.nodes, func(n *testNode) bool { return n.id == node })]
	fate, start := 100, n.starts.Load()
	if r.c.lossy.Load() {
		fate = rand.IntN(100)
	}
	if fate == 0 || r.from.starts.Load() < 0 {
		return nil, errors.New("the call was lost")
	}
	if host := n.answering.Load(); fate < 5 {
		time.AfterFunc(rand.N(100*time.Millisecond), func() {
			late, cancel := context.WithTimeout(r.c.t.Context(), time.Second)
			defer cancel()
			host.AcceptRoundCall(late, id, call)
		})
	}
	if err := sleep(ctx, time.Millisecond); err != nil {
		return nil, err
	}
	answer, err := n.answering.Load().AcceptRoundCall(ctx, id, call)
	if fate == 1 || start < 0 || n.starts.Load() != start {
		return nil, errors.New("the answer was lost")
	}
	return answer, err
}

func programOf(atomic bool, mode redis.Mode, commands ...[]string) []byte {
	p := redis.Program{Atomic: atomic, Mode: mode}
	for _, words := range commands {
		var args [][]byte
		for _, word := range words {
			args = append(args, []byte(word))
		}
		p.Commands = resp.AppendCommand(p.Commands, args...)
	}
	return p.Append(nil)
}

func runOf(slot shard.Slot, program []byte) store.Op {
	return store.Op{Kind: store.OpRun, Key: shard.SlotKey(slot), Value: program, Delta: rediseval.ReplyBytesMax}
}

// span runs commands across shards, and returns their replies.
func (c *moveTest) span(atomic bool, commands ...[]string) []byte {
	c.t.Helper()
	op := runOf(0, programOf(atomic, redis.Spanning|redis.WholeKeyspace, commands...))
	result, err := c.writeAt(c.State().Map.ShardOf(0), op, Session{})
	if err != nil || result.Status != store.StatusOK {
		c.t.Fatalf("%.40q: %v, %v", commands, result.Status, err)
	}
	return result.Previous
}

func (c *moveTest) wantSpan(want string, command string) {
	c.t.Helper()
	if got := c.span(false, strings.Fields(command)); string(got) != want+"\r\n" {
		c.t.Errorf("%.60s: %.200q, want %q", command, got, want)
	}
}

// atRest waits until no shard has a lock, a part to send or an expired item.
func (c *moveTest) atRest() (items int64) {
	for _, id := range c.shards {
		var m *shardMachine
		c.eventually("the rounds have ended", func() bool {
			_, m, _ = c.leader(id).group(id).instance()
			next, expires := m.Store().NextExpiry()
			return !m.Rounds().Holds() && len(m.Rounds().Outbox) == 0 && (!expires || next > m.now())
		})
		items += m.Store().Stats().Keys
	}
	return items
}

func TestRoundsEqualOneStore(t *testing.T) {
	// These depend on the clock, on chance, or on the versions of their store.
	varies := func(args []string) bool {
		name := strings.ToLower(args[0])
		return strings.Contains(name, "rand") || strings.Contains(name, "ttl") || strings.Contains(name, "expiretime") ||
			name == "spop" || name == "object" || name == "memory" || name == "dbsize"
	}
	synctest.Test(t, func(t *testing.T) {
		c, random := newMoveTest(t, nil), testseed.New(t)
		one := store.New(store.MaxLimits())
		one.Own(shard.SlotsIn([]shard.Range{{To: shard.SlotCount}})...)
		one.RaiseLevel(store.LevelMax)
		one.SetTime(store.Time(time.Now().UnixMilli()))
		same := func(atomic bool, commands ...[]string) []byte {
			got := c.span(atomic, commands...)
			want := rediseval.Apply(one, &rediseval.Request{Program: programOf(atomic, 0, commands...)}).Replies
			if !bytes.Equal(got, want) {
				t.Fatalf("%.40q:\n%.300q, want\n%.300q", commands, got, want)
			}
			return got
		}
		for _, family := range []rdbtest.Family{rdbtest.Strings, rdbtest.Keys, rdbtest.Sorting, rdbtest.Hashes,
			rdbtest.Lists, rdbtest.Sets, rdbtest.SortedSets, rdbtest.Geo} {
			commands := slices.DeleteFunc(slices.Collect(family.Round(random, testseed.Effort(200, 3000))), varies)
			for some := range slices.Chunk(commands, 5) {
				same(random.IntN(2) == 0, some...)
			}
			same(true, []string{"scan", "0", "count", "1000"})
			keys, _, _ := resp.Parse(same(false, []string{"keys", "*"}))
			for _, key := range keys.Elements {
				same(false, []string{"dump", string(key.Bytes)})
			}
			same(true, []string{"flushall"}, []string{"keys", "*"})
		}
		if items := c.atRest(); items != 0 {
			t.Errorf("%d items are left", items)
		}
	})
}

func TestLargeCollectionsAcrossShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMoveTest(t, nil)
		c.span(false, []string{"eval", "for i = 1, 20000 do redis.call('rpush', 'a', i .. ARGV[1]) end", "0", strings.Repeat("x", 50)})
		c.wantSpan(":20001", "rpush a last")
		c.wantSpan("+OK", "rename a b")
		c.wantSpan("$4\r\nlast", "lmove b d right left")
		c.wantSpan(":20000", "sort b alpha store a")
		c.wantSpan(":3", "dbsize")
		c.wantSpan(":3", "del a b d")
		c.wantSpan("+OK", "script flush")
		if items := c.atRest(); items != 0 {
			t.Errorf("%d items are left", items)
		}
	})
}

func TestTransactionOverTheLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("moves 100 MB")
	}
	synctest.Test(t, func(t *testing.T) {
		c := newMoveTest(t, nil)
		const fill = "local s = ('x'):rep(1e6) for i = 1, 35 do redis.call('append', KEYS[1], s) end return 1"
		tooLarge := "-" + string(redis.ErrTransactionTooLarge) + "\r\n"
		grow := [][]string{{"eval", fill, "1", "a"}, {"eval", fill, "1", "b"}}
		if got := c.span(true, grow...); string(got) != tooLarge {
			t.Errorf("writing: %.200q", got)
		}
		c.wantSpan(":0", "exists a b")
		for i := range grow { // a pipeline is cut short instead
			if got := c.span(false, grow[i:]...); string(got) != ":1\r\n" {
				t.Errorf("a pipeline: %.200q", got)
			}
		}
		if got := c.span(false, strings.Fields("bitop xor a a b")); string(got) != tooLarge {
			t.Errorf("reading: %.200q", got)
		}
	})
}

func TestRoundsKeepLeasesAndDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMoveTest(t, nil)
		for _, op := range []store.Op{setTo("{a}lease", "1"),
			{Kind: store.OpAttach, Key: []byte("{a}1"), Value: []byte("1"), Lease: []byte("{a}lease")},
			{Kind: store.OpAttach, Key: []byte("{a}2"), Value: []byte("1"), Lease: []byte("{a}lease")}} {
			if result, err := c.writeAt(2, op, Session{}); err != nil || result.Status != store.StatusOK {
				t.Fatal(result.Status, err)
			}
		}
		c.wantSpan(":2", "incr {a}1")
		c.wantSpan(":1", "del {a}lease b")
		c.wantSpan(":0", "exists {a}1 {a}2")

		deadline := strconv.FormatInt(time.Now().Add(time.Second).UnixMilli(), 10)
		c.wantSpan("+OK", "set a 1 pxat "+deadline)
		c.wantSpan("+OK", "rename a b")
		c.wantSpan(":"+deadline, "pexpiretime b")
		time.Sleep(1100 * time.Millisecond)
		c.wantSpan(":0", "exists b")
	})
}

func TestStepsOfAReplacedCoordinatorAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMoveTest(t, nil)
		inst, _, _ := c.leader(1).group(1).instance()
		step := func(kind shardstate.RoundStepKind, round shardstate.Round) shardstate.RoundResult {
			step := &shardstate.RoundStep{Kind: kind, Round: round, Slots: []uint16{uint16(movedSlot)}}
			result, _, err := home{inst.participant}.Propose(t.Context(), step)
			if err != nil {
				t.Fatal(err)
			}
			return result
		}
		old := shardstate.Round{Tenure: step(shardstate.RoundClaim, shardstate.Round{}).Tenure, Number: 1}
		if err := step(shardstate.RoundLock, old).Err; err != nil {
			t.Fatal(err)
		}
		c.atRest() // the shard reports its lock to a new coordinator
		if lock, commit := step(shardstate.RoundLock, old), step(shardstate.RoundCommit, old); lock.Err == nil || commit.Err == nil {
			t.Errorf("late steps: %v, %v", lock.Err, commit.Err)
		}
	})
}

// roundCaller is a client with a session at each shard. It retries a write until it knows the result.
type roundCaller struct {
	c        *moveTest
	id       byte
	sessions map[shard.ID]*Session
}

// leader returns a replica that believes it leads, and a check that its node is still the same.
func (k *roundCaller) leader(id shard.ID) (*Group, func() bool) {
	for {
		n := k.c.nodes[rand.IntN(len(k.c.nodes))]
		start := n.starts.Load()
		if g, ok := n.answering.Load().Group(id); ok && start >= 0 && g.IsLeader() {
			return g, func() bool { return n.starts.Load() == start }
		}
		time.Sleep(time.Millisecond)
	}
}

func (k *roundCaller) run(slot shard.Slot, mode redis.Mode, commands ...[]string) resp.Value {
	op := runOf(slot, programOf(true, mode, commands...))
	for ; ; time.Sleep(time.Millisecond) {
		id := k.c.State().Map.ShardOf(slot)
		if k.sessions[id] == nil {
			g, _ := k.leader(id)
			k.sessions[id] = &Session{ClientID: [16]byte{k.id}, Born: g.SessionTime()}
		}
		s := k.sessions[id]
		s.Request++
		for s.Lowest, s.Attempt = s.Request, 1; ; s.Attempt++ {
			g, alive := k.leader(id)
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+rand.IntN(100))*5*time.Millisecond)
			result, err := g.Write(ctx, &op, *s)
			if cancel(); err != nil || !alive() {
				time.Sleep(time.Millisecond)
				continue
			}
			if result.Status == store.StatusOK {
				v, _, _ := resp.Parse(result.Previous)
				return v
			}
			break
		}
	}
}

// read returns a counter by a linearizable read of its shard alone.
func (k *roundCaller) read(key string) (n int) {
	for ; ; time.Sleep(time.Millisecond) {
		g, alive := k.leader(k.c.State().Map.ShardOf(shard.SlotOf([]byte(key))))
		ctx, cancel := background()
		var value []byte
		r, err := g.Read(ctx, Demand{})
		if err == nil && rand.IntN(2) == 0 {
			value, _, _, err = r.Get([]byte(key), nil)
		} else if err == nil {
			value, err = r.Query([]byte(key), programOf(false, 0, []string{"get", key}), nil, 0, 0, nil)
			reply, _, _ := resp.Parse(value)
			value = reply.Bytes
		}
		if cancel(); err == nil && alive() {
			n, _ = strconv.Atoi(string(value))
			return n
		}
	}
}

// Transactions count up a and b together, and c and d through a name that they read. Single writes count up c too.
func TestRoundsThroughFaults(t *testing.T) {
	random := testseed.New(t)
	for range testseed.Effort(2, 40) {
		roundsThroughFaults(t, random)
	}
}

func roundsThroughFaults(t *testing.T, random *rand.Rand) {
	const indirect = `redis.call('incr', redis.call('get', KEYS[1])) return redis.call('incr', 'c')`
	synctest.Test(t, func(t *testing.T) {
		c := newMoveTest(t, nil)
		c.wantSpan("+OK", "set name d")
		c.lossy.Store(true)
		var stop atomic.Bool
		var callers sync.WaitGroup
		var pairs, scripts, singles atomic.Int64
		start := func(id byte, step func(*roundCaller)) {
			callers.Go(func() {
				for k := (&roundCaller{c, id, map[shard.ID]*Session{}}); !stop.Load(); time.Sleep(rand.N(40 * time.Millisecond)) {
					step(k)
				}
			})
		}
		for id := range byte(2) {
			start(1+id, func(k *roundCaller) {
				if v := k.run(0, redis.Spanning, []string{"incr", "a"}, []string{"incr", "b"}); v.Elements[0].Int != v.Elements[1].Int {
					t.Errorf("a transaction saw %v", v)
				}
				pairs.Add(1)
			})
			start(3+id, func(k *roundCaller) {
				k.run(0, redis.Spanning, []string{"eval", indirect, "1", "name"})
				scripts.Add(1)
			})
			start(5+id, func(k *roundCaller) {
				keys := []string{"a", "b", "a"}[id:]
				if first, second := k.read(keys[0]), k.read(keys[1]); second < first {
					t.Errorf("%s was %d, and then %s was %d", keys[0], first, keys[1], second)
				}
			})
		}
		start(7, func(k *roundCaller) {
			k.run(shard.SlotOf([]byte("c")), 0, []string{"incr", "c"})
			singles.Add(1)
		})
		for range 8 {
			time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
			switch n := c.nodes[random.IntN(len(c.nodes))]; random.IntN(4) {
			case 0:
				c.crash(c.leader(c.shards[random.IntN(2)]))
			case 1:
				c.isolate(n.id)
				time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
				c.heal()
			default:
				c.moveSlot([]shard.Slot{0, shard.SlotOf([]byte("a")), shard.SlotOf([]byte("c"))}[random.IntN(3)])
			}
		}
		stop.Store(true)
		callers.Wait()
		c.lossy.Store(false)
		time.Sleep(2 * time.Second) // for the late calls
		c.eventually("the moves end", func() bool { return len(c.State().Moves) == 0 })
		c.atRest()
		k := &roundCaller{c: c}
		got := fmt.Sprint(k.read("a"), k.read("b"), k.read("c"), k.read("d"))
		want := fmt.Sprint(pairs.Load(), pairs.Load(), scripts.Load()+singles.Load(), scripts.Load())
		if got != want || pairs.Load() == 0 {
			t.Errorf("the counters are %s, want %s", got, want)
		}
	})
}

// moveSlot plans the move of a slot to the other shard, once the last move has ended.
func (c *moveTest) moveSlot(slot shard.Slot) {
	c.eventually("the last move ends", func() bool { return len(c.State().Moves) == 0 })
	c.mu.Lock()
	defer c.mu.Unlock()
	from := c.state.Map.ShardOf(slot)
	next, err := c.state.WithMove(Move{From: from, To: 3 - from, Ranges: []shard.Range{{From: uint16(slot), To: uint16(slot) + 1}}})
	if err != nil {
		c.t.Fatal(err)
	}
	c.state = next
}
