package report

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/bench/rows"
)

// simulateTurns returns the rates of two systems on a machine whose speed wanders and falls. Each turn has 5% of noise
// of its own, and the first of a round is slowed a little by what ran before it.
func simulateTurns(rng *rand.Rand, rounds int, ratio float64) (pairs [][2]float64) {
	speed := 1.0
	for round := 1; round <= rounds; round++ {
		var pair [2]float64
		speed *= math.Exp(0.2 * rng.NormFloat64())
		for place, system := range rows.TurnOrder([]int{0, 1}, round) {
			speed *= 0.99
			pair[system] = speed * []float64{0.98, 1}[place] * math.Exp(0.05*rng.NormFloat64())
		}
		pairs = append(pairs, [2]float64{ratio * pair[0], pair[1]})
	}
	return pairs
}

func TestComparePairs_FindsADifferenceOnlyWhereThereIsOne(t *testing.T) {
	const trials = 1000
	for _, tt := range []struct {
		ratio  float64
		rounds int
		want   string
		least  int
	}{
		{1, 4, withinNoise, 930},
		{1, 12, withinNoise, 930},
		{0.9, 12, worse, 950},
		{1.1, 12, better, 950},
	} {
		rng, right, covered := rand.New(rand.NewPCG(1, uint64(tt.rounds))), 0, 0
		for range trials {
			r, _ := comparePairs(simulateTurns(rng, tt.rounds, tt.ratio))
			if r.verdict(rows.Higher) == tt.want {
				right++
			}
			if r.low <= tt.ratio && tt.ratio <= r.high {
				covered++
			}
		}
		if right < tt.least || covered < 930 || covered > 985 {
			t.Errorf("%+v: of %d trials, %d have that verdict and %d intervals hold the ratio", tt, trials, right, covered)
		}
	}
}

func TestComparePairs_UsesStudentsInterval(t *testing.T) {
	// The logarithms are 0.1, 0.2 and 0.3, and t is 4.303 for two degrees of freedom.
	pairs := [][2]float64{{math.Exp(0.1), 1}, {5 * math.Exp(0.2), 5}, {9 * math.Exp(0.3), 9}}
	if r, ok := comparePairs(pairs); !ok || r.String() != "1.22 (0.95-1.57)" || r.verdict(rows.Lower) != withinNoise {
		t.Errorf("got %v", r)
	}
	if _, ok := comparePairs(pairs[:2]); ok {
		t.Error("two pairs have a ratio")
	}
	for ratio, want := range map[float64]string{1.02: withinNoise, 1.04: worse, 0.96: better} {
		if r, _ := comparePairs(slices.Repeat([][2]float64{{ratio, 1}}, 3)); r.verdict(rows.Lower) != want {
			t.Errorf("a steady ratio of %v is %s", ratio, r.verdict(rows.Lower))
		}
	}
}
