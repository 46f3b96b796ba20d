package shard

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// maxRetainedPartRecords bounds the list that a partAppender keeps between batches.
const maxRetainedPartRecords = 8192

// partAppender stores a batch whose messages are due at different times. A record has one delay, so each part of the
// batch becomes a record. They share a round, which survives a crash or an election whole or not at all.
type partAppender struct {
	records []wal.Append
}

// appendParts adds the parts to the gathering round in place of the record whole. On an error it has added none.
func (a *partAppender) appendParts(j *wal.Journal, p *partition, whole *wal.Record, parts []port.BatchPart) error {
	recordBytes := 0
	for i := range parts {
		recordBytes += wal.RecordSize(len(whole.Key), len(parts[i].Batch))
	}
	if err := j.CheckSpaceFor(len(parts), recordBytes); err != nil {
		return err
	}
	// All parts keep the batch's timestamp, which its producer may be told as LogAppendTime.
	rec, nowMs := *whole, whole.TimestampMs
	for i := range parts {
		schedule := parts[i].Schedule
		_, rec.DelayMs = p.dueTimeAssigner.assignTimestampAndDelay(nowMs, nowMs, schedule.DelayMs, schedule.DueMs)
		rec.Value = parts[i].Batch
		a.records = append(a.records, wal.Append{Stream: p.stream, Record: rec})
		if rec.ProducerID != 0 {
			rec.ProducerSeq += uint64(rec.Count())
		}
		rec.Sequence, rec.ReplFlags = rec.Last()+1, wal.ContinuesPublish
	}
	err := j.AppendAll(a.records, false)
	clear(a.records)
	a.records = a.records[:0]
	if cap(a.records) > maxRetainedPartRecords {
		a.records = nil
	}
	return err
}
