package protocol

import "fmt"

// FeatureRetries offers RETRIES.
const FeatureRetries Features = 1 << 24

// MaxListedRetries bounds the messages of a RetriesResult.
const MaxListedRetries = 1000

// RetriesAction is what a RETRIES request does with the messages that wait for a retry.
type RetriesAction uint8

// The actions. RetriesRetry and RetriesDeadLetter need feature level 5.
const (
	RetriesList       RetriesAction = iota // report them
	RetriesRetry                           // make them due
	RetriesDeadLetter                      // give them up
	// RetriesRunning lists the messages in flight instead, as a RunningResult. It needs FeatureJobs.
	RetriesRunning
)

// Flags of Retries.
const (
	// RetriesAllPartitions selects every partition, not only Retries.Partition.
	RetriesAllPartitions uint8 = 1 << iota
	// RetriesAllMessages makes a change apply to every message that waits, not only Retries.Sequence.
	RetriesAllMessages
	// RetriesDryRun only counts what a change would do.
	RetriesDryRun
	// RetriesForce lets RetriesDeadLetter take its one message from a consumer.
	RetriesForce
	// RetriesErrors asks a list for WaitingRetry.Error. It is ignored if the user may not read the topic.
	RetriesErrors
)

// Retries asks the leader to list, retry or dead-letter the messages of a consumer group that wait for a retry.
//
//	topic_id u32 | incarnation u64 | action u8 | partition u16 | sequence u64 | limit u16 | group_len u8 | group |
//	flags u8
type Retries struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Action      RetriesAction
	// Partition and Sequence name the message to change, or the position at which a list begins.
	Partition uint16
	Sequence  uint64
	// Limit is the most messages to list, up to MaxListedRetries.
	Limit uint16
	// Group aliases the decoded payload.
	Group []byte
	Flags uint8
}

// Has reports whether the request has a flag.
func (m *Retries) Has(flag uint8) bool { return m.Flags&flag != 0 }

// Changes reports whether the request is neither a list nor a dry run.
func (m *Retries) Changes() bool { return !m.Lists() && !m.Has(RetriesDryRun) }

// Lists reports whether the request asks for a list.
func (m *Retries) Lists() bool { return m.Action == RetriesList || m.Action == RetriesRunning }

// AppendFrame appends the whole RETRIES frame. Group has 1 to MaxGroupLen bytes.
func (m *Retries) AppendFrame(dst []byte) []byte {
	must(OpRetries, "group", len(m.Group), MaxGroupLen)
	dst = appendHeader(dst, OpRetries, 4+8+1+2+8+2+1+len(m.Group)+1)
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	dst = be.AppendUint16(append(dst, byte(m.Action)), m.Partition)
	dst = be.AppendUint16(be.AppendUint64(dst, m.Sequence), m.Limit)
	dst = append(append(dst, byte(len(m.Group))), m.Group...)
	return append(dst, m.Flags)
}

// Decode reads a RETRIES payload.
func (m *Retries) Decode(payload []byte) error {
	r := reader{b: payload, op: OpRetries}
	m.TopicID, m.Incarnation = r.u32("topic_id"), r.u64("incarnation")
	m.Action = RetriesAction(r.atMost("action", uint8(RetriesRunning)))
	m.Partition, m.Sequence, m.Limit = r.u16("partition"), r.u64("sequence"), r.u16("limit")
	if m.Limit > MaxListedRetries {
		r.fail("limit", r.off-2, fmt.Sprintf("is %d, outside 0..%d", m.Limit, MaxListedRetries))
	}
	m.Group = r.bytes("group", int(r.u8("group_len")), 1, MaxGroupLen, 1)
	m.Flags = r.u8("flags")
	if m.Flags&^m.allowedFlags() != 0 {
		r.fail("flags", r.off-1, "has bits that are reserved, or do not apply to this action and selection")
	}
	return r.end()
}

func (m *Retries) allowedFlags() uint8 {
	switch {
	case m.Action == RetriesList:
		return RetriesAllPartitions | RetriesErrors
	case m.Action == RetriesRunning:
		return RetriesAllPartitions
	case m.Has(RetriesAllMessages):
		return RetriesAllMessages | RetriesAllPartitions | RetriesDryRun
	case m.Action == RetriesDeadLetter:
		return RetriesDryRun | RetriesForce
	default:
		return RetriesDryRun
	}
}

