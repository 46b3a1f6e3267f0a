package client

import (
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// instrumentation is the client's name in OpenTelemetry.
const instrumentation = "github.com/ostraka-db/ostraka/client"

// WithTracing makes a span of each call, of kind client and named by the operation ("get", "multi-set"), as the OpenTelemetry conventions for
// databases have it: db.system.name is ostraka, error.type one of the words of an error's kind, and ostraka.attempts, ostraka.shard and server.address
// tell of the last attempt of calls for one shard. Keys and values are left out. A scan has a span for each page,
// a [Consistent] one only for the first page of each shard.
func WithTracing(p trace.TracerProvider) Option { return func(c *config) { c.traces = p } }

// WithMetrics measures each call in db.client.operation.duration, a histogram in seconds by db.operation.name and error.type. What a near cache
// answers is no call: ostraka.client.near_cache.reads counts the keys that were looked for there, by whether they were a hit,
// and ostraka.client.hedges the stale reads that were sent twice, by whether the second sending won.
func WithMetrics(p metric.MeterProvider) Option { return func(c *config) { c.metrics = p } }

// telemetry tells OpenTelemetry of calls; nil: nobody listens.
type telemetry struct {
	tracer    trace.Tracer            // nil: no spans
	duration  metric.Float64Histogram // nil: no metrics, the counters below neither
	nearReads metric.Int64Counter
	hedges    metric.Int64Counter
}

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

// observe makes a call and tells of it. a is the call's last attempt afterwards; nil: it had many.
func (t *telemetry) observe(ctx context.Context, name string, a *attempt, call func(context.Context) error) error {
	operation := attribute.String("db.operation.name", name)
	var span trace.Span
	if t.tracer != nil {
		ctx, span = t.tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindClient),
			trace.WithAttributes(attribute.String("db.system.name", "ostraka"), operation))
	}
	began := time.Now()
	err := call(ctx)
	if t.duration != nil {
		attributes := []attribute.KeyValue{operation}
		if err != nil {
			attributes = append(attributes, attribute.String("error.type", errorType(err)))
		}
		t.duration.Record(ctx, time.Since(began).Seconds(), metric.WithAttributes(attributes...))
	}
	if span != nil {
		if a != nil && a.node != nil {
			span.SetAttributes(attribute.Int("ostraka.attempts", int(a.number)), attribute.Int("ostraka.shard", int(a.route.id)),
				attribute.String("server.address", a.node.address))
		}
		if err != nil {
			span.SetAttributes(attribute.String("error.type", errorType(err)))
			span.SetStatus(codes.Error, err.Error())
		}
		span.End()
	}
	return err
}

// errorType is an error's kind in a word, of which there are few.
func errorType(err error) string {
	for _, kind := range []struct {
		err  error
		word string
	}{
		{ErrOutcomeUnknown, "outcome_unknown"},
		{ErrOverloaded, "overloaded"},
		{ErrMemory, "memory"},
		{ErrTooOld, "too_old"},
		{ErrUnavailable, "unavailable"},
		{ErrLimit, "limit"},
		{ErrNotInteger, "not_integer"},
		{ErrOverflow, "overflow"},
		{ErrInvalid, "invalid"},
		{ErrLeaseLost, "lease_lost"},
		{ErrUnsupported, "unsupported"},
		{ErrClosed, "closed"},
	} {
		if errors.Is(err, kind.err) {
			return kind.word
		}
	}
	return "other"
}
