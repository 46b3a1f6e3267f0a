package latency

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
)

// A tally gives the same series as client_golang's histogram does when it observes each operation.
func TestTallyMatchesPrometheus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours := NewHistogram("d", "help")
		theirs := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "d", Help: "help",
			Buckets: prometheus.ExponentialBuckets(100e-6, 2, 18)}, []string{"service", "method", "code"})
		var tally Tally
		for _, took := range []time.Duration{0, firstBound, firstBound + time.Microsecond, time.Second, time.Hour} {
			for _, method := range []string{"Get", "Get", "Set", "Get"} {
				for _, code := range []codes.Code{codes.OK, codes.OK, codes.Unavailable} {
					tally.Add(ours.Method("KV", method), code, time.Now().Add(-took))
					theirs.WithLabelValues("KV", method, code.String()).Observe(took.Seconds())
				}
			}
		}
		tally.Flush()
		a, b := prometheus.NewPedanticRegistry(), prometheus.NewPedanticRegistry()
		a.MustRegister(ours)
		b.MustRegister(theirs)
		got, err := a.Gather()
		want, _ := b.Gather()
		if err != nil || len(got[0].Metric) != len(want[0].Metric) {
			t.Fatalf("got %v, %v; want %v", got, err, want)
		}
		for i, m := range got[0].Metric {
			g, w := m.GetHistogram(), want[0].Metric[i].GetHistogram()
			if g.GetSampleCount() != w.GetSampleCount() || math.Abs(g.GetSampleSum()-w.GetSampleSum()) > 1e-6 {
				t.Errorf("got %v, want %v", g, w)
			}
			for j, bucket := range g.Bucket {
				if bucket.String() != w.Bucket[j].String() {
					t.Errorf("%v: got bucket %v, want %v", m.Label, bucket, w.Bucket[j])
				}
			}
		}
	})
}

func TestTallyDoesNotAllocate(t *testing.T) {
	m, now := NewHistogram("d", "help").Method("KV", "Get"), time.Now()
	if n := testing.AllocsPerRun(100, func() {
		var tally Tally
		tally.Add(m, codes.OK, now)
		tally.Add(m, codes.Code(99), now)
		tally.Flush()
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestQuantile(t *testing.T) {
	var m Method
	m.Observe(codes.OK, 150*time.Microsecond, 90)
	m.Observe(codes.OK, 3*time.Millisecond, 9)
	m.Observe(codes.OK, time.Hour, 1)
	m.Observe(codes.Unavailable, time.Second, 1000)
	var b Buckets
	if got := b.Quantile(0.5); got != 0 {
		t.Errorf("without requests: %v", got)
	}
	m.AddTo(&b, codes.OK)
	for q, want := range map[float64]time.Duration{0.45: 150 * time.Microsecond, 0.945: 2400 * time.Microsecond,
		1: bounds[boundCount-1]} {
		if got := b.Quantile(q); (got - want).Abs() > time.Microsecond {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
}
