package kafka

import (
	"encoding/binary"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// copyBelow is the size below which a partition's batches are copied into the response instead of being written from where they lie.
const copyBelow = 16 << 10

// encodeFetch returns the parts of a Fetch response, which are slices of *buf and the larger RecordBatches. kmsg would copy those too.
// It leaves out what is never offered: sessions, aborted transactions and most tagged fields.
func encodeFetch(buf *[]byte, h header, resp *kmsg.FetchResponse) (parts net.Buffers) {
	resp.SetVersion(h.version)
	e := appender{b: *buf, flexible: resp.IsFlexible()}
	e.int32(0) // the size
	e.int32(h.correlation)
	e.noTags()
	e.int32(resp.ThrottleMillis)
	if h.version >= 7 {
		e.int16(resp.ErrorCode)
		e.int32(resp.SessionID)
	}
	e.length(len(resp.Topics))
	start, external := 0, 0
	for _, t := range resp.Topics {
		if h.version >= fetchByTopicID {
			e.b = append(e.b, t.TopicID[:]...)
		} else {
			e.string(t.Topic)
		}
		e.length(len(t.Partitions))
		for i := range t.Partitions {
			p := &t.Partitions[i]
			e.int32(p.Partition)
			e.int16(p.ErrorCode)
			e.int64(p.HighWatermark)
			e.int64(p.LastStableOffset)
			if h.version >= 5 {
				e.int64(p.LogStartOffset)
			}
			e.length(-1) // aborted transactions
			if h.version >= 11 {
				e.int32(p.PreferredReadReplica)
			}
			if e.length(len(p.RecordBatches)); len(p.RecordBatches) < copyBelow {
				e.b = append(e.b, p.RecordBatches...)
			} else {
				parts = append(parts, e.b[start:], p.RecordBatches)
				start, external = len(e.b), external+len(p.RecordBatches)
			}
			e.partitionTags(p)
		}
		e.noTags()
	}
	e.noTags()
	*buf, parts = e.b, append(parts, e.b[start:])
	be.PutUint32(parts[0], uint32(len(e.b)+external-sizeLen))
	return parts
}

// appender is the counterpart of cursor.
type appender struct {
	b        []byte
	flexible bool
}

func (a *appender) int16(v int16) { a.b = be.AppendUint16(a.b, uint16(v)) }
func (a *appender) int32(v int32) { a.b = be.AppendUint32(a.b, uint32(v)) }
func (a *appender) int64(v int64) { a.b = be.AppendUint64(a.b, uint64(v)) }

// length appends the length of an array or of bytes; -1 means null.
func (a *appender) length(n int) {
	if a.flexible {
		a.b = binary.AppendUvarint(a.b, uint64(n+1))
	} else {
		a.int32(int32(n))
	}
}

func (a *appender) string(s string) {
	if a.flexible {
		a.length(len(s))
	} else {
		a.int16(int16(len(s)))
	}
	a.b = append(a.b, s...)
}

func (a *appender) noTags() {
	if a.flexible {
		a.b = append(a.b, 0)
	}
}

func (a *appender) partitionTags(p *kmsg.FetchResponseTopicPartition) {
	if !a.flexible || p.DivergingEpoch.EndOffset < 0 {
		a.noTags()
		return
	}
	const count, divergingEpochTag, size = 1, 0, 4 + 8 + 1
	a.b = append(a.b, count, divergingEpochTag, size)
	a.int32(p.DivergingEpoch.Epoch)
	a.int64(p.DivergingEpoch.EndOffset)
	a.noTags()
}
