package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
	"github.com/ostraka-db/ostraka/proto/rdb"
	"github.com/ostraka-db/ostraka/proto/rdb/rdbtest"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/server"
)

const testValueBytesMax = 1 << 20

// fixture is an empty cluster of three shards, and an Importer for it.
type fixture struct {
	*Importer
	t      *testing.T
	client *client.Client

	mu   sync.Mutex
	said []string
}

func newFixture(t *testing.T) *fixture { return newFixtureOf(t, 3) }

func newFixtureOf(t *testing.T, shards int) *fixture {
	cluster := clienttest.Start(t, clienttest.WithNodes(1), clienttest.WithShards(shards),
		clienttest.WithServerConfig(func(c *server.Config) { c.Limits.ValueBytesMax = testValueBytesMax }))
	f := &fixture{t: t, client: cluster.Client(t)}
	f.renew(f.client)
	return f
}

func (f *fixture) renew(target Target) {
	f.said = nil
	f.Importer = New(target, Options{RetryFor: time.Minute, Say: func(message string) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.said = append(f.said, message)
	}})
}

func (f *fixture) hasSaid(text string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Contains(strings.Join(f.said, "\n"), text)
}

func (f *fixture) in(db int) rdbtest.Do {
	return func(words ...string) (reply resp.Value) {
		var args [][]byte
		for _, word := range words {
			args = append(args, []byte(word))
		}
		p := &redis.Program{Database: db, Protocol: resp.RESP2, Commands: resp.AppendCommand(nil, args...)}
		f.client.DoAll(f.t.Context(), p, func(raw []byte, err error) {
			if reply, _, _ = resp.Parse(bytes.Clone(raw)); err != nil || reply.Err() != nil {
				f.t.Errorf("%.40q: %v %v", words, reply, err)
			}
		})
		return reply
	}
}

// same compares every key of some databases with the source's.
func (f *fixture) same(source *rdbtest.Server, databases ...int) {
	f.t.Helper()
	source = source.Reference()
	for _, db := range databases {
		source.Do("SELECT", strconv.Itoa(db))
		rdbtest.Same(f.t, rdbtest.Contents(f.in(db)), rdbtest.Contents(source.Do))
	}
}

func (f *fixture) await(what string, done func() bool) {
	f.t.Helper()
	for began := time.Now(); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			f.t.Fatalf("timed out waiting until %s: %+v", what, f.Status())
		}
	}
}

// follow returns once the source is copied. wait returns the result, and stop interrupts first.
func (f *fixture) follow(source Source) (wait, stop func() error) {
	ctx, cancel := context.WithCancel(f.t.Context())
	done := make(chan error, 1)
	go func() { done <- f.Live(ctx, source, true) }()
	wait = sync.OnceValue(func() error { return <-done })
	stop = func() error { cancel(); return wait() }
	f.t.Cleanup(func() { stop() })
	f.await("it follows", func() bool { return f.Status().Following || len(done) > 0 })
	return wait, stop
}

// importFiles imports with a new Importer, and counts the notices as said.
func (f *fixture) importFiles(path string) error {
	f.renew(f.target)
	files, err := Open(f.t.Context(), path)
	if err != nil {
		return err
	}
	defer files.Close()
	f.said = files.Notices
	return f.Files(f.t.Context(), files)
}

func caughtUp(t *testing.T, source *rdbtest.Server) {
	t.Helper()
	if source.Do("WAIT", "1", "30000").Int != 1 {
		t.Fatal("the import does not acknowledge the source's writes")
	}
}

func sourceOf(s *rdbtest.Server) Source { return Source{Address: s.Address, Database: AllDatabases} }

func run(s *rdbtest.Server, commands ...string) {
	for _, command := range commands {
		s.Do(strings.Fields(command)...)
	}
}

