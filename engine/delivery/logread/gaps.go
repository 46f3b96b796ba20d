package logread

import "github.com/mortarmq/mortarmq/wal"

// Segments have a record for every sequence, but a reader can still meet gaps. Aborted transactions and imports leave
// whole records that are hidden from readers. Before Partition.First, only the messages that compaction has kept
// remain.

// NextStored returns the lowest sequence from seq on that the partition may have.
func (p *Partition) NextStored(seq wal.Sequence) wal.Sequence {
	if seq < p.First && p.Survivors != nil {
		if seq = max(seq, p.RemovedBefore, 1); seq < p.LostBefore || seq >= p.First {
			return seq
		}
		return p.Survivors.NextSurvivorSeq(seq)
	}
	return max(seq, p.First, 1)
}

// NextDelayed returns the lowest sequence from seq on at which the partition may have a delayed message.
func (p *Partition) NextDelayed(seq wal.Sequence) wal.Sequence {
	if pc, ok := p.nextDelayedParcel(seq); ok {
		return max(seq, pc.First)
	}
	return max(seq, p.First)
}

// nextSeqAfterRead returns the sequence at which a reader continues after the read that had outcome o. The store may
// have removed old segments that p does not know of yet, and the reader then skips them. The reader of a compacted
// partition does not skip, because some of the removed messages may survive in parcels.
func (p *Partition) nextSeqAfterRead(o *Outcome) wal.Sequence {
	if p.Survivors != nil {
		return o.From
	}
	return max(o.From, o.Oldest)
}

// KnownGapAt reports whether seq lies in a gap that is known without a read. If so, it returns Removed or Compacted and
// the sequence after the gap. Otherwise it returns RecordFound and seq. A message that is reported as removed may still
// be in memory or in a segment. Delayed messages may remain later in a Removed gap.
func (p *Partition) KnownGapAt(seq wal.Sequence) (_ SeekResult, next wal.Sequence) {
	if p.Survivors == nil {
		if seq < p.TrimmedBefore && p.NextDelayed(seq) > seq {
			return Removed, p.TrimmedBefore
		}
	} else if next = p.RetainedFrom(); seq < next {
		return Removed, next
	} else if next = p.NextStored(seq); seq < next {
		return Compacted, next
	}
	return RecordFound, seq
}

// InRemovedGap reports whether seq lies in a known gap that retention or a purge has left.
func (p *Partition) InRemovedGap(seq wal.Sequence) bool {
	kind, _ := p.KnownGapAt(seq)
	return kind == Removed
}

// RetainedFrom returns the sequence before which retention and purges have left nothing, not even a delayed message.
func (p *Partition) RetainedFrom() wal.Sequence {
	if p.Survivors != nil {
		return max(p.Survivors.RemovedBefore(), p.RemovedBefore)
	}
	return p.NextDelayed(0)
}

// WhyMissing returns why the message at seq is no longer stored: Removed or Compacted.
func (p *Partition) WhyMissing(seq wal.Sequence) SeekResult {
	if p.Survivors != nil && seq >= p.RetainedFrom() {
		return Compacted
	}
	return Removed
}

// OldestReadable returns the lowest sequence that can be read.
func (p *Partition) OldestReadable() wal.Sequence { return p.NextStored(1) }

// logStart returns the start of the log as it is reported to readers. A reader that is positioned before it has lost
// messages to retention or a purge. Compaction does not count as such a loss.
func (p *Partition) logStart() wal.Sequence {
	if p.Survivors != nil {
		return max(p.ReportedLogStart, 1)
	}
	return p.OldestReadable()
}

// MayHaveGapFrom reports whether a read from seq to the end may meet a gap. It is always true for a compacted
// partition, where a gap can appear at any time. It ignores gap records, the placeholders for missing sequences that
// any imported topic may have.
func (p *Partition) MayHaveGapFrom(seq wal.Sequence) bool {
	return seq < p.First || p.Survivors != nil || p.mayHide(seq, p.Last)
}

// IsVisibleRecordAt reports whether rec is visible and begins at seq.
func (p *Partition) IsVisibleRecordAt(rec *wal.Record, seq wal.Sequence) bool {
	return rec.Sequence == seq && !p.hides(rec)
}

// fetchVisibility decides which records of a partition one FETCH may see.
type fetchVisibility struct {
	partition *Partition
	audience  Audience
	// readsUncommitted makes open and aborted transactions visible. allowGaps allows missing sequences within a
	// response.
	readsUncommitted, allowGaps bool
}

// lastReadableSeq returns the last sequence that may be read.
func (v fetchVisibility) lastReadableSeq() wal.Sequence {
	if v.readsUncommitted {
		return v.partition.Last
	}
	return v.partition.StableEnd()
}

// allVisible reports whether the reader may see every record from first to last, so that the records can be sent
// without checking each one.
func (v fetchVisibility) allVisible(first, last wal.Sequence) bool {
	if v.audience.examinesAllRecords() {
		return false
	}
	if v.readsUncommitted {
		return last <= v.lastReadableSeq() && !v.partition.mayHaveControl(first, last)
	}
	return last <= v.lastReadableSeq() && !v.partition.mayHide(first, last)
}

func (v fetchVisibility) hides(rec *wal.Record) bool {
	return rec.Flags&wal.FlagControl != 0 || (!v.readsUncommitted && v.partition.hides(rec)) ||
		v.audience.Excludes(rec)
}

func (v fetchVisibility) visibilityKnown(seq wal.Sequence) bool {
	return v.readsUncommitted || v.partition.visibilityKnown(seq)
}

// visibleRecords holds the records that a FETCH returns from one buffer.
type visibleRecords struct {
	records []byte
	// pooledCopy, if set, owns the memory of records. Otherwise records points into the input of selectVisible.
	pooledCopy *pooledRecords
	// first is the first visible sequence, and next the one after everything that was examined. They are equal if there
	// are no records.
	first, next wal.Sequence
	// lastEpoch is the leader epoch of the last record that was examined, visible or not, or 0.
	lastEpoch wal.Epoch
}

// selectVisible returns the visible records of data: at most limit bytes, unless the first one is larger. The first
// record of data must end at or after from. Records are copied only if a hidden one lies between them.
func (v fetchVisibility) selectVisible(data []byte, from wal.Sequence, limit int) visibleRecords {
	s := visibleRecords{first: from, next: from}
	var rec wal.Record
	for end, adjacent := v.lastReadableSeq(), false; len(data) > 0; {
		size := wal.PeekRecord(data, &rec)
		hidden := v.hides(&rec)
		gap := hidden || rec.Sequence != s.next
		if rec.Last() > end || (hidden && !v.visibilityKnown(rec.Last())) ||
			(len(s.records) > 0 && ((gap && !v.allowGaps) || len(s.records)+size > limit)) {
			break
		}
		switch {
		case hidden:
		case len(s.records) == 0:
			s.records, s.first = data[:size], max(from, rec.Sequence)
		case adjacent && s.pooledCopy == nil:
			s.records = s.records[:len(s.records)+size]
		default:
			if s.pooledCopy == nil {
				s.pooledCopy = (*pooledRecords)(recordCopyPool.Get())
				s.pooledCopy.B = append(s.pooledCopy.B, s.records...)
			}
			s.pooledCopy.B = append(s.pooledCopy.B, data[:size]...)
			s.records = s.pooledCopy.B
		}
		data, adjacent, s.next = data[size:], !hidden, rec.Last()+1
		s.lastEpoch = rec.LeaderEpoch
	}
	if len(s.records) == 0 {
		s.first = s.next
	}
	return s
}
