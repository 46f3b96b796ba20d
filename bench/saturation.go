package bench

import "slices"

// beyondSaturation reports whether mortard was overloaded by a lower rate, or is slower than this one even in batches.
func beyondSaturation(list []*group, rate float64) bool {
	return slices.ContainsFunc(list, func(g *group) bool {
		return (g.system == mortardName && g.overloaded()) ||
			(g.system == batchSystem && g.row == largeRow && g.spread(msgsPerSec).median < rate)
	})
}