func saved(t *testing.T, s *rdbtest.Server) []byte {
	file, err := os.ReadFile(s.Save())
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func writeFile(t *testing.T, name string, content []byte) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestFileIsSafeToRepeat(t *testing.T) {
	source := rdbtest.Start(t, rdbtest.Redis7)
	rdbtest.Fill(source.Do)
	run(source, "SELECT 15", "RPUSH queue a b c")
	file, f := saved(t, source), newFixture(t)
	f.in(0)("SET", "list:5", "of another type", "EX", "1000")
	for range 2 {
		if err := f.importFiles(source.Save()); err != nil {
			t.Fatal(err)
		}
	}
	if f.same(source, 0, 15); len(f.said) != 0 || f.Status().Bytes != int64(len(file)) {
		t.Error(f.Status(), f.said)
	}
	if _, err := Open(t.Context(), writeFile(t, "cut.rdb", file[:len(file)-1])); !errors.Is(err, rdb.ErrCorrupt) {
		t.Errorf("a truncated file: %v", err)
	}
}

func TestLongStringsComeInParts(t *testing.T) {
	source, f := rdbtest.Start(t, rdbtest.Redis8), newFixture(t)
	run(source, "SETRANGE long 9000000 end", "SETRANGE long 1048575 edge", "EXPIRE long 1000")
	if err := f.importFiles(source.Save()); err != nil || len(f.said) > 0 {
		t.Error(err, f.said)
	}
	f.same(source, 0)
}

func TestSkippedKeysAreNamedAndLeaveNothing(t *testing.T) {
	source := rdbtest.Start(t, rdbtest.Redis8, "--databases", "20")
	large := strings.Repeat("x", testValueBytesMax+1)
	source.Do("SET", "string", large)
	source.Do("RPUSH", "list", large[:2*sliceBytes], large[:2*sliceBytes], large, "last")
	source.Do("SET", large[:40000], "a long key")
	run(source, "SET kept 1", "HSET hash f v", "HEXPIRE hash 1000 FIELDS 1 f", "SELECT 16", "SET far 1")
	f := newFixture(t)
	if err := f.Pipe(t.Context(), bytes.NewReader(saved(t, source))); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{`"string"`, `"list"`, `"xxx`, `"hash"`, `"far"`} {
		if !f.hasSaid("skipped: key " + key) {
			t.Errorf("%s is not named in %q", key, f.said)
		}
	}
	if keys := f.in(0)("KEYS", "*").String(); keys != `["kept"]` || f.Status().Skipped != 5 {
		t.Errorf("%.300s, %+v", keys, f.Status())
	}
}

// HPERSIST is the manual's advice, and a replica of Redis 8 runs HINCRBYFLOAT as HSETEX.
func TestHashesThatHaveNoFieldTTLsAnyMore(t *testing.T) {
	for _, kind := range []string{rdbtest.Redis8, rdbtest.Valkey} {
		source, f := rdbtest.Start(t, kind), newFixture(t)
		for key, value := range map[string]string{"small": "1", "wide": strings.Repeat("v", 100)} {
			run(source, "HSETEX "+key+" EX 1000 FIELDS 2 f "+value+" g 2", "HPERSIST "+key+" FIELDS 2 f g")
		}
		run(source, "HSETEX float KEEPTTL FIELDS 1 f 1.5")
		if err := f.importFiles(source.Save()); err != nil || len(f.said) > 0 {
			t.Error(err, f.said)
		}
		f.same(source, 0)
	}
}

// observed calls after when the target has run a program.
type observed struct {
	Target
	after func()
}

func (o observed) DoAll(ctx context.Context, p *redis.Program, reply func([]byte, error)) {
	o.Target.DoAll(ctx, p, reply)
	o.after()
}

func TestLargeKeyAppearsAtOnce(t *testing.T) {
	source := rdbtest.Start(t, rdbtest.Redis7)
	source.Do(append([]string{"RPUSH", "a}b"}, slices.Repeat([]string{strings.Repeat("x", 1000)}, 1000)...)...)
	file, f := saved(t, source), newFixture(t)
	f.in(0)("RPUSH", "a}b", "old")
	var lengths []int64
	f.renew(observed{f.client, func() { lengths = append(lengths, f.in(0)("LLEN", "a}b").Int) }})
	if err := f.Pipe(t.Context(), bytes.NewReader(file[:len(file)*3/4])); !errors.Is(err, rdb.ErrCorrupt) {
		t.Fatal(err)
	}
	if keys := f.in(0)("KEYS", "*"); len(keys.Elements) != 1 {
		t.Errorf("a failed import leaves %v", keys)
	}
	if err := f.Pipe(t.Context(), bytes.NewReader(file)); err != nil {
		t.Fatal(err)
	}
	if f.same(source, 0); len(lengths) < 8 || !slices.Equal(slices.Compact(lengths), []int64{1, 1000}) {
		t.Errorf("a reader saw the lengths %v", lengths)
	}
}

func TestScanWherePSYNCIsRefused(t *testing.T) {
	source := rdbtest.Start(t, rdbtest.Redis7)
	rdbtest.Fill(source.Do)
	run(source, "SELECT 3", "SET three 3", "ACL SETUSER reader on >secret ~* +@all -psync -replconf")
	f := newFixture(t)
	reader := Source{Address: source.Address, User: "reader", Password: "secret", Database: AllDatabases}
	if err := f.Live(t.Context(), reader, false); err != nil || !f.hasSaid("SCAN and DUMP") {
		t.Fatal(err, f.said)
	}
	source.Do("SELECT", "0")
	for _, key := range source.Do("KEYS", "*").Elements { // PTTL is relative, so deadlines differ by a round trip
		name := string(key.Bytes)
		got, want := f.in(0)("PEXPIRETIME", name).Int, source.Do("PEXPIRETIME", name).Int
		if got > want || got < want-10_000 {
			t.Errorf("%q expires at %d, want %d", name, got, want)
		}
		f.in(0)("PERSIST", name)
		source.Do("PERSIST", name)
	}
	f.same(source, 0, 3)
	if err := f.Live(t.Context(), reader, true); !errors.Is(err, ErrNoReplication) {
		t.Errorf("following: %v", err)
	}
}

func TestFollow(t *testing.T) {
	rdbtest.Each(t, func(t *testing.T, kind string) {
		diskless := map[bool]string{true: "yes", false: "no"}[kind != rdbtest.Redis7]
		source := rdbtest.Start(t, kind, "--repl-diskless-sync", diskless)
		run(source, "RPUSH list a b c", "SET doomed 1", "SADD set a b c d", "XGROUP CREATE jobs g $ MKSTREAM")
		f := newFixture(t)
		_, stop := f.follow(sourceOf(source))
		for i := range 300 {
			run(source, "INCR counter", fmt.Sprintf("LPUSH list:%d %d", i%7, i))
			if i == 150 {
				run(source, "SELECT 2", "INCR counter", "CLIENT KILL TYPE replica", "INCR counter", "SELECT 0")
			}
		}
		run(source, "DEL doomed list:1 list:2", "SPOP set 2", "MSET a 1 b 2 c 3", "PEXPIREAT a 4102444800000",
			"HINCRBYFLOAT hash f 1.5", "INCRBYFLOAT float 0.25", "ZADD z 1 a 2 b", "BZPOPMIN z 1", "BLPOP list 1",
			"XADD jobs * a b", "XADD jobs MAXLEN ~ 10 * c d", "PUBLISH news hello", "RENAME set {set}2", "GETSET b 5",
			"MULTI", "INCR {t}a", "INCR {t}b", "EXEC", "MULTI", "INCR b", "INCR c", "SELECT 2", "INCR counter", "EXEC",
			"SELECT 0", "RENAME c d", "LMOVE list other LEFT LEFT", "COPY b copied DB 2",
			"XREADGROUP GROUP g c COUNT 2 STREAMS jobs >")
		// A delivery time is cut to the shard's clock, which may be a little behind the source's.
		for _, pending := range source.Do("XPENDING", "jobs", "g", "-", "+", "2").Elements {
			run(source, fmt.Sprintf("XCLAIM jobs g c 0 %s IDLE 60000", pending.Elements[0].Bytes))
		}
		source.Do("EVAL", "redis.call('incr', KEYS[1]); redis.call('incr', KEYS[1])", "1", "scripted")
		caughtUp(t, source)
		f.await("the lag is known", func() bool { return f.Status().LagKnown })
		if err, s := stop(), f.Status(); err != nil || s.Split != 0 || s.Skipped != 0 || !f.hasSaid("reconnecting") {
			t.Errorf("%v, %+v, %q", err, s, f.said)
		}
		if kind == rdbtest.Redis6 || kind == rdbtest.Redis7 { // they don't replicate how many entries a group has read
			f.in(0)("XGROUP", "SETID", "jobs", "g", "$", "ENTRIESREAD", "2")
		}
		f.same(source, 0, 2)
	})
}

func TestLagGrowsWhileTheTargetStalls(t *testing.T) {
	source, f := rdbtest.Start(t, rdbtest.Redis7), newFixture(t)
	stall := make(chan struct{})
	f.renew(observed{f.client, func() { <-stall }})
	f.follow(sourceOf(source))
	source.Do("SET", "k", strings.Repeat("v", 1000))
	f.await("it lags", func() bool { s := f.Status(); return s.LagBytes > 1000 && s.LagSeconds > 0.1 })
	close(stall)
	f.await("it has caught up", func() bool {
		s := f.Status()
		return s.LagKnown && s.LagBytes == 0 && s.LagSeconds == 0
	})
}

// Each transfer spans shards. No state that the target goes through may show half of one.
func TestTransactionsArriveWhole(t *testing.T) {
	const transfers = 2000
	transfer := func(i int) []string {
		return []string{"MULTI", fmt.Sprint("DECR account", i%8), fmt.Sprint("INCR account", (i+i/8)%8), "EXEC"}
	}
	newTarget := func() (f *fixture, requests *atomic.Int64) {
		f, requests = newFixtureOf(t, 4), new(atomic.Int64)
		f.renew(observed{f.client, func() {
			requests.Add(1)
			v, err := f.client.Do(context.Background(), strings.Fields("MGET account0 account1 account2 account3 "+
				"account4 account5 account6 account7")...)
			total := 0
			for _, balance := range v.Elements {
				n, _ := strconv.Atoi(string(balance.Bytes))
				total += n
			}
			if err != nil || total != 0 {
				t.Errorf("the accounts are %v, %v", v, err)
			}
		}})
		return f, requests
	}
	source := rdbtest.Start(t, rdbtest.Redis7)
	f, _ := newTarget()
	_, stop := f.follow(sourceOf(source))
	var log []string
	for i := range transfers {
		if log = append(log, transfer(i)...); i < transfers/10 {
			run(source, transfer(i)...)
		}
	}
	caughtUp(t, source)
	if err, s := stop(), f.Status(); err != nil || s.Split != 0 {
		t.Errorf("%v, %+v", err, s)
	}
	f.same(source, 0)

	f, requests := newTarget()
	if err := f.importFiles(writeFile(t, "appendonly.aof", logOf(log...))); err != nil {
		t.Fatal(err)
	}
	if s := f.Status(); s.Split != 0 || s.Commands != 2*transfers || requests.Load() > transfers/20 {
		t.Errorf("%+v in %d requests", s, requests.Load())
	}
}

// oneShard is a target below format level 5.
type oneShard struct{ *client.Client }

func (c oneShard) DoAll(ctx context.Context, p *redis.Program, reply func([]byte, error)) {
	c.DoAllWith(ctx, p, client.DoOptions{OneShard: true}, reply)
}

func TestTransactionsAreSplitForAnOldCluster(t *testing.T) {
	f := newFixture(t)
	f.renew(oneShard{f.client})
	log := logOf("MSET a 1 b 1", "MULTI", "INCR a", "INCR b", "EXEC", "MULTI", "INCR {a}1", "INCR {a}2", "EXEC",
		"RENAME a b")
	err := f.importFiles(writeFile(t, "appendonly.aof", log))
	got := f.in(0)("MGET", "a", "b", "{a}1").String()
	if !errors.Is(err, redis.ErrNotServed) || f.Status().Split != 2 || got != `["2" "2" "1"]` {
		t.Errorf("%v, %+v, %s", err, f.Status(), got)
	}
}

func TestFollowStops(t *testing.T) {
	for command, want := range map[string]string{
		"FLUSHALL":   "cannot apply FLUSHALL in database 0: it would also delete",
		"SWAPDB 0 1": `cannot apply SWAPDB "0" in database 0: the command is not supported`,
	} {
		source, f := rdbtest.Start(t, rdbtest.Redis7), newFixture(t)
		wait, _ := f.follow(sourceOf(source))
		run(source, "SET b 1", command, "SET later 1")
		if err := wait(); !errors.Is(err, ErrCannotApply) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", command, err)
		}
		if keys := f.in(0)("KEYS", "*").String(); keys != `["b"]` {
			t.Errorf("%s: the target has %s", command, keys)
		}
	}
}

