package e2e

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

// The example starts at a follower of the only shard, and is run again and again while the cluster is resharded.
func TestNodeJSExample(t *testing.T) {
	const dir, keys = "../../../docs/examples/node", 100
	notWithRace(t)
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("needs Node.js")
	}
	if _, err := os.Stat(dir + "/node_modules/@grpc/grpc-js"); err != nil {
		t.Skip("needs `npm ci` in docs/examples/node")
	}
	t.Parallel()
	c := startCluster(t, cluster.Options{Nodes: 3, Shards: 1})
	status := await(t, c, func(s *client.Status) bool { return s.Shards[0].Leader != "" })
	follower := status.Nodes[slices.IndexFunc(status.Nodes, func(n client.NodeStatus) bool {
		return n.ID != status.Shards[0].Leader
	})].Address

	reshard := exec.CommandContext(testContext(t), binary, "cluster", "reshard", "--shards", "4", "--endpoints", follower)
	resharded := make(chan error, 1)
	startReshard := func() {
		if output, err := reshard.CombinedOutput(); err != nil {
			resharded <- fmt.Errorf("%w: %s", err, output)
		}
		close(resharded)
	}
	for run, done := 0, false; !done; run++ {
		example := exec.CommandContext(testContext(t), "node", dir+"/example.js", follower, strconv.Itoa(keys))
		var stderr bytes.Buffer
		example.Stderr = &stderr
		stdout, err := example.StdoutPipe()
		if err == nil {
			err = example.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		lines := make(map[string][]string) // by their first word
		for scanner := bufio.NewScanner(stdout); scanner.Scan(); {
			if run == 0 && len(lines) == 0 { // its watch is open
				go startReshard()
			}
			kind, rest, _ := strings.Cut(scanner.Text(), " ")
			rest, _, _ = strings.Cut(strings.TrimPrefix(rest, "CHANGE_KIND_SET "), " (version")
			lines[kind] = append(lines[kind], rest)
		}
		if err := example.Wait(); err != nil {
			t.Fatalf("run %d: %v\n%s", run, err, &stderr)
		}
		var want []string
		for i := range keys {
			want = append(want, fmt.Sprintf("example/%d = value %[1]d", i+1))
		}
		slices.Sort(want)
		slices.Sort(lines["get"])
		slices.Sort(lines["watch"])
		for _, kind := range []string{"get", "scan", "watch"} {
			if !slices.Equal(lines[kind], want) {
				t.Fatalf("run %d: %s printed %q", run, kind, lines[kind])
			}
		}
		select {
		case err := <-resharded:
			if done = true; err != nil {
				t.Fatal(err)
			}
		default:
		}
	}
	await(t, c, func(s *client.Status) bool { return len(s.Shards) == 4 })
}
