// Package latency records request durations in a Prometheus histogram that takes many equal observations at once.
//
// A pipelined message carries hundreds of operations that arrive together and complete together. The histogram of
// client_golang has no weighted observation, so it would cost each of them a bucket search and contended atomic
// updates. Here such a run costs one clock read and two atomic additions.
package latency

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
)

// Bucket bounds double from 100 µs, about a network round trip, to 13 s, above the default request timeout.
const (
	firstBound = 100 * time.Microsecond
	boundCount = 18
)

var bounds = func() (b [boundCount]time.Duration) {
	for i := range b {
		b[i] = firstBound << i
	}
	return b
}()

// Histogram is a prometheus.Collector with the labels service, method and code. It is safe for concurrent use.
type Histogram struct {
	desc *prometheus.Desc

	mu      sync.RWMutex
	methods map[methodName]*Method
}

type methodName struct{ service, method string }

// Method holds the series of one method, by status code.
type Method [codes.Unauthenticated + 1]series

type series struct {
	buckets [boundCount + 1]atomic.Uint64 // not cumulative; the last one is +Inf
	// micros is the sum. In nanoseconds it would overflow after 213 days with 1,000 requests in flight.
	micros atomic.Uint64
}

// NewHistogram returns an empty histogram.
func NewHistogram(name, help string) *Histogram {
	return &Histogram{
		desc:    prometheus.NewDesc(name, help, []string{"service", "method", "code"}, nil),
		methods: make(map[methodName]*Method),
	}
}

// Method returns the series of a method. Callers on a hot path keep the result.
func (h *Histogram) Method(service, method string) *Method {
	name := methodName{service, method}
	h.mu.RLock()
	m := h.methods[name]
	h.mu.RUnlock()
	if m != nil {
		return m
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.methods[name] == nil {
		h.methods[name] = new(Method)
	}
	return h.methods[name]
}

// Observe records n requests that each took the same time. A code that gRPC does not define counts as Unknown.
func (m *Method) Observe(code codes.Code, took time.Duration, n int) {
	if int(code) >= len(m) {
		code = codes.Unknown
	}
	bucket, _ := slices.BinarySearch(bounds[:], took)
	m[code].buckets[bucket].Add(uint64(n))
	m[code].micros.Add(uint64(took.Round(time.Microsecond).Microseconds()) * uint64(n))
}

// Buckets counts requests by duration. It is not cumulative, and the last bucket has no upper bound.
type Buckets [boundCount + 1]uint64

// AddTo adds the requests that ended with a code to b.
func (m *Method) AddTo(b *Buckets, code codes.Code) {
	for i := range b {
		b[i] += m[code].buckets[i].Load()
	}
}

// Count returns the number of requests.
func (b *Buckets) Count() (n uint64) {
	for _, count := range b {
		n += count
	}
	return n
}

// Quantile estimates a quantile as Prometheus does, by linear interpolation within a bucket. It is 0 without requests.
func (b *Buckets) Quantile(q float64) time.Duration {
	rank, lower := q*float64(b.Count()), time.Duration(0)
	if rank == 0 {
		return 0
	}
	for i, upper := range bounds {
		count := float64(b[i])
		if rank <= count {
			return lower + time.Duration(float64(upper-lower)*rank/count)
		}
		rank, lower = rank-count, upper
	}
	return lower
}

// Describe implements prometheus.Collector.
func (h *Histogram) Describe(out chan<- *prometheus.Desc) { out <- h.desc }

// Collect implements prometheus.Collector. Series without observations are left out.
func (h *Histogram) Collect(out chan<- prometheus.Metric) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for name, m := range h.methods {
		for code := range m {
			if count, buckets := m[code].cumulative(); count > 0 {
				out <- prometheus.MustNewConstHistogram(h.desc, count, float64(m[code].micros.Load())/1e6, buckets,
					name.service, name.method, codes.Code(code).String())
			}
		}
	}
}

func (s *series) cumulative() (count uint64, buckets map[float64]uint64) {
	buckets = make(map[float64]uint64, boundCount)
	for i, bound := range bounds {
		count += s.buckets[i].Load()
		buckets[float64(bound)/1e9] = count // Seconds would round 1.6384 to 1.6383999999999999
	}
	return count + s.buckets[boundCount].Load(), buckets
}

// Tally collects operations that complete together, and observes each run of equal ones at once. The zero value is
// ready for use by one goroutine.
type Tally struct {
	run
	n int
}

type run struct {
	method   *Method
	code     codes.Code
	received time.Time
}

// Add counts an operation that was received at the given time and completes now.
func (t *Tally) Add(method *Method, code codes.Code, received time.Time) {
	if next := (run{method, code, received}); next != t.run {
		t.Flush()
		t.run = next
	}
	t.n++
}

// Flush observes what was added.
func (t *Tally) Flush() {
	if t.n > 0 {
		t.method.Observe(t.code, max(time.Since(t.received), 0), t.n)
		t.n = 0
	}
}
