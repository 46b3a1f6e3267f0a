// Package local runs clusters of real ostraka processes on loopback, for tests and benchmarks that mean
// what they say: a killed node is a killed process, a paused one a stopped one, and its disk is a directory.
//
// It owns ports, directories and processes. It knows of Ostraka only what a user does: the command line and the
// client library. A Cluster is used by one goroutine; its processes' Kill, Pause and Resume by any.
package local

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/proc"
	"github.com/ostraka-db/ostraka/client"
)

// Options describe a cluster. Zero values take the defaults named.
type Options struct {
	// Binary is the ostraka executable.
	Binary string
	// Dir holds a data directory and a log file for each node.
	Dir string
	// Nodes is how many; default 3. They are called n1, n2, ….
	Nodes int
	// Spares is how many more processes run, but are left blank by the bootstrap. They come last in all lists.
	Spares int
	// Shards and Replicas of the bootstrap; 0: the binary's defaults.
	Shards, Replicas int
	// ServerArgs are given to every `ostraka server`.
	ServerArgs []string
	// HTTP gives every node an HTTP listener.
	HTTP bool
	// Redis gives every node both Redis ports.
	Redis bool
	// Secure turns on TLS and, with the bootstrap, users. Clients need ClientOptions.
	Secure bool
	// Hosts are the nodes' IP addresses, on which they use the same ports; nil: loopback, each with ports of its own.
	Hosts []string
	// Wrap returns a command that runs a node's process, such as one that puts it into a network namespace; it must
	// become that process, since that is what is killed. nil: none.
	Wrap func(id string) []string
}

// Cluster is a set of processes that were made one cluster.
type Cluster struct {
	opts     Options
	nodes    []*Process
	security *security
}

