package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) trimCommand() *cobra.Command {
	var keep int
	cmd := &cobra.Command{
		Use:   "trim PREFIX --nodes N",
		Short: "Remove the numbered nodes from number N on",
		Long: `For nodes that are numbered from 0, like the pods of a StatefulSet. Removes each node whose ID is PREFIX
followed by a number of at least N, as "ostraka cluster remove-node" does. Other nodes are left alone. Run it before
you stop those nodes. With --json it prints one line for each node that it removes.` + jobHelp,
		Example: "  ostraka cluster trim ostraka- --nodes 3    # removes ostraka-3, ostraka-4, …",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().IntVar(&keep, "nodes", 0, "number of nodes to keep: PREFIX0 to PREFIX(N-1)")
	f := addJobFlags(cmd)
	f.addDryRun(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if keep < 1 {
			return cmp.Or(required(cmd, "nodes"), usagef("--nodes must be at least 1"))
		}
		request, admin, end, err := a.admin(cmd.Context(), f.connection)
		if err != nil {
			return err
		}
		defer end()
		removals, err := startTrim(request, admin, args[0], keep, f.dryRun)
		if err != nil {
			return hintRepeat(err)
		}
		if len(removals) == 0 && !f.json {
			return a.print("nothing to do")
		}
		for _, removal := range removals {
			if err := a.finishChange(f.waitContext(cmd.Context(), request), f, admin, removal); err != nil {
				return err
			}
		}
		return nil
	}
	return cmd
}

// startTrim checks every removal, and then starts them together, so that no data moves to a node that is next to go.
func startTrim(ctx context.Context, admin *client.Admin, prefix string, keep int, dryRun bool) ([]changeOutput, error) {
	status, err := admin.Status(ctx)
	if err != nil {
		return nil, err
	}
	if len(status.Shards) == 0 { // "nothing to do" would let the caller stop members
		return nil, fmt.Errorf("%w: the node that answered does not know the cluster's nodes", client.ErrUnavailable)
	}
	removals, err := surplusNodes(status.Nodes, prefix, keep)
	if err != nil {
		return nil, err
	}
	results := make([]changeOutput, len(removals))
	for i, removal := range removals {
		results[i].DryRun = dryRun
		if results[i].Plan, err = admin.PlanChange(ctx, removal); err != nil {
			return nil, err
		}
	}
	if dryRun {
		return results, nil
	}
	for i, removal := range removals {
		if results[i].ChangeResult, err = admin.StartChange(ctx, removal); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// surplusNodes fails if no node is numbered: the prefix is then wrong, or the cluster.
func surplusNodes(nodes []client.NodeStatus, prefix string, keep int) (removals []client.RemoveNode, _ error) {
	number := func(n client.NodeStatus) int {
		digits, ok := strings.CutPrefix(n.ID, prefix)
		if i, err := strconv.Atoi(digits); ok && err == nil && strconv.Itoa(i) == digits {
			return i
		}
		return -1
	}
	if !slices.ContainsFunc(nodes, func(n client.NodeStatus) bool { return number(n) >= 0 }) {
		return nil, fmt.Errorf("no node's ID is %q followed by a number: `ostraka cluster status` lists them", prefix)
	}
	for _, n := range nodes {
		if number(n) >= keep {
			removals = append(removals, client.RemoveNode{ID: n.ID})
		}
	}
	return removals, nil
}
