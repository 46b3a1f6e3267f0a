package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Client talks to one cluster. All methods are safe for use by many goroutines; one Client per process is
// enough, and shares its connections among them.
type Client struct {
	cfg       config
	endpoints []string
	pool      *pool
	sessions  sessions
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

// New reaches a cluster through any of its nodes' addresses ("host:port") and fetches its map; after that the
// client finds the other nodes by itself.
//
// Errors: ErrNoEndpoint if no endpoint answered, ErrNotBootstrapped if one answered that belongs to no cluster
// yet, ErrInvalid for a bad option. New tries each endpoint once, unless given [WithWaitForReady].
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
		case errors.Is(err, ErrNotBootstrapped):
			return fmt.Errorf("%w; make a cluster with `ostraka cluster bootstrap --nodes ID=ADDRESS,…`", err)
		case errors.Is(err, ErrUnavailable):
			return fmt.Errorf("%w: %w", ErrNoEndpoint, err)
		case err == nil:
			return fmt.Errorf("%w: a node answered without a map", ErrNoEndpoint)
		}
		return err
	})
}

// Close ends the calls that are under way, closes all connections and waits for the client's goroutines.
// Writes that were sent and not answered report ErrOutcomeUnknown. Where a [Client.Lock] has just been given up, it waits for up to a second until the cluster
// knows. Close may be called again.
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

// Map returns the map by which the client routes at the moment. It is immutable.
func (c *Client) Map() *shard.Map { return c.routes.Load().m }

// ShardOf returns the shard that holds a key by the map known here.
func (c *Client) ShardOf(key []byte) shard.ID { return c.Map().ShardOf(shard.SlotOf(key)) }

// ClusterID returns the identity that the cluster was given at its bootstrap.
func (c *Client) ClusterID() string { return *c.cluster.id.Load() }
