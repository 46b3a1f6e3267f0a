package client

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"slices"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// Defaults of the options.
const (
	// DefaultTimeout bounds a call whose context has no deadline.
	DefaultTimeout = 5 * time.Second
	// DefaultAttemptTimeout bounds one sending.
	DefaultAttemptTimeout = time.Second
	// DefaultRetriesPerSecond and DefaultRetryBurst are the retry budget of a client.
	DefaultRetriesPerSecond = 1000
	DefaultRetryBurst       = 1000
)

// attemptTimeoutMax leaves room for the multiples of the attempt timeout that the client computes.
const attemptTimeoutMax = 100 * 365 * 24 * time.Hour

// Option configures a Client or an Admin.
type Option func(*config)

type config struct {
	timeout        time.Duration
	attemptTimeout time.Duration
	dialer         func(ctx context.Context, address string) (net.Conn, error)
	logger         *slog.Logger
	retryRate      float64
	retryBurst     int
	traces         trace.TracerProvider // nil: none are made
	metrics        metric.MeterProvider // nil: nothing is measured
	near           []nearConfig
	waitForReady   bool
	hedge          bool
	hedgeAfter     time.Duration // 0: adapts
	// clientID is drawn at random: two clients with one identity would be taken for each other.
	clientID [16]byte
}

// WithTimeout bounds every call whose context has no deadline of its own; a scan is bounded page by page.
// Default: DefaultTimeout.
func WithTimeout(d time.Duration) Option { return func(c *config) { c.timeout = d } }

// WithAttemptTimeout bounds one sending: a call that could not be sent by then goes to another replica, and so does one whose node has
// said nothing at all for as long, to anybody. Else it waits for its answer: to ask again would only give a busy node more to do. Default:
// DefaultAttemptTimeout.
func WithAttemptTimeout(d time.Duration) Option { return func(c *config) { c.attemptTimeout = d } }

// WithWaitForReady makes [New] wait for a cluster that is starting: it retries until its deadline while no endpoint
// answers or the nodes are not bootstrapped. [Admin.Status] and [Admin.Usage] likewise wait for a node to answer. Without
// the option these three try each endpoint once. Reads, writes and the other methods of Admin always retry.
func WithWaitForReady() Option { return func(c *config) { c.waitForReady = true } }

// WithDialer replaces the way in which connections are made, for proxies and tests.
func WithDialer(dial func(ctx context.Context, address string) (net.Conn, error)) Option {
	return func(c *config) { c.dialer = dial }
}

// WithLogger receives what the client does about failures, at level debug. Default: nothing is logged.
func WithLogger(l *slog.Logger) Option { return func(c *config) { c.logger = l } }

// WithRetryBudget bounds the retries of all calls of the client together: perSecond on average, burst at
// once. A retry over the budget waits for its turn within its call's deadline, so that a cluster in trouble
// meets a steady trickle instead of a storm, and calls do not fail for the budget's sake alone.
func WithRetryBudget(perSecond float64, burst int) Option {
	return func(c *config) { c.retryRate, c.retryBurst = perSecond, burst }
}

// bounded gives ctx the default timeout where it has no deadline.
func (c *config) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.timeout)
}

func newConfig(opts []Option) (config, error) {
	cfg := config{
		timeout:        DefaultTimeout,
		attemptTimeout: DefaultAttemptTimeout,
		logger:         slog.New(slog.DiscardHandler),
		retryRate:      DefaultRetriesPerSecond,
		retryBurst:     DefaultRetryBurst,
	}
	rand.Read(cfg.clientID[:]) // never fails: it ends the process instead
	for _, opt := range opts {
		opt(&cfg)
	}
	switch {
	case cfg.timeout <= 0:
		return config{}, &InvalidError{Field: "timeout", Message: "must be positive"}
	case cfg.attemptTimeout <= 0:
		return config{}, &InvalidError{Field: "attempt timeout", Message: "must be positive"}
	case cfg.attemptTimeout > attemptTimeoutMax:
		return config{}, &InvalidError{Field: "attempt timeout", Message: "must be at most 100 years"}
	case slices.ContainsFunc(cfg.near, func(n nearConfig) bool { return n.bytes <= 0 }):
		return config{}, &InvalidError{Field: "near cache", Message: "the size must be positive"}
	case cfg.hedgeAfter < 0:
		return config{}, &InvalidError{Field: "hedging", Message: "must not be negative"}
	case !(cfg.retryRate > 0) || cfg.retryBurst < 1: // NaN too
		return config{}, &InvalidError{Field: "retry budget", Message: "must be positive"}
	}
	return cfg, nil
}
