package client_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

const (
	accounts = 60
	worth    = 100
)

func account(tag string, i int) []byte { return fmt.Appendf(nil, "{%s}%02d", tag, i) }

// transfer moves money between the accounts of a tag until ctx ends.
func transfer(ctx context.Context, t *testing.T, c *client.Client, tag string, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	for ctx.Err() == nil {
		from, to, sum := random.IntN(accounts), random.IntN(accounts), random.Int64N(worth)
		_, err := c.Atomic(ctx, client.Batch{Then: []client.Op{client.Increment(account(tag, from), -sum), client.Increment(account(tag, to), sum)}})
		if err != nil && ctx.Err() == nil {
			t.Error(err)
			return
		}
	}
}

// sums scans all accounts and returns what they are worth, by tag.
func sums(t *testing.T, c *client.Client, opts ...client.ScanOption) map[string]int {
	t.Helper()
	found := map[string]int{}
	for item, err := range c.Scan(t.Context(), client.Prefix([]byte("{")), append(opts, client.PageSize(7))...) {
		if err != nil {
			t.Fatal(err)
		}
		n, err := strconv.Atoi(string(item.Value))
		if err != nil {
			t.Fatal(err)
		}
		found[string(item.Key[1:2])] += n
	}
	return found
}

// TestConsistentScanSeesOneMoment: money that moves between accounts is never seen twice, nor missed. Scans that are not consistent do both.
func TestConsistentScanSeesOneMoment(t *testing.T) {
	c := clienttest.Start(t, clienttest.WithShards(2)).Client(t)
	tags := []string{"a", "b"}
	if c.ShardOf([]byte("a")) == c.ShardOf([]byte("b")) {
		t.Fatal("both tags are of one shard")
	}
	for _, tag := range tags {
		for i := range accounts {
			if _, err := c.Set(t.Context(), account(tag, i), []byte(strconv.Itoa(worth))); err != nil {
				t.Fatal(err)
			}
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for i := range 4 {
		writers.Go(func() { transfer(ctx, t, c, tags[i%len(tags)], uint64(i)) })
	}
	defer writers.Wait()
	defer cancel()
	wrong := func(opts ...client.ScanOption) (n int) {
		for _, sum := range sums(t, c, opts...) {
			if sum != accounts*worth {
				n++
			}
		}
		return n
	}
	for range 30 {
		for _, opts := range [][]client.ScanOption{{client.Consistent()}, {client.Consistent(), client.Stale()}} {
			if wrong(opts...) > 0 {
				t.Fatalf("a consistent scan with %d options saw money appear or vanish", len(opts))
			}
		}
	}
	torn := 0
	for range 100 {
		if torn += wrong(); torn > 0 {
			break
		}
	}
	if torn == 0 {
		t.Error("live scans saw the same: this test would not notice if consistent ones were live, too")
	}
}

// TestConsistentScanOutlivesItsLeader: once its moment is chosen, a scan needs neither a leader nor a majority, but the node that holds the moment.
func TestConsistentScanOutlivesItsLeader(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.WithNodes(3), clienttest.WithShards(1))
	c := cluster.Client(t)
	for i := range accounts {
		if _, err := c.Set(t.Context(), account("a", i), nil); err != nil {
			t.Fatal(err)
		}
	}
	admin, err := client.NewAdmin(cluster.Endpoints())
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	status, err := admin.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	leader := status.Shards[0].Leader
	seen, failed := 0, error(nil)
	for _, err := range c.Scan(t.Context(), client.All(), client.Consistent(), client.PageSize(10)) {
		if err != nil {
			failed = err
			continue
		}
		switch seen++; seen {
		case 5:
			for _, id := range cluster.Nodes() {
				if id != leader {
					if err := cluster.Stop(id); err != nil {
						t.Fatal(err)
					}
				}
			}
		case 45:
			if err := cluster.Stop(leader); err != nil {
				t.Fatal(err)
			}
		}
	}
	if seen != 50 || !errors.Is(failed, client.ErrScanLost) || !errors.Is(failed, client.ErrUnavailable) {
		t.Errorf("%d items, then %v", seen, failed)
	}
}
