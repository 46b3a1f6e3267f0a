package stats

import (
	"slices"
	"testing"
)

func TestSummarize(t *testing.T) {
	for _, c := range []struct {
		values []float64
		want   Spread
	}{
		{nil, Spread{}},
		{[]float64{7}, Spread{7, 7, 7}},
		{[]float64{9, 1, 4}, Spread{4, 1, 9}},
		{[]float64{8, 2, 100, 4}, Spread{6, 2, 100}},
	} {
		given := slices.Clone(c.values)
		if got := Summarize(given); got != c.want || !slices.Equal(given, c.values) {
			t.Errorf("%v: %+v, want %+v; afterwards %v", c.values, got, c.want, given)
		}
	}
}

func TestPercentile(t *testing.T) {
	var samples []int
	for n := 1000; n > 0; n-- {
		samples = append(samples, n)
	}
	for percent, want := range map[float64]int{0: 1, 50: 500, 99: 990, 99.9: 999, 99.95: 1000, 100: 1000} {
		if got := Percentile(samples, percent); got != want {
			t.Errorf("p%g is %d, want %d", percent, got, want)
		}
	}
	if got := Percentile([]int(nil), 50); got != 0 || samples[0] != 1000 {
		t.Errorf("of nothing: %d; the first sample became %d", got, samples[0])
	}
}
