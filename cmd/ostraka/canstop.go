package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) canStopCommand() *cobra.Command {
	var c connection
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "can-stop ID",
		Short: "Check whether a node can be stopped without an outage",
		Long: `Exits with 0 if every shard and the meta group keep a majority of reachable, caught-up voters without
the node. Otherwise it names the groups that would not, and exits with 4.

The answer holds for that moment and reserves nothing, so stop one node at a time.`,
		Example: `  ostraka cluster can-stop n2 && systemctl restart ostraka
  until ostraka cluster can-stop n2; do sleep 1; done`,
		Args: cobra.ExactArgs(1),
	}
	c.flags(cmd, "the response")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		check, err := admin.CanStop(ctx, args[0])
		switch {
		case err != nil:
			return err
		case asJSON:
			err = a.printJSON(check)
		default:
			err = a.print(describeStop(check))
		}
		if err == nil && !check.CanStop {
			return toldError(exitConditionUnmet)
		}
		return err
	}
	return cmd
}

func describeStop(check client.StopCheck) string {
	if check.CanStop {
		return check.Node + " can be stopped"
	}
	lines := []string{check.Node + " cannot be stopped now:"}
	for _, g := range check.Groups {
		name := fmt.Sprint("shard ", g.Shard)
		if g.Shard == 0 {
			name = "meta group"
		}
		lines = append(lines, fmt.Sprintf("  %s: %s", name, g.Reason))
	}
	return strings.Join(lines, "\n")
}
