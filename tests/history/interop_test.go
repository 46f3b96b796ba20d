//go:build interop

package history

import "testing"

// Any lap of seeds features every driver on every kind of topic. This one also has JavaScript publish and consume
// through a failover.
func TestInteropHistory_EveryDriverKeepsEveryPromise(t *testing.T) {
	lap := uint64(len(topologies))
	seed := firstSeed(t, false, func(p *Plan) bool {
		return p.featuredDriver().name == "js" && p.failsOverInASurge()
	})
	var seeds []uint64
	for i := range lap {
		seeds = append(seeds, seed-seed%lap+i)
	}
	runSeeds(t, false, seeds...)
}
