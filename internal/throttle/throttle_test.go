package throttle

import (
	"slices"
	"testing"
	"time"
)

func TestBudget_CallersShareTheRateEqually(t *testing.T) {
	const rate, piece, seconds = 8 << 20, 1 << 20, 100
	for _, callers := range []int{1, 2, 16} {
		var b Budget
		b.Spend(0, piece, rate) // an idle hour follows, which earns nothing
		due, pieces := slices.Repeat([]time.Duration{time.Hour}, callers), make([]int, callers)
		for slices.Min(due) < time.Hour+seconds*time.Second {
			i := slices.Index(due, slices.Min(due))
			due[i] = b.Spend(due[i], piece, rate)
			pieces[i]++
		}
		if share := seconds * rate / piece / callers; slices.Min(pieces) < share || slices.Max(pieces) > share+1 {
			t.Errorf("%d callers did %v pieces, want %d each", callers, pieces, share)
		}
	}
}
