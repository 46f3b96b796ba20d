package protocol

import (
	"fmt"
	"slices"
)

// MaxTraceGroups bounds the groups of a TraceResult.
const MaxTraceGroups = 1024

// Trace asks the leader what the consumer groups of a topic have done with one message.
type Trace struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	Sequence    uint64
	// Group is the only group to report, or empty for all. It aliases the decoded payload.
	Group []byte
	// Cause asks for TraceResult.Cause. It needs FeatureGaps.
	Cause bool
	// Errors asks for TraceGroup.Error. It implies Cause and needs FeatureNackDetails. It is ignored if the user
	// may not read the topic.
	Errors bool
}

// AppendFrame appends the whole TRACE frame. Group has at most MaxGroupLen bytes.
func (m *Trace) AppendFrame(dst []byte) []byte {
	must(OpTrace, "group", len(m.Group), MaxGroupLen)
	var flags []byte
	if m.Cause || m.Errors {
		flags = []byte{traceCause}
	}
	if m.Errors {
		flags[0] |= TraceErrors
	}
	dst = appendHeader(dst, OpTrace, 4+8+2+8+1+len(m.Group)+len(flags))
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint64(dst, m.Incarnation)
	dst = be.AppendUint16(dst, m.Partition)
	dst = be.AppendUint64(dst, m.Sequence)
	return append(append(append(dst, byte(len(m.Group))), m.Group...), flags...)
}

// The flags in the optional last byte of a TRACE.
const (
	traceCause  uint8 = 1 << iota
	TraceErrors       // Trace.Errors
)

// Decode reads a TRACE payload.
func (m *Trace) Decode(payload []byte) error {
	r := reader{b: payload, op: OpTrace}
	m.TopicID = r.u32("topic_id")
	m.Incarnation = r.u64("incarnation")
	m.Partition = r.u16("partition")
	m.Sequence = r.u64("sequence")
	m.Group = r.bytes("group", int(r.u8("group_len")), 0, MaxGroupLen, 1)
	var flags uint8
	if r.err == nil && r.off == len(payload)-1 && payload[r.off]&^TraceErrors == traceCause {
		flags = r.u8("flags")
	}
	m.Cause, m.Errors = flags&traceCause != 0, flags&TraceErrors != 0
	return r.end()
}

// TraceState is where a message stands in a group.
type TraceState uint8

// The states of a message. Those from TraceAcknowledged on are final, unless the group is reset.
const (
	TraceWaiting       TraceState = iota // it can be delivered
	TraceDelayed                         // its delay has not expired
	TraceInFlight                        // a member holds its lease
	TraceRetrying                        // an attempt has failed and another will follow
	TraceDeadLettering                   // it is out of attempts and on its way to the dead-letter topic
	TraceAcknowledged                    // a member has acknowledged it
	TraceDeadLettered                    // it was written to the dead-letter topic
	TraceDropped                         // it was given up without a dead letter, or retention removed it first
	TraceFiltered                        // the group passed over it for its tag, its age or its redrive
	TraceSkipped                         // the group started after it, or was reset past it
	TraceFinished                        // it will not be delivered again, but the broker can no longer tell why
	TraceCompacted                       // a later message with its key has replaced it
	TraceAborted                         // its transaction was aborted
	TraceCancelled                       // a CANCEL has withdrawn it
)

var traceStateNames = [...]string{
	"waiting", "delayed", "in-flight", "retrying", "dead-lettering", "acknowledged", "dead-lettered", "dropped", "filtered", "skipped", "finished",
	"compacted", "aborted", "cancelled",
}

// String returns the name that the command line prints.
func (s TraceState) String() string {
	if int(s) < len(traceStateNames) {
		return traceStateNames[s]
	}
	return fmt.Sprintf("state %d", uint8(s))
}

// TraceFailure says why an attempt failed.
type TraceFailure uint8

var traceFailureNames = [...]string{"", "nack", "expired", "connection", "rejected"}

// String returns nack, expired, connection or rejected, and "" for 0.
func (f TraceFailure) String() string {
	if int(f) < len(traceFailureNames) {
		return traceFailureNames[f]
	}
	return fmt.Sprintf("reason %d", uint8(f))
}

// Flags of a TraceGroup. Clients ignore bits that they do not know.
const (
	// TraceFlagPaused: the group is paused.
	TraceFlagPaused uint8 = 1 << iota
	// TraceFlagExcluded: the group's current tag filter does not match the message.
	TraceFlagExcluded
	// TraceFlagInferred: the state assumes that the group had its current tag filter when it reached the message.
	TraceFlagInferred
	// TraceFlagBehind: it waits for an earlier message of its key.
	TraceFlagBehind
	// TraceFlagRedriven: its dead letter has been redriven. In a dead-letter topic, RedriveGroup has the flag.
	TraceFlagRedriven
	// TraceFlagForOthers: it was redriven for another group only.
	TraceFlagForOthers
	// TraceFlagTooOld: it is beyond the group's maximum age by now.
	TraceFlagTooOld
)

