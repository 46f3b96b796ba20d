package logread

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// FileRanges holds the file ranges of a reader whose records are sent directly from segment files: the current range,
// and the one that was read ahead. Both must come with the headers of their records (wal.FileRange.Heads). The zero
// value is empty.
type FileRanges struct {
	current, readAhead *wal.FileRange
	headIndex          int // in current.Heads()
}

// Empty reports whether there is no range.
func (f *FileRanges) Empty() bool { return f.current == nil }

// add retains r. It becomes the current range if there is none, and otherwise replaces the range that was read ahead.
func (f *FileRanges) add(r *wal.FileRange) {
	r.Retain()
	if f.current == nil {
		f.current = r
		return
	}
	if f.readAhead != nil {
		f.readAhead.Release()
	}
	f.readAhead = r
}

// Find returns the range that holds seq, and the headers of its records, starting with the record that holds seq. It
// returns nil if no range holds seq. It releases the ranges that end before seq.
func (f *FileRanges) Find(seq wal.Sequence) (*wal.FileRange, []wal.RecordHead) {
	for f.current != nil && f.current.Last < seq {
		f.pop()
	}
	if f.current == nil || f.current.Heads()[f.headIndex].Sequence > seq {
		return nil, nil
	}
	for f.current.Heads()[f.headIndex].Last() < seq {
		f.headIndex++
	}
	return f.current, f.current.Heads()[f.headIndex:]
}

// ReleaseAll releases the ranges.
func (f *FileRanges) ReleaseAll() {
	for f.current != nil {
		f.pop()
	}
}

func (f *FileRanges) pop() {
	f.current.Release()
	*f = FileRanges{current: f.readAhead}
}

// BatchHeaderInFile is like BatchHeaderOf, for a record that is still in its file.
func BatchHeaderInFile(h *wal.RecordHead) batch.Header {
	n := h.PayloadLen()
	if h.Flags&wal.FlagBatch == 0 {
		return batch.Header{Count: 1, RawLen: n, PayloadLen: n}
	}
	header, _ := batch.ParsePrefix(h.Value, n) // empty after an error
	return header
}
