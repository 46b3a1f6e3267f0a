package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) clockCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "clock",
		Short: "Decide whether a long outage counts against TTLs",
		Long: `Time in which a shard was down counts against the TTLs of its keys. If the clocks say that it was down for
longer than --clock-step-max, they may be wrong: the shard serves, but does not count that time until you decide.
"ostraka cluster status" shows which shards wait. Check the nodes' clocks first; correcting them ends the wait too.`,
		Example: "  ostraka cluster clock accept\n  ostraka cluster clock ignore",
		Args:    noSuchCommand,
		RunE:    help,
	}
	cmd.AddCommand(
		a.clockDecisionCommand("accept", "Count the outage: keys expire", `Steps the time of every waiting shard forward.
Each key and lease whose deadline lies within the step expires, even one that was set after the outage, so holders of
locks lose them. This can't be undone.`, (*client.Admin).AcceptClockStep),
		a.clockDecisionCommand("ignore", "Do not count the outage: keys keep their TTLs",
			"Drops the step in every waiting shard. Keys keep the time they have left.", (*client.Admin).IgnoreClockStep))
	return cmd
}

func (a *app) clockDecisionCommand(name, short, long string, decide func(*client.Admin, context.Context) (client.ClockResult, error)) *cobra.Command {
	var c connection
	var asJSON bool
	cmd := &cobra.Command{Use: name, Short: short, Long: long, Example: "  ostraka cluster clock " + name, Args: cobra.NoArgs}
	c.flags(cmd, "the answer")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		decided, err := decide(admin, ctx)
		if err != nil {
			return err
		}
		status, err := admin.Status(ctx)
		if err != nil {
			return err
		}
		for _, sh := range status.Shards {
			if sh.ClockStepMs > 0 || sh.Leader == "" {
				return fmt.Errorf("%w: decided for %s, but shard %d has no leader or still waits; run the command again",
					client.ErrUnavailable, counted(len(decided.Shards), "shard"), sh.ID)
			}
		}
		switch {
		case asJSON:
			return a.printJSON(decided)
		case len(decided.Shards) == 0:
			return a.print("no shard waits for a decision")
		}
		return a.print("decided for " + counted(len(decided.Shards), "shard"))
	}
	return cmd
}

// printClockSteps warns of the shards that wait for `cluster clock`.
func printClockSteps(w io.Writer, shards []client.ShardStatus) {
	waiting, longest := 0, int64(0)
	for _, sh := range shards {
		if sh.ClockStepMs > 0 {
			waiting, longest = waiting+1, max(longest, sh.ClockStepMs)
		}
	}
	if waiting > 0 {
		fmt.Fprintf(w, "\nWARNING: by the clocks, %s had no leader for %s. TTLs do not count that time yet.\n"+
			"Check the clocks, then run `ostraka cluster clock accept` (keys expire) or `ostraka cluster clock ignore`.\n",
			counted(waiting, "shard"), (time.Duration(longest) * time.Millisecond).Round(time.Second))
	}
}
