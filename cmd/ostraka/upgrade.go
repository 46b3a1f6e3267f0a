package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) upgradeCommand() *cobra.Command {
	var c connection
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Raise the format level after upgrading all nodes",
		Long: `Raises the cluster's format level to the highest that all of its nodes support. Until then, nodes
write logs, snapshots and messages in the old format, and features that need the new one are refused.

Run it as the last step of an upgrade, once every node runs the new build. It cannot be undone: older builds cannot
read the new format. If a node is unreachable or runs an older build than the others, the error names it and nothing
changes.`,
		Example: "  ostraka cluster upgrade\n  ostraka cluster upgrade --json",
		Args:    cobra.NoArgs,
	}
	c.flags(cmd, "the response")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		done, err := admin.Upgrade(ctx)
		switch {
		case err != nil:
			return err
		case asJSON:
			return a.printJSON(done)
		case done.Before == done.FormatLevel:
			return a.print(fmt.Sprintf("format level %d already", done.FormatLevel))
		}
		return a.print(fmt.Sprintf("format level %d, was %d", done.FormatLevel, done.Before))
	}
	return cmd
}

// nextLevel is the format level that all nodes support; 0: not all have told.
func nextLevel(s *client.Status) uint32 {
	if len(s.Nodes) == 0 {
		return 0
	}
	least := s.Nodes[0].FormatLevelMax
	for _, n := range s.Nodes {
		least = min(least, n.FormatLevelMax)
	}
	return least
}
