package kafka

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// minBorrowBytes is the size of the smallest read whose buffer a response borrows from the engine. Smaller reads are
// copied.
const minBorrowBytes = 32 << 10

// fileRange is a range of a segment file from which a response sends batches. It is an engine.Read.File.
type fileRange interface {
	Verify() bool
	Release()
}

// batchList holds one partition's batches in a Fetch response, and the buffers and files that contain them.
type batchList struct {
	record.Batches
	buf *[]byte // the pooled buffer that backs Batches.OwnedBytes
	// borrowedReads are the engine's read buffers that contain borrowed bodies. listenerBorrowCount points to the
	// number of such buffers that the whole listener holds.
	borrowedReads       []port.Releaser
	listenerBorrowCount *atomic.Int32
	// fileRanges are the file ranges that contain bodies. fileEndSequence is the sequence after the last batch in those
	// ranges.
	fileRanges      []fileRange
	fileEndSequence uint64
}

var batchListPool = sync.Pool{New: func() any { return new(batchList) }}

// newBatchList returns an empty list, which the caller must release.
func newBatchList(listenerBorrowCount *atomic.Int32) *batchList {
	b := batchListPool.Get().(*batchList)
	b.listenerBorrowCount = listenerBorrowCount
	return b
}

// add appends the records that r has read; see record.Encoder.Append. It borrows r's buffer instead of copying large
// bodies, unless the listener would then hold more than maxBorrowed buffers.
func (b *batchList) add(e *record.Encoder, r *engine.Read, limit int, force bool, maxBorrowed int) (
	next uint64, err error,
) {
	e.BorrowBodies = int(b.listenerBorrowCount.Add(1)) <= maxBorrowed && len(r.Records) >= minBorrowBytes
	b.buf = growBuffer(b.buf, e.EstimateCopiedBytes(r.Records))
	b.OwnedBytes = *b.buf
	before := len(b.BorrowedBodies)
	next, err = e.Append(&b.Batches, r.Records, r.From, limit, force)
	*b.buf = b.OwnedBytes
	if len(b.BorrowedBodies) > before {
		b.borrowedReads = append(b.borrowedReads, r.Keep())
	} else {
		b.listenerBorrowCount.Add(-1)
	}
	return next, err
}

// addFile appends the batches of a read that has returned a range of a segment file instead of the records; see
// record.Encoder.AppendFile.
func (b *batchList) addFile(e *record.Encoder, r *engine.Read, limit int, force bool) (next uint64, ok bool) {
	b.buf = growBuffer(b.buf, len(r.File.Heads())*record.HeaderLen)
	b.OwnedBytes = *b.buf
	next, ok = e.AppendFile(&b.Batches, r.File.FD, r.File.Heads(), r.From, limit, force)
	*b.buf = b.OwnedBytes
	if next > r.From {
		r.File.Retain()
		b.fileRanges, b.fileEndSequence = append(b.fileRanges, r.File), next
	}
	return next, ok
}

// addAbortMarker adds an ABORT control batch, which moves the consumer past sequence, and returns its length; see
// record.AppendAbortMarker.
func (b *batchList) addAbortMarker(sequence uint64, epoch int32, timeMs int64) int {
	before := b.Len()
	b.buf = growBuffer(b.buf, 2*record.HeaderLen)
	*b.buf = record.AppendAbortMarker(*b.buf, sequence, epoch, timeMs)
	b.OwnedBytes = *b.buf
	return b.Len() - before
}

// copyBorrowed replaces the bodies that lie in the engine's memory with copies.
func (b *batchList) copyBorrowed() {
	if len(b.borrowedReads) == 0 {
		return
	}
	for i := range b.BorrowedBodies {
		b.BorrowedBodies[i].Data = bytes.Clone(b.BorrowedBodies[i].Data)
	}
	b.releaseBorrowed()
}

// releaseBorrowed gives the engine's memory back. The bodies that were borrowed from it must not be used again.
func (b *batchList) releaseBorrowed() {
	for _, read := range b.borrowedReads {
		read.Release()
	}
	b.listenerBorrowCount.Add(-int32(len(b.borrowedReads)))
	b.borrowedReads = nil
}

// releaseFileRanges releases the file ranges. The bodies in them must not be used again.
func (b *batchList) releaseFileRanges() {
	for _, f := range b.fileRanges {
		f.Release()
	}
	b.fileRanges = nil
}

// release frees everything that b holds. b must not be used again.
func (b *batchList) release() {
	b.releaseBorrowed()
	b.releaseFileRanges()
	putBuffer(b.buf)
	*b = batchList{}
	batchListPool.Put(b)
}
