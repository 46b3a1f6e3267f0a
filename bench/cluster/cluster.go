// Package cluster runs clusters of real ostraka processes on one machine, and gives them disks and control groups of
// their own, for tests and benchmarks.
//
// The cluster itself is in an internal package and only wrapped here, so that the ostraka binary can run one without
// importing the code that makes and mounts file systems. A Cluster is used by one goroutine; its processes' Kill, Pause
// and Resume by any.
package cluster

import (
	"context"

	"github.com/ostraka-db/ostraka/bench/internal/local"
	"github.com/ostraka-db/ostraka/client"
)

// Options describe a cluster: its Binary and Dir, and optionally Nodes (3), blank Spares, Shards, Replicas,
// ServerArgs, HTTP and Redis listeners, the nodes' Hosts, and a command to Wrap each process in.
type Options local.Options

// Cluster is a set of processes that form one cluster.
type Cluster local.Cluster

// Start runs the processes and bootstraps them. On an error nothing is left running.
func Start(ctx context.Context, opts Options) (*Cluster, error) {
	c, err := local.Start(ctx, local.Options(opts))
	return (*Cluster)(c), err
}

// Blank runs the processes without bootstrapping them.
func Blank(ctx context.Context, opts Options) (*Cluster, error) {
	c, err := local.Blank(ctx, local.Options(opts))
	return (*Cluster)(c), err
}

func (c *Cluster) local() *local.Cluster { return (*local.Cluster)(c) }

// Bootstrap makes the running processes one cluster and waits until every shard has a leader.
func (c *Cluster) Bootstrap(ctx context.Context) error { return c.local().Bootstrap(ctx) }

// AwaitStatus polls the cluster's status until it is as wanted.
func (c *Cluster) AwaitStatus(ctx context.Context, wanted func(*client.Status) bool) (*client.Status, error) {
	return c.local().AwaitStatus(ctx, wanted)
}

// Nodes returns the processes in the order of their names.
func (c *Cluster) Nodes() (nodes []*Process) {
	for _, p := range c.local().Nodes() {
		nodes = append(nodes, (*Process)(p))
	}
	return nodes
}

// Node returns the process with that ID, or nil.
func (c *Cluster) Node(id string) *Process { return (*Process)(c.local().Node(id)) }

// Endpoints returns every node's address.
func (c *Cluster) Endpoints() []string { return c.local().Endpoints() }

// Logs returns the end of every node's log.
func (c *Cluster) Logs(bytesMax int64) string { return c.local().Logs(bytesMax) }

// Close kills what still runs.
func (c *Cluster) Close() error { return c.local().Close() }

// FreeAddresses returns different loopback addresses that were free a moment ago.
func FreeAddresses(n int) ([]string, error) { return local.FreeAddresses(n) }

// FreeAddress returns one loopback address that was free a moment ago.
func FreeAddress() (string, error) { return local.FreeAddress() }

// Led reports whether every shard has a leader.
func Led(s *client.Status) bool { return local.Led(s) }

// Balanced reports whether every shard is led by its preferred node.
func Balanced(s *client.Status) bool { return local.Balanced(s) }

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
