package server

import (
	"net"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/test/bufconn"

	"github.com/ostraka-db/ostraka/server/internal/forward"
)

// newRouter returns the node's Router, and the listener through which that reaches the node itself. The advertised
// address would not do: it need not be reachable from here.
func (n *Node) newRouter() (*forward.Router, net.Listener) {
	self, l := bufconn.Listen(64<<10), n.cfg.Limits
	n.dialSelf = self.DialContext
	router := forward.New(forward.Config{
		Node:   n,
		Leader: n.FrontEnd().Leader,
		Dial:   n.dialNode, DialSelf: self.DialContext, Explain: explainer{n}.Explain, Spawn: n.background.Go,
		DialOptions: nodeDialOptions(n.cfg.ID),
		Limits: forward.Limits{BatchOpsMax: l.BatchOpsMax, BatchBytesMax: l.BatchBytesMax,
			ScanItemsMax: l.ScanItemsMax, ScanBytesMax: l.ScanBytesMax, MessageBytesMax: l.messageBytesMax(),
			StreamsMax: l.StreamsPerConnectionMax, RequestTimeout: l.RequestTimeout},
	})
	n.metrics.registry.MustRegister(newForwardCollector(router.Stats))
	return router, self
}

func newForwardCollector(stats func() forward.Stats) prometheus.Collector {
	c := newCollector("forward_", func(yield func(forward.Stats, ...string)) { yield(stats()) })
	c.counter("requests", "Operations, scan pages and streams forwarded for callers that send no epoch.",
		func(s forward.Stats) float64 { return float64(s.Requests) })
	c.counter("retries", "Further attempts at forwarded requests, after a redirect, an election or a move.",
		func(s forward.Stats) float64 { return float64(s.Retries) })
	c.counter("refused", "Requests refused because too many forwarded ones were waiting.",
		func(s forward.Stats) float64 { return float64(s.Refused) })
	c.gauge("bytes", "Memory charged for unanswered forwarded requests.",
		func(s forward.Stats) float64 { return float64(s.Bytes) })
	c.gauge("streams", "Streams in use for forwarded watches and consistent scans.",
		func(s forward.Stats) float64 { return float64(s.Streams) })
	return c
}