// RetryFlagBlocks is set in WaitingRetry.Flags if later messages of its key or ordered partition wait for the message.
const RetryFlagBlocks uint8 = 1

// WaitingRetry is a message that waits for a retry.
type WaitingRetry struct {
	Partition   uint16
	Sequence    uint64
	Failures    uint16
	LastFailure TraceFailure
	// Flags may have bits that a client does not know.
	Flags uint8
	// DueMs is when the retry is due, in Unix milliseconds, or 0 if it is due already.
	DueMs uint64
	// Error is the last text of a NACK.
	Error []byte
}

const waitingRetryLen = 2 + 8 + 2 + 1 + 1 + 8 + 2

// RetriesResult is the OK result of RETRIES. Its slices alias the decoded result.
type RetriesResult struct {
	// Messages counts the messages that were changed. For a list, it counts all that wait in the selected partitions.
	Messages uint64
	// InFlight counts those that were left out because a consumer has them, after an earlier failure.
	InFlight uint64
	// Taken reports that RetriesForce has taken the message from a consumer.
	Taken bool
	// More reports that messages follow those in List, which is ordered by partition and sequence.
	More bool
	List []WaitingRetry
}

// The flags of a RetriesResult.
const (
	retriesTaken uint8 = 1 << iota
	retriesMore
)

// AppendOK appends the whole OK frame.
func (m *RetriesResult) AppendOK(dst []byte) []byte {
	must(OpRetries, "list", len(m.List), MaxListedRetries)
	size := 8 + 8 + 1 + 2
	for i := range m.List {
		must(OpRetries, "error", len(m.List[i].Error), MaxNackError)
		size += waitingRetryLen + len(m.List[i].Error)
	}
	var flags uint8
	if m.Taken {
		flags |= retriesTaken
	}
	if m.More {
		flags |= retriesMore
	}
	dst = be.AppendUint64(be.AppendUint64(appendOKHeader(dst, OpRetries, size), m.Messages), m.InFlight)
	dst = be.AppendUint16(append(dst, flags), uint16(len(m.List)))
	for i := range m.List {
		w := &m.List[i]
		dst = be.AppendUint64(be.AppendUint16(dst, w.Partition), w.Sequence)
		dst = append(be.AppendUint16(dst, w.Failures), byte(w.LastFailure), w.Flags)
		dst = be.AppendUint16(be.AppendUint64(dst, w.DueMs), uint16(len(w.Error)))
		dst = append(dst, w.Error...)
	}
	return dst
}

// Decode reads the result.
func (m *RetriesResult) Decode(result []byte) error {
	r := reader{b: result, op: OpRetries, result: true}
	*m = RetriesResult{Messages: r.u64("messages"), InFlight: r.u64("in_flight")}
	flags := r.atMost("flags", retriesTaken|retriesMore)
	m.Taken, m.More = flags&retriesTaken != 0, flags&retriesMore != 0
	count := int(r.u16("count"))
	if count > MaxListedRetries {
		r.fail("count", r.off-2, fmt.Sprintf("is %d, outside 0..%d", count, MaxListedRetries))
	}
	for ; count > 0 && r.err == nil; count-- {
		m.List = append(m.List, WaitingRetry{
			Partition: r.u16("partition"), Sequence: r.u64("sequence"), Failures: r.u16("failures"),
			LastFailure: TraceFailure(r.u8("last_failure")), Flags: r.u8("flags"), DueMs: r.u64("due_ms"),
			Error: r.bytes("error", int(r.u16("error_len")), 0, MaxNackError, 2),
		})
	}
	return r.end()
}

// GivenUpHeader is on a dead letter that RetriesDeadLetter has caused, from feature level 6 on. Its value is
// GivenUpByOperator. The letter's reason is "rejected", as if its consumer had rejected it.
const (
	GivenUpHeader     = "mortarmq-given-up-by"
	GivenUpByOperator = "operator"
)
