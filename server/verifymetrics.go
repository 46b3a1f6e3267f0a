package server

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
)

// verifyCollector reports on the comparison of replicas at the time of the scrape.
type verifyCollector struct {
	node                                     nodeView
	slots, passes, differences, fenced, keys *prometheus.Desc
	alarm                                    *prometheus.Desc // shard
}

func newVerifyCollector(node nodeView) *verifyCollector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("ostraka_verify_"+name, help, labels, nil)
	}
	return &verifyCollector{
		node:        node,
		slots:       desc("slots_total", "Slots whose replicas were compared by leaders on this node."),
		passes:      desc("passes_total", "Complete comparisons of a shard by leaders on this node."),
		differences: desc("differences_total", "Slots in which replicas differed. Each is a hardware fault or a bug."),
		fenced:      desc("fenced_total", "Replicas that leaders on this node stopped because they differed."),
		keys:        desc("keys_total", "Keys checksummed on this node."),
		alarm:       desc("alarm", "1 if a shard's replicas differed when this node last compared them.", "shard"),
	}
}

// Describe implements prometheus.Collector.
func (c *verifyCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.slots, c.passes, c.differences, c.fenced, c.keys, c.alarm} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *verifyCollector) Collect(out chan<- prometheus.Metric) {
	host := c.node.Host()
	if host == nil {
		return
	}
	s := host.VerifyStats()
	for d, n := range map[*prometheus.Desc]uint64{c.slots: s.Slots, c.passes: s.Passes, c.differences: s.Differences,
		c.fenced: s.Fenced, c.keys: s.Keys} {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n))
	}
	m := c.node.Map()
	if m == nil {
		return
	}
	for _, s := range m.Shards() {
		g, here := host.Group(s.ID)
		if raised := host.Alarm(s.ID) != ""; raised || here && g.IsLeader() {
			out <- prometheus.MustNewConstMetric(c.alarm, prometheus.GaugeValue, flag(raised),
				strconv.FormatUint(uint64(s.ID), 10))
		}
	}
}
