//go:build interop

package engine_test

import (
	"slices"
	"testing"
)

// The allowance is for the ids and the deduplication state of the new producers.
func TestSoakAbortedRanges_AMillionStopNoProducerInBoundedMemory(t *testing.T) {
	heap := abortMany(t, 10, 392)
	if growth := slices.Max(heap) - heap[1]; growth > 16<<20 {
		t.Errorf("the live heap has grown by %d MiB", growth>>20)
	}
}
