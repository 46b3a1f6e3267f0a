package bench

import "slices"

// Median returns the median of one figure of some rounds, the upper one where their number is even. There must be one at least.
func Median[Round any](rounds []Round, figure func(Round) float64) float64 {
	figures := make([]float64, len(rounds))
	for i, r := range rounds {
		figures[i] = figure(r)
	}
	slices.Sort(figures)
	return figures[len(figures)/2]
}
