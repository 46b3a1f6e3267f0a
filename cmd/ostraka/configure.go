package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) configureCommand() *cobra.Command {
	var c connection
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "set SETTING VALUE",
		Short: "Change a cluster-wide setting",
		Long: `Changes a setting on all nodes, within seconds and permanently. "ostraka cluster status --json" shows
it. The only setting is eviction, which says what to delete when a node approaches its --max-memory:

  none  nothing: writes that need more memory are refused (the default)
  lru   the least recently used keys
  ttl   keys with a TTL, those that expire soonest first`,
		Example: "  ostraka cluster set eviction lru\n  ostraka cluster set eviction none --json",
		Args:    cobra.ExactArgs(2),
	}
	c.flags(cmd, "the response")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if args[0] != "eviction" {
			return usagef("unknown setting %q: expected eviction", args[0])
		}
		policy := client.Eviction(args[1])
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		if err := admin.SetEviction(ctx, policy); err != nil {
			return err
		}
		if asJSON {
			return a.printJSON(struct {
				Eviction client.Eviction `json:"eviction"`
			}{policy})
		}
		return a.print(fmt.Sprintf("eviction %s", policy))
	}
	return cmd
}
