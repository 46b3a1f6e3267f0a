// Package cluster runs clusters of real ostraka processes on one machine, and gives them disks and control groups of
// their own, for tests and benchmarks.
//
// The cluster itself is in an internal package and only named here, so that the ostraka binary can run one without
// importing the code that makes and mounts file systems. A Cluster is used by one goroutine; its processes' Kill, Pause
// and Resume by any.
package cluster

import (
	"context"

	"github.com/ostraka-db/ostraka/bench/internal/local"
	"github.com/ostraka-db/ostraka/client"
)

type (
	// Options describe a cluster.
	Options = local.Options
	// Cluster is a set of processes that form one cluster.
	Cluster = local.Cluster
	// Process is one node: `ostraka server` with a data directory of its own.
	Process = local.Process
)

// ErrRunning is returned when a process that is already running is started.
var ErrRunning = local.ErrRunning

// Start runs the processes and bootstraps them. On an error nothing is left running.
func Start(ctx context.Context, opts Options) (*Cluster, error) { return local.Start(ctx, opts) }

// Blank runs the processes without bootstrapping them.
func Blank(ctx context.Context, opts Options) (*Cluster, error) { return local.Blank(ctx, opts) }

// FreeAddresses returns different loopback addresses that were free a moment ago.
func FreeAddresses(n int) ([]string, error) { return local.FreeAddresses(n) }

// FreeAddress returns one loopback address that was free a moment ago.
func FreeAddress() (string, error) { return local.FreeAddress() }

// Led reports whether every shard has a leader.
func Led(s *client.Status) bool { return local.Led(s) }

// Converged reports whether every shard's replicas were reached and have the same index and contents.
func Converged(s *client.Status) bool { return local.Converged(s) }

// Healthy reports whether every node is up, every shard has a leader, and every replica is an undamaged voter.
func Healthy(s *client.Status) bool { return local.Healthy(s) }

// AwaitStatus polls a cluster's status until it is as wanted.
func AwaitStatus(ctx context.Context, admin *client.Admin, wanted func(*client.Status) bool) (*client.Status, error) {
	return local.AwaitStatus(ctx, admin, wanted)
}

// MostLeading returns the node that leads the most shards, and how many.
func MostLeading(s *client.Status) (id string, shards int) { return local.MostLeading(s) }
