//go:build interop

package history

import (
	"fmt"
	"testing"
)

func TestInteropHistory_EveryDriverKeepsEveryPromise(t *testing.T) {
	t.Parallel()
	for _, p := range interopLap(t) {
		t.Run(fmt.Sprint(p.Seed), func(t *testing.T) {
			t.Parallel()
			runSeed(t, false, p.Seed)
		})
	}
}
