package kafka

import (
	"bytes"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// minLoanBytes is the smallest read that is worth holding on to the engine's memory for.
const minLoanBytes = 32 << 10

// fileRange is an engine.Read.File that a response holds.
type fileRange interface {
	Verify() bool
	Release()
}

// batchList is what a Fetch response has of one partition, together with the memory that this lies in.
type batchList struct {
	record.Batches
	buf *[]byte // the pooled memory of Own
	// kept are the reads that bodies were borrowed from. They count in loans, which the whole listener shares.
	kept  []coord.Releaser
	loans *atomic.Int32
	// files are the ranges that bodies lie in, and fileEnd is the sequence after the last of those.
	files   []fileRange
	fileEnd uint64
}

// add encodes the result of r; see record.Encoder.Append. It borrows from r unless that would exceed maxLoans.
func (b *batchList) add(e *record.Encoder, r *engine.Read, limit int, force bool, maxLoans int) (
	next uint64, err error,
) {
	e.Borrow = int(b.loans.Add(1)) <= maxLoans && len(r.Records) >= minLoanBytes
	b.buf = growBuffer(b.buf, e.Copies(r.Records))
	b.Own = *b.buf
	before := len(b.Borrowed)
	next, err = e.Append(&b.Batches, r.Records, r.From, limit, force)
	*b.buf = b.Own
	if len(b.Borrowed) > before {
		b.kept = append(b.kept, r.Keep())
	} else {
		b.loans.Add(-1)
	}
	return next, err
}

// addFile is add for a read that has returned a file range; see record.Encoder.AppendFile.
func (b *batchList) addFile(e *record.Encoder, r *engine.Read, limit int, force bool) (next uint64, ok bool) {
	b.buf = growBuffer(b.buf, len(r.File.Heads())*record.HeaderLen)
	b.Own = *b.buf
	next, ok = e.AppendFile(&b.Batches, r.File.FD, r.File.Heads(), r.From, limit, force)
	*b.buf = b.Own
	if next > r.From {
		r.File.Retain()
		b.files, b.fileEnd = append(b.files, r.File), next
	}
	return next, ok
}

// addMarker adds a control batch and returns its length; see record.AppendMarker.
func (b *batchList) addMarker(sequence uint64, epoch uint32, timeMs int64) int {
	before := b.Len()
	b.buf = growBuffer(b.buf, 2*record.HeaderLen)
	*b.buf = record.AppendMarker(*b.buf, sequence, epoch, timeMs)
	b.Own = *b.buf
	return b.Len() - before
}

// copyBorrowed replaces the bodies that lie in the engine's memory with copies.
func (b *batchList) copyBorrowed() {
	if len(b.kept) == 0 {
		return
	}
	for i := range b.Borrowed {
		b.Borrowed[i].Data = bytes.Clone(b.Borrowed[i].Data)
	}
	b.endLoans()
}

// endLoans gives the engine's memory back. The bodies that were borrowed from it must not be used again.
func (b *batchList) endLoans() {
	for _, read := range b.kept {
		read.Release()
	}
	b.loans.Add(-int32(len(b.kept)))
	b.kept = nil
}

// releaseFiles is endLoans for the bodies that lie in files.
func (b *batchList) releaseFiles() {
	for _, f := range b.files {
		f.Release()
	}
	b.files = nil
}

func (b *batchList) release() {
	b.endLoans()
	b.releaseFiles()
	putBuffer(b.buf)
}
