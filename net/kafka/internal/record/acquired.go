package record

import (
	"math"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// unknownLeaderEpoch is Kafka's leader epoch -1. It is used because a work queue's delivery does not carry the epoch in
// which its message was stored.
const unknownLeaderEpoch wal.Epoch = math.MaxUint32

// MaxShareFetchLen returns the most bytes that a ShareFetchEncoder needs for m.
func MaxShareFetchLen(m *batch.Stored) int {
	return headerLen + batch.MaxMessageOverhead + len(m.Key) + len(m.Value) + len(m.Headers)
}

// ShareFetchEncoder turns the messages that a share consumer has acquired into Kafka batches. The zero value is ready
// to use.
type ShareFetchEncoder struct {
	// TopicUsesAppendTime is set if the topic's message.timestamp.type is currently LogAppendTime.
	TopicUsesAppendTime bool
	// Codec is the compression for each batch. A batch that would not get smaller is left uncompressed.
	Codec batch.Codec

	// builder holds the current batch, which begins at firstSequence.
	builder           batch.Builder
	firstSequence     wal.Sequence
	batchEpochAndTime epochAndAppendTime
	compressor        compressor
	headerScratch     []byte
}

// Add adds a message to the current batch and returns dst. If the message cannot be part of that batch, Add first
// appends the batch to dst and starts a new one. The caller must pass the result to the next call, and call
// FinishBatch after a partition's last message.
func (e *ShareFetchEncoder) Add(dst []byte, s *batch.Stored) []byte {
	m, from := s.Message, epochAndAppendTime{epoch: unknownLeaderEpoch}
	switch {
	case s.TimeType == batch.CreateTime:
	case s.TimeType == batch.ImportedTime:
		from.appendedMs = uint64(m.TimeMs)
	case s.TimeType == batch.AppendTime || e.TopicUsesAppendTime:
		m.TimeMs, from.appendedMs = s.StoredAtMs, uint64(s.StoredAtMs)
	case m.TimeMs == 0:
		m.TimeMs = s.StoredAtMs
	}
	m.Headers = m.Headers.Unfold()
	if m.Headers.RequestsDelay() { // the wait is over, so a copy of the message must not repeat it
		m.Headers = m.Headers.ReplaceSchedule(e.headerScratch, nil)
		e.headerScratch = m.Headers
	}
	seq := wal.Sequence(s.Sequence)
	if n := e.builder.Count(); n == 0 || seq != e.firstSequence+wal.Sequence(n) || from != e.batchEpochAndTime ||
		!e.builder.Add(&m) {
		dst, e.firstSequence, e.batchEpochAndTime = e.FinishBatch(dst), seq, from
		// The body is built where it belongs in dst, which saves a copy.
		e.builder.ResetInto(dst[min(len(dst)+headerLen, cap(dst)):cap(dst)])
		e.builder.Add(&m) // any stored message fits in an empty builder
	}
	return dst
}

// FinishBatch appends the current batch to dst, and empties the encoder.
func (e *ShareFetchEncoder) FinishBatch(dst []byte) []byte {
	h, body := e.builder.Body()
	if h.Count == 0 {
		return dst
	}
	if packed := e.compressor.compress(&e.builder, e.Codec); packed != nil {
		h.Codec, body = e.Codec, packed
	}
	dst = appendBatch(dst, e.firstSequence, e.batchEpochAndTime, &h, body)
	e.builder.ResetInto(nil)
	return dst
}

// CodecOf returns the compression codec of the first stored record in records.
func CodecOf(records []byte) batch.Codec {
	var rec wal.Record
	wal.PeekRecord(records, &rec)
	h, err := batchHeaderOf(&rec)
	if err != nil {
		return batch.None
	}
	return h.Codec
}
