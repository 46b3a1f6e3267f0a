package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/bench/workload"
	"github.com/ostraka-db/ostraka/client"
)

// Under load a cluster goes from 3 to 5 nodes and from 1 to 8 to 3 shards, and loses two of its first nodes. No call
// fails, and the watches never have to start again. Package workload lists what else is checked.
func TestClusterChangesUnderLoad(t *testing.T) {
	t.Parallel()
	startElastic(t, false).run()
}

// The same while nodes are killed, paused and cut off. Calls may then fail, but only as not done or of unknown outcome.
func TestClusterChangesUnderFaults(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	startElastic(t, true).run()
}

const (
	// The ballast takes a reshard some seconds at elasticBandwidth, so that load and faults meet every part of it.
	ballastKeys, ballastBytes = 2000, 1000
	elasticBandwidth          = 1 << 20
)

// elasticTest is three nodes with one shard, and two blank ones. All traffic to them passes through their proxies.
type elasticTest struct {
	t       *testing.T
	faulty  bool
	cluster *cluster.Cluster
	proxies *proxies
	random  *rand.Rand
	// targets are the nodes that faults may strike, and struck counts the faults.
	targets []*cluster.Process
	struck  int
}

func startElastic(t *testing.T, faulty bool) *elasticTest {
	ids := []string{"n1", "n2", "n3", "n4", "n5"}
	e := &elasticTest{t: t, faulty: faulty, proxies: listenProxies(t, ids), random: rand.New(rand.NewPCG(1, 0))}
	opts := cluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: len(ids), Wrap: func(id string) []string {
		return []string{"sh", "-c", `exec "$@" --advertise ` + e.proxies.address(id), "sh"}
	}}
	if faulty {
		opts.ServerArgs = []string{"--election-timeout", "500ms"}
	}
	var err error
	if e.cluster, err = cluster.Blank(testContext(t), opts); err != nil {
		t.Fatal(err)
	}
	cleanUp(t, e.cluster)
	e.proxies.serve(e.cluster)
	e.targets = e.cluster.Nodes()
	first := e.spec("n1") + "," + e.spec("n2") + "," + e.spec("n3")
	if status, _, stderr := ostraka(t, "", "cluster", "bootstrap", "--shards", "1", "--nodes", first); status != 0 {
		t.Fatalf("bootstrap: status %d, %s", status, stderr)
	}
	return e
}

func (e *elasticTest) spec(id string) string { return id + "=" + e.proxies.address(id) }

// endpoints are those of the first nodes, which is all that clients and commands are given.
func (e *elasticTest) endpoints() []string {
	return []string{e.proxies.address("n1"), e.proxies.address("n2"), e.proxies.address("n3")}
}

