package kafka

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// minZeroCopyBytes is the size from which a partition's batches are written to the socket from their own buffer.
// Smaller ones are copied into the response's buffer.
const minZeroCopyBytes = record.MinBorrowedBodyLen

// encodedPartitionBytes is the most that a partition without records and tags takes in a Fetch response.
const encodedPartitionBytes = 42

// isCopied reports whether encodeFetch copies a partition's batches into the response's buffer.
func isCopied(b *record.Batches) bool {
	return len(b.BorrowedBodies) == 0 && b.Len() < minZeroCopyBytes
}

// measureBatches returns how many of the parts' bytes encodeFetch copies, and the most pieces that it returns.
func measureBatches(parts []partitionFetch) (copiedBytes, pieces int) {
	for i := range parts {
		switch b := parts[i].batches; {
		case b == nil:
		case isCopied(&b.Batches):
			copiedBytes += b.Len()
		default:
			pieces += 2 + 2*len(b.BorrowedBodies)
		}
	}
	return copiedBytes, pieces + 1
}

// encodeFetch encodes a Fetch response as a list of pieces. It replaces kmsg's encoder, which would copy all batches.
// Each piece is either a slice of *buf or a part of the larger batches. The batches come from parts, which are in the
// same order as the partitions of resp. The pieces are appended to frame, which must be empty.
//
// The list of aborted transactions is always null. The only tagged fields are the diverging epoch and the leader
// hints.
func encodeFetch(
	frame []record.Piece, buf *[]byte, h requestHeader, resp *kmsg.FetchResponse, parts []partitionFetch,
) []record.Piece {
	resp.SetVersion(h.version)
	e := wireWriter{b: *buf, flexible: resp.IsFlexible()}
	e.int32(0) // the size
	e.int32(h.correlationID)
	e.emptyTags()
	e.int32(resp.ThrottleMillis)
	if h.version >= 7 {
		e.int16(resp.ErrorCode)
		e.int32(resp.SessionID)
	}
	e.length(len(resp.Topics))
	start, external := 0, 0
	for _, t := range resp.Topics {
		if h.version >= firstFetchWithTopicIDs {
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
			var b record.Batches
			for len(parts) > 0 && !parts[0].hasRecords() { // a session's response may omit partitions without records
				parts = parts[1:]
			}
			if len(parts) > 0 && parts[0].result == p {
				b, parts = parts[0].batches.Batches, parts[1:]
			}
			e.length(b.Len())
			if isCopied(&b) {
				e.b = append(e.b, b.OwnedBytes...)
			} else {
				frame = append(frame, record.Piece{Data: e.b[start:]})
				for piece := range b.Pieces() {
					frame = append(frame, piece)
				}
				start, external = len(e.b), external+b.Len()
			}
			e.partitionTags(p)
		}
		e.emptyTags()
	}
	if h.version >= firstFetchWithLeaderHints && len(resp.Brokers) > 0 {
		e.endpointTags(resp.Brokers)
	} else {
		e.emptyTags()
	}
	*buf, frame = e.b, append(frame, record.Piece{Data: e.b[start:]})
	be.PutUint32(frame[0].Data, uint32(len(e.b)+external-sizePrefixLen))
	return frame
}

// wireWriter encodes Kafka's primitive types.
type wireWriter struct {
	b        []byte
	flexible bool
}

func (a *wireWriter) int16(v int16) { a.b = be.AppendUint16(a.b, uint16(v)) }
func (a *wireWriter) int32(v int32) { a.b = be.AppendUint32(a.b, uint32(v)) }
func (a *wireWriter) int64(v int64) { a.b = be.AppendUint64(a.b, uint64(v)) }

// length appends the length of an array or of bytes; -1 means null.
func (a *wireWriter) length(n int) {
	if a.flexible {
		a.b = binary.AppendUvarint(a.b, uint64(n+1))
	} else {
		a.int32(int32(n))
	}
}

func (a *wireWriter) string(s string) {
	if a.flexible {
		a.length(len(s))
	} else {
		a.int16(int16(len(s)))
	}
	a.b = append(a.b, s...)
}

func (a *wireWriter) emptyTags() {
	if a.flexible {
		a.b = append(a.b, 0)
	}
}

// partitionTags appends the tagged fields of a partition.
func (a *wireWriter) partitionTags(p *kmsg.FetchResponseTopicPartition) {
	if !a.flexible {
		return
	}
	countAt := len(a.b)
	a.b = append(a.b, 0)
	if p.DivergingEpoch.EndOffset >= 0 {
		const divergingEpochTag, size = 0, 4 + 8 + 1
		a.b[countAt]++
		a.b = append(a.b, divergingEpochTag, size)
		a.int32(p.DivergingEpoch.Epoch)
		a.int64(p.DivergingEpoch.EndOffset)
		a.emptyTags()
	}
	if p.CurrentLeader.LeaderID >= 0 {
		const currentLeaderTag, size = 1, 4 + 4 + 1
		a.b[countAt]++
		a.b = append(a.b, currentLeaderTag, size)
		a.int32(p.CurrentLeader.LeaderID)
		a.int32(p.CurrentLeader.LeaderEpoch)
		a.emptyTags()
	}
}

// endpointTags appends the tagged fields of a response that has the addresses of leaders.
func (a *wireWriter) endpointTags(brokers []kmsg.FetchResponseBroker) {
	field := wireWriter{flexible: true}
	field.length(len(brokers))
	for _, b := range brokers {
		field.int32(b.NodeID)
		field.string(b.Host)
		field.int32(b.Port)
		if b.Rack == nil {
			field.length(-1)
		} else {
			field.string(*b.Rack)
		}
		field.emptyTags()
	}
	const count, nodeEndpointsTag = 1, 0
	a.b = append(a.b, count, nodeEndpointsTag)
	a.b = binary.AppendUvarint(a.b, uint64(len(field.b)))
	a.b = append(a.b, field.b...)
}
