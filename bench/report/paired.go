package report

import (
	"fmt"
	"math"

	"github.com/aclements/go-moremath/stats"

	"github.com/mortarmq/mortarmq/bench/rows"
)

const (
	// leastDifference is the smallest ratio that counts. Two processes of one binary can differ steadily by a little,
	// for example through the places of their files, and no number of turns averages that out.
	leastDifference = 1.03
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
	if len(pairs) < rows.LeastPairs {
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

func (r pairedRatio) verdict(good rows.Direction) string {
	switch {
	case r.low <= 1 && r.high >= 1, max(r.ratio, 1/r.ratio) < leastDifference:
		return withinNoise
	case (r.ratio > 1) == (good == rows.Higher):
		return better
	default:
		return worse
	}
}
