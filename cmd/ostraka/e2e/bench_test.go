package e2e

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

func TestBenchRemovesItsKeys(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	c := startCluster(t, cluster.Options{Nodes: 1, Replicas: 1})
	cl, ctx := connect(t, c), testContext(t)
	const usersKey = "0000000000000001"
	if _, err := cl.Set(ctx, []byte(usersKey), []byte("mine")); err != nil {
		t.Fatal(err)
	}
	benchKeys := func() (items []client.Item) {
		t.Helper()
		if got, err := cl.Get(ctx, []byte(usersKey)); err != nil || string(got.Value) != "mine" {
			t.Fatalf("the user's key: %q, %v", got.Value, err)
		}
		for item, err := range cl.Scan(ctx, client.All()) {
			if err != nil {
				t.Fatal(err)
			}
			if string(item.Key) != usersKey {
				items = append(items, item)
			}
		}
		return items
	}
	args := func(more string) []string {
		return strings.Fields("bench --warm-up 0s --timeout 1m --endpoints " + c.Endpoints()[0] + " " + more)
	}

	for flags, want := range map[string]int{
		"--duration 50ms --keys 500 --writes 0.5 --json": 0,
		"--value-size 9MiB": 1, // over the node's limit
		"--value-size 1TiB": 2,
		"--key-size 5":      2,
	} {
		if status, _, stderr := ostraka(t, "", args(flags)...); status != want || len(benchKeys()) > 0 {
			t.Fatalf("%s: status %d, want %d; %d keys left: %s", flags, status, want, len(benchKeys()), stderr)
		}
	}

	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		cmd := exec.CommandContext(ctx, binary, args("--duration 1h --rate 5000")...)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		for len(benchKeys()) < 100 {
			time.Sleep(10 * time.Millisecond) // polling interval
		}
		if err := cmd.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 || len(benchKeys()) > 0 {
			t.Fatalf("after %s: %v; %d keys left", signal, err, len(benchKeys()))
		}
	}

	_, _, stderr := ostraka(t, "", args("--keep --duration 1ms --keys 50 --writes 0 --key-size 24B --value-size 1KiB")...)
	kept := benchKeys()
	if len(kept) != 50 || len(kept[0].Key) != 24 || len(kept[0].Value) != 1024 {
		t.Fatalf("--keep left %d keys: %s", len(kept), stderr)
	}
	if prefix := string(kept[0].Key[:14]); !strings.Contains(stderr, prefix) {
		t.Errorf("the prefix %s is not named: %s", prefix, stderr)
	}
}
