package protocol

// FeatureSettle offers NackFlagDetach and SETTLE.
const FeatureSettle Features = 1 << 28

// NackFlagDetach takes a lease from the member without ending it, so that it outlasts a gateway that stops. It excludes
// the other flags. Without order per key, or below feature level 6, it acts like NackFlagRelease.
const NackFlagDetach uint16 = 1 << 4

// MaxDetachedLeaseMs is the longest time that one request can give a detached lease: a week.
const MaxDetachedLeaseMs = 7 * 24 * 60 * 60 * 1000

// LeaseToken is the secret with which a detached lease is settled. The zero value settles nothing.
type LeaseToken [16]byte

func (t *LeaseToken) read(r *reader) {
	be.PutUint64(t[:8], r.u64("token"))
	be.PutUint64(t[8:], r.u64("token"))
}

// SettleAction is what a SETTLE request does with a detached lease.
type SettleAction uint8

// The actions.
const (
	SettleAck    SettleAction = iota // finish the message
	SettleNack                       // fail the attempt
	SettleExtend                     // set the time that is left
)

// Settle ends or extends a detached lease. It needs no subscription. The response is that of an ACK or NACK.
//
//	topic_id u32 | incarnation u64 | partition u16 | sequence u64 | token [16] | action u8 | reason u8 | time_ms u32 |
//	group_len u8 | group | error_len u16 | error
type Settle struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	Sequence    uint64
	Token       LeaseToken
	Action      SettleAction
	// Reason and Error are those of a NACK. The other actions ignore them.
	Reason NackReason
	Error  string
	// TimeMs is the new lease of SettleExtend, or the delay of SettleNack with NackRetryLater. 0 stands for the group's.
	TimeMs uint32
	Group  string
}

// AppendFrame appends the whole SETTLE frame. Group has 1 to MaxGroupLen bytes, and Error at most MaxNackError.
func (m *Settle) AppendFrame(dst []byte) []byte {
	must(OpSettle, "group", len(m.Group), MaxGroupLen)
	must(OpSettle, "error", len(m.Error), MaxNackError)
	dst = appendHeader(dst, OpSettle, 4+8+2+8+len(m.Token)+1+1+4+1+len(m.Group)+2+len(m.Error))
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	dst = be.AppendUint64(be.AppendUint16(dst, m.Partition), m.Sequence)
	dst = append(dst, m.Token[:]...)
	dst = be.AppendUint32(append(dst, byte(m.Action), byte(m.Reason)), m.TimeMs)
	dst = append(append(dst, byte(len(m.Group))), m.Group...)
	return append(be.AppendUint16(dst, uint16(len(m.Error))), m.Error...)
}

// Decode reads a SETTLE payload.
func (m *Settle) Decode(payload []byte) error {
	r := reader{b: payload, op: OpSettle}
	m.TopicID, m.Incarnation = r.u32("topic_id"), r.u64("incarnation")
	m.Partition, m.Sequence = r.u16("partition"), r.u64("sequence")
	m.Token.read(&r)
	m.Action = SettleAction(r.atMost("action", uint8(SettleExtend)))
	m.Reason = NackReason(r.atMost("reason", uint8(NackReject)))
	m.TimeMs = r.within("time_ms", 0, m.maxTimeMs())
	m.Group = string(r.bytes("group", int(r.u8("group_len")), 1, MaxGroupLen, 1))
	m.Error = string(r.bytes("error", int(r.u16("error_len")), 0, MaxNackError, 2))
	return r.end()
}

func (m *Settle) maxTimeMs() uint32 {
	switch {
	case m.Action == SettleExtend:
		return MaxDetachedLeaseMs
	case m.Action == SettleNack && m.Reason == NackRetryLater:
		return MaxNackDelayMs
	default:
		return 0
	}
}