func (e *elasticTest) run() {
	t, ctx := e.t, testContext(e.t)
	e.addBallast(ctx)
	load, err := workload.New(ctx, workload.Config{Endpoints: e.endpoints(), Seed: 1, Faultless: !e.faulty,
		Crowd:      workload.Crowd{Registers: 4, Banks: 1, Counters: 2, Sets: 1, Lives: 1, Locks: 1, Scans: 2, Probes: 8},
		ClientsMax: 4, Rate: 100, ProbeEvery: 500 * time.Millisecond, Report: t.Errorf, Artefacts: t.ArtifactDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Close()
	load.Begin()

	e.change(4, 1, "add-node", e.spec("n4"), "--keep-shards")
	e.change(5, 1, "add-node", e.spec("n5"), "--keep-shards")
	e.change(5, 8, "reshard", "--shards", "8")
	e.change(5, 3, "reshard", "--shards", "3")
	for i, id := range []string{"n1", "n2"} {
		e.change(4-i, 3, "remove-node", id)
		e.targets = e.targets[1:]
		kill(t, e.cluster.Node(id))
	}

	load.End()
	e.checkAtRest(ctx, load)
}

func (e *elasticTest) addBallast(ctx context.Context) {
	cl, err := client.New(ctx, e.endpoints(), client.WithTimeout(patience))
	if err != nil {
		e.t.Fatal(err)
	}
	defer cl.Close()
	var writers sync.WaitGroup
	for i := range ballastKeys {
		writers.Go(func() {
			if _, err := cl.Set(ctx, fmt.Append(nil, "ballast-", i), make([]byte, ballastBytes)); err != nil {
				e.t.Error(err)
			}
		})
		if i%200 == 0 {
			writers.Wait()
		}
	}
	writers.Wait()
	e.command("set", "bandwidth", fmt.Sprint(elasticBandwidth))
}

// command runs `ostraka cluster`, and returns its output. Under faults it repeats a command that was not served, or that
// was refused, as a change is while its node is unreachable.
func (e *elasticTest) command(args ...string) string {
	e.t.Helper()
	const unavailable, outcomeUnknown = 5, 6
	line := slices.Concat([]string{"cluster"}, args, []string{"--endpoints", strings.Join(e.endpoints(), ",")})
	for began := time.Now(); ; {
		status, stdout, stderr := ostraka(e.t, "", line...)
		if status == 0 {
			return stdout
		}
		mayPass := status == outcomeUnknown || status == unavailable || strings.Contains(stderr, "refused: ")
		if !e.faulty || !mayPass || time.Since(began) > patience {
			e.t.Fatalf("ostraka %v: status %d\n%s%s", line, status, stdout, stderr)
		}
		e.t.Logf("repeating %v: %s", args, stderr)
	}
}

// change runs a command, after which the cluster must have that many nodes and shards.
func (e *elasticTest) change(nodes, shards int, args ...string) {
	e.t.Helper()
	began := time.Now()
	e.withFaults(func() { e.command(args...) })
	e.t.Logf("%v took %s", args, time.Since(began).Round(time.Millisecond))
	for began := time.Now(); ; {
		var s client.Status
		if err := json.Unmarshal([]byte(e.command("status", "--json")), &s); err != nil {
			e.t.Fatal(err)
		}
		if len(s.Nodes) == nodes && len(s.Shards) == shards {
			return
		}
		if !e.faulty || time.Since(began) > patience { // after a fault a node may answer with an old state
			e.t.Fatalf("after %v there are %d nodes and %d shards", args, len(s.Nodes), len(s.Shards))
		}
	}
}

// withFaults calls do, and meanwhile kills, pauses and cuts off nodes in turn, if the test has faults. They end after one
// of each kind, so that do returns on a slow machine too.
func (e *elasticTest) withFaults(do func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	defer running.Wait()
	defer close(done)
	running.Go(func() {
		for i := 0; e.faulty && i < 3; i++ {
			select {
			case <-done:
				return
			case <-time.After(time.Duration(100+e.random.IntN(700)) * time.Millisecond):
			}
			if err := e.strike(); err != nil {
				e.t.Error(err)
			}
		}
	})
	do()
}

// strike injects the next fault, for longer than an election takes.
func (e *elasticTest) strike() error {
	const hold = 1200 * time.Millisecond
	p := e.targets[e.random.IntN(len(e.targets))]
	fault := []struct{ begin, end func() error }{
		{p.Kill, p.Start},
		{p.Pause, p.Resume},
		{func() error { e.proxies.cut(p); return nil }, func() error { e.proxies.cut(nil); return nil }},
	}[e.struck%3]
	e.struck++
	if err := fault.begin(); err != nil {
		return err
	}
	time.Sleep(hold)
	return fault.end()
}

func (e *elasticTest) checkAtRest(ctx context.Context, load *workload.Load) {
	t, last := e.t, e.endpoints()[2:]
	operator, err := workload.NewOperator(ctx, last, t.Errorf)
	if err != nil {
		t.Fatal(err)
	}
	defer operator.Close()
	if err := operator.AtRest(ctx, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := operator.AwaitStatus(ctx, cluster.Converged); err != nil {
		t.Error(err)
	}
	read, err := load.CheckContents(ctx, true)
	if err != nil {
		t.Fatal(err)
	}
	status, keys, stderr := ostraka(t, "", "scan", "ballast-", "--keys-only", "--endpoints", last[0])
	if found := strings.Count(keys, "\n"); status != 0 || found != ballastKeys {
		t.Errorf("a scan found %d of %d keys: status %d, %s", found, ballastKeys, status, stderr)
	}
	done, unknown, refused := load.Counts()
	t.Logf("%d faults; %d operations, %d of unknown outcome, %d not done, %d in linearizable histories; %s",
		e.struck, done, unknown, refused, load.Checked(), read)
	if load.Checked() == 0 || load.Scans() == 0 || e.faulty && e.struck < 3 {
		t.Error("the run proves too little")
	}
}
