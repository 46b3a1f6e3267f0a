package server

import (
	"runtime/debug"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/latency"
	"github.com/ostraka-db/ostraka/shard"
)

// metrics holds a node's own registry, so that several nodes fit into one process. It is safe for concurrent use.
type metrics struct {
	registry *prometheus.Registry

	requests *latency.Histogram
	errors   *prometheus.CounterVec
	inFlight *prometheus.GaugeVec
	panics   prometheus.Counter

	connections        prometheus.Gauge
	refusedConnections prometheus.Counter

	abortedMoves, movedBytes prometheus.Counter
	fences                   prometheus.Histogram
}

// newMetrics registers all that exists before the node listens. statuses describes the node's replicas.
func newMetrics(node nodeView, statuses func() []raftfsm.Status) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: latency.NewHistogram("ostraka_request_duration_seconds",
			"Time from a request's arrival to its response. "+
				"Batched and pipelined operations count under their own method."),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "ostraka_request_errors_total",
			Help: "Failed requests by reason. Batched and pipelined operations count under Batch and Pipeline."},
			[]string{"service", "method", "reason"}),
		inFlight: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "ostraka_requests_in_flight",
			Help: "gRPC calls and streams in progress."}, []string{"service", "method"}),
		panics: prometheus.NewCounter(prometheus.CounterOpts{Name: "ostraka_handler_panics_total",
			Help: "Requests whose handler panicked. Each one is a bug."}),
		connections: prometheus.NewGauge(prometheus.GaugeOpts{Name: "ostraka_connections",
			Help: "Open connections to the gRPC port."}),
		refusedConnections: prometheus.NewCounter(prometheus.CounterOpts{Name: "ostraka_connections_refused_total",
			Help: "Connections refused or closed because the connection limit was reached."}),
		abortedMoves: prometheus.NewCounter(prometheus.CounterOpts{Name: "ostraka_moves_aborted_total",
			Help: "Moves of slots that this node aborted, as their source's leader."}),
		movedBytes: prometheus.NewCounter(prometheus.CounterOpts{Name: "ostraka_moved_bytes_total",
			Help: "Bytes of keys and values that this node moved to other shards, as their source's leader."}),
		fences: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "ostraka_move_fence_seconds",
			Help:    "Time from the fence of a move's slots until the map named their owner.",
			Buckets: []float64{.002, .005, .01, .015, .02, .03, .04, .05, .075, .1, .15, .25, .5, 1, 2.5}}),
	}
	build := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "ostraka_build_info",
		Help: "Always 1. The labels name the node and its build."}, []string{"node", "version"})
	build.WithLabelValues(string(node.NodeID()), buildVersion()).Set(1)
	m.registry.MustRegister(m.requests, m.errors, m.inFlight, m.panics, m.connections, m.refusedConnections, build,
		m.abortedMoves, m.movedBytes, m.fences,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		newReplicaCollector(statuses), newNodeCollector(node), newMemoryCollector(node), newExpiryCollector(node),
		newLogCollector(fromHost(node, (*raftfsm.Host).LogStats)), newVerifyCollector(node), newAlarmCollector(node))
	return m
}

// watchTransport registers the metrics of the traffic between nodes.
func (m *metrics) watchTransport(stats func() map[shard.NodeID]transport.PeerStats) {
	m.registry.MustRegister(newPeerCollector(stats), newTrafficCollector(stats))
}

// moveEnded is raftfsm.Config.OnMove.
func (m *metrics) moveEnded(r raftfsm.MoveResult, fenced time.Duration) {
	if r.Aborted != "" {
		m.abortedMoves.Inc()
	}
	m.movedBytes.Add(float64(r.Bytes))
	if fenced > 0 {
		m.fences.Observe(fenced.Seconds())
	}
}

// began counts a call as in flight until the function that it returns is called.
func (m *metrics) began(fullMethod string) (ended func()) {
	g := m.inFlight.WithLabelValues(splitMethod(fullMethod))
	g.Inc()
	return g.Dec
}

// ended records how a call ended. err is a gRPC status or nil.
func (m *metrics) ended(fullMethod string, err error, took time.Duration) {
	s := status.Convert(err)
	m.requests.Method(splitMethod(fullMethod)).Observe(s.Code(), took, 1)
	for _, d := range s.Details() {
		if detail, ok := d.(*ostrakapb.ErrorDetail); ok {
			m.countError(fullMethod, detail)
		}
	}
}

// batchErrors counts the failed operations of a batch.
func (m *metrics) batchErrors(fullMethod string, r *ostrakapb.BatchResponse) {
	for _, result := range r.GetResults() {
		if detail := result.GetError(); detail != nil {
			m.countError(fullMethod, detail)
		}
	}
}

func (m *metrics) countError(fullMethod string, d *ostrakapb.ErrorDetail) {
	service, method := splitMethod(fullMethod)
	reason := strings.ToLower(strings.TrimPrefix(d.GetReason().String(), "REASON_"))
	m.errors.WithLabelValues(service, method, reason).Inc()
}

// splitMethod cuts "/ostraka.v1.KV/Get" into "ostraka.v1.KV" and "Get".
func splitMethod(fullMethod string) (service, method string) {
	service, method, _ = strings.Cut(strings.TrimPrefix(fullMethod, "/"), "/")
	return service, method
}

// buildVersion is the module's version, or the commit it was built from.
func buildVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		return v
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			return s.Value
		}
	}
	return "devel"
}
