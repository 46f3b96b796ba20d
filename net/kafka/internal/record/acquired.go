package record

import (
	"math"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// unknownEpoch is Kafka's leader epoch -1. A delivery does not tell under which leader its message was stored.
const unknownEpoch wal.Epoch = math.MaxUint32

// MaxAcquiredLen returns the most bytes that AppendAcquired needs for m.
func MaxAcquiredLen(m *batch.Stored) int {
	return headerLen + batch.MaxMessageOverhead + len(m.Key) + len(m.Value) + len(m.Headers)
}

// AppendAcquired adds a message that a share consumer has acquired to the current batch. If it does not continue that
// batch, the batch is appended to dst and a new one begins. Flush must follow a partition's last message.
func (e *Encoder) AppendAcquired(dst []byte, s *batch.Stored) []byte {
	m, from := s.Message, origin{epoch: unknownEpoch}
	switch {
	case s.TimeType == batch.CreateTime:
	case s.TimeType == batch.AppendTime || e.AppendTime:
		m.TimeMs, from.appendedMs = s.StoredAtMs, uint64(s.StoredAtMs)
	case m.TimeMs == 0:
		m.TimeMs = s.StoredAtMs
	}
	m.Headers = m.Headers.Unfold()
	seq := wal.Sequence(s.Sequence)
	if n := e.builder.Count(); n == 0 || seq != e.first+wal.Sequence(n) || from != e.origin || !e.builder.Add(&m) {
		dst, e.first, e.origin = e.flush(dst), seq, from
		e.builder.Add(&m) // an empty builder has room for any stored message
	}
	return dst
}

// Flush appends the current batch of AppendAcquired to dst.
func (e *Encoder) Flush(dst []byte) []byte { return e.flush(dst) }
