package console

import (
	"math"
	"slices"
	"time"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/latency"
)

const (
	historySpan = 15 * time.Minute
	// gapMin is the time between samples from which no point is made of them: an average would hide what happened.
	gapMin = 10 * time.Second
)

// point describes the whole cluster between two samples.
type point struct {
	Time     int64 `json:"time"` // Unix milliseconds
	AfterGap bool  `json:"afterGap,omitempty"`
	// Per second.
	Reads  float64 `json:"reads"`
	Writes float64 `json:"writes"`
	Failed float64 `json:"failed"`
	// In microseconds; absent without operations.
	ReadP50  int64 `json:"readP50,omitempty"`
	ReadP99  int64 `json:"readP99,omitempty"`
	WriteP50 int64 `json:"writeP50,omitempty"`
	WriteP99 int64 `json:"writeP99,omitempty"`
}

// traffic turns samples of the nodes' counters into a history of rates. It is not safe for concurrent use.
type traffic struct {
	history []point

	sampled time.Time
	nodes   map[string]*pb.NodeStatus
	// continued means that the last sample gave a point.
	continued bool
}

// add takes a sample, and returns each node's operations per second since the last one. A node counts only if it has
// answered both times without restarting.
func (t *traffic) add(now time.Time, nodes []*pb.NodeStatus) map[string]float64 {
	before, elapsed, continued := t.nodes, now.Sub(t.sampled), t.continued
	t.nodes, t.sampled, t.continued = make(map[string]*pb.NodeStatus, len(nodes)), now, false
	t.history = slices.DeleteFunc(t.history, func(p point) bool { return now.Sub(time.UnixMilli(p.Time)) > historySpan })
	perSecond := func(n float64) float64 { return math.Round(max(n, 0)/elapsed.Seconds()*10) / 10 }

	var reads, writes latency.Buckets
	var forwardedReads, forwardedWrites, failed uint64
	rates := make(map[string]float64)
	for _, node := range nodes {
		t.nodes[node.GetId()] = node
		last := before[node.GetId()]
		old, counts := last.GetRequests(), node.GetRequests()
		if old == nil || counts == nil || last.GetIncarnation() != node.GetIncarnation() || elapsed >= gapMin {
			continue
		}
		operations := addIncrease(&reads, old.Reads, counts.Reads) + addIncrease(&writes, old.Writes, counts.Writes)
		rates[node.GetId()] = perSecond(float64(operations))
		forwardedReads += increase(old.ForwardedReads, counts.ForwardedReads)
		forwardedWrites += increase(old.ForwardedWrites, counts.ForwardedWrites)
		failed += increase(old.Failed, counts.Failed)
	}
	if t.continued = len(rates) > 0; t.continued {
		t.history = append(t.history, point{Time: now.UnixMilli(), AfterGap: !continued,
			Reads:   perSecond(float64(reads.Count()) - float64(forwardedReads)),
			Writes:  perSecond(float64(writes.Count()) - float64(forwardedWrites)),
			Failed:  perSecond(float64(failed)),
			ReadP50: reads.Quantile(0.5).Microseconds(), ReadP99: reads.Quantile(0.99).Microseconds(),
			WriteP50: writes.Quantile(0.5).Microseconds(), WriteP99: writes.Quantile(0.99).Microseconds()})
	}
	return rates
}

func increase(before, now uint64) uint64 { return now - min(before, now) }

// addIncrease adds to sum what each bucket has gained, and returns the total gain.
func addIncrease(sum *latency.Buckets, before, now []uint64) (total uint64) {
	for i := range min(len(sum), len(before), len(now)) {
		gain := increase(before[i], now[i])
		sum[i] += gain
		total += gain
	}
	return total
}
