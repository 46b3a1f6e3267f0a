package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

const configureLong = `Changes a setting on all nodes, permanently. "ostraka cluster status --json" shows them all.

  replicas N       replicas of each shard, 1 to 7
  balancer on|off  even out replicas and leaders, and repair after lost nodes
  repair-after D   how long a node is away before that repair; at least 10s
  bandwidth SIZE   bytes per second that jobs may copy; at least 64KiB
  eviction POLICY  what to delete when a node approaches its --max-memory

The eviction policies are:

  none  nothing: writes that need more memory are refused (the default)
  lru   the least recently used keys
  ttl   keys with a TTL, those that expire soonest first

Setting replicas starts a job and waits for it, as "ostraka cluster reshard" does; --dry-run and --no-wait are for that.
The other settings take effect within seconds.`

// setting stores one value in a cluster, and returns what to print as text and as JSON.
type setting func(context.Context, *client.Admin) (text string, value any, err error)

func (a *app) configureCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set SETTING VALUE",
		Short: "Change a cluster-wide setting",
		Long:  configureLong,
		Example: `  ostraka cluster set replicas 3
  ostraka cluster set balancer off
  ostraka cluster set bandwidth 20MiB
  ostraka cluster set eviction lru`,
		Args: cobra.ExactArgs(2),
	}
	f := addJobFlags(cmd)
	f.addDryRun(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, value := args[0], args[1]
		if name == "replicas" {
			n, err := strconv.Atoi(value)
			if err != nil || n < 1 || n > replicasMax {
				return usagef("replicas %q: expected a number from 1 to %d", value, replicasMax)
			}
			return a.change(cmd.Context(), f, client.SetReplicas{Replicas: n})
		}
		set, err := parseSetting(name, value)
		if err != nil {
			return usagef("%s %q: %w", name, value, err)
		}
		ctx, admin, end, err := a.admin(cmd.Context(), f.connection)
		if err != nil {
			return err
		}
		defer end()
		text, result := fmt.Sprintf("would set %s to %s", name, value), any(map[string]bool{"dry_run": true})
		if !f.dryRun {
			text, result, err = set(ctx, admin)
		}
		switch {
		case err != nil:
			return hintRepeat(err)
		case f.json:
			return a.printJSON(result)
		}
		return a.print(text)
	}
	return cmd
}

func parseSetting(name, value string) (setting, error) {
	switch name {
	case "eviction":
		policy := client.Eviction(value)
		if policy != client.EvictNone && policy != client.EvictLRU && policy != client.EvictTTL {
			return nil, errors.New("expected none, lru or ttl")
		}
		return func(ctx context.Context, admin *client.Admin) (string, any, error) {
			return "eviction " + value, map[string]string{name: value}, admin.SetEviction(ctx, policy)
		}, nil
	case "balancer":
		if value != "on" && value != "off" {
			return nil, errors.New("expected on or off")
		}
		return func(ctx context.Context, admin *client.Admin) (string, any, error) {
			b, err := admin.SetBalancer(ctx, value == "on")
			return "balancer " + value, b, err
		}, nil
	case "repair-after":
		after, err := parseDuration(value)
		return func(ctx context.Context, admin *client.Admin) (string, any, error) {
			b, err := admin.SetRepairAfter(ctx, after)
			return fmt.Sprint("repair-after ", time.Duration(b.RepairAfterMs)*time.Millisecond), b, err
		}, err
	case "bandwidth":
		digits, err := normalizeSize(strings.TrimSuffix(value, "/s"))
		if err != nil {
			return nil, err
		}
		rate, err := strconv.ParseUint(digits, 10, 63)
		if err != nil {
			return nil, errOutOfRange
		}
		return func(ctx context.Context, admin *client.Admin) (string, any, error) {
			b, err := admin.SetBandwidth(ctx, rate)
			return fmt.Sprintf("bandwidth %s/s", readableBytes(b.BytesPerSecond)), b, err
		}, nil
	}
	return nil, errors.New("unknown setting: expected replicas, balancer, repair-after, bandwidth or eviction")
}
