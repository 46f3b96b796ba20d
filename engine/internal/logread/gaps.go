package logread

import "github.com/mortarmq/mortarmq/wal"

// Storage is dense, but reads may have gaps: aborted transactions and imports leave whole records that are hidden, and
// compaction keeps only some of the messages before Partition.First.

// NextStored returns the lowest sequence from seq on that the partition may have.
func (p *Partition) NextStored(seq wal.Sequence) wal.Sequence {
	if seq < p.First && p.Survivors != nil {
		if seq = max(seq, p.Start, 1); seq < p.Lost || seq >= p.First {
			return seq
		}
		return p.Survivors.Next(seq)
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

// nextInSegments returns where a reader continues after o. The store may have applied a trim that the partition does
// not know of yet, and the reader then skips ahead. In a compacted partition it must not, because some of the trimmed
// messages may survive in parcels.
func (p *Partition) nextInSegments(o *Outcome) wal.Sequence {
	if p.Survivors != nil {
		return o.From
	}
	return max(o.From, o.Oldest)
}

// Gap returns the Removed or Compacted gap at seq and its end, if that is known without a read, and otherwise Record.
// A removed record may still be in memory or in a segment. Delayed messages may remain within a Removed gap.
func (p *Partition) Gap(seq wal.Sequence) (_ Kind, next wal.Sequence) {
	if p.Survivors == nil {
		if seq < p.Trimmed && p.NextDelayed(seq) > seq {
			return Removed, p.Trimmed
		}
	} else if next = p.Retained(); seq < next {
		return Removed, next
	} else if next = p.NextStored(seq); seq < next {
		return Compacted, next
	}
	return Record, seq
}

// Removed reports whether Gap returns Removed.
func (p *Partition) Removed(seq wal.Sequence) bool {
	kind, _ := p.Gap(seq)
	return kind == Removed
}

// Retained returns the sequence before which retention and purges have left nothing, not even a delayed message.
func (p *Partition) Retained() wal.Sequence {
	if p.Survivors != nil {
		return max(p.Survivors.Removed(), p.Start)
	}
	return p.NextDelayed(0)
}

// WhyMissing returns Removed or Compacted for a message that is not stored.
func (p *Partition) WhyMissing(seq wal.Sequence) Kind {
	if p.Survivors != nil && seq >= p.Retained() {
		return Compacted
	}
	return Removed
}

// Oldest returns the lowest sequence that can be read.
func (p *Partition) Oldest() wal.Sequence { return p.NextStored(1) }

// logStart returns the sequence before which a reader has missed messages. What compaction removes is not missed.
func (p *Partition) logStart() wal.Sequence {
	if p.Survivors != nil {
		return max(p.Earliest, 1)
	}
	return p.Oldest()
}

// GapAhead reports whether a read from seq to the end may meet a gap. Compaction can make one at any time. It does
// not know of gap records, which any imported topic may have.
func (p *Partition) GapAhead(seq wal.Sequence) bool {
	return seq < p.First || p.Survivors != nil || p.mayHide(seq, p.Last)
}

// Continues reports whether rec is visible and begins at seq.
func (p *Partition) Continues(rec *wal.Record, seq wal.Sequence) bool {
	return rec.Sequence == seq && !p.hides(rec)
}

// view is what one FETCH may see of a partition.
type view struct {
	part *Partition
	// uncommitted includes open and aborted transactions. allowGaps allows missing sequences within a response.
	uncommitted, allowGaps bool
}

// end returns the last sequence that may be read.
func (v view) end() wal.Sequence {
	if v.uncommitted {
		return v.part.Last
	}
	return v.part.Stable()
}

// allVisible reports whether stored records from first to last can be sent without looking at them.
func (v view) allVisible(first, last wal.Sequence) bool {
	if v.uncommitted {
		return last <= v.end() && !v.part.mayHaveControl(first, last)
	}
	return last <= v.end() && !v.part.mayHide(first, last)
}

func (v view) hides(rec *wal.Record) bool {
	return rec.Flags&wal.FlagControl != 0 || (!v.uncommitted && v.part.hides(rec))
}

func (v view) visibilityKnown(seq wal.Sequence) bool {
	return v.uncommitted || v.part.visibilityKnown(seq)
}

// selection is the visible records that a FETCH returns from one buffer.
type selection struct {
	records []byte
	// copy, if set, owns the records. Otherwise they alias the input.
	copy *pooledRecords
	// first is the first visible sequence, and next the one after everything that was examined. They are equal if there
	// are no records.
	first, next wal.Sequence
}

// selectVisible returns the visible records of data: at most limit bytes, unless the first one is larger. The first
// record of data must end at or after from. Records are copied only if a hidden one lies between them.
func (v view) selectVisible(data []byte, from wal.Sequence, limit int) selection {
	s := selection{first: from, next: from}
	var rec wal.Record
	for end, adjacent := v.end(), false; len(data) > 0; {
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
		case adjacent && s.copy == nil:
			s.records = s.records[:len(s.records)+size]
		default:
			if s.copy == nil {
				s.copy = (*pooledRecords)(gatherBuffers.Get())
				s.copy.B = append(s.copy.B, s.records...)
			}
			s.copy.B = append(s.copy.B, data[:size]...)
			s.records = s.copy.B
		}
		data, adjacent, s.next = data[size:], !hidden, rec.Last()+1
	}
	if len(s.records) == 0 {
		s.first = s.next
	}
	return s
}
