package protocol

import (
	"fmt"
	"math"
)

// The requests in this file need FeatureFollowerReads.

// NodeRole says how current a node's data is. Every role holds only committed messages; a higher one may lack more of the newest.
type NodeRole uint8

// The roles of a node that serves reads.
const (
	NodeLeading   NodeRole = iota // it leads with a majority, or is a standalone broker
	NodeFollowing                 // it follows a leader, or had one until recently
	NodeIsolated                  // it has had no leader with a majority for longer than an election takes
)

// String returns "leading", "following" or "isolated".
func (r NodeRole) String() string {
	if r > NodeIsolated {
		return fmt.Sprintf("role %d", uint8(r))
	}
	return [...]string{"leading", "following", "isolated"}[r]
}

// LocateResult is the OK result of a DECLARE with DeclareFlagLocate: a topic as the answering node knows it, and the nodes that store it.
type LocateResult struct {
	TopicID     uint32
	Incarnation uint64
	Partitions  uint16
	Role        NodeRole
	// Addrs are the advertised client addresses of up to 255 nodes, the answering one first. An address has at most 65 535 bytes.
	Addrs []string
}

// AppendOK appends the whole OK frame.
func (m *LocateResult) AppendOK(dst []byte) []byte {
	must(OpDeclare, "addrs", len(m.Addrs), math.MaxUint8)
	n := 4 + 8 + 2 + 1 + 1
	for _, addr := range m.Addrs {
		must(OpDeclare, "addr", len(addr), math.MaxUint16)
		n += 2 + len(addr)
	}
	dst = appendOKHeader(dst, OpDeclare, n)
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint64(dst, m.Incarnation)
	dst = be.AppendUint16(dst, m.Partitions)
	dst = append(dst, byte(m.Role), byte(len(m.Addrs)))
	for _, addr := range m.Addrs {
		dst = append(be.AppendUint16(dst, uint16(len(addr))), addr...)
	}
	return dst
}

// Decode reads the result.
func (m *LocateResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	*m = LocateResult{TopicID: r.u32("topic_id"), Incarnation: r.u64("incarnation"), Partitions: r.u16("partition_count")}
	m.Role = NodeRole(r.atMost("role", uint8(NodeIsolated)))
	for n := r.u8("addrs_len"); n > 0 && r.err == nil; n-- {
		m.Addrs = append(m.Addrs, string(r.bytes("addr", int(r.u16("addr_len")), 0, math.MaxUint16, 2)))
	}
	return r.end()
}

// MaxUnsettledRanges is the most ranges in an UnsettledResult.
const MaxUnsettledRanges = 1 << 17

// UnsettledRange is consecutive messages of a partition, from First to Last inclusive.
type UnsettledRange struct {
	Partition   uint16
	First, Last uint64
}

const unsettledRangeLen = 2 + 8 + 8

// UnsettledResult is the OK result of a SUB with SubFlagFollower, which opens no subscription. It lists the committed messages that the group has
// not finished as far as the node knows, delayed ones included, by partition and sequence.
type UnsettledResult struct{ Ranges []UnsettledRange }

// AppendOK appends the whole OK frame.
func (m *UnsettledResult) AppendOK(dst []byte) []byte {
	must(OpSub, "ranges", len(m.Ranges), MaxUnsettledRanges)
	dst = appendOKHeader(dst, OpSub, 4+unsettledRangeLen*len(m.Ranges))
	dst = be.AppendUint32(dst, uint32(len(m.Ranges)))
	for _, u := range m.Ranges {
		dst = be.AppendUint64(be.AppendUint64(be.AppendUint16(dst, u.Partition), u.First), u.Last)
	}
	return dst
}

