package protocol

import (
	"fmt"
	"math"
	"slices"
)

const (
	// MaxBatchLen is the size in bytes of the largest batch, compressed or not. Its stored record fits in MaxRecordsLen.
	MaxBatchLen = MaxFrameLen - 128
	// MaxBatchCount is the most messages in a batch, a MSG_BATCH or an ACK_RANGES.
	MaxBatchCount = math.MaxUint16
	// MaxRecordsLen is the most bytes of stored records in a MSG_BATCH or RECORDS.
	MaxRecordsLen = MaxFrameSize - MsgBatchHeaderLen
	// MaxAckRuns is the most runs in an ACK_RANGES.
	MaxAckRuns = 1024
	// MinOverdraftWindow is the smallest credit window, in messages, that a MSG_BATCH may overdraw.
	MinOverdraftWindow = 256

	// PubBatchHeaderLen is the size of a PUB_BATCH frame without its batch and a due time.
	PubBatchHeaderLen = HeaderSize + 4 + 8 + 2 + 8 + 8 + 2 + 4
	// MsgBatchHeaderLen is the size of a MSG_BATCH frame without its records.
	MsgBatchHeaderLen = HeaderSize + 2 + 4 + 2 + 8 + 4 + 8 + 2 + 8

	ackRunLen = 8 + 4 + 8
)

// PubBatch publishes a batch to one partition. The result is a PubResult with the first message's sequence.
type PubBatch struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	ProducerID  uint64
	ProducerSeq uint64 // of the first message
	Flags       uint16 // as in Pub
	DelayMs     uint32 // 1 to MaxDelayMs with PubFlagDelay, otherwise 0
	Batch       []byte // aliases the decoded payload
	DueMs       uint64 // with PubFlagDue
}

// Durability returns what the publisher asked for.
func (m *PubBatch) Durability() Durability { return Durability(m.Flags & PubFlagDurability) }

// AppendFrame appends the whole PUB_BATCH frame.
func (m *PubBatch) AppendFrame(dst []byte) []byte {
	return append(m.AppendHeader(dst, len(m.Batch)), m.Batch...)
}

// AppendHeader appends the frame without m.Batch. The caller sends batchLen bytes after it.
func (m *PubBatch) AppendHeader(dst []byte, batchLen int) []byte {
	dst = appendHeader(dst, OpPubBatch, PubBatchHeaderLen-HeaderSize+dueLen(m.Flags)+batchLen)
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint64(dst, m.Incarnation)
	dst = be.AppendUint16(dst, m.Partition)
	dst = be.AppendUint64(dst, m.ProducerID)
	dst = be.AppendUint64(dst, m.ProducerSeq)
	dst = be.AppendUint16(dst, m.Flags)
	return appendDue(be.AppendUint32(dst, m.DelayMs), m.Flags, m.DueMs)
}

// Decode reads a PUB_BATCH payload. It does not check the batch, because a bad one must not cost the connection.
func (m *PubBatch) Decode(payload []byte) error {
	r := reader{b: payload, op: OpPubBatch}
	m.TopicID = r.u32("topic_id")
	m.Incarnation = r.u64("incarnation")
	m.Partition = r.u16("partition")
	if m.Partition == AnyPartition {
		r.fail("partition", r.off-2, "must not be 0xFFFF: the producer routes a batch")
	}
	m.ProducerID = r.u64("producer_id")
	m.ProducerSeq = r.u64("producer_seq")
	m.Flags = r.flags("flags", pubFlags)
	m.DelayMs = r.u32("delay_ms")
	if (m.DelayMs != 0) != (m.Flags&PubFlagDelay != 0) || m.DelayMs > MaxDelayMs {
		r.fail("delay_ms", r.off-4, "must be 1 to 3456000000 (40 days) with the DELAY flag, and 0 without it")
	}
	m.DueMs = r.due(m.Flags)
	m.Batch = r.rest()
	return r.end()
}

// AppendBatchOK appends the whole OK frame for a PUB_BATCH, which is PubResultFrameLen bytes.
func (m *PubResult) AppendBatchOK(dst []byte) []byte { return m.appendOK(dst, OpPubBatch) }

// MsgBatch delivers Count messages with consecutive sequences and delivery ids.
type MsgBatch struct {
	SubscriptionID uint16
	TopicID        uint32
	Partition      uint16
	Sequence       uint64 // of the first message
	Count          uint32 // 1 to MaxBatchCount
	DeliveryID     uint64 // of the first message
	Attempt        uint16
	OwnershipEpoch uint64
	// Records holds whole stored records that cover exactly those messages. It aliases the decoded payload.
	Records []byte
}

// AppendFrame appends the whole MSG_BATCH frame. Records has at most MaxRecordsLen bytes.
func (m *MsgBatch) AppendFrame(dst []byte) []byte {
	return append(m.AppendHeader(dst, len(m.Records)), m.Records...)
}

