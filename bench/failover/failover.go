// Package failover measures how long the clients of a replicated database wait when its leader's process is stopped.
// Each group of replicas is written every few milliseconds, and the result is the longest gap between two
// acknowledgements of any group.
//
// It works with any database that implements Cluster. bench.RunFailover is the whole measurement for Ostraka. The code
// is in an internal package, which the ostraka binary can import without package cluster.
package failover

import (
	"context"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/bench/internal/failover"
	"github.com/ostraka-db/ostraka/bench/internal/local"
)

// Cluster is what is measured. Its methods are called by one goroutine, except for Write.
type Cluster interface {
	// Groups is the number of replica groups, each with a leader of its own.
	Groups() int
	// Write writes a key of a group, counted from 0, with a client that retries until ctx ends. From any goroutine.
	Write(ctx context.Context, group int) error
	// Settle waits until every node runs and has caught up, and returns the one that leads the most groups.
	Settle(ctx context.Context) (node string, err error)
	// End stops a node's process, with SIGKILL or, gently, with SIGTERM, and returns once it has exited.
	End(ctx context.Context, node string, gently bool) error
	// Restart starts a stopped node again.
	Restart(ctx context.Context, node string) error
}

// Sample is the effect of stopping one process: the Node, the longest Gap, the number of calls that Failed despite
// retries, and their FirstError.
type Sample failover.Sample

// Once stops the process that leads the most groups, measures the effect, and starts it again.
func Once(ctx context.Context, c Cluster, gently bool) (Sample, error) {
	s, err := failover.Once(ctx, c, gently)
	return Sample(s), err
}

// Summary summarizes samples.
type Summary struct {
	Ends int `json:"ends"`
	// Failed counts calls that failed despite retries.
	Failed int `json:"failed"`
	// GapMS are percentiles of the gaps, by nearest rank.
	GapMS Percentiles `json:"gap_ms"`
}

// Percentiles are P50, P90, P99 and Max of a duration, in milliseconds.
type Percentiles failover.Percentiles

// Summarize summarizes samples.
func Summarize(samples []Sample) Summary {
	converted := make([]failover.Sample, len(samples))
	for i, s := range samples {
		converted[i] = failover.Sample(s)
	}
	s := failover.Summarize(converted)
	return Summary{Ends: s.Ends, Failed: s.Failed, GapMS: Percentiles(s.GapMS)}
}

// Ostraka is a Cluster of ostraka processes, with one group for each shard. Close closes its client, not the cluster.
type Ostraka struct{ ostraka }

type ostraka = failover.Ostraka

// ForOstraka connects to a cluster that is to be measured.
func ForOstraka(ctx context.Context, c *cluster.Cluster) (*Ostraka, error) {
	o, err := failover.ForOstraka(ctx, (*local.Cluster)(c))
	if err != nil {
		return nil, err
	}
	return &Ostraka{*o}, nil
}
