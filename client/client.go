package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Client is a connection to one cluster. It is safe for concurrent use, and all goroutines share its connections, so
// one Client is enough for a process.
type Client struct {
	cfg       config
	endpoints []string
	pool      *pool
	budget    *budget
	refresher refresher
	watching  watching
	telemetry *telemetry // nil: nobody listens
	leases    keepers
	near      nearCaches
	hedging   *hedging   // nil: none
	spare     spareCalls // of all its pipelines

	// ctx ends at Close, and with it everything that the client does.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// routes is never nil once New has returned. Written by one fetch at a time.
	routes  atomic.Pointer[routes]
	cluster clusterIdentity
	// level is the cluster's format level, the highest that a node told; 0: not known.
	level atomic.Uint32
	// underWay is the sum of all backlogs.
	underWay atomic.Int64
}

// New connects to a cluster and fetches its shard map. One reachable endpoint is enough; the client discovers the other
// nodes.
//
// An endpoint is "host:port" or "http://host:port". An item may also be a list, separated by commas or spaces.
// Connections honor HTTPS_PROXY and NO_PROXY unless [WithDialer] is given.
//
// New tries each endpoint once, unless [WithWaitForReady] is given. Errors: [ErrNoEndpoint], [ErrNotBootstrapped],
// [ErrUnauthenticated], and [ErrInvalid] for a bad endpoint or option.
func New(ctx context.Context, endpoints []string, opts ...Option) (*Client, error) {
	cfg, err := newConfig(opts)
	if err != nil {
		return nil, err
	}
	if endpoints, err = cfg.parseEndpoints(endpoints); err != nil {
		return nil, err
	}
	c := &Client{
		cfg:       cfg,
		endpoints: endpoints,
		budget:    newBudget(cfg.retryRate, cfg.retryBurst, time.Now()),
		spare:     newSpareCalls(),
		refresher: refresher{ahead: make(chan *node, 1)},
	}
	if c.telemetry, err = newTelemetry(&cfg); err != nil {
		return nil, err
	}
	c.pool = newPool(&cfg, grpc.WithPerRPCCredentials(&c.cluster))
	c.hedging = newHedging(c)
	c.pool.header = func() *ostrakapb.Header {
		return &ostrakapb.Header{ClientId: cfg.clientID[:]}
	}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	err = c.start(ctx)
	if err == nil {
		err = c.near.start(c)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	c.refresher.wg.Go(c.pollMap)
	return c, nil
}

// start fetches the first map.
func (c *Client) start(ctx context.Context) error {
	ctx, cancel := c.cfg.bounded(ctx)
	defer cancel()
	return c.pool.untilReady(ctx, c.cfg.waitForReady, func() error {
		err := c.fetchAny(ctx)
		switch {
		case c.routes.Load() != nil:
			return nil
		case errors.Is(err, ErrUnauthenticated): // the other nodes say the same, or are down
			all := err.(interface{ Unwrap() []error }).Unwrap()
			return all[slices.IndexFunc(all, isAccessError)]
		case errors.Is(err, ErrNotBootstrapped):
			return fmt.Errorf("%w; create a cluster with `ostraka cluster bootstrap --nodes ID=ADDRESS,…`", err)
		case errors.Is(err, ErrUnavailable):
			return fmt.Errorf("%w: %w", ErrNoEndpoint, err)
		case err == nil:
			return fmt.Errorf("%w: a node answered without a map", ErrNoEndpoint)
		}
		return err
	})
}

// Close cancels calls in flight, closes all connections and waits for the client's goroutines. Writes that were sent
// and not answered fail with [ErrOutcomeUnknown]. If a [Client.Lock] call was just abandoned, Close waits up to a
// second for it to leave the lock's queue. Close is idempotent.
func (c *Client) Close() error {
	c.leases.finish()
	c.refresher.mu.Lock()
	c.refresher.closed = true
	c.refresher.mu.Unlock()
	c.cancel(ErrClosed)
	c.pool.close()
	c.refresher.wg.Wait()
	c.watching.close()
	c.near.running.Wait()
	c.leases.close()
	return nil
}

// Map returns the shard map that the client currently routes by. The map is immutable.
func (c *Client) Map() *shard.Map { return c.routes.Load().m }

// ShardOf returns the shard that holds a key, according to [Client.Map].
func (c *Client) ShardOf(key []byte) shard.ID { return c.Map().ShardOf(shard.SlotOf(key)) }

// ClusterID returns the ID that the cluster was given at bootstrap.
func (c *Client) ClusterID() string { return *c.cluster.id.Load() }
