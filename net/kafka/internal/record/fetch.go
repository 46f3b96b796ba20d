package record

import (
	"hash/crc32"
	"math"
	"strconv"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// Encoder turns stored records into Kafka batches. The zero value is ready to use.
type Encoder struct {
	decoder
	// BorrowBodies lets Append refer to large bodies instead of copying them. The records must then outlive the
	// Batches.
	BorrowBodies bool
	// LeaderEpochBase is added to the leader epoch of each record.
	LeaderEpochBase uint32
	// builder collects the messages that have to be encoded again. They begin at firstSequence.
	builder           batch.Builder
	firstSequence     wal.Sequence
	batchEpochAndTime epochAndAppendTime
	headerScratch     []byte
}

// Append converts stored records to Kafka batches and appends them to out. It starts at the sequence from, and stops
// before out would exceed limit bytes. If force is set, the first record is appended whatever its size. A stored batch
// is appended whole even if it begins before from.
//
// Append returns the sequence after the last message that it appended. After an error, out is unchanged.
func (e *Encoder) Append(out *Batches, records []byte, from uint64, limit int, force bool) (next uint64, err error) {
	var rec wal.Record
	b := *out
	e.builder.Reset()
	for next = from; len(records) > 0; force = force && next == from {
		records = records[wal.PeekRecord(records, &rec):]
		if uint64(rec.Last()) < from {
			continue
		}
		h, err := batchHeaderOf(&rec)
		if err != nil {
			return from, err
		}
		source := e.timeSourceOf(&rec, &h)
		latest, known := source.maxTimestamp(&rec, &h)
		verbatim := known && canSendVerbatim(&rec, &h)
		if !force && b.Len()+e.pendingBytes()+maxEncodedLen(&rec, &h, verbatim) > limit {
			break
		}
		if verbatim {
			source.setTimes(&h, latest)
			b.OwnedBytes = e.finishBatch(b.OwnedBytes)
			e.appendVerbatim(&b, &rec, e.epochAndAppendTimeOf(&rec, &h, source), &h)
		} else {
			b.OwnedBytes, err = e.reencode(b.OwnedBytes, &rec, &h, wal.Sequence(from))
			if err != nil {
				return from, err
			}
		}
		next = uint64(rec.Last()) + 1
	}
	b.OwnedBytes = e.finishBatch(b.OwnedBytes)
	*out = b
	return next, nil
}

// EstimateCopiedBytes estimates how many bytes Append would copy into Batches.OwnedBytes for these records.
func (e *Encoder) EstimateCopiedBytes(records []byte) int {
	n := len(records)
	for rec := (wal.Record{}); e.BorrowBodies && len(records) > 0; {
		size := wal.PeekRecord(records, &rec)
		if rec.Flags&wal.FlagBatch == 0 || size < MinBorrowedBodyLen+wal.RecordHeaderLen+batch.HeaderLen {
			break // assume that the remaining records are copied too
		}
		n, records = n-size+headerLen, records[size:]
	}
	return n
}

// appendVerbatim appends a Kafka batch that reuses the stored body of rec. Its checksum is derived from the stored one,
// so that the consumer detects a body that has changed since its producer sent it.
func (e *Encoder) appendVerbatim(b *Batches, rec *wal.Record, from epochAndAppendTime, h *batch.Header) {
	head, body := rec.Value[:batch.HeaderLen+h.TagsLen], rec.Value[batch.HeaderLen+h.TagsLen:]
	b.OwnedBytes = appendHeader(b.OwnedBytes, rec.Sequence, from, h, len(body))
	deriveChecksum(b.OwnedBytes, head, len(body))
	if e.BorrowBodies && len(body) >= MinBorrowedBodyLen {
		b.borrow(Piece{Data: body})
	} else {
		b.OwnedBytes = append(b.OwnedBytes, body...)
	}
}

// deriveChecksum sets the CRC in the Kafka header at the end of dst, without reading the body. It derives the CRC from
// the checksum in head, which is the part of the stored batch that precedes the body.
func deriveChecksum(dst, head []byte, bodyLen int) {
	header := dst[len(dst)-headerLen:]
	be.PutUint32(header[magicOffset+1:], batch.Rechecksum(header[crcEnd:], head, bodyLen))
}

// canSendVerbatim reports whether Kafka consumers can be sent a record's body as it is stored.
func canSendVerbatim(rec *wal.Record, h *batch.Header) bool {
	if !isBatchNeedingNoRewrite(rec) {
		return false
	}
	// Earlier releases stored some LZ4 frames that the Java client cannot decode.
	return h.Codec != batch.LZ4 || batch.CheckLZ4(rec.Value[batch.HeaderLen+h.TagsLen:]) == nil
}

// isBatchNeedingNoRewrite reports whether a record is a batch that needs no headers added for Kafka consumers. A batch
// needs them if it has a delay, or if it stores more headers than native clients accept.
func isBatchNeedingNoRewrite(rec *wal.Record) bool {
	return rec.Flags&(wal.FlagBatch|wal.FlagExcessHeaders) == wal.FlagBatch && rec.DelayMs == 0
}

// epochAndAppendTime is the leader epoch and the append time, which all messages of one Kafka batch must share.
type epochAndAppendTime struct {
	epoch wal.Epoch
	// appendedMs is the batch's LogAppendTime in Unix milliseconds, or 0 if the batch has another timestamp type.
	appendedMs uint64
}

func (e *Encoder) epochAndAppendTimeOf(rec *wal.Record, h *batch.Header, source timeSource) epochAndAppendTime {
	epoch := rec.LeaderEpoch + wal.Epoch(e.LeaderEpochBase)
	if source == appendTime || source == importedTime {
		timeMs, _ := source.maxTimestamp(rec, h)
		return epochAndAppendTime{epoch, uint64(timeMs)}
	}
	return epochAndAppendTime{epoch: epoch}
}

// maxEncodedLen returns an upper bound on the bytes that a record adds to the output.
func maxEncodedLen(rec *wal.Record, h *batch.Header, verbatim bool) int {
	if verbatim {
		return headerLen + len(rec.Value) - batch.HeaderLen - h.TagsLen
	}
	const perMessage = batch.MaxMessageOverhead + len(batch.DueHeader) + 24
	batches := 1 + min(h.Holes, h.Count)
	return batches*headerLen + h.RawLen + h.Count*perMessage
}

func (e *Encoder) pendingBytes() int {
	if _, body := e.builder.Body(); len(body) > 0 {
		return headerLen + len(body)
	}
	return 0
}

// reencode adds the messages of rec to the builder, and appends each batch that it completes to dst. The parameter
// position is the next sequence that the consumer wants. A batch that ends before it is dropped, because the sarama
// client would skip one message for each such batch.
func (e *Encoder) reencode(dst []byte, rec *wal.Record, h *batch.Header, position wal.Sequence) ([]byte, error) {
	var digits [20]byte
	var due []byte
	if rec.DelayMs > 0 {
		due = strconv.AppendUint(digits[:0], rec.TimestampMs+uint64(rec.DelayMs), 10)
	}
	from := e.epochAndAppendTimeOf(rec, h, e.timeSourceOf(rec, h))
	err := e.eachMessage(rec, h, func(seq wal.Sequence, m batch.Message) {
		if rec.Flags&wal.FlagExcessHeaders != 0 {
			m.Headers = m.Headers.Unfold()
		}
		if due != nil {
			// A copy of the message must not wait for its whole delay again, so the due time replaces the request.
			m.Headers = m.Headers.ReplaceSchedule(e.headerScratch, due)
			e.headerScratch = m.Headers
		}
		// Retention leaves gaps in the sequences around delayed messages. The builder needs consecutive sequences, so a
		// gap starts a new batch.
		if n := e.builder.Count(); n == 0 || seq != e.firstSequence+wal.Sequence(n) || from != e.batchEpochAndTime ||
			!e.builder.Add(&m) {
			if seq <= position {
				e.builder.Reset()
			}
			dst, e.firstSequence, e.batchEpochAndTime = e.finishBatch(dst), seq, from
			e.builder.Add(&m) // any stored message and one small header fit in an empty builder
		}
	})
	if isLargeExpansion(h) {
		dst = e.finishBatch(dst)
		e.builder = batch.Builder{} // an Encoder is reused, and no budget counts what it keeps
	}
	return dst, err
}

// finishBatch appends the builder's messages to dst as one batch, and empties the builder.
func (e *Encoder) finishBatch(dst []byte) []byte {
	if h, body := e.builder.Body(); h.Count > 0 {
		dst = appendBatch(dst, e.firstSequence, e.batchEpochAndTime, &h, body)
		e.builder.Reset()
	}
	return dst
}

func appendBatch(dst []byte, first wal.Sequence, from epochAndAppendTime, h *batch.Header, body []byte) []byte {
	start := len(dst)
	dst = append(appendHeader(dst, first, from, h, len(body)), body...)
	be.PutUint32(dst[start+magicOffset+1:], crc32.Checksum(dst[start+crcEnd:], castagnoli))
	return dst
}

// appendHeader appends a batch's header without its checksum.
func appendHeader(dst []byte, first wal.Sequence, from epochAndAppendTime, h *batch.Header, bodyLen int) []byte {
	attributes := uint16(h.Codec)
	if from.appendedMs != 0 {
		attributes |= logAppendTimeBit
	}
	dst = be.AppendUint64(dst, uint64(first)-1)
	dst = be.AppendUint32(dst, uint32(headerLen-lengthFieldEnd+bodyLen))
	dst = append(be.AppendUint32(dst, uint32(from.epoch)), magic, 0, 0, 0, 0)
	dst = be.AppendUint32(be.AppendUint16(dst, attributes), uint32(h.Span()-1))
	dst = be.AppendUint64(be.AppendUint64(dst, uint64(h.BaseTimeMs)), uint64(h.MaxTimeMs))
	dst = be.AppendUint32(be.AppendUint16(be.AppendUint64(dst, math.MaxUint64), math.MaxUint16), math.MaxUint32) // no producer
	return be.AppendUint32(dst, uint32(h.Count))
}
