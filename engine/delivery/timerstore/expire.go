package timerstore

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// maxMovedParcels is the most parcels that one retention check moves to the end of port.TimerTopic.
const maxMovedParcels = 1024

// Expired reports whether retention may drop a parcel under the limits of e.
func (p *Partition) Expired(pc *Parcel, e *wal.Expiry) bool {
	cutoffMs := e.BeforeMs
	if e.Bytes > 0 && (pc.removedBySizeLimit || e.BeforeMs == 0) {
		cutoffMs = e.NowMs
	}
	return !e.KeepDelayed || (pc.Span.LastDueMs < cutoffMs && !p.readers.MayNeed(&pc.Span))
}

// Reclaim returns the sequence to which the journal's partition of port.TimerTopic may be trimmed. It reports false if
// that topic does not exist.
func (ts *Store) Reclaim() (wal.Beginning, bool) {
	if ts.timerTopicPartition == nil {
		return wal.Beginning{}, false
	}
	return wal.Beginning{Partition: ts.timerTopicPartition.Stream.Partition, First: ts.collectGarbage()}, true
}

// collectGarbage returns the sequence of the oldest record in the timer store that a committed row refers to. The
// records before it may be trimmed. Unless a task is running, collectGarbage also starts one that deletes unused rows
// and moves the parcels that keep old records from being trimmed.
func (ts *Store) collectGarbage() wal.Sequence {
	first := ts.timerTopicPartition.Last + 1
	var live []*Parcel
	var garbage []string
	for key, value := range ts.cfg.Ledger.Table(ParcelTable).All() {
		row, _ := decodeParcel(key, value)
		// Keep the records of unused rows too, because recovery would load those rows until their deletion commits.
		first = min(first, row.recordSeq)
		if pc := ts.liveParcel(&row); pc != nil {
			live = append(live, pc)
		} else {
			garbage = append(garbage, key) // this includes the rows of deleted topics
		}
	}
	if ts.tasks.Len() == 0 {
		ts.unusedRowKeys = garbage
		ts.enqueueTask(func() {
			ts.deleteUnusedRows(func(err error) {
				if err != nil {
					live = nil
				}
				suspectBefore := ts.cfg.Disks.DamagedBeforeSequence(
					ts.cfg.Journal, ts.timerTopicPartition.Stream.Topic,
				)
				ts.moveParcels(parcelsToMove(live, ts.timerTopicPartition.Last, suspectBefore))
			})
		})
	}
	return first
}

// liveParcel returns the parcel that a row describes, or nil if no partition uses it.
func (ts *Store) liveParcel(row *Parcel) *Parcel {
	if p := ts.cfg.Partitions.Get(row.topic, row.partition); p != nil {
		first := wal.Sequence(row.Span.First)
		if list := p.Between(first, first+1); len(list) > 0 && *list[0] == *row {
			return list[0]
		}
	}
	return nil
}

// parcelsToMove returns the oldest live parcels that should be rewritten at the end of the timer store, so that its
// beginning can be trimmed. A parcel is chosen if its record is before suspectBefore, and thus in a quarantined file.
// It is also chosen if the unused records after it outnumber all live parcels.
func parcelsToMove(live []*Parcel, last, suspectBefore wal.Sequence) []*Parcel {
	slices.SortFunc(live, func(a, b *Parcel) int { return cmp.Compare(a.recordSeq, b.recordSeq) })
	n := 0
	for n < min(len(live), maxMovedParcels) &&
		(live[n].recordSeq < suspectBefore || int(last-live[n].recordSeq+1)-(len(live)-n) > len(live)) {
		n++
	}
	return live[:n]
}

// moveParcels rewrites parcels at the end of the timer store, and then ends the task. After a failure, the next
// retention check tries again.
func (ts *Store) moveParcels(list []*Parcel) {
	// Stop if nothing is left to move, or if another task, such as a trim or a purge, is waiting.
	if len(list) == 0 || ts.tasks.Len() > 1 {
		ts.endTask()
		return
	}
	pc := list[0]
	ts.cfg.Reads.Read(ts.timerTopicPartition, wal.ReadRequest{From: pc.recordSeq, MaxBytes: 1},
		func(o logread.Outcome) {
			if t, ok := ts.cfg.Topics.Topic(pc.topic); ok && errors.Is(o.Err, wal.ErrCorrupt) && ts.takeWarningPermit() {
				ts.cfg.Logger.Warn(
					"cannot move corrupt delayed messages within the timer store; purge or delete their topic",
					logevent.TimerCopyFailed.Attr(), "topic", t.Name, "partition", pc.partition,
					"sequence", uint64(pc.Span.First), "err", o.Err)
			}
			if o.Err != nil || o.Next != pc.recordSeq || ts.liveParcel(pc) != pc {
				ts.endTask()
				return
			}
			var rec wal.Record
			wal.PeekRecord(o.Records, &rec)
			ts.writeParcel(pc, bytes.Clone(rec.Value), true, func(err error) {
				if err != nil {
					ts.endTask()
					return
				}
				ts.moveParcels(list[1:])
			})
		})
}
