package wal

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A range that was asked for with ReadRequest.Verifiable is for a receiver that may check nothing. The store confirms
// by fingerprints that its heads are those of the right records. The caller verifies the rest on its own goroutine, as
// late as it can.

const (
	// verifyBufferBytes is small enough to stay in a core's cache, which makes verifying cheaper than a copy.
	verifyBufferBytes = 128 << 10
	// minVerifiableRecord is the average size in bytes below which the system calls for each record take most of
	// the gain over a copy.
	minVerifiableRecord = 96 << 10
	// maxNeighborMarks bounds the records outside a range that are looked at because they share a block with it.
	maxNeighborMarks = 32
)

var verifyBuffers = sync.Pool{New: func() any { return new([verifyBufferBytes]byte) }}

// Verify reports whether the records of a verifiable range are in the page cache and intact. If not, an ordinary read
// diagnoses the problem. It reads the whole range, so no loop that serves others should call it.
func (f *FileRange) Verify() bool {
	buf := verifyBuffers.Get().(*[verifyBufferBytes]byte)
	defer verifyBuffers.Put(buf)
	heads := f.Heads()
	for i := range heads {
		h, sum := &heads[i], uint32(0)
		for off, end := h.Offset+recordMarkLen, h.Offset+int64(h.Size); off < end; off += verifyBufferBytes {
			b := buf[:min(verifyBufferBytes, end-off)]
			if n, err := f.file.lender.ReadCached(f.FD, b, off); err != nil || n < len(b) {
				return false
			}
			sum = crc32.Update(sum, format.Castagnoli, b)
		}
		if sum != uint32(h.mark) {
			return false
		}
	}
	return len(heads) > 0
}

// mayBeVerifiable tells by the index alone whether part is worth a look at its heads.
func (t *readTask) mayBeVerifiable(part recordSpan, x *format.SegIndex) bool {
	return t.from < t.st.durableCheckpoint.Next && t.seg.fingerprintAt(part.off) != 0 &&
		slices.ContainsFunc(entriesIn(x, part.off&^(format.IndexBlock-1), part.end), func(e format.IndexEntry) bool {
			return e.RecordLen >= minVerifiableRecord
		})
}

// verifiableHeads returns those of the first heads that may make up a verifiable range.
func (t *readTask) verifiableHeads(heads []RecordHead) []RecordHead {
	// Recovery truncates a segment at its checkpoint. That would zero cached bytes to which a socket still refers,
	// even the socket of a process that has died.
	for len(heads) > 0 && heads[len(heads)-1].Last() >= t.st.durableCheckpoint.Next {
		heads = heads[:len(heads)-1]
	}
	x := t.index()
	if x == nil || len(heads) == 0 {
		return nil
	}
	last := &heads[len(heads)-1]
	e, ok := x.Find(heads[0].Sequence)
	if !ok || last.Offset+int64(last.Size)-heads[0].Offset < int64(len(heads))*minVerifiableRecord {
		return nil
	}
	marks := markReader{lender: t.s.o.Lender, fd: t.seg.fd, heads: heads}
	for off := int64(e.Offset); off <= last.Offset; {
		hash, next := hashBlock(off, t.readableEnd(), marks.at)
		if hash == 0 || hash != t.seg.fingerprintAt(off) {
			return nil
		}
		off = next
	}
	if marks.headsUsed < len(heads) {
		return nil
	}
	return heads
}

// markReader takes the marks of records from their heads, or else from the page cache.
type markReader struct {
	lender           Lender
	fd               int
	heads            []RecordHead
	headsUsed, reads int
	buf              [recordMarkLen]byte
}

// at must be called with increasing offsets.
func (r *markReader) at(off int64) (mark uint64, ok bool) {
	if rest := r.heads[r.headsUsed:]; len(rest) > 0 && rest[0].Offset == off {
		r.headsUsed++
		return rest[0].mark, true
	}
	if r.reads == maxNeighborMarks {
		return 0, false
	}
	r.reads++
	n, err := r.lender.ReadCached(r.fd, r.buf[:], off)
	return binary.BigEndian.Uint64(r.buf[:]), err == nil && n == recordMarkLen
}
