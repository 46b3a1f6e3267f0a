package client_test

import (
	"context"
	"crypto/sha1"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/server"
)

// On four shards, the keys a, b, c and d are on one each.
func startFourShards(t *testing.T) (*clienttest.Cluster, *client.Client) {
	cluster := clienttest.Start(t, clienttest.WithShards(4),
		clienttest.WithServerConfig(func(cfg *server.Config) { cfg.Limits.KeyBytesMax = 100 }))
	return cluster, cluster.Client(t, client.WithTimeout(time.Minute))
}

// countTransactions returns how many the coordinator has committed.
func countTransactions(t *testing.T, cluster *clienttest.Cluster) (n uint64) {
	admin, err := client.NewAdmin(cluster.Endpoints(), client.WithTimeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	status, err := admin.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range status.Shards {
		n += s.Transactions.Committed
	}
	return n
}

// script encodes a script as one word of programOf.
func script(source string) (word, sha string) {
	word = strings.ReplaceAll(source, " ", "--[[]]")
	return word, fmt.Sprintf("%x", sha1.Sum([]byte(word)))
}

func transactionOf(db int, commands string) *redis.Program {
	p := programOf(db, commands)
	p.Atomic = true
	return p
}

func TestCommandsAcrossShards(t *testing.T) {
	cluster, c := startFourShards(t)
	undeclared, _ := script("return redis.call('incr', 'a') + redis.call('incr', 'b') + redis.call('incr', 'c')")
	count, _ := script("return redis.call('dbsize')")
	impostor, _ := script("redis.call('incr', 'd') return {err = ARGV[1]:gsub('_', string.char(32))}")
	for _, row := range [][2]string{
		{"mset a 1 b 2 c 3 d 4; msetnx a 0 e 0; rename d e; mget e d c b a", `OK 0 OK ["4" nil "3" "2" "1"]`},
		{"eval " + undeclared + " 0; eval " + undeclared + " 1 a; eval_ro " + count + " 1 a", "9 12 4"},
		{"sadd {a}s x y; sadd {b}s y z; sinter {a}s {b}s; sinterstore {c}s {a}s {b}s", `2 2 ["y"] 1`},
		{"del {a}s {b}s {c}s none; move e 5; exists a b c d e", "3 1 3"},
		{"eval " + impostor + " 1 d " + strings.ReplaceAll(string(redis.ErrNotServed), " ", "_") + "; get d",
			`CROSSSLOT "1"`},
	} {
		expectAnswers(t, c, programOf(0, row[0]), row[1])
	}
	expectAnswers(t, c, transactionOf(0, "get a; del b; dbsize; select 5; get e"), `["3" 1 3 OK "4"]`)
	expectAnswers(t, c, transactionOf(0, "get a; eval "+count+" 0"), `["3" 3]`)

	for _, p := range []*redis.Program{programOf(0, "mset a 1 b 1"), programOf(0, "eval "+undeclared+" 1 a"),
		transactionOf(0, "get a; get b")} {
		c.DoAllWith(t.Context(), p, client.DoOptions{OneShard: true}, func(raw []byte, err error) {
			if !strings.HasPrefix(string(raw), "-CROSSSLOT") {
				t.Errorf("%q on one shard: %q, %v", p.Commands, raw, err)
			}
		})
	}

	cached := cluster.Client(t, client.WithNearCache(1<<20, client.All()))
	for i := range 20 {
		expectAnswers(t, cached, programOf(0, fmt.Sprint("mset a ", i, " d ", i)), "OK")
		for _, key := range []string{"a", "d", "a", "d"} {
			if v, err := cached.Get(t.Context(), []byte(key), client.Stale()); string(v.Value) != fmt.Sprint(i) {
				t.Fatalf("read %q, %v after writing %d", v.Value, err, i)
			}
		}
	}
}

func TestPipelinesAcrossShards(t *testing.T) {
	cluster, c := startFourShards(t)
	const keys = 1000
	var sets, gets, values []string
	for i := range keys {
		sets, gets = append(sets, fmt.Sprint("set k", i, " ", i)), append(gets, fmt.Sprint("get k", i))
		values = append(values, fmt.Sprintf(`"%d"`, i))
	}
	for _, row := range []struct {
		commands, want string
		groups         int
	}{
		{strings.Join(sets, ";"), strings.TrimSpace(strings.Repeat("OK ", keys)), 1},
		{strings.Join(gets, ";") + "; mget k1 k2 none k3", strings.Join(values, " ") + ` ["1" "2" nil "3"]`, 1},
		{"incr a; incr a; incr b; incr a", "1 2 1 3", 3},
		{"incr a; incr b; incr c; incr d; lpop a; get a; scan 0 match none count 1; get b",
			`4 2 1 1 WRONGTYPE "4" * "2"`, 2},
		// A refusal stays that of its command.
		{"incr a; incr b; incr c; incr " + strings.Repeat("x", 101) + "; incr d; incr a; incr b", "5 3 2 limit 2 6 4", 1},
		{"get a; get b; get c; get " + strings.Repeat("x", 101) + "; get d; llen a", `"6" "4" "2" limit "2" WRONGTYPE`, 1},
	} {
		p := programOf(0, row.commands)
		got := answers(t.Context(), c, p)
		before, after, hasGap := strings.Cut(row.want, "*")
		if !hasGap && got != row.want || !strings.HasPrefix(got, before) || !strings.HasSuffix(got, after) {
			t.Errorf("%.100s: got %.200s, want %.200s", row.commands, got, row.want)
		}
		if groups := c.CountGroups(p); groups != row.groups {
			t.Errorf("%.100s: %d groups, want %d", row.commands, groups, row.groups)
		}
	}

	before := countTransactions(t, cluster)
	for range 10 {
		expectAnswers(t, c, programOf(0, "mget a b none; exists c d; get a"), `["6" "4" nil] 2 "6"`)
	}
	if after := countTransactions(t, cluster); before == 0 || after != before {
		t.Errorf("reads have taken the coordinator from %d to %d transactions", before, after)
	}

	// In lanes, the replies exceed what a shard gives at once.
	value := strings.Repeat("v", 100<<10)
	var got []string
	commands := strings.Repeat("set a "+value+"; incr {b}n; get a; get a; get a; incr {c}n; mset a 1 d 1; get a;", 2)
	c.DoAllWith(t.Context(), programOf(0, commands+"get {b}n"), client.DoOptions{OrderPerKey: true},
		func(raw []byte, err error) {
			v, _, _ := resp.Parse(raw)
			got = append(got, fmt.Sprintf("%.3s", v))
		})
	if want := `OK 1 "vv "vv "vv 1 OK "1" OK 2 "vv "vv "vv 2 OK "1" "2"`; strings.Join(got, " ") != want {
		t.Errorf("in lanes: got %s, want %s", got, want)
	}
}

// A token moves among keys of four shards, so each of them is absent, present and absent again.
func TestReadsAcrossShardsSeeOneMoment(t *testing.T) {
	_, c := startFourShards(t)
	expectAnswers(t, c, programOf(0, "set a 1"), "OK")
	ctx, stop := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	for _, commands := range []string{"mget a b c d", "exists d c b a", "get a; get b; get c; get d"} {
		readers.Go(func() {
			for ctx.Err() == nil {
				if got := answers(t.Context(), c, programOf(0, commands)); strings.Count(got, "1") != 1 {
					t.Errorf("%s: %s", commands, got)
					return
				}
			}
		})
	}
	for i := range 200 {
		expectAnswers(t, c, programOf(0, fmt.Sprintf("rename %c %c", 'a'+i%4, 'a'+(i+1)%4)), "OK")
	}
	stop()
	readers.Wait()
}

func TestScriptsAreKnownOnEveryShard(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.WithShards(1))
	c := cluster.Client(t, client.WithTimeout(time.Minute))
	loaded, loadedSHA := script("return redis.call('exists', KEYS[1])")
	expectAnswers(t, c, programOf(0, "script load "+loaded), `"`+loadedSHA+`"`)
	admin, err := client.NewAdmin(cluster.Endpoints(), client.WithTimeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	resharded := make(chan error, 1)
	go func() {
		_, err := admin.Change(t.Context(), client.Reshard{Shards: 4})
		resharded <- err
	}()
	onEach := func(command, sha string) *redis.Program {
		return programOf(0, strings.ReplaceAll("# a; # b; # c; # d", "#", command+" "+sha+" 1"))
	}
	for done := false; !done && !t.Failed(); {
		done = len(resharded) > 0
		expectAnswers(t, c, onEach("evalsha_ro", loadedSHA), "0 0 0 0")
		expectAnswers(t, c, programOf(0, "script exists "+loadedSHA), "[1]")
	}
	if err := <-resharded; err != nil {
		t.Fatal(err)
	}

	sent, sentSHA := script("return redis.call('incr', KEYS[1])")
	queued, queuedSHA := script("return 7")
	unknown := strings.Repeat("0", 40)
	expectAnswers(t, c, programOf(0, "eval "+sent+" 1 a; script exists "+sentSHA+" "+unknown), "1 [1 0]")
	expectAnswers(t, c, transactionOf(0, "script exists "+sentSHA+" "+unknown+"; script load "+queued),
		`[[1 0] "`+queuedSHA+`"]`)
	expectAnswers(t, c, onEach("evalsha", sentSHA), "2 1 1 1")
	expectAnswers(t, c, onEach("evalsha", queuedSHA), "7 7 7 7")
	expectAnswers(t, c, programOf(0, "incr a; evalsha "+unknown+" 1 a; incr a"), "3 NOSCRIPT 4")
	noScript := string(redis.ErrNoScript)
	for _, row := range [][2]string{
		{"incr a; evalsha " + unknown + " 1 a", "[5 " + noScript + "]"},
		{"incr a; incr b; script flush; evalsha " + sentSHA + " 1 a", "[6 2 OK " + noScript + "]"},
	} {
		expectAnswers(t, c, transactionOf(0, row[0]), row[1])
	}
	expectAnswers(t, c, programOf(0, "script exists "+sentSHA+" "+loadedSHA+" "+queuedSHA), "[0 0 0]")
}

// Together the keys are more than the coordinator takes.
func TestHugeCommandsAreSplit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	_, c := startFourShards(t)
	keys := "a b c d {a}2 {b}2 {c}2 {d}2 {a}3 {b}3"
	for key := range strings.FieldsSeq(keys) {
		expectAnswers(t, c, programOf(0, "set "+key+" "+strings.Repeat("x", 7e6)), "OK")
	}
	expectAnswers(t, c, transactionOf(0, "del "+keys), "ERR")
	expectAnswers(t, c, programOf(0, "exists "+keys+"; del "+keys+"; dbsize"), "10 10 0")
}
