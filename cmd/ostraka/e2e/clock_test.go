package e2e

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

// outage kills every node, lets real time pass, and starts them again.
func outage(t *testing.T, c *cluster.Cluster, length time.Duration) {
	t.Helper()
	for _, p := range c.Nodes() {
		kill(t, p)
	}
	time.Sleep(length)
	for _, p := range c.Nodes() {
		restart(t, p)
	}
}

func TestKeyExpiresWhileTheClusterIsDown(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	c := startCluster(t, cluster.Options{Nodes: 3})
	cl, ctx := connect(t, c), testContext(t)
	began := time.Now()
	for key, ttl := range map[string]time.Duration{"token": 3 * time.Second, "long": time.Hour} {
		if _, err := cl.Set(ctx, []byte(key), []byte("v"), client.WithTTL(ttl)); err != nil {
			t.Fatal(err)
		}
	}
	written := time.Now()
	outage(t, c, 4*time.Second)
	await(t, c, cluster.Led)
	if _, err := cl.Get(ctx, []byte("token")); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("a key of 3s after %s: %v", time.Since(written), err)
	}
	most := time.Hour - time.Since(written) + time.Second
	item, err := cl.TTL(ctx, []byte("long"))
	if least := time.Hour - time.Since(began) - time.Second; err != nil || item.TTL < least || item.TTL > most {
		t.Errorf("%s left, want %s to %s: %v", item.TTL, least, most, err)
	}
}

func TestLongOutageWaitsForAnOperator(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	c := startCluster(t, cluster.Options{Nodes: 3, Shards: 1, ServerArgs: []string{"--clock-step-max", "10s"}})
	cl, ctx := connect(t, c), testContext(t)
	if _, err := cl.Set(ctx, []byte("k"), []byte("v"), client.WithTTL(time.Hour)); err != nil {
		t.Fatal(err)
	}
	outage(t, c, 11*time.Second)
	waits := func(sh client.ShardStatus) bool { return sh.ClockStepMs >= 11_000 }
	await(t, c, func(s *client.Status) bool { return slices.ContainsFunc(s.Shards, waits) })
	endpoints := "--endpoints=" + strings.Join(c.Endpoints(), ",")
	if _, out, _ := ostraka(t, "", "cluster", "status", endpoints); !strings.Contains(out, "cluster clock accept") {
		t.Errorf("status does not name the next step:\n%s", out)
	}
	before, err := cl.TTL(ctx, []byte("k"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"decided for 1 shard\n", "no shard waits for a decision\n"} {
		if status, out, errs := ostraka(t, "", "cluster", "clock", "accept", endpoints); status != 0 || out != want {
			t.Fatalf("status %d, %q, %q; want %q", status, out, errs, want)
		}
	}
	if after, err := cl.TTL(ctx, []byte("k")); err != nil || before.TTL-after.TTL < 10*time.Second {
		t.Errorf("%s left before the step, %s after it: %v", before.TTL, after.TTL, err)
	}
}
