package simtest

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/raftfsm"
)

// What make sim-balance sets.
var (
	balanceNodes  = flag.Int("nodes", 7, "nodes that TestGrowthReachesBalance ends with")
	balanceShards = flag.Int("shards", 12, "shards that it ends with")
)

// Three nodes with one shard grow to many nodes and shards. Replicas, leaders and slots end up even, no key is lost, and
// then nothing changes any more.
func TestGrowthReachesBalance(t *testing.T) {
	inBubble(t, func(ctx context.Context, t *testing.T, w *world, must func(error)) {
		w.timing = raftfsm.Timing{Election: 2 * time.Second, Commit: 4 * time.Second} // fewer heartbeats
		must(w.bootstrap(ctx, 3, 1))
		defer w.operator.Close()
		endpoints, dialer := []string{hostAddress(0)}, client.WithDialer(w.network.Host(clientsHost).Dial)
		c, err := client.New(ctx, endpoints, dialer)
		must(err)
		defer c.Close()
		const keys = 500
		for i := range keys {
			_, err := c.Set(ctx, fmt.Append(nil, "key-", i), nil)
			must(err)
		}
		admin, err := client.NewAdmin(endpoints, dialer)
		must(err)
		defer admin.Close()

		began := time.Now()
		for len(w.machines) < *balanceNodes {
			m, err := w.addMachine()
			must(err)
			synctest.Wait() // it listens
			_, err = admin.Change(ctx, client.AddNode{ID: m.id, Address: m.address, KeepShards: true})
			must(err)
		}
		t.Logf("%d nodes after %s", len(w.machines), time.Since(began).Round(time.Second))
		_, err = admin.Change(ctx, client.Reshard{Shards: *balanceShards})
		must(err)
		t.Logf("%d shards after %s", *balanceShards, time.Since(began).Round(time.Second))
		balanced := awaitBalance(ctx, t, admin)
		t.Logf("balanced after %s: %v", time.Since(began).Round(time.Second), spreadsOf(balanced))

		time.Sleep(time.Minute) // virtual
		later, err := admin.Status(ctx)
		must(err)
		if later.Epoch != balanced.Epoch || !isBalanced(later) {
			t.Errorf("not at rest: epoch %d became %d, %v", balanced.Epoch, later.Epoch, spreadsOf(later))
		}
		must(w.operator.AtRest(ctx, nil))
		found := 0
		for _, err := range c.Scan(ctx, client.All()) {
			must(err)
			found++
		}
		if found != keys {
			t.Errorf("%d of %d keys are left", found, keys)
		}
	})
}

func awaitBalance(ctx context.Context, t *testing.T, admin *client.Admin) *client.Status {
	for began := time.Now(); ; time.Sleep(5 * time.Second) { // virtual
		s, err := admin.Status(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if isBalanced(s) {
			return s
		}
		t.Logf("epoch %d, %d jobs: %v", s.Epoch, len(s.Jobs), spreadsOf(s))
		if time.Since(began) > 10*time.Minute {
			t.Fatalf("no balance: %v, jobs %+v", spreadsOf(s), s.Jobs)
		}
	}
}

func isBalanced(s *client.Status) bool {
	uneven := func(r spread) bool { return r.most-r.least > r.allowed }
	return len(s.Nodes) == *balanceNodes && len(s.Shards) == *balanceShards && len(s.Jobs) == 0 &&
		!slices.ContainsFunc(spreadsOf(s), uneven)
}

// spread is the range of some counts, and by how much they may differ.
type spread struct {
	what                 string
	least, most, allowed int
}

func (s spread) String() string { return fmt.Sprintf("%d to %d %s", s.least, s.most, s.what) }

func spreadsOf(s *client.Status) []spread {
	replicas, leaders := make(map[string]int), make(map[string]int)
	for _, n := range s.Nodes {
		replicas[n.ID], leaders[n.ID] = 0, 0
	}
	var slots []int
	for _, sh := range s.Shards {
		slots = append(slots, sh.Slots)
		leaders[sh.Leader]++
		for _, r := range sh.Replicas {
			replicas[r.Node]++
		}
	}
	of := func(what string, counts []int) spread { return spread{what, slices.Min(counts), slices.Max(counts), 1} }
	perShard := of("slots per shard", slots)
	if len(slots) > 16 { // the contract of shard.Ring.Resize
		perShard.allowed = max(1, perShard.least/20)
	}
	return []spread{of("replicas per node;", slices.Collect(maps.Values(replicas))),
		of("leaders per node;", slices.Collect(maps.Values(leaders))), perShard}
}
