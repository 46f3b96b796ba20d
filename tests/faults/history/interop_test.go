//go:build interop

package history

import (
	"fmt"
	"slices"
	"testing"
)

func TestInteropHistory_EveryDriverKeepsEveryPromise(t *testing.T) {
	t.Parallel()
	for _, p := range fewestWithEveryDriver(interopLap(t)) {
		t.Run(fmt.Sprint(p.Seed), func(t *testing.T) {
			t.Parallel()
			runSeed(t, false, p.Seed)
		})
	}
}

// fewestWithEveryDriver returns a few plans of a lap that use every driver and a spread topic between them.
// `make soak-seeds` runs whole laps.
func fewestWithEveryDriver(lap []*Plan) []*Plan {
	missing := map[*driver]bool{}
	for _, p := range lap {
		for _, c := range p.clients() {
			missing[c.driver] = true
		}
	}
	gain := func(p *Plan) int {
		added := map[*driver]bool{}
		for _, c := range p.clients() {
			if missing[c.driver] {
				added[c.driver] = true
			}
		}
		return len(added)
	}
	var chosen []*Plan
	next := lap[slices.IndexFunc(lap, func(p *Plan) bool { return p.production && p.spread() })]
	for gain(next) > 0 {
		chosen = append(chosen, next)
		for _, c := range next.clients() {
			delete(missing, c.driver)
		}
		next = slices.MaxFunc(lap, func(a, b *Plan) int { return gain(a) - gain(b) })
	}
	return chosen
}
