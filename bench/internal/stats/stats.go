// Package stats summarizes samples: medians, ranges and percentiles. It changes no slice that it is given, and the
// summary of no samples is zero.
package stats

import (
	"cmp"
	"math"
	"slices"
)

// Spread is the median of some numbers and their range.
type Spread struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// Summarize returns the spread of values. The median of an even number of them is the mean of the middle two.
func Summarize(values []float64) Spread {
	n := len(values)
	if n == 0 {
		return Spread{}
	}
	sorted := slices.Sorted(slices.Values(values))
	return Spread{Median: (sorted[(n-1)/2] + sorted[n/2]) / 2, Min: sorted[0], Max: sorted[n-1]}
}

// Median is that of Summarize.
func Median(values []float64) float64 { return Summarize(values).Median }

// MedianOf returns the median of one figure of some rounds.
func MedianOf[Round any](rounds []Round, figure func(Round) float64) float64 {
	return Median(Column(rounds, figure))
}

// Column returns one figure of each round.
func Column[Round any](rounds []Round, figure func(Round) float64) []float64 {
	values := make([]float64, len(rounds))
	for i, r := range rounds {
		values[i] = figure(r)
	}
	return values
}

// Percentile returns the least sample that percent of the samples do not exceed (the nearest rank).
func Percentile[T cmp.Ordered](samples []T, percent float64) (value T) {
	if len(samples) == 0 {
		return value
	}
	const roundingError = 1e-6 // 99.9 % of 1000 is 999, not a little more
	rank := int(math.Ceil(percent*float64(len(samples))/100 - roundingError))
	sorted := slices.Clone(samples)
	slices.Sort(sorted)
	return sorted[max(rank, 1)-1]
}
