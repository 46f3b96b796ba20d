package logread

import "github.com/mortarmq/mortarmq/wal"

// Storage is dense, but reads may have gaps: aborted transactions hide whole records, and compaction keeps only some
// of the messages before Partition.First.

// Survivors locates the messages that compaction has kept.
type Survivors interface {
	// Next returns the lowest sequence from seq on that may have survived, or Partition.First if there is none.
	Next(seq wal.Sequence) wal.Sequence
}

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

// Oldest returns the lowest sequence that can be read.
func (p *Partition) Oldest() wal.Sequence { return p.NextStored(1) }

// logStart returns the sequence before which a reader has missed messages. What compaction removes is not missed.
func (p *Partition) logStart() wal.Sequence {
	if p.Survivors != nil {
		return max(p.Earliest, 1)
	}
	return p.Oldest()
}

// GapAhead reports whether a read from seq to the end may meet a gap.
func (p *Partition) GapAhead(seq wal.Sequence) bool { return seq < p.First || p.mayHide(seq, p.Last) }

// Continues reports whether rec is visible and begins at seq.
func (p *Partition) Continues(rec *wal.Record, seq wal.Sequence) bool {
	return rec.Sequence == seq && !p.Hides(rec)
}

// GapEnd returns the first sequence from seq on that is visible, as far as hit and the records next to it tell. hit is
// the result of looking up seq, and is advanced past hidden records.
func (p *Partition) GapEnd(hit *Hit, seq wal.Sequence) wal.Sequence {
	for p.Hides(&hit.Record) && p.Knows(hit.Record.Last()) {
		if seq = hit.Record.Last() + 1; !hit.Advance() {
			return seq
		}
	}
	return max(seq, hit.Record.Sequence)
}

// view is what one FETCH may see of a partition.
type view struct {
	part *Partition
	// uncommitted shows open and aborted transactions, and gaps allows them within a response.
	uncommitted, gaps bool
}

// end returns the last sequence that may be read.
func (v view) end() wal.Sequence {
	if v.uncommitted {
		return v.part.Last
	}
	return v.part.Stable()
}

// whole reports whether stored records from first to last can be sent without looking at them.
func (v view) whole(first, last wal.Sequence) bool {
	if v.uncommitted {
		return last <= v.end() && !v.part.mayHaveControl(first, last)
	}
	return last <= v.end() && !v.part.mayHide(first, last)
}

func (v view) hides(rec *wal.Record) bool {
	return rec.Flags&wal.FlagControl != 0 || !v.uncommitted && v.part.Hides(rec)
}

func (v view) knows(seq wal.Sequence) bool { return v.uncommitted || v.part.Knows(seq) }

// selection is the part of some records that a FETCH gets.
type selection struct {
	records []byte
	// copy, if set, holds the records. Otherwise they lie where they were.
	copy *gathered
	// first is the first visible sequence, and next the one after everything that was examined. They are equal if there
	// are no records.
	first, next wal.Sequence
}

// sift selects from data, whose first record reaches from, one record or at most limit bytes. It copies only to close
// a hidden record's gap.
func (v view) sift(data []byte, from wal.Sequence, limit int) selection {
	s := selection{first: from, next: from}
	var rec wal.Record
	for end, adjacent := v.end(), false; len(data) > 0; {
		size := wal.PeekRecord(data, &rec)
		hidden := v.hides(&rec)
		gap := hidden || rec.Sequence != s.next
		if rec.Last() > end || hidden && !v.knows(rec.Last()) ||
			len(s.records) > 0 && (gap && !v.gaps || len(s.records)+size > limit) {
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
				s.copy = (*gathered)(gatherBuffers.Get())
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
