package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ostraka-db/ostraka/server"
)

const serverLong = `Runs one node. A new node forms a cluster with --bootstrap-expect, joins one with --join, or else
waits for "ostraka cluster bootstrap" or "ostraka cluster add-node". A member resumes from its data directory, which
holds its identity and all of its durable state.

The first SIGTERM or SIGINT transfers leadership, drains running requests and exits with 0. A second one exits at once
with 1. No acknowledged write is lost either way.

On Linux the server restarts itself once, in the same process, with a Go runtime setting that saves thread wake-ups.
Set GODEBUG=schedtrace=0 to turn that off.`

func (a *app) serverCommand() *cobra.Command {
	var cfg server.Config
	var logging logFlags
	var redis redisFlags
	cmd := &cobra.Command{
		Use:   "server --id ID --data-dir DIR",
		Short: "Run a node",
		Long:  serverLong,
		Example: `  ostraka server --id n1 --data-dir /var/lib/ostraka --listen 10.0.0.1:7400
  ostraka server --id n1 --data-dir /data --listen db1:7400 --bootstrap-expect 3 --peers db1:7400,db2:7400,db3:7400
  ostraka server --id n4 --data-dir /data --listen db4:7400 --join db1:7400
  ostraka server --id n1 --data-dir /data --bootstrap-expect 1 --redis-listen 127.0.0.1:6379
  ostraka server --config /etc/ostraka.toml --max-memory 4GiB
  OSTRAKA_ID=n1 ostraka server --data-dir /data --listen 0.0.0.0:7400 --advertise node-1.example.net:7400`,
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	serverFlags(flags, &cfg)
	serverTLSFlags(flags, &cfg.TLS)
	limitFlags(flags, &cfg)
	redis.add(flags)
	logging.add(flags, "info")
	var all []string
	flags.VisitAll(func(f *pflag.Flag) { all = append(all, f.Name) })
	settings(flags, all...)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		outliveReaders()
		if cfg.Logger, err = a.startLogging(logging); err != nil {
			return err
		}
		if cfg.DrainTimeout < 0 {
			return usagef("--drain-timeout must not be negative")
		}
		if err := redis.configure(&cfg); err != nil {
			return err
		}
		switch cfg.AuditLog {
		case "":
			cfg.AuditLog = filepath.Join(cfg.DataDir, "audit.log")
		case "off":
			cfg.AuditLog = ""
		}
		if cfg.TLS != (server.TLSConfig{}) { // tools that renew certificates send it; they are reloaded anyway
			signal.Ignore(syscall.SIGHUP)
		}
		node, err := server.New(cfg)
		if err != nil {
			return err
		}
		ctx, stop := context.WithCancel(cmd.Context())
		var background sync.WaitGroup
		defer background.Wait()
		defer stop()
		background.Go(func() { notifySystemd(ctx, node, cfg.Logger) })
		if os.Getenv("GOMEMLIMIT") == "" {
			background.Go(func() { node.LimitHeap(ctx) })
		}
		return node.Run(ctx)
	}
	return cmd
}

