package rows

import (
	"slices"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// BeyondSaturation reports whether mortard was overloaded by a lower rate, or is slower than this one even in batches.
func BeyondSaturation(list []*results.Group, rate float64) bool {
	return slices.ContainsFunc(list, func(g *results.Group) bool {
		return (g.System == systems.Mortard && g.Overloaded()) ||
			(g.System == systems.Batch && g.Row == LargeRow && g.Spread(results.MsgsPerSec).Median < rate)
	})
}
