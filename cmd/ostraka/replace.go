package main

import (
	"fmt"
	"math"
	"text/tabwriter"

	"github.com/spf13/cobra"
)

func (a *app) replaceCommand() *cobra.Command {
	var c connection
	var node string
	var shards []uint
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "replace --node ID",
		Short: "Rebuild a node's replicas from their peers",
		Long: `Replaces a node's replicas with new ones on the same node, and deletes the old data. Each new replica
starts empty as a non-voter, copies the data from its peers, and then becomes a voter.

Damaged replicas and nodes that lost their data directory are replaced automatically. Use this command for replicas
that run but cannot be trusted, for example after a disk was restored from a backup. It is refused, and nothing
changes, if a replica is required for quorum: a majority of the shard's other voters must be up and have every
acknowledged write.

The node does not have to be running. Follow the progress with "ostraka cluster status".`,
		Example: `  ostraka cluster replace --node n3
  ostraka cluster replace --node n3 --shard 2`,
		Args: cobra.NoArgs,
	}
	c.flags(cmd, "the response")
	cmd.Flags().StringVar(&node, "node", "", "`id` of the node")
	cmd.Flags().UintSliceVar(&shards, "shard",
		nil, "replace only this shard's replica; 0 is the meta group; repeatable")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if node == "" {
			return usagef("--node ID is required")
		}
		ids := make([]uint32, len(shards))
		for i, s := range shards {
			if s > math.MaxUint32 {
				return usagef("--shard %d: no such shard", s)
			}
			ids[i] = uint32(s)
		}
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		replaced, err := admin.Replace(ctx, node, ids...)
		if err != nil {
			return err
		}
		if asJSON {
			return a.printJSON(replaced)
		}
		t := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "SHARD\tOLD REPLICA\tNEW REPLICA")
		for _, r := range replaced {
			fmt.Fprintf(t, "%s\t%d\t%d\n", shardName(uint32(r.Shard)), r.Old, r.Fresh)
		}
		return t.Flush()
	}
	return cmd
}
