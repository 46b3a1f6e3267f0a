package bench

import (
	"context"
	"fmt"

	"github.com/ostraka-db/ostraka/bench/internal/failover"
	"github.com/ostraka-db/ostraka/bench/internal/local"
)

// FailoverConfig describes a measurement of how long writes stall when a leader fails.
type FailoverConfig struct {
	// Binary is the ostraka executable, and ServerArgs are given to every `ostraka server`.
	Binary     string
	ServerArgs []string
	// Nodes and Shards; 0: 3 nodes, and the binary's default.
	Nodes, Shards int
	// Kills is how many times the node that leads the most shards is stopped: with SIGKILL or, Gently, with SIGTERM.
	Kills  int
	Gently bool
	// Progress is called after each kill, counted from 1; nil: never.
	Progress func(kill int, s FailoverSample)
}

// FailoverSample is the effect of one kill; see Sample in package failover.
type FailoverSample = failover.Sample

// FailoverResult is a measurement, in the form that `ostraka bench failover --json` prints; see Summary in package
// failover.
type FailoverResult struct {
	failover.Summary
	Shards int `json:"-"`
}

// RunFailover measures a temporary cluster of processes on this machine.
func RunFailover(ctx context.Context, cfg FailoverConfig) (result FailoverResult, err error) {
	cluster := local.Options{Binary: cfg.Binary, ServerArgs: cfg.ServerArgs, Nodes: cfg.Nodes, Shards: cfg.Shards}
	err = local.With(ctx, cluster, func(c *local.Cluster) error {
		o, err := failover.ForOstraka(ctx, c)
		if err != nil {
			return err
		}
		defer o.Close()
		var samples []failover.Sample
		for kill := 1; kill <= cfg.Kills; kill++ {
			s, err := failover.Once(ctx, o, cfg.Gently)
			if err != nil {
				return fmt.Errorf("%d of %d: %w", kill, cfg.Kills, err)
			}
			if samples = append(samples, s); cfg.Progress != nil {
				cfg.Progress(kill, s)
			}
		}
		result = FailoverResult{failover.Summarize(samples), o.Groups()}
		return nil
	})
	return result, err
}
