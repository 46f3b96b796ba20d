//go:build interop

package history

import "testing"

// One lap of the topologies features every driver.
func TestInteropHistory_EveryDriverKeepsEveryPromise(t *testing.T) {
	var seeds []uint64
	for seed := range uint64(len(topologies)) {
		seeds = append(seeds, seed)
	}
	runSeeds(t, false, seeds...)
}
