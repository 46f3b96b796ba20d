package delivery

import (
	"cmp"
	"iter"
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// maxReportedRanges is the most ranges that RangesWithoutParcels returns.
const maxReportedRanges = 8

// PartitionStartSeqs holds the start positions of a partition. RemovedBefore is the sequence before which retention and
// purges have removed everything. ReportedStart is the start that is reported to readers of a compacted partition.
// LostBefore is the sequence before which a compacted partition has lost messages.
type PartitionStartSeqs struct{ RemovedBefore, ReportedStart, LostBefore wal.Sequence }

// RaiseLogStart raises the start of a partition. Call it after SetFirstSequence.
func (s *Service) RaiseLogStart(topic, partition uint16, to PartitionStartSeqs) {
	p := s.ensurePartition(topic, partition)
	if p == nil {
		return
	}
	p.RemovedBefore, p.ReportedLogStart, p.LostBefore =
		max(p.RemovedBefore, to.RemovedBefore),
		max(p.ReportedLogStart, to.ReportedStart),
		max(p.LostBefore, to.LostBefore)
	if p.compactionState != nil {
		p.compactionState.DropParcelsBeforeLogStart()
	}
	s.loopOf(topic, partition).fetcher.WakeAfterCommit(&p.Partition)
}

// SequenceRange is the sequences from From up to, but excluding, To.
type SequenceRange struct{ From, To wal.Sequence }

// RangesWithoutParcels returns ranges of sequences below first in which the leader's timer store holds no message of
// the partition. The first range begins at 1 and may be empty. The other ranges are the widest gaps that follow a
// parcel.
func (s *Service) RangesWithoutParcels(topic, partition uint16, first wal.Sequence) []SequenceRange {
	list := []SequenceRange{{1, first}}
	if p := s.existingPartition(topic, partition); p != nil {
		for _, pc := range p.parcels.Between(0, first) {
			list[len(list)-1].To = wal.Sequence(pc.Span.First)
			list = append(list, SequenceRange{min(wal.Sequence(pc.Span.Last)+1, first), first})
		}
	}
	slices.SortStableFunc(list[1:], func(a, b SequenceRange) int { return cmp.Compare(b.To-b.From, a.To-a.From) })
	return list[:min(len(list), maxReportedRanges)]
}

// ParcelRows yields the ledger rows that describe one journal's parcels in the named hidden topic. It also works on a
// follower.
func (s *Service) ParcelRows(journal int, hidden string) iter.Seq[compact.ParcelRow] {
	if hidden == port.TimerTopic {
		return s.loops[journal].timerStore.Rows()
	}
	return compact.ParcelRows(&s.loops[journal].tableWriter)
}

// MissingParcels returns the rows of a journal's parcels whose records this node does not have. On a follower, all
// parcels in a quarantined partition count as missing, because the end of that partition is uncertain.
func (s *Service) MissingParcels(journal int) (missing []compact.ParcelRow) {
	for _, hidden := range []string{port.CompactedTopic, port.TimerTopic} {
		p := s.loops[journal].hiddenPartition(hidden)
		for row := range s.ParcelRows(journal, hidden) {
			if p == nil || (p.quarantined && s.state.IsFollower) || (!p.quarantined && row.RecordSeq > p.Last) {
				missing = append(missing, row)
			}
		}
	}
	return missing
}

// LostParcels returns the rows that MissingParcels returns, and also the compaction parcels that were found to be
// missing at an earlier start of the broker.
func (s *Service) LostParcels(journal int) []compact.ParcelRow {
	return slices.AppendSeq(s.MissingParcels(journal), compact.LostParcelRows(&s.loops[journal].tableWriter))
}

// TrimmedParcels returns the rows of a journal's parcels whose records have been trimmed.
func (s *Service) TrimmedParcels(journal int) (trimmed []compact.ParcelRow) {
	for _, hidden := range []string{port.CompactedTopic, port.TimerTopic} {
		p := s.loops[journal].hiddenPartition(hidden)
		if p == nil || p.quarantined {
			continue
		}
		for row := range s.ParcelRows(journal, hidden) {
			if row.RecordSeq < p.First {
				trimmed = append(trimmed, row)
			}
		}
	}
	return trimmed
}

// DelayedCopiesEnd returns the sequence after a partition's last message in the timer store, or 0. It also works on a
// follower.
func (s *Service) DelayedCopiesEnd(topic, partition uint16) wal.Sequence {
	return s.loopOf(topic, partition).timerStore.CopiesEnd(topic, partition)
}

// hiddenPartition returns the journal's partition of a hidden topic, or nil. The loops must be paused.
func (d *Loop) hiddenPartition(hidden string) *partition {
	if t := d.host.Meta().TopicByName(hidden); t != nil {
		for i := range t.Partitions {
			if p := d.parts.get(t.ID, i); p != nil {
				return p
			}
		}
	}
	return nil
}
