package e2e

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// headroomMiB is what docs/operations.md allows beside the data, up to a --max-memory of 1 GiB.
const headroomMiB = 256

// Clients ask for gigabytes and read nothing, while scripts allocate without end on every shard.
func TestMemoryUnderSlowReadersAndScripts(t *testing.T) {
	notWithRace(t)
	groups, err := cluster.BoundMemory(512<<20, "n1")
	if err != nil {
		t.Skipf("it needs root and cgroups: %v", err)
	}
	t.Cleanup(func() {
		if killed, err := groups.KilledForMemory("n1"), groups.Remove(); killed > 0 || err != nil {
			t.Errorf("%d OOM kills; removing the cgroup: %v", killed, err)
		}
	})
	c := startCluster(t, cluster.Options{Nodes: 1, Shards: 4, Replicas: 1, Redis: true, Wrap: groups.Wrap,
		ServerArgs: []string{"--max-memory", "512MiB"}})
	node := c.Node("n1")
	healthy := dialPipeline(t, node)
	healthy.send("SET", "large", strings.Repeat("v", 2<<20))
	healthy.expect("+OK")

	var slow []*redisPipeline
	for range 100 {
		p := dialPipeline(t, node)
		for range 40 {
			p.send("GET", "large")
		}
		p.flush()
		slow = append(slow, p)
	}
	var scripts sync.WaitGroup
	for i, body := range []string{"t[i] = string.rep('x', 100000)", "t[i] = {i}", "t[i] = 'x' .. i",
		"t[i] = string.rep('x', 1000)"} {
		for _, command := range []string{"EVAL", "EVAL_RO"} {
			p := dialPipeline(t, node)
			scripts.Go(func() {
				p.send(command, "local t = {} for i = 1, 1e9 do "+body+" end", "1", fmt.Sprint("key", i))
				p.expect("-ERR script exceeded the limit")
			})
		}
	}
	healthy.send("EVAL", "local v = string.rep('x', 1000) for i = 1, 1e9 do redis.call('SET', KEYS[1] .. i, v) end",
		"1", "{loop}")
	healthy.expect("-ERR script exceeded the limit")
	scripts.Wait()
	healthy.send("STRLEN", "large")
	healthy.expect(":2097152")
	for _, p := range slow {
		p.conn.Close()
	}
	healthy.send("GET", "large")
	healthy.expect("$2097152")
	checkPeak(t, c, headroomMiB)
}

// Clients that keep up are only slowed when their requests and replies exceed the budgets.
func TestLargeValuesTakeTurns(t *testing.T) {
	t.Parallel()
	notWithRace(t)
	c := startCluster(t, cluster.Options{Nodes: 1, Shards: 1, Replicas: 1, Redis: true,
		ServerArgs: []string{"--max-memory", "128MiB"}})
	value := strings.Repeat("v", 3<<20)
	var clients sync.WaitGroup
	for range 50 {
		p := dialPipeline(t, c.Node("n1"))
		clients.Go(func() {
			p.send("SET", "large", value)
			for ok, i := p.expect("+OK"), 0; ok && i < 3; i++ {
				p.send("GET", "large")
				ok = p.expect("$3145728") && p.expect(value)
			}
		})
	}
	clients.Wait()
	checkPeak(t, c, 128+headroomMiB)
}

// A full cache is written as fast as it goes, over both protocols, and is then killed and started.
func TestCacheRefusesNoWrite(t *testing.T) {
	notWithRace(t)
	nodes, rounds := 1, 50
	if os.Getenv("OSTRAKA_TEST_LONG") != "" {
		nodes, rounds = 3, 150
	}
	for _, shards := range []int{1, 4} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			c := startCluster(t, cluster.Options{Nodes: nodes, Shards: shards, Replicas: nodes, Redis: true, HTTP: true,
				ServerArgs: []string{"--max-memory", "128MiB"}})
			admin, err := client.NewAdmin(c.Endpoints(), client.WithTimeout(patience))
			if err != nil {
				t.Fatal(err)
			}
			defer admin.Close()
			if err := admin.SetEviction(testContext(t), client.EvictLRU); err != nil {
				t.Fatal(err)
			}
			cl, ctx, value := connect(t, c), testContext(t), bytes.Repeat([]byte("v"), 16<<10)
			var writers sync.WaitGroup
			for w := range 32 {
				p := dialPipeline(t, c.Nodes()[w%nodes])
				writers.Go(func() {
					for round, ok := 0, true; ok && round < rounds; round++ {
						for i := range 8 {
							p.send("SET", fmt.Sprint("redis", w, round, i), string(value[:len(value)>>(w%4)]))
						}
						for range 8 {
							ok = ok && p.expect("+OK")
						}
					}
				})
				writers.Go(func() {
					for i := range 8 * rounds {
						if _, err := cl.Set(ctx, fmt.Append(nil, "grpc", w, i), value); err != nil {
							t.Error(err)
							return
						}
					}
				})
			}
			writers.Wait()
			if used := metricSum(t, c, "ostraka_memory_bytes") / float64(nodes); used < 64<<20 {
				t.Errorf("eviction has left only %.0f bytes", used)
			}
			checkPeak(t, c, 128+headroomMiB)
			for _, step := range []func() error{c.Node("n1").Kill, c.Node("n1").Start} {
				if err := step(); err != nil {
					t.Fatal(err)
				}
			}
			await(t, c, cluster.Healthy)
			if _, err := cl.Set(ctx, []byte("after the start"), value); err != nil {
				t.Error(err)
			}
			checkPeak(t, c, 128+headroomMiB)
		})
	}
}

// checkPeak bounds the most memory that each node's process has had resident.
func checkPeak(t *testing.T, c *cluster.Cluster, mostMiB int) {
	t.Helper()
	for _, p := range c.Nodes() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid()))
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(status), "VmHWM:")
		var kib int
		if _, err := fmt.Sscan(rest, &kib); err != nil || kib>>10 > mostMiB {
			t.Errorf("%s may take %d MiB (%v)", p.ID, mostMiB, err)
		}
		t.Logf("%s has taken up to %d MiB", p.ID, kib>>10)
	}
}

// redisPipeline is a Redis connection that reads only when it is told to.
type redisPipeline struct {
	t      *testing.T
	conn   io.WriteCloser
	in     *bufio.Reader
	unsent []byte
}

func dialPipeline(t *testing.T, node *cluster.Process) *redisPipeline {
	t.Helper()
	conn, err := net.Dial("tcp", node.RedisAddress)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(5 * time.Minute)) // it fails only on a closed socket
	return &redisPipeline{t: t, conn: conn, in: bufio.NewReader(conn)}
}

func (p *redisPipeline) send(words ...string) {
	var args [][]byte
	for _, word := range words {
		args = append(args, []byte(word))
	}
	p.unsent = resp.AppendCommand(p.unsent, args...)
}

func (p *redisPipeline) flush() {
	if _, err := p.conn.Write(p.unsent); err != nil {
		p.t.Error(err)
	}
	p.unsent = p.unsent[:0]
}

// expect reads one line.
func (p *redisPipeline) expect(prefix string) bool {
	p.t.Helper()
	p.flush()
	line, err := p.in.ReadString('\n')
	if err != nil || !strings.HasPrefix(line, prefix) {
		p.t.Errorf("got %.100q, %v; want %.100q", line, err, prefix)
		return false
	}
	return true
}
