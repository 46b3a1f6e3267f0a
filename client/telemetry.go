package client

import (
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
)

// instrumentation is the client's name in OpenTelemetry.
const instrumentation = "github.com/ostraka-db/ostraka/client"

// WithTracing creates a client span for each call, named after the operation ("get", "multi-set"). Its attributes
// follow OpenTelemetry's conventions for databases: db.system.name ("ostraka"), db.operation.name, server.address and
// server.port of the node tried last, error.type, and db.operation.batch.size for several keys. Calls for one shard
// add ostraka.shard and ostraka.attempts. Keys and values are not recorded.
//
// A scan has one span per page; a [Consistent] scan only for the first page of each shard.
func WithTracing(p trace.TracerProvider) Option { return func(c *config) { c.traces = p } }

// WithMetrics records these metrics:
//
//   - db.client.operation.duration: a histogram of calls in seconds, retries included, by db.system.name,
//     db.operation.name, server.address, server.port and error.type. Near cache hits are not in it.
//   - ostraka.client.near_cache.reads: keys looked up in a near cache, by hit.
//   - ostraka.client.hedges: stale reads sent to a second replica, by whether that one won.
func WithMetrics(p metric.MeterProvider) Option { return func(c *config) { c.metrics = p } }

// telemetry tells OpenTelemetry of calls; nil: nobody listens.
type telemetry struct {
	tracer    trace.Tracer            // nil: no spans
	duration  metric.Float64Histogram // nil: no metrics, the counters below neither
	nearReads metric.Int64Counter
	hedges    metric.Int64Counter
}

var dbSystem = semconv.DBSystemNameKey.String("ostraka")

// nearHit and nearMiss are made once: a hit takes less time than it does to make them.
var (
	nearHit  = metric.WithAttributeSet(attribute.NewSet(attribute.Bool("hit", true)))
	nearMiss = metric.WithAttributeSet(attribute.NewSet(attribute.Bool("hit", false)))
)

// durations are the histogram's bounds in seconds: those of the conventions begin at a millisecond, when most calls are over.
var durations = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}

func newTelemetry(cfg *config) (*telemetry, error) {
	if cfg.traces == nil && cfg.metrics == nil {
		return nil, nil
	}
	t := new(telemetry)
	if cfg.traces != nil {
		t.tracer = cfg.traces.Tracer(instrumentation)
	}
	if cfg.metrics == nil {
		return t, nil
	}
	meter := cfg.metrics.Meter(instrumentation)
	var err error
	t.duration, err = meter.Float64Histogram("db.client.operation.duration", metric.WithUnit("s"),
		metric.WithDescription("Duration of calls, retries included."), metric.WithExplicitBucketBoundaries(durations...))
	if err != nil {
		return nil, err
	}
	t.nearReads, err = meter.Int64Counter("ostraka.client.near_cache.reads", metric.WithUnit("{key}"),
		metric.WithDescription("Keys of stale reads that were looked for in the near cache."))
	if err != nil {
		return nil, err
	}
	t.hedges, err = meter.Int64Counter("ostraka.client.hedges", metric.WithUnit("{call}"),
		metric.WithDescription("Stale reads that were sent to a second replica."))
	if err != nil {
		return nil, err
	}
	return t, nil
}

// hedged counts a hedge. t may be nil.
func (t *telemetry) hedged(ctx context.Context, won bool) {
	if t != nil && t.hedges != nil {
		t.hedges.Add(ctx, 1, metric.WithAttributes(attribute.Bool("won", won)))
	}
}

// near counts a look into a near cache. t may be nil.
func (t *telemetry) near(ctx context.Context, hit bool) {
	if t == nil || t.nearReads == nil {
		return
	}
	option := nearMiss
	if hit {
		option = nearHit
	}
	t.nearReads.Add(ctx, 1, option)
}

// callReport is what telemetry learns of a finished call.
type callReport struct {
	err error
	// last is the request that was attempted last; nil: none was.
	last *request
	// keys counts those of a multi-key call.
	keys int
}

// observe runs a call within a span, and measures it.
func (t *telemetry) observe(ctx context.Context, name string, call func(context.Context) callReport) error {
	attributes := append(make([]attribute.KeyValue, 0, 5), dbSystem, semconv.DBOperationName(name))
	known := len(attributes)
	var span trace.Span
	if t.tracer != nil {
		ctx, span = t.tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindClient),
			trace.WithAttributes(attributes...))
	}
	began := time.Now()
	r := call(ctx)
	took := time.Since(began)
	if r.last != nil {
		attributes = append(attributes, r.last.node.attributes...)
	}
	if r.err != nil {
		attributes = append(attributes, errorType(r.err))
	}
	if t.duration != nil {
		t.duration.Record(ctx, took.Seconds(), metric.WithAttributes(attributes...))
	}
	if span == nil {
		return r.err
	}
	span.SetAttributes(attributes[known:]...)
	switch {
	case r.keys > 1:
		span.SetAttributes(semconv.DBOperationBatchSize(r.keys))
	case r.last != nil:
		span.SetAttributes(attribute.Int("ostraka.attempts", int(r.last.attempts)),
			attribute.Int("ostraka.shard", int(r.last.route.id)))
	}
	if r.err != nil {
		span.SetStatus(codes.Error, r.err.Error())
	}
	span.End()
	return r.err
}

// serverAttributes returns server.address and server.port. An address for a custom dialer may have no port.
func serverAttributes(address string) []attribute.KeyValue {
	host, port, _ := net.SplitHostPort(address)
	number, err := strconv.Atoi(port)
	if err != nil {
		return []attribute.KeyValue{semconv.ServerAddress(address)}
	}
	return []attribute.KeyValue{semconv.ServerAddress(host), semconv.ServerPort(number)}
}

// errorType returns the error.type attribute, which must have few distinct values.
func errorType(err error) attribute.KeyValue {
	for _, kind := range []struct {
		err  error
		word string
	}{
		{ErrOutcomeUnknown, "outcome_unknown"},
		{ErrOverloaded, "overloaded"},
		{ErrMemory, "memory"},
		{ErrTooOld, "too_old"},
		{ErrWrongCluster, "wrong_cluster"},
		{ErrUnavailable, "unavailable"},
		{ErrLimit, "limit"},
		{ErrNotInteger, "not_integer"},
		{ErrOverflow, "overflow"},
		{ErrInvalid, "invalid"},
		{ErrCrossSlot, "cross_slot"},
		{ErrLeaseLost, "lease_lost"},
		{ErrUnsupported, "unsupported"},
		{ErrClosed, "closed"},
	} {
		if errors.Is(err, kind.err) {
			return semconv.ErrorTypeKey.String(kind.word)
		}
	}
	return semconv.ErrorTypeOther
}
