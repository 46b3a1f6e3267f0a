package main

import (
	"context"
	"fmt"
	"os"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/bench"
)

const benchFailoverLong = `Starts a temporary cluster on this machine and repeatedly stops the node that
leads the most shards: with SIGKILL, or with SIGTERM if --gently is given.
Meanwhile one key of each shard is written every few milliseconds.

Prints the longest gap between two acknowledged writes of any shard, and how
many calls failed despite the client's retries. Existing clusters are not
touched.`

// Limits of the temporary cluster: it runs on one machine, and each shard needs a slot.
const failoverNodesMax, failoverShardsMax = 99, 16384

// failoverFlags are those of bench failover.
type failoverFlags struct {
	kills, nodes, shards int
	gently, json         bool
}

func (a *app) benchFailoverCommand() *cobra.Command {
	var f failoverFlags
	cmd := &cobra.Command{
		Use:   "failover [flags] [-- SERVER FLAGS]",
		Short: "Measure how long writes stall when a leader fails",
		Long:  benchFailoverLong,
		Example: `  ostraka bench failover
  ostraka bench failover --kills 100 --shards 12 --json
  ostraka bench failover --gently -- --election-timeout 300ms`,
		Args: serverFlagsOnly,
	}
	flags := cmd.Flags()
	flags.IntVar(&f.kills, "kills", 20, "how many times a node is stopped")
	flags.IntVar(&f.nodes, "nodes", 3, "number of nodes")
	flags.IntVar(&f.shards, "shards", 0, "number of shards; 0: bootstrap's default")
	flags.BoolVar(&f.gently, "gently", false, "stop nodes with SIGTERM, not SIGKILL")
	addJSON(cmd, &f.json)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return a.benchFailover(cmd.Context(), f, args) }
	return cmd
}

func (a *app) benchFailover(ctx context.Context, f failoverFlags, serverArgs []string) error {
	switch {
	case f.kills < 1:
		return usagef("--kills must be at least 1")
	case f.nodes < 3:
		return usagef("--nodes must be at least 3: a smaller cluster has no quorum after a failure")
	case f.nodes > failoverNodesMax:
		return usagef("--nodes must be at most %d", failoverNodesMax)
	case f.shards < 0 || f.shards > failoverShardsMax:
		return usagef("--shards must be from 0 to %d", failoverShardsMax)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	summary, err := bench.RunFailover(ctx, bench.FailoverConfig{Binary: self, ServerArgs: serverArgs,
		Nodes: f.nodes, Shards: f.shards, Kills: f.kills, Gently: f.gently,
		Progress: func(kill int, s bench.FailoverSample) { a.sayFailover(kill, f.kills, s) }})
	if err != nil {
		return err
	}
	if f.json {
		return a.printJSON(summary)
	}
	t := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "nodes stopped\t%d, %d shards\n", summary.Ends, summary.Shards)
	fmt.Fprintf(t, "failed calls\t%d\n", summary.Failed)
	for _, row := range []struct {
		name string
		ms   float64
	}{{"p50", summary.GapMS.P50}, {"p90", summary.GapMS.P90}, {"p99", summary.GapMS.P99}, {"max", summary.GapMS.Max}} {
		fmt.Fprintf(t, "longest gap %s\t%.1f ms\n", row.name, row.ms)
	}
	return t.Flush()
}

// sayFailover is a line of progress for each sample.
func (a *app) sayFailover(n, of int, s bench.FailoverSample) {
	failed := ""
	if s.FirstError != nil {
		failed = fmt.Sprintf(", %d calls failed; the first error: %v", s.Failed, s.FirstError)
	}
	a.say("%d of %d: %s, writes stalled for %s%s", n, of, s.Node, s.Gap.Round(100*time.Microsecond), failed)
}
