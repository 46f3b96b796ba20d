package shard

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// checkImport checks an append against the state of its topic's import from Kafka. It returns an error code and text if
// the append is refused, and otherwise the code 0.
//
// The state only changes from copying to finished. An outdated a.Topic can therefore refuse an ordinary append
// needlessly, but can never admit one too early. An imported append is checked against the current registry instead.
// The import may have finished while that append was queued, and imported messages must never follow a producer's.
func checkImport(a *port.Append, part *partition, coord Coordinator) (protocol.ErrorCode, string) {
	if a.Import.First == 0 {
		if a.Topic.Settings.Import.Copying() {
			return protocol.CodeBackpressure, waits.ImportingText
		}
		return 0, ""
	}
	if t, ok := coord.Registry().Topic(a.Topic.ID); !ok || !t.Settings.Import.Copying() {
		return protocol.CodeInvalidTopic, port.NotImportingText
	}
	if next := uint64(part.lastAppendedSeq) + 1; a.Import.First != next {
		return protocol.CodeSeqGap, fmt.Sprintf("the next offset is %d, not %d: read the partition's end again",
			next-1, a.Import.First-1)
	}
	return 0, ""
}

// applyImport gives the record of an imported append its timestamp, and, if the append has no batch, turns the record
// into a gap record, which only skips sequences. lastMs is the timestamp of the partition's last record.
func applyImport(rec *wal.Record, a *port.Append, nowMs, lastMs uint64) {
	ms := min(a.Import.TimeMs, nowMs)
	if a.Batch == nil {
		rec.Flags, rec.Value = wal.GapFlags, wal.GapValue(a.Import.Gap)
	} else if ms == 0 {
		ms = nowMs
	}
	rec.TimestampMs = max(ms, lastMs, 1) // at least 1, because checkpoints treat 0 as an unknown time
}
