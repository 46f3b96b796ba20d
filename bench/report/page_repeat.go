package report

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// unrepeatedText replaces the verdict on a lead that the other run does not show.
const unrepeatedText = "in one run only"

// Results are those of one whole run, as ReadJSONLines returns them.
type Results struct {
	Env     *results.Environment
	Samples []results.Sample
}

// UpdatePageFromRuns is UpdatePage for one run, for two runs of the same rows, or for any number of runs that have only
// steady rows.
func UpdatePageFromRuns(path string, runs ...Results) error {
	hasOtherRows := func(r Results) bool {
		return slices.ContainsFunc(r.Samples, func(s results.Sample) bool { return s.Steady == nil })
	}
	switch {
	case len(runs) == 0:
		return errors.New("no results were given")
	case len(runs) == 1:
		return UpdatePage(path, runs[0].Env, runs[0].Samples)
	case !slices.ContainsFunc(runs, hasOtherRows):
		return updateSteadyPage(path, runs)
	case len(runs) == 2:
		return UpdatePageFromTwoRuns(path, runs[0], runs[1])
	default:
		return fmt.Errorf("%d runs were given, and not all have only steady rows: pass one or two", len(runs))
	}
}

// checkRunsOfOneCommit returns an error unless two results are from different runs of the same commit.
func checkRunsOfOneCommit(a, b Results) error {
	commit := func(r Results) string { return strings.TrimSuffix(r.Env.Commit, "-dirty") }
	switch {
	case a.Env.Time.Equal(b.Env.Time):
		return errors.New("both results are from the same run")
	case commit(a) != commit(b):
		return fmt.Errorf("the runs measured different commits, %s and %s", a.Env.Commit, b.Env.Commit)
	default:
		return nil
	}
}

// UpdatePageFromTwoRuns is UpdatePage for two runs of the same rows. All figures come from the run that is less
// favorable to MortarMQ, and a lead is stated only if both runs show it.
func UpdatePageFromTwoRuns(path string, a, b Results) error {
	if err := checkRunsOfOneCommit(a, b); err != nil {
		return err
	}
	first, second := results.Groups(a.Samples), results.Groups(b.Samples)
	if err := cmp.Or(linkRepeats(first, second), linkRepeats(second, first)); err != nil {
		return err
	}
	env, published := *a.Env, first
	if advantageOverRepeat(first) > 0 {
		env, published = *b.Env, second
	}
	env.Repeated = true
	return writeSections(path, pageSections(&env, published))
}

// linkRepeats points each result to its counterpart in the other run. Only a rate beyond saturation may lack one.
func linkRepeats(list, other []*results.Group) error {
	for _, g := range list {
		g.Repeat = results.Find(other, g.Row, g.System)
		rate := g.Samples[0].Rate
		if g.Repeat == nil && g.Row == rows.DeliveryRow(int(rate)) && rows.BeyondSaturation(other, rate) {
			continue
		}
		if g.Repeat == nil || len(g.Repeat.Samples) != len(g.Samples) {
			return fmt.Errorf("the runs differ in the turns of %s in %s: pass two whole runs of one command",
				g.System, g.Row)
		}
	}
	return nil
}

// advantageOverRepeat is positive if a run is more favorable to MortarMQ than its repeat. In each row, it takes the
// mean gain of MortarMQ's systems, less that of the other brokers.
func advantageOverRepeat(list []*results.Group) (sum float64) {
	for _, r := range rows.All() {
		var ours, theirs []float64
		for _, system := range r.Systems {
			switch g := results.Find(list, r.Name, system); {
			case g == nil || g.Repeat == nil || system == systems.Floor:
			case strings.HasPrefix(system, systems.Mortard):
				ours = append(ours, gainOverRepeat(r, g))
			default:
				theirs = append(theirs, gainOverRepeat(r, g))
			}
		}
		sum += meanOrZero(ours) - meanOrZero(theirs)
	}
	return sum
}

// gainOverRepeat returns the logarithm of the factor by which a result is better than its repeat: in the p50 and the
// p99 together, or else in the row's first figure.
func gainOverRepeat(r *rows.Row, g *results.Group) float64 {
	gain := func(good rows.Direction, value, repeated float64) float64 {
		if value <= 0 || repeated <= 0 {
			return 0
		}
		return float64(good) * math.Log(value/repeated)
	}
	if r.MeasuresLatency() {
		a, b := pooledLatency(g, wholeLatency), pooledLatency(g.Repeat, wholeLatency)
		return (gain(rows.Lower, a.At(50), b.At(50)) + gain(rows.Lower, a.At(99), b.At(99))) / 2
	}
	f := r.Compared()[0]
	return gain(f.Good, g.Spread(f.Value).Median, g.Repeat.Spread(f.Value).Median)
}

func meanOrZero(values []float64) (mean float64) {
	for _, v := range values {
		mean += v / float64(len(values))
	}
	return mean
}
