package wal

import (
	"encoding/binary"
	"sort"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// headsPerMinRange bounds the heads that are read for each Lender.MinRange bytes. With smaller records, a system call
// for each costs about as much as reading them all.
const headsPerMinRange = 8

// RecordHead describes a record of a FileRange. It is well-formed, but verified only for a batch without tags.
type RecordHead struct {
	// Record has no Key. Its Value is meaningful only for a batch, and ends soon after the batch's header.
	Record
	// Offset and Size locate the whole record in the file.
	Offset int64
	Size   int

	mark uint64 // see recordMarkLen
	buf  [format.HeadLen]byte
}

// PayloadLen returns the length in bytes of the record's key and value.
func (h *RecordHead) PayloadLen() int { return h.Size - RecordHeaderLen }

// searchSpanFor returns the verified span that holds seq, and the part of it to search for the records from seq on. The
// part begins at a record, but may end anywhere.
func (v verifiedSpans) searchSpanFor(seq Sequence, maxBytes int64, x *format.SegIndex) (part, whole recordSpan, ok bool) {
	if whole, ok = v.find(seq); !ok {
		return part, whole, false
	}
	part = whole
	i := sort.Search(len(x.Entries), func(i int) bool { return x.Entries[i].Sequence > seq })
	if i > 0 && int64(x.Entries[i-1].Offset) > part.off {
		part.off, part.first = int64(x.Entries[i-1].Offset), x.Entries[i-1].Sequence
	}
	end := part.off + format.IndexBlock + maxBytes
	if i < len(x.Entries) {
		end = max(end, int64(x.Entries[i].Offset)) // the first record may exceed maxBytes
	}
	part.end = min(end+format.HeadLen, whole.end)
	return part, whole, true
}

// headReader walks over the records of a verified span in the page cache.
type headReader struct {
	lender Lender
	fd     int
	// verifiedSpan is the verified span, and cachedPart is the range of it that was found in the page cache.
	cachedPart, verifiedSpan recordSpan
}

// read returns the heads of the records from seq on that fit in maxBytes, or of a larger first one. It returns none if
// the records are small, or if anything is inconsistent; an ordinary read then diagnoses the problem.
//
// Each record's length and count are confirmed by the next one's sequence, or by the end of the span.
func (r *headReader) read(seq Sequence, maxBytes int64) (heads []RecordHead) {
	var h RecordHead
	off, next, bytes := r.cachedPart.off, r.cachedPart.first, int64(0)
	for n := int64(0); off < r.verifiedSpan.end; n++ {
		small := (n-headsPerMinRange)*r.lender.MinRange() > (off-r.cachedPart.off)*headsPerMinRange
		if small || !r.at(off, &h) || h.Sequence != next {
			return nil
		}
		end := off + int64(h.Size)
		// Including the next record's head.
		cached := end <= r.verifiedSpan.end && min(end+format.HeadLen, r.verifiedSpan.end) <= r.cachedPart.end
		if !cached || (len(heads) > 0 && bytes+int64(h.Size) > maxBytes) {
			return repointHeadValues(heads)
		}
		if off, next = end, h.Last()+1; next > seq {
			heads, bytes = append(heads, h), bytes+int64(h.Size)
		}
	}
	if next != r.verifiedSpan.next {
		return nil
	}
	return repointHeadValues(heads)
}

func (r *headReader) at(off int64, h *RecordHead) bool {
	b := h.buf[:min(format.HeadLen, r.cachedPart.end-off)]
	n, err := r.lender.ReadCached(r.fd, b, off)
	if err != nil || n < len(b) {
		return false
	}
	h.Offset, h.mark = off, binary.BigEndian.Uint64(h.buf[:])
	h.Size, err = format.DecodeHead(b, &h.Record)
	return err == nil
}

// repointHeadValues points the values of copied heads at their own memory.
func repointHeadValues(heads []RecordHead) []RecordHead {
	for i := range heads {
		h := &heads[i]
		h.Value = h.buf[RecordHeaderLen:][:len(h.Value)]
	}
	return heads
}
