package protocol

import (
	"fmt"
	"math"
)

// FeatureJobLists offers DELAYED, CANCELLED and OnceDropResend.
const FeatureJobLists Features = 1 << 30

// Limits of DELAYED.
const (
	// MaxListedDelayed bounds the messages of a DelayedResult.
	MaxListedDelayed = 1000
	// MaxDelayedValueBytes bounds Delayed.ValueBytes.
	MaxDelayedValueBytes = 64 << 10
	// MaxDelayedResultBytes is the size of the keys and values at which a DelayedResult takes no further message.
	MaxDelayedResultBytes = 1 << 20
)

// Delayed asks the leader for the messages of one partition that a consumer group will get when their delay has ended.
// The result is a DelayedResult. The broker limits the work for one request, so a list can take several.
//
//	topic_id u32 | incarnation u64 | partition u16 | from u64 | limit u16 | value_bytes u32 |
//	match_len u8 | match | group_len u8 | group
type Delayed struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	// From is the first sequence to look at.
	From uint64
	// Limit is the most messages to list, from 1 to MaxListedDelayed.
	Limit uint16
	// ValueBytes is the length to which values are cut, at most MaxDelayedValueBytes.
	ValueBytes uint32
	// Match, unless it is empty, selects the messages that have exactly this id or key. Match and Group alias the
	// decoded payload.
	Match, Group []byte
}

// AppendFrame appends the whole DELAYED frame. Match has at most 255 bytes, and Group 1 to MaxGroupLen.
func (m *Delayed) AppendFrame(dst []byte) []byte {
	must(OpDelayed, "match", len(m.Match), math.MaxUint8)
	must(OpDelayed, "group", len(m.Group), MaxGroupLen)
	dst = appendHeader(dst, OpDelayed, 4+8+2+8+2+4+1+len(m.Match)+1+len(m.Group))
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	dst = be.AppendUint64(be.AppendUint16(dst, m.Partition), m.From)
	dst = be.AppendUint32(be.AppendUint16(dst, m.Limit), m.ValueBytes)
	dst = append(append(dst, byte(len(m.Match))), m.Match...)
	return append(append(dst, byte(len(m.Group))), m.Group...)
}

// Decode reads a DELAYED payload.
func (m *Delayed) Decode(payload []byte) error {
	r := reader{b: payload, op: OpDelayed}
	m.TopicID, m.Incarnation = r.u32("topic_id"), r.u64("incarnation")
	m.Partition, m.From, m.Limit = r.u16("partition"), r.u64("from"), r.u16("limit")
	if m.Limit == 0 || m.Limit > MaxListedDelayed {
		r.fail("limit", r.off-2, fmt.Sprintf("is %d, outside 1..%d", m.Limit, MaxListedDelayed))
	}
	m.ValueBytes = r.within("value_bytes", 0, MaxDelayedValueBytes)
	m.Match = r.bytes("match", int(r.u8("match_len")), 0, math.MaxUint8, 1)
	m.Group = r.bytes("group", int(r.u8("group_len")), 1, MaxGroupLen, 1)
	return r.end()
}

// DelayedMessage is a message that is not due yet.
type DelayedMessage struct {
	Sequence uint64
	// DueMs is in Unix milliseconds.
	DueMs uint64
	// ValueSize is the length of the whole value, of which Value may be only the beginning.
	ValueSize      uint32
	ID, Key, Value []byte
}

const delayedMessageLen = 8 + 8 + 4 + 1 + 4 + 4

// DelayedResult is the OK result of DELAYED. Its slices alias the decoded result.
//
//	next u64 | count u16 | count times:
//	sequence u64 | due_ms u64 | value_size u32 | id_len u8 | id | key_len u32 | key | value_len u32 | value
type DelayedResult struct {
	// Next is the sequence at which the list continues, or 0 at the end of the partition.
	Next uint64
	// List is ordered by sequence. It may be empty although Next is not 0.
	List []DelayedMessage
}

// AppendOK appends the whole OK frame.
func (m *DelayedResult) AppendOK(dst []byte) []byte {
	must(OpDelayed, "list", len(m.List), MaxListedDelayed)
	size := 8 + 2
	for i := range m.List {
		msg := &m.List[i]
		must(OpDelayed, "id", len(msg.ID), math.MaxUint8)
		size += delayedMessageLen + len(msg.ID) + len(msg.Key) + len(msg.Value)
	}
	dst = be.AppendUint16(be.AppendUint64(appendOKHeader(dst, OpDelayed, size), m.Next), uint16(len(m.List)))
	for i := range m.List {
		msg := &m.List[i]
		dst = be.AppendUint32(be.AppendUint64(be.AppendUint64(dst, msg.Sequence), msg.DueMs), msg.ValueSize)
		dst = append(append(dst, byte(len(msg.ID))), msg.ID...)
		dst = append(be.AppendUint32(dst, uint32(len(msg.Key))), msg.Key...)
		dst = append(be.AppendUint32(dst, uint32(len(msg.Value))), msg.Value...)
	}
	return dst
}

// Decode reads the result.
func (m *DelayedResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDelayed, result: true}
	*m = DelayedResult{Next: r.u64("next")}
	for count := r.countUpTo(MaxListedDelayed); count > 0 && r.err == nil; count-- {
		m.List = append(m.List, DelayedMessage{
			Sequence: r.u64("sequence"), DueMs: r.u64("due_ms"), ValueSize: r.u32("value_size"),
			ID:    r.bytes("id", int(r.u8("id_len")), 0, math.MaxUint8, 1),
			Key:   r.bytes("key", int(r.u32("key_len")), 0, MaxValueLen, 4),
			Value: r.bytes("value", int(r.u32("value_len")), 0, MaxDelayedValueBytes, 4),
		})
	}
	return r.end()
}

// countUpTo reads the length of a list.
func (r *reader) countUpTo(limit int) int {
	count := int(r.u16("count"))
	if count > limit {
		r.fail("count", r.off-2, fmt.Sprintf("is %d, outside 0..%d", count, limit))
	}
	return count
}
