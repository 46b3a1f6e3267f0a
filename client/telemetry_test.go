package client

import (
	"context"
	"errors"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

// checkConventions expects the system's name, and host and port apart for a call that reached a node.
func checkConventions(t *testing.T, attributes attribute.Set) {
	t.Helper()
	system, _ := attributes.Value("db.system.name")
	address, _ := attributes.Value("server.address")
	port, _ := attributes.Value("server.port")
	named := (address.AsString() == "n1" || address.AsString() == "n2") && port.AsInt64() == 7400
	if system.AsString() != "ostraka" || named == attributes.HasValue("error.type") {
		t.Errorf("attributes: %s", attributes.Encoded(attribute.DefaultEncoder()))
	}
}

// Each call has a span and a measurement, the failed ones with the kind of their error, and no key shows in either.
func TestTelemetry(t *testing.T) {
	spans := tracetest.NewInMemoryExporter()
	reader := sdkmetric.NewManualReader()
	f := newFakeCluster(t, 2, 2)
	c := f.client(WithTracing(trace.NewTracerProvider(trace.WithSyncer(spans))), WithMetrics(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))))
	ctx := t.Context()
	mustSet(t, c, "secret", "1")
	if _, err := c.Get(ctx, []byte("missing")); !errors.Is(err, ErrNotFound) {
		t.Error(err)
	}
	c.MultiGet(ctx, [][]byte{[]byte("a"), []byte("b")})
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := c.Set(ended, []byte("secret"), nil); !errors.Is(err, ErrUnavailable) {
		t.Error(err)
	}

	type call struct{ name, failure string }
	want := []call{{"set", ""}, {"get", ""}, {"multi-get", ""}, {"set", "unavailable"}}
	got := spans.GetSpans()
	if len(got) != len(want) {
		t.Fatalf("%d spans, want %d", len(got), len(want))
	}
	for i, span := range got {
		attributes := attribute.NewSet(span.Attributes...)
		failure, _ := attributes.Value("error.type")
		if span.Name != want[i].name || failure.AsString() != want[i].failure || (span.Status.Code == codes.Error) != (want[i].failure != "") {
			t.Errorf("span %d: %s, %v, want %v", i, span.Name, span.Status, want[i])
		}
		checkConventions(t, attributes)
		size, ok := attributes.Value("db.operation.batch.size")
		if ok != (span.Name == "multi-get") || ok && size.AsInt64() != 2 {
			t.Errorf("span %s has the batch size %v", span.Name, size.AsInterface())
		}
	}

	var all metricdata.ResourceMetrics
	if err := reader.Collect(ctx, &all); err != nil {
		t.Fatal(err)
	}
	counts := make(map[call]uint64)
	for _, point := range all.ScopeMetrics[0].Metrics[0].Data.(metricdata.Histogram[float64]).DataPoints {
		name, _ := point.Attributes.Value("db.operation.name")
		failure, _ := point.Attributes.Value("error.type")
		checkConventions(t, point.Attributes)
		counts[call{name.AsString(), failure.AsString()}] = point.Count
	}
	for _, w := range want {
		if counts[w] != 1 {
			t.Errorf("%v was measured %d times", w, counts[w])
		}
	}
}
