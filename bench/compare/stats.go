package compare

import (
	"math"
	"slices"

	"golang.org/x/perf/benchmath"
)

// median of values; 0 of none.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	v := slices.Sorted(slices.Values(values))
	if m := len(v) / 2; len(v)%2 == 0 {
		return (v[m-1] + v[m]) / 2
	}
	return v[len(v)/2]
}

// spread is half of the range from the lower to the upper quartile, in parts of the median.
func spread(values []float64) float64 {
	m := median(values)
	if m == 0 {
		return 0
	}
	v := slices.Sorted(slices.Values(values))
	at := func(q float64) float64 { return v[int(math.Round(q*float64(len(v)-1)))] }
	return (at(0.75) - at(0.25)) / 2 / m
}

// rankTest returns the p-value of the two-sided Mann-Whitney U test: the probability of ranks at least this different if a and b came
// from the same distribution. It is 1 if a sample is empty or all values are equal.
func rankTest(a, b []float64) float64 {
	// NewSample sorts its argument.
	x := benchmath.NewSample(slices.Clone(a), &benchmath.DefaultThresholds)
	y := benchmath.NewSample(slices.Clone(b), &benchmath.DefaultThresholds)
	// Compare doubles one tail of a distribution that ties make asymmetric. Its result can then depend on the order, and exceed 1.
	return min(1, max(benchmath.AssumeNothing.Compare(x, y).P, benchmath.AssumeNothing.Compare(y, x).P))
}
