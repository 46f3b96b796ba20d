package record

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// A stored batch of a few kB can expand to 16 MiB, and every connection can ask for one. The process therefore expands
// only maxLargeExpansions batches above largeExpansionBytes at once, and keeps none of their buffers.
const (
	largeExpansionBytes = 1 << 20
	maxLargeExpansions  = 2
)

// largeExpansions has a token for each of those batches. Its holders wait for nothing else.
var largeExpansions = make(chan struct{}, maxLargeExpansions)

func isLargeExpansion(h *batch.Header) bool {
	return h.Codec != batch.None && h.RawLen > largeExpansionBytes
}

// ExpandedLen returns at most how long the first of the records becomes if Append has to decompress it, and otherwise 0.
// That is the record with which Append may exceed its limit.
func (e *Encoder) ExpandedLen(records []byte) int {
	if len(records) == 0 {
		return 0
	}
	var rec wal.Record
	wal.PeekRecord(records, &rec)
	h, err := batchHeaderOf(&rec)
	if err != nil || h.Codec == batch.None { // Append reports the error
		return 0
	}
	if _, known := e.timeSourceOf(&rec, &h).maxTimestamp(&rec, &h); known && canSendVerbatim(&rec, &h) {
		return 0
	}
	return maxEncodedLen(&rec, &h, false)
}