// Decode reads the result.
func (m *UnsettledResult) Decode(result []byte) error {
	r := reader{b: result, op: OpSub, result: true}
	n := r.u32("ranges_len")
	if n > MaxUnsettledRanges {
		r.fail("ranges_len", 0, fmt.Sprintf("is %d, outside 0..%d", n, MaxUnsettledRanges))
	}
	for m.Ranges = nil; n > 0 && r.err == nil; n-- {
		u := UnsettledRange{r.u16("partition"), r.u64("first"), r.u64("last")}
		if u.First == 0 || u.Last < u.First || u.Last == math.MaxUint64 {
			r.fail("last", r.off-8, "does not end a range of sequences")
		}
		m.Ranges = append(m.Ranges, u)
	}
	return r.end()
}

// MaxPrefetchedRuns is how many PREFETCHED runs of a partition may await their last MSG_REF. One more ends the referral.
const MaxPrefetchedRuns = 8

// RefKind says what a MSG_REF means.
type RefKind uint8

// A referral moves the reading of one partition's backlog to a follower. It is one RefBegin, any number of RefDeliver, and one RefEnd unless the
// subscription loses the partition first.
const (
	RefBegin   RefKind = iota // fetch from Sequence on and report each run with PREFETCHED; it replaces an earlier referral
	RefDeliver                // Count prefetched messages from Sequence on are delivered, as attempt 1; earlier ones are not needed any more
	RefEnd                    // the leader sends the data again; nothing prefetched is needed any more
)

// MsgRef is a step of a referral, pushed to a subscription with SubFlagRefs.
type MsgRef struct {
	SubscriptionID uint16
	Partition      uint16
	Kind           RefKind
	Referral       uint32 // repeated in PREFETCHED
	OwnershipEpoch uint64
	Sequence       uint64
	Count          uint16 // with RefDeliver, at least 1
	DeliveryID     uint64 // with RefDeliver, of the first message
}

// AppendFrame appends the whole MSG_REF frame.
func (m *MsgRef) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpMsgRef, 2+2+1+4+8+8+2+8)
	dst = be.AppendUint16(dst, m.SubscriptionID)
	dst = be.AppendUint16(dst, m.Partition)
	dst = append(dst, byte(m.Kind))
	dst = be.AppendUint32(dst, m.Referral)
	dst = be.AppendUint64(dst, m.OwnershipEpoch)
	dst = be.AppendUint64(dst, m.Sequence)
	dst = be.AppendUint16(dst, m.Count)
	return be.AppendUint64(dst, m.DeliveryID)
}

// Decode reads a MSG_REF payload.
func (m *MsgRef) Decode(payload []byte) error {
	r := reader{b: payload, op: OpMsgRef}
	*m = MsgRef{
		r.u16("subscription_id"), r.u16("partition"), RefKind(r.atMost("kind", uint8(RefEnd))), r.u32("referral"), r.u64("ownership_epoch"),
		r.u64("sequence"), r.u16("count"), r.u64("delivery_id"),
	}
	if (m.Count > 0) != (m.Kind == RefDeliver) {
		r.fail("count", r.off-10, "must be positive with DELIVER and 0 otherwise")
	}
	return r.end()
}

// Prefetched tells the leader that the client holds the next Count messages of a referral, and that none of them was published with a delay.
// A Count of 0 says that no more will follow. The result is empty.
type Prefetched struct {
	SubscriptionID uint16
	TopicID        uint32
	Partition      uint16
	Referral       uint32
	Count          uint16
	// MessageBytes is what each of the messages costs in credit: their mean size, rounded up.
	MessageBytes uint32
}

// AppendFrame appends the whole PREFETCHED frame.
func (m *Prefetched) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpPrefetched, 2+4+2+4+2+4)
	dst = be.AppendUint16(dst, m.SubscriptionID)
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint16(dst, m.Partition)
	dst = be.AppendUint32(dst, m.Referral)
	dst = be.AppendUint16(dst, m.Count)
	return be.AppendUint32(dst, m.MessageBytes)
}

// Decode reads a PREFETCHED payload.
func (m *Prefetched) Decode(payload []byte) error {
	r := reader{b: payload, op: OpPrefetched}
	*m = Prefetched{r.u16("subscription_id"), r.u32("topic_id"), r.u16("partition"), r.u32("referral"), r.u16("count"), r.u32("message_bytes")}
	return r.end()
}
