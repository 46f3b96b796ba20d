package bench

import "slices"

// spread is the median and the range of a figure over the rounds.
type spread struct{ median, low, high float64 }

// spreadOf returns zeros if there are no values.
func spreadOf(values []float64) spread {
	if len(values) == 0 {
		return spread{}
	}
	v := slices.Sorted(slices.Values(values))
	m := v[len(v)/2]
	if len(v)%2 == 0 {
		m = (v[len(v)/2-1] + m) / 2
	}
	return spread{m, v[0], v[len(v)-1]}
}

// String gives the median, and the range where there is one.
func (s spread) String() string {
	if num(s.low) == num(s.high) {
		return num(s.median)
	}
	return num(s.median) + " (" + num(s.low) + "-" + num(s.high) + ")"
}

// group holds the turns of one system in one row.
type group struct {
	row, system string
	samples     []*Sample
	// repeat is the same row and system in a second run, if a page is written from two.
	repeat *group
}

// groups gathers the samples of each system in each row, in the order of the run.
func groups(samples []Sample) (list []*group) {
	for i := range samples {
		s := &samples[i]
		g := find(list, s.Row, s.System)
		if g == nil {
			g = &group{row: s.Row, system: s.System}
			list = append(list, g)
		}
		g.samples = append(g.samples, s)
	}
	return list
}

// find returns the group of a system in a row, or nil if it was not measured.
func find(list []*group, row, system string) *group {
	for _, g := range list {
		if g.row == row && g.system == system {
			return g
		}
	}
	return nil
}

// spread returns the median and the range of a figure over the turns.
func (g *group) spread(f func(*Sample) float64) spread {
	var v []float64
	for _, s := range g.samples {
		v = append(v, f(s))
	}
	return spreadOf(v)
}

// overloaded reports whether at least half of the turns were, so that the median may be such a turn's.
func (g *group) overloaded() bool {
	n := 0
	for _, s := range g.samples {
		if s.Overloaded {
			n++
		}
	}
	return 2*n >= len(g.samples)
}

// pooledPauses returns the pauses of all turns. It returns none unless every turn was watched.
func (g *group) pooledPauses() (all Pauses) {
	for _, s := range g.samples {
		if s.Pauses == nil {
			return Pauses{}
		}
		all.Seconds += s.Pauses.Seconds
		all.Lengths = append(all.Lengths, s.Pauses.Lengths...)
	}
	return all
}
