package bench

import (
	"fmt"
	"math"
	"slices"

	"github.com/aclements/go-moremath/stats"
)

const (
	// leastPairs is the fewest pairs of turns from which a ratio is reported.
	leastPairs = 3
	// leastDifference is the smallest ratio that counts. Two processes of one binary can differ steadily by a little,
	// for example through the places of their files, and no number of turns averages that out.
	leastDifference = 1.03
)

// direction says which values of a figure are better.
type direction float64

const (
	higher direction = 1
	lower  direction = -1
)

// The verdicts on a ratio.
const (
	better      = "better"
	worse       = "worse"
	withinNoise = "within noise"
)

// pairedRatio compares two systems that took turns. A machine's speed drifts, but little within a pair of turns, so
// the pairs' ratios vary much less than either side's figures.
type pairedRatio struct {
	// ours and theirs are geometric means, so ratio is their quotient.
	ours, theirs, ratio float64
	// low and high bound the ratio's 95% confidence interval: Student's t interval of the pairs' logarithms.
	low, high float64
}

// comparePairs takes pairs of our figure and theirs, all above 0. It returns false if they are too few.
func comparePairs(pairs [][2]float64) (pairedRatio, bool) {
	if len(pairs) < leastPairs {
		return pairedRatio{}, false
	}
	var ours, theirs, logs []float64
	for _, p := range pairs {
		ours, theirs, logs = append(ours, p[0]), append(theirs, p[1]), append(logs, math.Log(p[0]/p[1]))
	}
	mean, low, high := stats.MeanCI(logs, 0.95)
	return pairedRatio{stats.GeoMean(ours), stats.GeoMean(theirs), math.Exp(mean), math.Exp(low), math.Exp(high)}, true
}

func (r pairedRatio) String() string { return fmt.Sprintf("%.2f (%.2f-%.2f)", r.ratio, r.low, r.high) }

func (r pairedRatio) verdict(good direction) string {
	switch {
	case r.low <= 1 && r.high >= 1, max(r.ratio, 1/r.ratio) < leastDifference:
		return withinNoise
	case (r.ratio > 1) == (good == higher):
		return better
	default:
		return worse
	}
}

// turnOrder returns the order of the systems in a round, from 1. An even round reverses the one before it, which
// cancels a steady drift. The next two rounds begin with another system, so that none always follows the same one.
func turnOrder[S any](systems []S, round int) []S {
	if len(systems) == 0 {
		return nil
	}
	first := (round - 1) / 2 % len(systems)
	order := slices.Concat(systems[first:], systems[:first])
	if round%2 == 0 {
		slices.Reverse(order)
	}
	return order
}
