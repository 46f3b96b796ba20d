package delivery

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// maxMovedParcels is the most parcels that one retention check moves to the end of TimerTopic.
const maxMovedParcels = 1024

// ExpireParcels applies a topic's retention to its parcels. A parcel stays until all its messages have expired and
// every group that is not temporary has finished them. If e.KeepDelayed is false, all parcels are dropped. For a
// compacted topic it returns the new start sequences of the partitions, which the caller has to commit.
func (s *Service) ExpireParcels(t *metadata.Topic, e *wal.Expiry) (starts []wal.Beginning) {
	for i := range t.Partitions {
		p := s.existingPartition(t.ID, i)
		if p != nil && p.compactionState != nil {
			if start := p.compactionState.ExpiredBefore(e); start > p.RemovedBefore {
				starts = append(starts, wal.Beginning{Partition: i, First: start})
			}
		}
	}
	s.DropExpiredParcels(t, e, s.FindExpiredParcels(t, e))
	return starts
}

// ParcelSet is a set of parcels in the timer store.
type ParcelSet map[*parcel]bool

// FindExpiredParcels returns those parcels of a topic in the timer store that ExpireParcels would drop.
func (s *Service) FindExpiredParcels(t *metadata.Topic, e *wal.Expiry) ParcelSet {
	found := ParcelSet{}
	for i := range t.Partitions {
		p := s.existingPartition(t.ID, i)
		if p == nil {
			continue
		}
		for _, pc := range p.parcels {
			if p.parcelExpired(pc, e) {
				found[pc] = true
			}
		}
	}
	return found
}

// DropExpiredParcels drops the parcels that FindExpiredParcels returned for e. It checks each of them again, because a
// group may have been created or reset since.
func (s *Service) DropExpiredParcels(t *metadata.Topic, e *wal.Expiry, found ParcelSet) {
	if len(found) == 0 {
		return
	}
	for i := range t.Partitions {
		p := s.existingPartition(t.ID, i)
		stillExpired := func(pc *parcel) bool { return found[pc] && p.parcelExpired(pc, e) }
		if p != nil && s.loops[p.journal].timerStore.dropParcels(p, stillExpired) {
			s.DropRemovedMessages(t.ID, i)
		}
	}
}

// parcelExpired reports whether retention may drop a parcel under the limits of e.
func (p *partition) parcelExpired(pc *parcel, e *wal.Expiry) bool {
	cutoffMs := e.BeforeMs
	if e.Bytes > 0 && (pc.removedBySizeLimit || e.BeforeMs == 0) {
		cutoffMs = e.NowMs
	}
	return !e.KeepDelayed || (pc.span.LastDueMs < cutoffMs && !p.parcelNeeded(pc))
}

// parcelNeeded reports whether some group that is not temporary may still have to receive a message of the parcel.
func (p *partition) parcelNeeded(pc *parcel) bool {
	return slices.ContainsFunc(p.readers, func(rd *groupReader) bool {
		return !rd.group.temporary &&
			(!rd.cur.Recorded() || rd.cur.Next() <= pc.span.Last || rd.cur.MayHold(pc.span.First, pc.span.Last))
	})
}

// ReclaimParcels deletes the rows of unused parcels, and returns the sequences to which the partitions of TimerTopic
// may be trimmed.
func (s *Service) ReclaimParcels() (found []wal.Beginning) {
	for _, d := range s.loops {
		if ts := &d.timerStore; ts.timerTopicPartition != nil && d.ledger.fatalErr == nil {
			found = append(found, wal.Beginning{Partition: ts.timerTopicPartition.id, First: ts.collectGarbage()})
		}
	}
	return found
}

// collectGarbage returns the sequence of the oldest record in the timer store that a committed row refers to. The
// records before it may be trimmed. Unless a task is running, collectGarbage also starts one that deletes unused rows
// and moves the parcels that keep old records from being trimmed.
func (ts *timerStore) collectGarbage() wal.Sequence {
	first := ts.timerTopicPartition.Last + 1
	var live []*parcel
	var garbage []string
	for key, value := range ts.tableWriter.Table(parcelTable).All() {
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
				suspectBefore := port.DisksOf(ts.tableWriter.journals).DamagedBeforeSequence(
					ts.journal, ts.timerTopicPartition.topic,
				)
				ts.moveParcels(parcelsToMove(live, ts.timerTopicPartition.Last, suspectBefore))
			})
		})
	}
	return first
}

// liveParcel returns the parcel that a row describes, or nil if no partition uses it.
func (ts *timerStore) liveParcel(row *parcel) *parcel {
	if p := ts.parts.get(row.topic, row.partition); p != nil {
		first := wal.Sequence(row.span.First)
		if list := p.parcelsBetween(first, first+1); len(list) > 0 && *list[0] == *row {
			return list[0]
		}
	}
	return nil
}

// parcelsToMove returns the oldest live parcels that should be rewritten at the end of the timer store, so that its
// beginning can be trimmed. A parcel is chosen if its record is before suspectBefore, and thus in a quarantined file.
// It is also chosen if the unused records after it outnumber all live parcels.
func parcelsToMove(live []*parcel, last, suspectBefore wal.Sequence) []*parcel {
	slices.SortFunc(live, func(a, b *parcel) int { return cmp.Compare(a.recordSeq, b.recordSeq) })
	n := 0
	for n < min(len(live), maxMovedParcels) &&
		(live[n].recordSeq < suspectBefore || int(last-live[n].recordSeq+1)-(len(live)-n) > len(live)) {
		n++
	}
	return live[:n]
}

// moveParcels rewrites parcels at the end of the timer store, and then ends the task. After a failure, the next
// retention check tries again.
func (ts *timerStore) moveParcels(list []*parcel) {
	// Stop if nothing is left to move, or if another task, such as a trim or a purge, is waiting.
	if len(list) == 0 || ts.tasks.Len() > 1 {
		ts.endTask()
		return
	}
	pc := list[0]
	ts.diskReads.Read(&ts.timerTopicPartition.Partition, wal.ReadRequest{From: pc.recordSeq, MaxBytes: 1},
		func(o logread.Outcome) {
			if t, ok := ts.topics.Topic(pc.topic); ok && errors.Is(o.Err, wal.ErrCorrupt) && ts.takeWarningPermit() {
				ts.log.Warn("cannot move corrupt delayed messages within the timer store; purge or delete their topic",
					logevent.TimerCopyFailed.Attr(), "topic", t.Name, "partition", pc.partition,
					"sequence", uint64(pc.span.First), "err", o.Err)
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

// TimerStats counts a topic's spans and the messages that it has in the timer store. Only the leader has these numbers.
type TimerStats struct {
	// Spans counts the ranges of delayed messages (ledger.Span) in the cursors of all groups. Stored counts the
	// messages in parcels.
	Spans, Stored uint64
}

func (t *TimerStats) addPartition(p *partition) {
	for _, rd := range p.readers {
		t.Spans += uint64(rd.cur.Spans())
	}
	for _, pc := range p.parcelsBetween(0, p.First) {
		t.Stored += uint64(pc.span.Count)
	}
}
