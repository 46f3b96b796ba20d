package results

import (
	"slices"

	"github.com/mortarmq/mortarmq/bench/machine"
)

// Spread is the median and the range of a figure over the rounds.
type Spread struct{ Median, Low, High float64 }

// SpreadOf returns zeros if there are no values.
func SpreadOf(values []float64) Spread {
	if len(values) == 0 {
		return Spread{}
	}
	v := slices.Sorted(slices.Values(values))
	m := v[len(v)/2]
	if len(v)%2 == 0 {
		m = (v[len(v)/2-1] + m) / 2
	}
	return Spread{m, v[0], v[len(v)-1]}
}

// String gives the median, and the range where there is one.
func (s Spread) String() string {
	if Num(s.Low) == Num(s.High) {
		return Num(s.Median)
	}
	return Num(s.Median) + " (" + Num(s.Low) + "-" + Num(s.High) + ")"
}

// Group holds the turns of one system in one row.
type Group struct {
	Row, System string
	Samples     []*Sample
	// Repeat is the same row and system in a second run, if a page is written from two.
	Repeat *Group
}

// Groups gathers the samples of each system in each row, in the order of the run.
func Groups(samples []Sample) (list []*Group) {
	for i := range samples {
		s := &samples[i]
		g := Find(list, s.Row, s.System)
		if g == nil {
			g = &Group{Row: s.Row, System: s.System}
			list = append(list, g)
		}
		g.Samples = append(g.Samples, s)
	}
	return list
}

// Find returns the group of a system in a row, or nil if it was not measured.
func Find(list []*Group, row, system string) *Group {
	for _, g := range list {
		if g.Row == row && g.System == system {
			return g
		}
	}
	return nil
}

// Spread returns the median and the range of a figure over the turns.
func (g *Group) Spread(f func(*Sample) float64) Spread {
	var v []float64
	for _, s := range g.Samples {
		v = append(v, f(s))
	}
	return SpreadOf(v)
}

// Overloaded reports whether at least half of the turns were, so that the median may be such a turn's.
func (g *Group) Overloaded() bool {
	n := 0
	for _, s := range g.Samples {
		if s.Overloaded {
			n++
		}
	}
	return 2*n >= len(g.Samples)
}

// PooledPauses returns the pauses of all turns. It returns none unless every turn was watched.
func (g *Group) PooledPauses() (all machine.Pauses) {
	for _, s := range g.Samples {
		if s.Pauses == nil {
			return machine.Pauses{}
		}
		all.Seconds += s.Pauses.Seconds
		all.Lengths = append(all.Lengths, s.Pauses.Lengths...)
	}
	return all
}
