package protocol

import "fmt"

// FeatureJobs offers PUB_ONCE, CANCEL, RetriesRunning, SubFlagSilent and PartitionsQuery.ForIDs. The first two also
// need feature level 6.
const FeatureJobs Features = 1 << 29

// Limits of a PUB_ONCE.
const (
	// MaxPubOnceCount is the most messages in one request, and MaxPubOnceBytes the most bytes in their batches.
	MaxPubOnceCount = 1000
	MaxPubOnceBytes = 1 << 20
	// MinDedupWindowMs and MaxDedupWindowMs bound how long an id is held after its message is due.
	MinDedupWindowMs = 1000
	MaxDedupWindowMs = 7 * 24 * 60 * 60 * 1000
)

// OnceDropResend is a bit of OnceMessage.WindowMs, and needs FeatureJobLists. It is for protocols whose clients resend
// a message after a timeout. The message is then a duplicate only of one with the same id, due time and value, and the
// window begins with the publish. Its id is not held for other messages, nor for a CANCEL without a sequence.
const OnceDropResend uint32 = 1 << 31

// OnceMessage is one message of a PubOnce.
type OnceMessage struct {
	WindowMs uint32
	// DelayMs is 0 for a message that is due at once. DueMs, unless 0, goes with a delay as in PubFlagDue.
	DelayMs uint32
	DueMs   uint64
	// Batch is uncompressed and has one message, with an id. It aliases the decoded payload.
	Batch []byte
}

const onceMessageLen = 4 + 4 + 8 + 4

// PubOnce stores each of its messages unless the partition holds that message's id. The result is a PubOnceResult.
//
//	topic_id u32 | incarnation u64 | partition u16 | count u16 |
//	count times: window_ms u32 | delay_ms u32 | due_ms u64 | batch_len u32 | batch
type PubOnce struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	Messages    []OnceMessage
}

// AppendFrame appends the whole PUB_ONCE frame.
func (m *PubOnce) AppendFrame(dst []byte) []byte {
	must(OpPubOnce, "messages", len(m.Messages), MaxPubOnceCount)
	size := 4 + 8 + 2 + 2
	for i := range m.Messages {
		size += onceMessageLen + len(m.Messages[i].Batch)
	}
	dst = appendHeader(dst, OpPubOnce, size)
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	dst = be.AppendUint16(be.AppendUint16(dst, m.Partition), uint16(len(m.Messages)))
	for i := range m.Messages {
		msg := &m.Messages[i]
		dst = be.AppendUint32(be.AppendUint32(dst, msg.WindowMs), msg.DelayMs)
		dst = be.AppendUint32(be.AppendUint64(dst, msg.DueMs), uint32(len(msg.Batch)))
		dst = append(dst, msg.Batch...)
	}
	return dst
}

// Decode reads a PUB_ONCE payload, and reuses the capacity of Messages. It does not check the batches.
func (m *PubOnce) Decode(payload []byte) error {
	r := reader{b: payload, op: OpPubOnce}
	m.TopicID, m.Incarnation, m.Partition = r.u32("topic_id"), r.u64("incarnation"), r.u16("partition")
	m.Messages = m.Messages[:0]
	bytesLeft := MaxPubOnceBytes
	for count := r.onceCount(); count > 0 && r.err == nil; count-- {
		msg := OnceMessage{WindowMs: r.u32("window_ms")}
		if ms := msg.WindowMs &^ OnceDropResend; ms < MinDedupWindowMs || ms > MaxDedupWindowMs {
			r.fail("window_ms", r.off-4, fmt.Sprintf("is %d, outside %d..%d", ms, MinDedupWindowMs, MaxDedupWindowMs))
		}
		msg.DelayMs, msg.DueMs = r.within("delay_ms", 0, MaxDelayMs), r.u64("due_ms")
		if msg.DueMs != 0 && msg.DelayMs == 0 {
			r.fail("due_ms", r.off-8, "needs a delay_ms")
		}
		msg.Batch = r.bytes("batch", int(r.u32("batch_len")), 1, bytesLeft, 4)
		bytesLeft -= len(msg.Batch)
		m.Messages = append(m.Messages, msg)
	}
	return r.end()
}

func (r *reader) onceCount() int {
	count := int(r.u16("count"))
	if count == 0 || count > MaxPubOnceCount {
		r.fail("count", r.off-2, fmt.Sprintf("is %d, outside 1..%d", count, MaxPubOnceCount))
	}
	return count
}

// OnceStatus is what became of one message of a PubOnce.
type OnceStatus uint8

// The statuses.
const (
	OnceStored    OnceStatus = iota
	OnceDuplicate            // its id is held, so nothing was stored
	OnceTableFull            // its id is new and cannot be held; clients report CodeQuotaExceeded
)

// OnceOutcome is the result for one message. Sequence is that of the first message with the id, or 0 with
// OnceTableFull.
type OnceOutcome struct {
	Sequence uint64
	Status   OnceStatus
}

// PubOnceResult is the OK result of PUB_ONCE. It follows the commit of every message that it names.
//
//	count u16 | count times: sequence u64 | status u8
type PubOnceResult struct {
	// Outcomes is in the order of PubOnce.Messages.
	Outcomes []OnceOutcome
}

// AppendOK appends the whole OK frame.
func (m *PubOnceResult) AppendOK(dst []byte) []byte {
	must(OpPubOnce, "outcomes", len(m.Outcomes), MaxPubOnceCount)
	dst = be.AppendUint16(appendOKHeader(dst, OpPubOnce, 2+(8+1)*len(m.Outcomes)), uint16(len(m.Outcomes)))
	for _, o := range m.Outcomes {
		dst = append(be.AppendUint64(dst, o.Sequence), byte(o.Status))
	}
	return dst
}

// Decode reads the result.
func (m *PubOnceResult) Decode(result []byte) error {
	r := reader{b: result, op: OpPubOnce, result: true}
	m.Outcomes = nil
	for count := r.onceCount(); count > 0 && r.err == nil; count-- {
		m.Outcomes = append(m.Outcomes, OnceOutcome{
			Sequence: r.u64("sequence"), Status: OnceStatus(r.atMost("status", uint8(OnceTableFull))),
		})
	}
	return r.end()
}