func TestFollowStopsWhenTheBacklogIsGone(t *testing.T) {
	source, f := rdbtest.Start(t, rdbtest.Redis7, "--repl-backlog-size", "16kb"), newFixture(t)
	wait, _ := f.follow(sourceOf(source))
	run(source, "MULTI", "CLIENT KILL TYPE replica")
	run(source, slices.Repeat([]string{"SET k " + strings.Repeat("v", 20000)}, 30)...)
	run(source, "EXEC")
	if err := wait(); !errors.Is(err, ErrBehind) {
		t.Error(err)
	}
}

func TestParseURL(t *testing.T) {
	for text, want := range map[string]Source{
		"redis://host":             {Address: "host:6379", Database: AllDatabases},
		"rediss://me:pw@[::1]:7/3": {Address: "[::1]:7", TLS: true, User: "me", Password: "pw", Database: 3},
		"redis://:pw@host/x":       {},
		"redis://host?db=1":        {},
		"redis://":                 {},
	} {
		if got, err := ParseURL(text); got != want || (err != nil) != (want == Source{}) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
}

func FuzzParseNodes(f *testing.F) {
	f.Add("a 10.0.0.1:6379@16379,name master - 0 0 1 connected 0-100\nb :0@0 myself,master - 0 0 2 connected 101\n")
	f.Fuzz(func(t *testing.T, nodes string) {
		if primaries, err := (Source{}).parseNodes(nodes); (err == nil) != (len(primaries) > 0) {
			t.Fatal(primaries, err)
		}
	})
}