func serverFlags(flags *pflag.FlagSet, cfg *server.Config) {
	flags.StringVar(&cfg.ID, "id", "", "the node's permanent `name` in its cluster")
	flags.StringVar(&cfg.DataDir, "data-dir", "", "`directory` for the node's identity, log and snapshots")
	flags.StringVar(&cfg.Listen, "listen", defaultEndpoint, "`host:port` to listen on for clients and other nodes")
	flags.StringVar(&cfg.Advertise, "advertise", "",
		"`host:port` at which others reach this node "+
			"(default the address given to bootstrap, or --listen once it changes)")
	flags.StringSliceVar(&cfg.Peers, "peers", nil,
		"`addresses` of other nodes; needed with --bootstrap-expect, or when every address in the cluster has changed")
	flags.IntVar(&cfg.BootstrapExpect, "bootstrap-expect", 0, "form a new cluster with the nodes of --peers, "+
		"once all of them run with this flag and are at least this many; ignored by a member")
	flags.StringSliceVar(&cfg.Join, "join", nil,
		"`addresses` of nodes of a running cluster; a new node asks them to add it")
	flags.BoolVar(&cfg.RejoinIfRemoved, "rejoin-if-removed", false,
		"if the node was removed from its cluster before this start, delete its data and --join again")
	flags.StringVar(&cfg.Zone, "zone", "", "`name` of the node's failure domain")
	flags.StringVar(&cfg.HTTPListen, "http-listen", "", "`host:port` to serve the console, /metrics and probes on")
	flags.StringSliceVar(&cfg.ConsoleHosts, "console-hosts", nil,
		"host `names` under which browsers may open the console, besides those in the node's addresses")
	flags.BoolVar(&cfg.PProf, "pprof", false, "serve Go profiles under /debug/pprof/ on --http-listen")
	flags.StringVar(&cfg.AuditLog, "audit-log", "", "`file` for logins, refusals and administrative changes, as JSON "+
		"lines; - for stdout, or off (default audit.log in --data-dir)")
	flags.StringVar(&cfg.Sync, "sync", server.SyncAlways, "fsync `mode`: always, before a write is acknowledged; "+
		"or interval, within 100 ms after, so that a power failure can lose writes")
	flags.DurationVar(&cfg.Timing.Election, "election-timeout", 0,
		"how long followers wait for a leader before they start an election (default 1s)")
	flags.DurationVar(&cfg.ClockStepMax, "clock-step-max", 0, "longest outage that counts against TTLs without "+
		"\"ostraka cluster clock accept\" (default 168h)")
	flags.BoolVar(&cfg.LeaseReads, "lease-reads", false, "serve --read-level lease without contacting other nodes; "+
		"set it on all nodes; failover takes up to one election timeout longer")
	flags.Uint64Var(&cfg.Snapshots.LogBytes, "snapshot-log-bytes", 0, "snapshot a replica after this many `bytes` of "+
		"log, or sooner while the node is idle (default the shard's size, from 64MiB to 256MiB)")
	flags.Uint64Var(&cfg.Snapshots.TrailingEntries, "snapshot-trailing-entries", 0,
		"minimum number of log entries to keep before a snapshot (default 100)")
	flags.DurationVar(&cfg.Verify.Every, "verify-every", 0,
		"interval between background replica comparisons, of a few slots each; negative: never (default 10s)")
	flags.IntVar(&cfg.Verify.Share, "verify-share", 0, "`percent` of a core for comparing replicas (default 5)")
	flags.IntVar(&cfg.Reaping.Share, "expiry-share", 0,
		"`percent` of a core for removing expired keys while the node serves requests (default 10)")
	flags.DurationVar(&cfg.DrainTimeout, "drain-timeout", 0,
		"time allowed at shutdown for transferring leadership and finishing requests (default 15s)")
}

func limitFlags(flags *pflag.FlagSet, cfg *server.Config) {
	flags.Int64Var(&cfg.MaxMemory, "max-memory", 0, "limit on the `bytes` that keys, values and their indexes take; "+
		"at the limit, writes that need more are refused (default no limit)")
	flags.IntVar(&cfg.Limits.KeyBytesMax, "key-bytes-max", 0, "largest key in `bytes`, up to 32KiB (default 32KiB)")
	flags.IntVar(&cfg.Limits.ValueBytesMax, "value-bytes-max", 0,
		"largest value in `bytes`, up to 64MiB; use the same on all nodes (default 8MiB)")
	flags.IntVar(&cfg.Limits.ConnectionsMax, "connections-max", 0,
		"maximum number of client connections (default 16384, or what the open file limit allows)")
	flags.IntVar(&cfg.Limits.CallsMax, "calls-max", 0,
		"maximum number of concurrent requests that are not pipelined, such as scans (default 4096)")
	flags.IntVar(&cfg.Limits.WatchesMax, "watches-max", 0, "maximum number of open watches (default 65536)")
	flags.IntVar(&cfg.WatchHistoryBytes, "watch-history-bytes", 0,
		"`bytes` of recent changes that each replica keeps for watches to resume from, and twice as much of long values; "+
			"negative: disable watches (default 8MiB)")
	flags.IntVar(&cfg.Limits.WatchBacklogBytes, "watch-backlog-bytes", 0,
		"`bytes` of changes that may wait to be sent to all watches together (default 512MiB)")
}
