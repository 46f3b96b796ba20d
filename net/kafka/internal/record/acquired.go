package record

import (
	"math"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// unknownEpoch is Kafka's leader epoch -1. A delivery does not tell under which leader its message was stored.
const unknownEpoch wal.Epoch = math.MaxUint32

// MaxAcquiredLen returns the most bytes that an AcquiredEncoder needs for m.
func MaxAcquiredLen(m *batch.Stored) int {
	return headerLen + batch.MaxMessageOverhead + len(m.Key) + len(m.Value) + len(m.Headers)
}

// AcquiredEncoder turns the messages that a share consumer has acquired into Kafka batches. The zero value is ready to
// use.
type AcquiredEncoder struct {
	// AppendTime is set if the topic has LogAppendTime now.
	AppendTime bool
	// Codec compresses each batch, unless that saves no space.
	Codec batch.Codec

	// builder has the current batch, which begins at sequence first.
	builder    batch.Builder
	first      wal.Sequence
	origin     batchOrigin
	compressor compressor
}

// Add adds a message to the current batch. If it does not continue that batch, the batch is appended to dst and a new
// one begins. Flush must follow a partition's last message.
func (e *AcquiredEncoder) Add(dst []byte, s *batch.Stored) []byte {
	m, from := s.Message, batchOrigin{epoch: unknownEpoch}
	switch {
	case s.TimeType == batch.CreateTime:
	case s.TimeType == batch.ImportedTime:
		from.appendedMs = uint64(m.TimeMs)
	case s.TimeType == batch.AppendTime || e.AppendTime:
		m.TimeMs, from.appendedMs = s.StoredAtMs, uint64(s.StoredAtMs)
	case m.TimeMs == 0:
		m.TimeMs = s.StoredAtMs
	}
	m.Headers = m.Headers.Unfold()
	seq := wal.Sequence(s.Sequence)
	if n := e.builder.Count(); n == 0 || seq != e.first+wal.Sequence(n) || from != e.origin || !e.builder.Add(&m) {
		dst, e.first, e.origin = e.Flush(dst), seq, from
		e.builder.Add(&m) // any stored message fits in an empty builder
	}
	return dst
}

// Flush appends the current batch to dst.
func (e *AcquiredEncoder) Flush(dst []byte) []byte {
	h, body := e.builder.Body()
	if h.Count == 0 {
		return dst
	}
	if packed := e.compressor.compress(&e.builder, e.Codec); packed != nil {
		h.Codec, body = e.Codec, packed
	}
	dst = appendBatch(dst, e.first, e.origin, &h, body)
	e.builder.Reset()
	return dst
}

// CodecOf returns the compression of the first of some stored records.
func CodecOf(records []byte) batch.Codec {
	var rec wal.Record
	wal.PeekRecord(records, &rec)
	h, err := headerOf(&rec)
	if err != nil {
		return batch.None
	}
	return h.Codec
}