// AppendHeader appends the frame without m.Records. The caller sends recordsLen bytes after it.
func (m *MsgBatch) AppendHeader(dst []byte, recordsLen int) []byte {
	dst = appendHeader(dst, OpMsgBatch, MsgBatchHeaderLen-HeaderSize+recordsLen)
	dst = be.AppendUint16(dst, m.SubscriptionID)
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint16(dst, m.Partition)
	dst = be.AppendUint64(dst, m.Sequence)
	dst = be.AppendUint32(dst, m.Count)
	dst = be.AppendUint64(dst, m.DeliveryID)
	dst = be.AppendUint16(dst, m.Attempt)
	return be.AppendUint64(dst, m.OwnershipEpoch)
}

// Decode reads a MSG_BATCH payload. It does not check the records.
func (m *MsgBatch) Decode(payload []byte) error {
	r := reader{b: payload, op: OpMsgBatch}
	m.SubscriptionID = r.u16("subscription_id")
	m.TopicID = r.u32("topic_id")
	m.Partition = r.u16("partition")
	m.Sequence, m.Count, m.DeliveryID = r.run(MaxBatchCount)
	m.Attempt = r.u16("attempt")
	m.OwnershipEpoch = r.u64("ownership_epoch")
	m.Records = r.rest()
	return r.end()
}

// run reads a run of 1 to limit consecutive deliveries.
func (r *reader) run(limit uint32) (sequence uint64, count uint32, deliveryID uint64) {
	sequence, count, deliveryID = r.u64("sequence"), r.u32("count"), r.u64("delivery_id")
	if count == 0 || count > limit {
		r.fail("count", r.off-12, fmt.Sprintf("is %d, outside 1..%d", count, limit))
	} else if max(sequence, deliveryID) > math.MaxUint64-uint64(count) {
		r.fail("count", r.off-12, "overflows the sequence or the delivery id")
	}
	return sequence, count, deliveryID
}

// AckRun names Count messages with consecutive sequences and delivery ids by the first of them.
type AckRun struct {
	Sequence   uint64
	Count      uint32
	DeliveryID uint64
}

// AckRanges acknowledges deliveries of one partition.
type AckRanges struct {
	SubscriptionID uint16
	TopicID        uint32
	Partition      uint16
	OwnershipEpoch uint64
	// Runs holds 1 to MaxAckRuns runs in any order, with at most MaxBatchCount messages in total.
	Runs []AckRun
}

// FrameLen returns the size of the whole frame.
func (m *AckRanges) FrameLen() int { return HeaderSize + 2 + 4 + 2 + 8 + 2 + ackRunLen*len(m.Runs) }

// AppendFrame appends the whole ACK_RANGES frame.
func (m *AckRanges) AppendFrame(dst []byte) []byte {
	must(OpAckRanges, "runs", len(m.Runs), MaxAckRuns)
	dst = appendHeader(dst, OpAckRanges, m.FrameLen()-HeaderSize)
	dst = be.AppendUint16(dst, m.SubscriptionID)
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint16(dst, m.Partition)
	dst = be.AppendUint64(dst, m.OwnershipEpoch)
	dst = be.AppendUint16(dst, uint16(len(m.Runs)))
	for _, run := range m.Runs {
		dst = be.AppendUint64(dst, run.Sequence)
		dst = be.AppendUint32(dst, run.Count)
		dst = be.AppendUint64(dst, run.DeliveryID)
	}
	return dst
}

// Decode reads an ACK_RANGES payload. It reuses the capacity of Runs.
func (m *AckRanges) Decode(payload []byte) error {
	r := reader{b: payload, op: OpAckRanges}
	m.SubscriptionID = r.u16("subscription_id")
	m.TopicID = r.u32("topic_id")
	m.Partition = r.u16("partition")
	m.OwnershipEpoch = r.u64("ownership_epoch")
	n := int(r.u16("runs_len"))
	if n == 0 || n > MaxAckRuns {
		r.fail("runs_len", r.off-2, fmt.Sprintf("is %d, outside 1..%d", n, MaxAckRuns))
	}
	m.Runs = slices.Grow(m.Runs[:0], min(n, len(r.b)/ackRunLen))
	for left := uint32(MaxBatchCount); n > 0 && r.err == nil; n-- {
		var run AckRun
		run.Sequence, run.Count, run.DeliveryID = r.run(left)
		m.Runs = append(m.Runs, run)
		left -= run.Count
	}
	return r.end()
}

// AckRangesResult is the OK result of ACK_RANGES, sent once the acknowledgements are committed.
type AckRangesResult struct {
	// Unknown counts the messages that were not in flight. The others are acknowledged.
	Unknown uint32
}

// AppendOK appends the whole OK frame.
func (m *AckRangesResult) AppendOK(dst []byte) []byte {
	return be.AppendUint32(appendOKHeader(dst, OpAckRanges, 4), m.Unknown)
}

// Decode reads the result.
func (m *AckRangesResult) Decode(result []byte) error {
	r := reader{b: result, op: OpAckRanges, result: true}
	m.Unknown = r.u32("unknown")
	return r.end()
}
