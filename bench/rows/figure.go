package rows

import (
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
)

// LeastPairs is the fewest pairs of turns from which a ratio is reported.
const LeastPairs = 3

// Direction says which values of a figure are better.
type Direction float64

// The directions.
const (
	Higher Direction = 1
	Lower  Direction = -1
)

// Figure is a number that is taken from each turn of a row. It is 0 if the turn lacks it.
type Figure struct {
	Name  string
	Value func(*results.Sample) float64
	Good  Direction
}

// The names of the figures that are percentiles.
const (
	P50Figure  = "p50 ms"
	P99Figure  = "p99 ms"
	P999Figure = "p99.9 ms"
)

func percentileFigures() []Figure {
	return []Figure{
		{P50Figure, results.Percentile(50), Lower},
		{P99Figure, results.Percentile(99), Lower},
		{P999Figure, results.Percentile(99.9), Lower},
	}
}

// MeasuresLatency reports whether the row's figures are latencies and not rates.
func (r *Row) MeasuresLatency() bool { return r.Job.Rate > 0 || r.Job.Kind == load.Single }

// MeasuresThroughput reports whether the row's figures are a rate and its CPU time.
func (r *Row) MeasuresThroughput() bool { return r.Figures == nil && !r.MeasuresLatency() }

// Compared returns the figures by which systems are compared in the row.
func (r *Row) Compared() []Figure {
	if r.Figures != nil {
		return r.Figures
	}
	if !r.MeasuresLatency() {
		return []Figure{{"msgs/s", results.MsgsPerSec, Higher}, {"CPU s/GB", results.CPUPerGB, Lower}}
	}
	list := percentileFigures()
	if r.Job.Producers > 1 && r.Job.Rate == 0 {
		list = append(list, Figure{"msgs/s", results.MsgsPerSec, Higher})
	}
	return append(list, Figure{"CPU µs/msg", results.CPU, Lower})
}

// P99Messages leave 10 samples beyond the p99.
const P99Messages = 1000
