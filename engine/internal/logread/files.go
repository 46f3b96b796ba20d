package logread

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// Files is a read position in file ranges that have heads: the current one and the one that was read ahead. The zero
// value has none.
type Files struct {
	current, ahead *wal.FileRange
	headIndex      int // in current.Heads()
}

// Empty reports whether there is no range.
func (f *Files) Empty() bool { return f.current == nil }

// add retains a range that follows the current one, if there is one.
func (f *Files) add(r *wal.FileRange) {
	r.Retain()
	if f.current == nil {
		f.current = r
		return
	}
	if f.ahead != nil {
		f.ahead.Release()
	}
	f.ahead = r
}

// Find returns the range that holds seq, and its heads from that of seq on, or nil. It releases what lies before seq.
func (f *Files) Find(seq wal.Sequence) (*wal.FileRange, []wal.RecordHead) {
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

// Drop releases the ranges.
func (f *Files) Drop() {
	for f.current != nil {
		f.pop()
	}
}

func (f *Files) pop() {
	f.current.Release()
	*f = Files{current: f.ahead}
}

// DescribeHead is Describe for a record that is still in its file.
func DescribeHead(h *wal.RecordHead) batch.Header {
	n := h.PayloadLen()
	if h.Flags&wal.FlagBatch == 0 {
		return batch.Header{Count: 1, RawLen: n, PayloadLen: n}
	}
	header, _ := batch.ParsePrefix(h.Value, n) // empty after an error
	return header
}
