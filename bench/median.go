package bench

import (
	"slices"

	"github.com/ostraka-db/ostraka/bench/internal/stats"
)

// Median returns the median of one figure of some rounds, the upper one where their number is even.
// There must be at least one.
func Median[Round any](rounds []Round, figure func(Round) float64) float64 {
	figures := stats.Column(rounds, figure)
	slices.Sort(figures)
	return figures[len(figures)/2]
}