// TraceGroup is the state of a message in one group, or for one member of a broadcast group.
type TraceGroup struct {
	Name  []byte
	State TraceState
	Flags uint8
	// Member holds the lease, or is the member of a broadcast group. Addr is its network address if it is connected.
	Member uint64
	Addr   []byte
	// Failures counts failed attempts. It is known until the message is finished, and for a dead letter.
	Failures    uint16
	LastFailure TraceFailure
	// AtMs is when the delay or the lease expires, the retry is due, or the dead letter was written, in Unix milliseconds; otherwise 0.
	AtMs uint64
	// DeadLetter is the sequence in the group's dead-letter topic, if the letter was found.
	DeadLetter uint64
	// Error is the last text of a NACK, known as long as Failures is. If any group has one, the groups are
	// followed by error_len u16 and error for each.
	Error []byte
}

const traceGroupLen = 1 + 1 + 1 + 8 + 1 + 2 + 1 + 8 + 8

// TraceResult is the OK result of TRACE. Its slices alias the decoded result.
type TraceResult struct {
	// Last is the partition's last committed sequence. For a later sequence, or 0, nothing else is set.
	Last uint64
	// StoredAtMs is when the message was stored, in Unix milliseconds, or 0 if retention has removed it.
	StoredAtMs uint64
	DelayMs    uint32
	// Groups is ordered by name and member. Omitted counts those beyond MaxTraceGroups.
	Groups  []TraceGroup
	Omitted uint32
	// Cause is TraceCompacted or TraceAborted if that is why StoredAtMs is 0 and the request has asked. It is an optional
	// last byte.
	Cause TraceState
}

// AppendOK appends the whole OK frame. Names and addresses have at most 255 bytes.
func (m *TraceResult) AppendOK(dst []byte) []byte {
	must(OpTrace, "groups", len(m.Groups), MaxTraceGroups)
	size := 8 + 8 + 4 + 4 + 2
	for i := range m.Groups {
		g := &m.Groups[i]
		must(OpTrace, "name or addr", max(len(g.Name), len(g.Addr)), MaxGroupLen)
		size += traceGroupLen + len(g.Name) + len(g.Addr)
	}
	explained := slices.ContainsFunc(m.Groups, func(g TraceGroup) bool { return len(g.Error) > 0 })
	for i := 0; explained && i < len(m.Groups); i++ {
		must(OpTrace, "error", len(m.Groups[i].Error), MaxNackError)
		size += 2 + len(m.Groups[i].Error)
	}
	var cause []byte
	if m.Cause != 0 {
		cause = []byte{byte(m.Cause)}
	}
	dst = appendOKHeader(dst, OpTrace, size+len(cause))
	dst = be.AppendUint64(be.AppendUint64(dst, m.Last), m.StoredAtMs)
	dst = be.AppendUint32(be.AppendUint32(dst, m.DelayMs), m.Omitted)
	dst = be.AppendUint16(dst, uint16(len(m.Groups)))
	for i := range m.Groups {
		g := &m.Groups[i]
		dst = append(append(dst, byte(len(g.Name))), g.Name...)
		dst = be.AppendUint64(append(dst, byte(g.State), g.Flags), g.Member)
		dst = append(append(dst, byte(len(g.Addr))), g.Addr...)
		dst = append(be.AppendUint16(dst, g.Failures), byte(g.LastFailure))
		dst = be.AppendUint64(be.AppendUint64(dst, g.AtMs), g.DeadLetter)
	}
	for i := 0; explained && i < len(m.Groups); i++ {
		dst = append(be.AppendUint16(dst, uint16(len(m.Groups[i].Error))), m.Groups[i].Error...)
	}
	return append(dst, cause...)
}

// Decode reads the result.
func (m *TraceResult) Decode(result []byte) error {
	r := reader{b: result, op: OpTrace, result: true}
	*m = TraceResult{Last: r.u64("last"), StoredAtMs: r.u64("stored_at_ms"), DelayMs: r.u32("delay_ms"), Omitted: r.u32("omitted")}
	count := int(r.u16("count"))
	if count > MaxTraceGroups {
		r.fail("count", r.off-2, fmt.Sprintf("is %d, outside 0..%d", count, MaxTraceGroups))
	}
	for ; count > 0 && r.err == nil; count-- {
		m.Groups = append(m.Groups, TraceGroup{
			Name:  r.bytes("name", int(r.u8("name_len")), 1, MaxGroupLen, 1),
			State: TraceState(r.u8("state")), Flags: r.u8("flags"), Member: r.u64("member"),
			Addr:     r.bytes("addr", int(r.u8("addr_len")), 0, MaxGroupLen, 1),
			Failures: r.u16("failures"), LastFailure: TraceFailure(r.u8("last_failure")), AtMs: r.u64("at_ms"), DeadLetter: r.u64("dead_letter"),
		})
	}
	if r.err == nil && r.off < len(result)-1 {
		start := r.off
		for i := range m.Groups {
			m.Groups[i].Error = r.bytes("error", int(r.u16("error_len")), 0, MaxNackError, 2)
		}
		if r.err == nil && len(m.Groups) > 0 && r.off-start == 2*len(m.Groups) {
			r.fail("error_len", start, "is 0 for every group, so the errors must be left out")
		}
	}
	if r.err == nil && r.off == len(result)-1 && TraceState(result[r.off]) >= TraceCompacted {
		m.Cause = TraceState(r.u8("cause"))
	}
	return r.end()
}
