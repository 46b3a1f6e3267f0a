package sweep

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/local"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
	"github.com/ostraka-db/ostraka/client"
)

const (
	// A fresh cluster counts as idle once each shard is led from where the map wants it, which takes a node two seconds
	// a shard, and some time after.
	settleMax  = 3 * time.Minute
	settleRest = 5 * time.Second
)

// cost is what nodes have sent since their start, and what memory they hold.
type cost struct {
	frames    float64 // messages on the streams between nodes
	envelopes float64 // raft's messages inside them
	memory    float64 // resident bytes
}

// idleCosts prints what the nodes of an idle cluster use, on average.
func idleCosts(ctx context.Context, opts options) error {
	fmt.Printf("idle for %s, averages of three nodes\n\n", opts.idle)
	fmt.Println("| shards | % of a core | frames/s sent | raft messages/s sent | MiB resident | elections, of all nodes |")
	fmt.Println("| --- | --- | --- | --- | --- | --- |")
	for _, s := range opts.subjects() {
		log.Print(opts.name(s))
		err := withCluster(ctx, opts, s, func(c *local.Cluster) error {
			termsBefore, err := settle(ctx, c)
			if err != nil {
				return err
			}
			profiled := profile(ctx, opts, c, "idle-"+fileName(s), opts.idle)
			before, err := costs(ctx, c)
			if err != nil {
				return err
			}
			began, err := nodesTime(c) // asking for metrics is not idle
			if err != nil {
				return err
			}
			if err := rest(ctx, opts.idle); err != nil {
				return err
			}
			ended, err := nodesTime(c)
			if err != nil {
				return err
			}
			after, err := costs(ctx, c)
			if err := errors.Join(err, profiled()); err != nil {
				return err
			}
			termsAfter, err := terms(ctx, c, func(*client.Status) bool { return true })
			if err != nil {
				return err
			}
			n, seconds := float64(len(c.Nodes())), opts.idle.Seconds()
			fmt.Printf("| %s | %.1f | %.0f | %.0f | %.0f | %d |\n", strings.Replace(opts.name(s), " shards", "", 1), 100*(ended-began).Seconds()/n/seconds,
				(after.frames-before.frames)/n/seconds, (after.envelopes-before.envelopes)/n/seconds, after.memory/n/(1<<20), termsAfter-termsBefore)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// settle waits until the cluster is idle, and returns the sum of the shards' terms.
func settle(ctx context.Context, c *local.Cluster) (uint64, error) {
	settled, cancel := context.WithTimeout(ctx, settleMax)
	defer cancel()
	preferred := func(s *client.Status) bool {
		return !slices.ContainsFunc(s.Shards, func(sh client.ShardStatus) bool { return sh.Leader != sh.Preferred })
	}
	if _, err := terms(settled, c, preferred); err != nil {
		return 0, err
	}
	if err := rest(ctx, settleRest); err != nil {
		return 0, err
	}
	return terms(settled, c, preferred)
}

// terms adds up the shards' terms once the status is as wanted: each election makes it one more, at least. On a busy
// machine some are lost and held while nothing else happens, and cost more than all that is there to prevent them.
func terms(ctx context.Context, c *local.Cluster, wanted func(*client.Status) bool) (sum uint64, err error) {
	status, err := c.AwaitStatus(ctx, wanted)
	if err != nil {
		return 0, err
	}
	for _, sh := range status.Shards {
		sum += sh.Term
	}
	return sum, nil
}

func rest(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// costs adds up all nodes.
func costs(ctx context.Context, c *local.Cluster) (cost, error) {
	var sum cost
	for _, p := range c.Nodes() {
		err := p.Metrics(ctx, func(name, labels string, value float64) {
			switch {
			case name == "ostraka_peer_frames_total" && strings.Contains(labels, `"sent"`):
				sum.frames += value
			case name == "ostraka_peer_envelopes_total" && strings.Contains(labels, `"sent"`):
				sum.envelopes += value
			case name == "process_resident_memory_bytes":
				sum.memory += value
			}
		})
		if err != nil {
			return cost{}, err
		}
	}
	return sum, nil
}

// nodesTime is the processor time that all nodes have used.
func nodesTime(c *local.Cluster) (time.Duration, error) {
	var sum time.Duration
	for _, p := range c.Nodes() {
		cpu, err := proc.CPUTime(p.Pid())
		if err != nil {
			return 0, err
		}
		sum += cpu
	}
	return sum, nil
}
