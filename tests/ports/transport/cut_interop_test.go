//go:build interop

package transport

import "testing"

func TestSoakCutConnections_MoreSeeds(t *testing.T) {
	for i := range uint64(3) {
		cutEveryTransport(t, *seed+i, 30_000)
	}
}
