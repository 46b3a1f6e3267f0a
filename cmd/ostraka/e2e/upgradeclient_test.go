package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

// firstRelease is the last commit whose client knows nothing of moves.
const firstRelease = "2d456dc"

// TestRollingUpgradeOfOldClients reshards a cluster under programs built on the first release, which keep their stale
// maps. Their scans, watches, near caches and locks must be complete or fail clearly. It needs the git history, so
// make test-upgrade runs it.
func TestRollingUpgradeOfOldClients(t *testing.T) {
	if os.Getenv("OSTRAKA_TEST_FROM") == "" {
		t.Skip("make test-upgrade runs it")
	}
	dir := t.TempDir()
	tree, program, bad := filepath.Join(dir, "tree"), filepath.Join(dir, "program"), filepath.Join(dir, "knownbad")
	if err := os.CopyFS(filepath.Join(tree, "oldclient"), os.DirFS("testdata/oldclient")); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"git", "-C", "../../..", "archive", "-o", tree + ".tar", firstRelease},
		{"tar", "-xf", tree + ".tar", "-C", tree},
		{"go", "build", "-C", tree, "-o", program, "./oldclient"},
		{"go", "build", "-tags", "knownbad", "-o", bad, ".."},
	} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	t.Run("good", func(t *testing.T) {
		if err := reshardUnder(t, program, binary); err != nil {
			t.Error(err)
		}
	})
	t.Run("known bad", func(t *testing.T) {
		t.Setenv("OSTRAKA_KNOWN_BAD", "old-watch")
		if err := reshardUnder(t, program, bad); err == nil || !strings.Contains(err.Error(), "silent gap") {
			t.Errorf("not caught: %v", err)
		}
	})
}

// reshardUnder takes a cluster from one shard to four under testdata/oldclient, and returns that program's error.
func reshardUnder(t *testing.T, program, server string) error {
	c := startClusterOf(t, server, cluster.Options{Shards: 1})
	leader, _ := cluster.MostLeading(await(t, c, cluster.Healthy))
	cmd := exec.CommandContext(testContext(t), program, c.Endpoints()...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	steps := []func() string{
		func() string {
			status, _, stderr := ostraka(t, "", "cluster", "reshard", "--shards=4", "--endpoints", c.Endpoints()[0])
			if status != 0 {
				t.Errorf("reshard: status %d: %s", status, stderr)
			}
			return "resharded"
		},
		func() string {
			kill(t, c.Node(leader)) // the stale maps name it
			await(t, c, func(s *client.Status) bool {
				return cluster.Led(s) &&
					!slices.ContainsFunc(s.Shards, func(s client.ShardStatus) bool { return s.Leader == leader })
			})
			return "leader died"
		},
	}
	for ; lines.Scan() && len(steps) > 0; steps = steps[1:] {
		fmt.Fprintln(in, steps[0]())
	}
	in.Close()
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, &stderr)
	}
	return nil
}