// Start runs the processes and bootstraps them. On an error nothing is left running.
func Start(ctx context.Context, opts Options) (*Cluster, error) {
	c, err := Blank(ctx, opts)
	if err != nil {
		return nil, err
	}
	if err := c.Bootstrap(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// startMax bounds how long With waits for its cluster.
const startMax = time.Minute

// With runs use on a new cluster in a temporary directory, which takes the place of opts.Dir, and removes both.
func With(ctx context.Context, opts Options, use func(*Cluster) error) (err error) {
	if opts.Dir, err = os.MkdirTemp("", "ostraka-bench-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(opts.Dir)) }()
	starting, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	c, err := Start(starting, opts)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	return use(c)
}

// Blank runs the processes without making them a cluster.
func Blank(ctx context.Context, opts Options) (*Cluster, error) {
	if opts.Nodes == 0 {
		opts.Nodes = 3
	}
	addresses, err := opts.addresses()
	if err != nil {
		return nil, err
	}
	c := &Cluster{opts: opts}
	if opts.Secure {
		if c.security, err = newSecurity(opts.Dir, addresses); err != nil {
			return nil, err
		}
	}
	for i := range opts.Nodes + opts.Spares {
		id := fmt.Sprintf("n%d", i+1)
		own := addresses[i*opts.ports():]
		p := &Process{ID: id, Address: own[0], Binary: opts.Binary, args: opts.ServerArgs, security: c.security,
			DataDir: filepath.Join(opts.Dir, id), LogPath: filepath.Join(opts.Dir, id+".log")}
		if opts.HTTP {
			p.HTTPAddress = own[1]
		}
		if opts.Redis {
			p.RedisAddress, p.RedisClusterAddress = own[2], own[3]
		}
		if opts.Wrap != nil {
			p.wrap = opts.Wrap(id)
		}
		if err := p.Start(); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		c.nodes = append(c.nodes, p)
	}
	for _, p := range c.nodes {
		if err := p.AwaitListening(ctx); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// hostPort is the port of nodes that have a host of their own; their other ports follow it.
const hostPort = 7400

// ports returns how many ports a node has: gRPC, HTTP, and perhaps the two of Redis.
func (o *Options) ports() int {
	if o.Redis {
		return 4
	}
	return 2
}

// addresses returns those of all ports of each node in turn.
func (o *Options) addresses() ([]string, error) {
	if o.Hosts == nil {
		return FreeAddresses(o.ports() * (o.Nodes + o.Spares))
	}
	if len(o.Hosts) != o.Nodes+o.Spares {
		return nil, fmt.Errorf("%d hosts for %d nodes", len(o.Hosts), o.Nodes+o.Spares)
	}
	var addresses []string
	for _, host := range o.Hosts {
		for i := range o.ports() {
			addresses = append(addresses, fmt.Sprintf("%s:%d", host, hostPort+i))
		}
	}
	return addresses, nil
}

// FreeAddresses returns loopback addresses that were free a moment ago. All are held at once, so that they differ.
// Where all of 127.0.0.0/8 is this machine, they are of a random host in it: a port whose node is down for a while is
// then not taken by another cluster.
func FreeAddresses(n int) ([]string, error) {
	host := "127.0.0.1"
	if runtime.GOOS == "linux" {
		host = fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254))
	}
	addresses := make([]string, n)
	for i := range addresses {
		l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		if err != nil {
			return nil, err
		}
		defer l.Close()
		addresses[i] = l.Addr().String()
	}
	return addresses, nil
}

// FreeAddress returns one loopback address that was free a moment ago.
func FreeAddress() (string, error) {
	addresses, err := FreeAddresses(1)
	if err != nil {
		return "", err
	}
	return addresses[0], nil
}

// Bootstrap makes the running processes one cluster and waits until every shard has a leader.
func (c *Cluster) Bootstrap(ctx context.Context) error {
	spec := client.BootstrapSpec{Shards: c.opts.Shards, Replicas: c.opts.Replicas}
	for _, p := range c.nodes[:c.opts.Nodes] {
		spec.Nodes = append(spec.Nodes, client.NodeSpec{ID: p.ID, Address: p.Address})
	}
	admin, err := client.NewAdmin(c.Endpoints()[:c.opts.Nodes], c.ClientOptions(Root)...)
	if err != nil {
		return err
	}
	defer admin.Close()
	if _, err := admin.Bootstrap(ctx, spec); err != nil {
		return err
	}
	if _, err := c.AwaitStatus(ctx, Led); err != nil || !c.opts.Secure {
		return err
	}
	return enableUsers(ctx, admin)
}

// Led holds for a status in which every shard has a leader.
func Led(s *client.Status) bool {
	return len(s.Shards) > 0 && !slices.ContainsFunc(groups(s), func(sh client.ShardStatus) bool { return sh.Leader == "" })
}

// Balanced holds for a status in which every shard is led by its preferred node.
func Balanced(s *client.Status) bool {
	return Led(s) && !slices.ContainsFunc(s.Shards, func(sh client.ShardStatus) bool { return sh.Leader != sh.Preferred })
}

// groups returns the shards, retired ones included.
func groups(s *client.Status) []client.ShardStatus { return slices.Concat(s.Shards, s.RetiredShards) }

// Converged holds for a status in which every replica of every shard was reached, has applied the same index
// and has the same contents.
func Converged(s *client.Status) bool {
	if !Led(s) {
		return false
	}
	for _, sh := range groups(s) {
		for _, r := range sh.Replicas {
			first := sh.Replicas[0]
			if r.Role == "" || r.AppliedIndex != first.AppliedIndex || r.Checksum != first.Checksum || r.Keys != first.Keys {
				return false
			}
		}
	}
	return true
}

// Healthy holds for a status in which every node is up, every shard has a leader, and all replicas run, vote and are
// whole, those of the cluster's own state too.
func Healthy(s *client.Status) bool {
	if !Led(s) {
		return false
	}
	for _, n := range s.Nodes {
		if n.State != "up" || n.Leaving || n.MetaReplica != "ok" && n.MetaReplicaID != 0 {
			return false
		}
	}
	for _, sh := range groups(s) {
		for _, r := range sh.Replicas {
			if !r.Voter || r.State != "ok" || r.Role != "leader" && r.Role != "follower" {
				return false
			}
		}
	}
	return true
}

// AwaitStatus asks for the cluster's status until it is as wanted.
func (c *Cluster) AwaitStatus(ctx context.Context, wanted func(*client.Status) bool) (*client.Status, error) {
	admin, err := client.NewAdmin(c.Endpoints(), c.ClientOptions(Root)...)
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	return AwaitStatus(ctx, admin, wanted)
}

// AwaitStatus asks for a cluster's status until it is as wanted.
func AwaitStatus(ctx context.Context, admin *client.Admin, wanted func(*client.Status) bool) (*client.Status, error) {
	var last *client.Status
	var lastErr error
	for {
		asked, cancel := context.WithTimeout(ctx, 8*time.Second)
		s, err := admin.Status(asked)
		cancel()
		if err == nil {
			last = s
			if wanted(s) {
				return s, nil
			}
		}
		lastErr = err
		select {
		case <-ctx.Done():
			return last, fmt.Errorf("the cluster did not reach the expected state: %w (last status: %s)", errors.Join(ctx.Err(), lastErr), describe(last))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func describe(s *client.Status) string {
	if s == nil {
		return "none"
	}
	var b strings.Builder
	for _, n := range s.Nodes {
		fmt.Fprintf(&b, "%s %s; ", n.ID, n.State)
	}
	for _, sh := range groups(s) {
		fmt.Fprintf(&b, "shard %d led by %q:", sh.ID, sh.Leader)
		for _, r := range sh.Replicas {
			fmt.Fprintf(&b, " %s %s applied %d keys %d sum %x", r.Node, r.Role, r.AppliedIndex, r.Keys, r.Checksum)
		}
		b.WriteString("; ")
	}
	for _, job := range s.Jobs {
		fmt.Fprintf(&b, "job %d (%s) is %s, waiting for %q; ", job.ID, job.Description, job.State, job.Waiting)
	}
	return b.String()
}

// Dir is where the nodes have their data and logs.
func (c *Cluster) Dir() string { return c.opts.Dir }

// Nodes returns the processes in the order of their names.
func (c *Cluster) Nodes() []*Process { return c.nodes }

// Node returns the process with that id, or nil.
func (c *Cluster) Node(id string) *Process {
	for _, p := range c.nodes {
		if p.ID == id {
			return p
		}
	}
	return nil
}

// Endpoints returns every node's address.
func (c *Cluster) Endpoints() []string {
	endpoints := make([]string, len(c.nodes))
	for i, p := range c.nodes {
		endpoints[i] = p.Address
	}
	return endpoints
}

// MostLeading returns the node that leads most shards, and how many.
func MostLeading(s *client.Status) (id string, shards int) {
	count := make(map[string]int)
	for _, sh := range s.Shards {
		count[sh.Leader]++
	}
	for _, n := range s.Nodes { // in order, so that ties are settled alike
		if count[n.ID] > shards {
			id, shards = n.ID, count[n.ID]
		}
	}
	return id, shards
}

// Close kills what still runs.
func (c *Cluster) Close() error {
	var failed error
	for _, p := range c.nodes {
		failed = errors.Join(failed, p.Kill())
	}
	return failed
}

// Logs returns the end of every node's log, for a failed test's report.
func (c *Cluster) Logs(bytesMax int64) string {
	var b strings.Builder
	for _, p := range c.nodes {
		fmt.Fprintf(&b, "--- %s (%s)\n%s\n", p.ID, p.Address, proc.Tail(p.LogPath, bytesMax))
	}
	return b.String()
}
