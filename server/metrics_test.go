package server

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

var update = flag.Bool("update", false, "rewrite docs/reference/metrics.md")

const metricsIntro = `# Metrics

<!-- Generated from the registered metrics: go test ./server -run TestMetricsReference -update -->

A node started with ` + "`--http-listen ADDRESS`" + ` serves these metrics at ` + "`/metrics`" + ` in the Prometheus format,
together with the standard ` + "`go_*` and `process_*`" + ` metrics. A series with labels appears once it has a value.

For example, the 99th percentile of the latency of each operation:

` + "```" + `
histogram_quantile(0.99, sum by (method, le) (
  rate(ostraka_request_duration_seconds_bucket{service="ostraka.v1.KV", method!~"Pipeline|Watch|ScanView"}[5m])))
` + "```" + `

The query leaves out the streams, whose duration is the time for which they were open.
`

// metricSections group metrics by the start of their names, after "ostraka_". The first match counts.
var metricSections = []struct{ title, names string }{
	{"Requests", "request|handler|read|connections"},
	{"Forwarding", "forward_"},
	{"Watches", "watch"},
	{"Replicas", "replica_"},
	{"Memory and expiry", "memory|evicted|expired"},
	{"Write-ahead log", "wal_"},
	{"Peers", "peer_"},
	{"Replica verification", "verify_"},
	{"Node", ""},
}

func TestMetricsReference(t *testing.T) {
	const path = "../docs/reference/metrics.md"
	metrics := describeMetrics(t)
	page := metricsIntro
	for _, section := range metricSections {
		page += "\n## " + section.title + "\n\n| Metric | Type | Labels | Description |\n| --- | --- | --- | --- |\n"
		names := regexp.MustCompile("^ostraka_(" + section.names + ")")
		metrics = slices.DeleteFunc(metrics, func(m describedMetric) bool {
			if !names.MatchString(m.name) {
				return false
			}
			page += fmt.Sprintf("| `%s` | %s | %s | %s |\n", m.name, m.kind, m.labels, m.help)
			return true
		})
	}
	if *update {
		if err := os.WriteFile(path, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(path); err != nil || string(have) != page {
		t.Errorf("%s is out of date (%v): run go test ./server -run TestMetricsReference -update", path, err)
	}
}

type describedMetric struct{ name, kind, labels, help string }

// A prometheus.Desc shows its parts only as text.
var descPattern = regexp.MustCompile(`fqName: "(\w+)", help: ("(?:\\.|[^"\\])*").*variableLabels: \{(.*)\}\}$`)

// describeMetrics lists what a running node has registered, by name.
func describeMetrics(t *testing.T) (metrics []describedMetric) {
	node, address, conn := startNode(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	bootstrap := &ostrakapb.BootstrapRequest{Shards: 1, Nodes: []*ostrakapb.NodeSpec{{Id: "n1", Address: address}}}
	if _, err := ostrakapb.NewAdminClient(conn).Bootstrap(ctx, bootstrap); err != nil {
		t.Fatal(err)
	}
	families, err := node.metrics.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	kinds := make(map[string]string)
	for _, f := range families {
		kinds[f.GetName()] = strings.ToLower(f.GetType().String())
	}
	descs := make(chan *prometheus.Desc)
	go func() {
		node.metrics.registry.Describe(descs)
		close(descs)
	}()
	for desc := range descs {
		parts := descPattern.FindStringSubmatch(desc.String())
		if parts == nil {
			t.Errorf("cannot parse %v", desc)
			continue
		}
		// A Desc has no type. A metric that has no series on a single node gets the one that its name implies.
		implied := "gauge"
		if strings.HasSuffix(parts[1], "_total") {
			implied = "counter"
		}
		help, _ := strconv.Unquote(parts[2])
		metrics = append(metrics, describedMetric{parts[1], cmp.Or(kinds[parts[1]], implied),
			strings.ReplaceAll(parts[3], ",", ", "), help})
	}
	slices.SortFunc(metrics, func(a, b describedMetric) int { return cmp.Compare(a.name, b.name) })
	return metrics
}
