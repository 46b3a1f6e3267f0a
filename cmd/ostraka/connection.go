package main

import (
	"context"
	"iter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

// keyValue is what commands need of a cluster: a *client.Client, or a test's stand-in.
type keyValue interface {
	keyOperations
	TTL(ctx context.Context, key []byte, opts ...client.ReadOption) (client.KeyInfo, error)
	MultiGet(ctx context.Context, keys [][]byte, opts ...client.ReadOption) []client.GetResult
	MultiSet(ctx context.Context, items []client.SetItem) []error
	MultiDelete(ctx context.Context, keys [][]byte) ([]client.DeleteResult, []error)
	Atomic(ctx context.Context, b client.Batch) (client.BatchResult, error)
	Scan(ctx context.Context, keys client.KeyRange, opts ...client.ScanOption) iter.Seq2[client.Item, error]
	Watch(ctx context.Context, keys client.KeyRange, opts ...client.WatchOption) (changes, error)
	Lock(ctx context.Context, name []byte, ttl time.Duration) (lock, error)
	TokenOf(key []byte, version uint64) client.ReadToken
	ClusterID() string
	Close() error
}

// connection is how a command reaches a cluster.
type connection struct {
	endpoints []string
	timeout   time.Duration
}

// options make a client wait, within the timeout, for nodes that are starting.
func (c *connection) options() []client.Option {
	return []client.Option{client.WithTimeout(c.timeout), client.WithWaitForReady()}
}

// connect reaches a cluster through the client library.
func connect(ctx context.Context, c connection) (keyValue, error) {
	cl, err := client.New(ctx, c.endpoints, c.options()...)
	if err != nil {
		return nil, err
	}
	return clusterClient{cl}, nil
}

const (
	flagEndpoints   = "endpoints"
	flagTimeout     = "timeout"
	defaultEndpoint = "127.0.0.1:7400"
)

// flags adds the flags that every client command takes. timeoutOf says what --timeout bounds.
func (c *connection) flags(cmd *cobra.Command, timeoutOf string) {
	flags := cmd.Flags()
	flags.StringSliceVar(&c.endpoints, flagEndpoints, []string{defaultEndpoint},
		"comma-separated `addresses` of nodes; any one is enough")
	flags.DurationVar(&c.timeout, flagTimeout, client.DefaultTimeout, "how long to wait for "+timeoutOf)
	settings(flags, flagEndpoints, flagTimeout)
}

// bounded gives a whole command the timeout.
func (c *connection) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, c.timeout)
}

// admin connects for a cluster command. The timeout is for the whole command; end closes the connections.
func (c *connection) admin(ctx context.Context) (bounded context.Context, admin *client.Admin, end func(), err error) {
	if admin, err = client.NewAdmin(c.endpoints, c.options()...); err != nil {
		return nil, nil, nil, err
	}
	bounded, cancel := c.bounded(ctx)
	return bounded, admin, func() { admin.Close(); cancel() }, nil
}

// call is what a command does with a cluster, once its arguments are understood.
type call func(ctx context.Context, kv keyValue) error

// keyCommand completes a command that makes one call: understand the arguments, connect, call, close. The timeout is
// for all of it but the arguments, which may come from stdin.
func (a *app) keyCommand(cmd *cobra.Command, understand func(args []string) (call, error)) *cobra.Command {
	var c connection
	c.flags(cmd, "the response")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		call, err := understand(args)
		if err != nil {
			return err
		}
		ctx, cancel := c.bounded(cmd.Context())
		defer cancel()
		return a.withCluster(ctx, c, call)
	}
	return cmd
}

// longCommand completes a command that makes many calls, each within the timeout.
func (a *app) longCommand(cmd *cobra.Command, understand func(args []string) (call, error)) *cobra.Command {
	var c connection
	c.flags(cmd, "each request")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		call, err := understand(args)
		if err != nil {
			return err
		}
		return a.withCluster(cmd.Context(), c, call)
	}
	return cmd
}

func (a *app) withCluster(ctx context.Context, c connection, call call) error {
	kv, err := a.connect(ctx, c)
	if err != nil {
		return err
	}
	defer kv.Close()
	return call(ctx, kv)
}
