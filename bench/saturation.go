package bench

import "slices"

// BeyondSaturation reports whether mortard was overloaded by a lower rate, or is slower than this one even in batches.
func BeyondSaturation(list []*Group, rate float64) bool {
	return slices.ContainsFunc(list, func(g *Group) bool {
		return (g.System == Mortard && g.Overloaded()) ||
			(g.System == Batch && g.Row == LargeRow && g.Spread(MsgsPerSec).Median < rate)
	})
}
