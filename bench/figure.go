package bench

import "github.com/mortarmq/mortarmq/bench/internal/load"

// leastPairs is the fewest pairs of turns from which a ratio is reported.
const leastPairs = 3

// direction says which values of a figure are better.
type direction float64

// The directions.
const (
	higher direction = 1
	lower  direction = -1
)

// figure is a number that is taken from each turn of a row. It is 0 if the turn lacks it.
type figure struct {
	name  string
	value func(*Sample) float64
	good  direction
}

// The names of the figures that are percentiles.
const (
	p50Figure  = "p50 ms"
	p99Figure  = "p99 ms"
	p999Figure = "p99.9 ms"
)

func percentileFigures() []figure {
	return []figure{
		{p50Figure, percentile(50), lower}, {p99Figure, percentile(99), lower}, {p999Figure, percentile(99.9), lower},
	}
}

// measuresLatency reports whether the row's figures are latencies and not rates.
func (r *row) measuresLatency() bool { return r.job.Rate > 0 || r.job.Kind == load.Single }

// measuresThroughput reports whether the row's figures are a rate and its CPU time.
func (r *row) measuresThroughput() bool { return r.figures == nil && !r.measuresLatency() }

// compared returns the figures by which systems are compared in the row.
func (r *row) compared() []figure {
	if r.figures != nil {
		return r.figures
	}
	if !r.measuresLatency() {
		return []figure{{"msgs/s", msgsPerSec, higher}, {"CPU s/GB", cpuPerGB, lower}}
	}
	list := percentileFigures()
	if r.job.Producers > 1 && r.job.Rate == 0 {
		list = append(list, figure{"msgs/s", msgsPerSec, higher})
	}
	return append(list, figure{"CPU µs/msg", cpu, lower})
}

// p99Messages leave 10 samples beyond the p99.
const p99Messages = 1000
