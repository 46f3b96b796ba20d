package record

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// AppendFile is like Append, but for records of which only the first bytes, with the headers, have been read. Their
// bodies stay in the file fd. If any record cannot be converted without reading its body, AppendFile appends nothing
// and ok is false.
func (e *Encoder) AppendFile(out *Batches, fd int, heads []wal.RecordHead, from uint64, limit int, force bool) (
	next uint64, ok bool,
) {
	b := *out
	next = from
	for i := range heads {
		head := &heads[i]
		rec, bodyLen := &head.Record, head.PayloadLen()-batch.HeaderLen
		h, err := batch.ParsePrefix(rec.Value, head.PayloadLen())
		source := e.timeSourceOf(rec, &h)
		latest, known := source.maxTimestamp(rec, &h)
		if err != nil || !known || !canSendFromFile(rec, &h) {
			return from, false
		}
		if b.Len()+headerLen+bodyLen > limit && (!force || i > 0) {
			break
		}
		source.setTimes(&h, latest)
		b.OwnedBytes = appendHeader(b.OwnedBytes, rec.Sequence, e.epochAndAppendTimeOf(rec, &h, source), &h, bodyLen)
		deriveChecksum(b.OwnedBytes, rec.Value[:batch.HeaderLen], bodyLen)
		b.borrow(Piece{
			FD: fd, FileOffset: head.Offset + wal.RecordHeaderLen + batch.HeaderLen, FileLen: bodyLen,
			Checksum: batch.Rechecksum(nil, rec.Value[:batch.HeaderLen], bodyLen),
		})
		next = uint64(rec.Last()) + 1
	}
	*out = b
	return next, true
}

// canSendFromFile reports, from a record's headers alone, whether its body can be sent as it is stored. A batch with
// tags cannot, because the tags are needed to derive the checksum. An LZ4 batch can only if its record has a timestamp
// flag, which shows that the Kafka listener checked the LZ4 frame before storing it.
func canSendFromFile(rec *wal.Record, h *batch.Header) bool {
	checked := rec.Flags&(wal.FlagCreateTime|wal.FlagAppendTime) != 0
	return isBatchNeedingNoRewrite(rec) && h.TagsLen == 0 && (h.Codec != batch.LZ4 || checked)
}
