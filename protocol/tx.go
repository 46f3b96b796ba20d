package protocol

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math"
)

// Limits of transactional messages.
const (
	// MaxTxBatchLen is the size in bytes of the largest transactional message, encoded as a batch of one.
	MaxTxBatchLen = 1 << 20
	// MinTxWaitMs and MaxTxWaitMs bound each duration of a TxSchedule.
	MinTxWaitMs = 100
	MaxTxWaitMs = 7 * 24 * 60 * 60 * 1000
	// MaxTxListLen is the most entries in one TxListResult.
	MaxTxListLen = 1024
	// AllTopics takes the place of the topic id in a TX_LIST that is about every topic.
	AllTopics = math.MaxUint32
)

// TxToken is a random number that a client draws for each transaction, so that the broker recognizes a repeated TX_PREPARE.
type TxToken [12]byte

// TxID identifies a prepared transaction. The broker never issues one twice, even for the same token:
//
//	leader_epoch u32 | serial u32 | token
type TxID [20]byte

// NewTxID assembles an id.
func NewTxID(epoch, serial uint32, token TxToken) (id TxID) {
	be.PutUint32(id[:], epoch)
	be.PutUint32(id[4:], serial)
	copy(id[8:], token[:])
	return id
}

// ParseTxID is the inverse of TxID.String.
func ParseTxID(s string) (id TxID, err error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(id) {
		return id, fmt.Errorf("transaction id %.64q is not %d hexadecimal digits", s, 2*len(id))
	}
	return TxID(b), nil
}

// Epoch returns the epoch of the leader that issued the id.
func (id TxID) Epoch() uint32 { return be.Uint32(id[:]) }

// Token returns the token that the transaction was prepared with.
func (id TxID) Token() TxToken { return TxToken(id[8:]) }

// Compare orders ids, roughly by age within a shard.
func (id TxID) Compare(other TxID) int { return bytes.Compare(id[:], other[:]) }

// String returns the id in hexadecimal.
func (id TxID) String() string { return hex.EncodeToString(id[:]) }

// AppendOK appends the whole OK frame for a TX_PREPARE, whose result is the id.
func (id *TxID) AppendOK(dst []byte) []byte {
	return append(appendOKHeader(dst, OpTxPrepare, len(id)), id[:]...)
}

// Decode reads the result of a TX_PREPARE.
func (id *TxID) Decode(result []byte) error {
	r := reader{b: result, op: OpTxPrepare, result: true}
	r.array("id", id[:])
	return r.end()
}

// TxDecision is what a producer decides about a transaction.
type TxDecision uint8

// The decisions. TxUndecided leaves the transaction pending, and is sent only after a TxListen with Answers.
const (
	TxUndecided TxDecision = iota
	TxCommit
	TxRollback
)

// TxSchedule says when the broker asks the producer group about a pending transaction, and when it gives up.
type TxSchedule struct {
	CheckAfterMs    uint32 // from the prepare to the first check
	CheckIntervalMs uint32
	MaxChecks       uint16 // at least 1
	TimeoutMs       uint32 // from the prepare until the message is dead-lettered, however many checks were sent
}

// TxPrepare stores a message that nobody sees until TxEnd commits it. The result is a TxID. Slices alias the decoded payload.
type TxPrepare struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	Token       TxToken
	DelayMs     uint32 // counted from the commit
	Schedule    TxSchedule
	Group       []byte // the producer group
	Batch       []byte // uncompressed, with one message
}

// AppendFrame appends the whole TX_PREPARE frame.
func (m *TxPrepare) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpTxPrepare, 4+8+2+len(m.Token)+4+4+4+2+4+1+len(m.Group)+len(m.Batch))
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	dst = append(be.AppendUint16(dst, m.Partition), m.Token[:]...)
	dst = be.AppendUint32(dst, m.DelayMs)
	dst = be.AppendUint32(be.AppendUint32(dst, m.Schedule.CheckAfterMs), m.Schedule.CheckIntervalMs)
	dst = be.AppendUint32(be.AppendUint16(dst, m.Schedule.MaxChecks), m.Schedule.TimeoutMs)
	return append(appendTxName(dst, OpTxPrepare, "group", m.Group), m.Batch...)
}

// Decode reads a TX_PREPARE payload. It checks neither the group's name nor the batch.
func (m *TxPrepare) Decode(payload []byte) error {
	r := reader{b: payload, op: OpTxPrepare}
	m.TopicID, m.Incarnation, m.Partition = r.u32("topic_id"), r.u64("incarnation"), r.u16("partition")
	r.array("token", m.Token[:])
	m.DelayMs = r.within("delay_ms", 0, MaxDelayMs)
	m.Schedule.CheckAfterMs = r.within("check_after_ms", MinTxWaitMs, MaxTxWaitMs)
	m.Schedule.CheckIntervalMs = r.within("check_interval_ms", MinTxWaitMs, MaxTxWaitMs)
	m.Schedule.MaxChecks = r.u16("max_checks")
	if m.Schedule.MaxChecks == 0 {
		r.fail("max_checks", r.off-2, "must be at least 1")
	}
	m.Schedule.TimeoutMs = r.within("timeout_ms", MinTxWaitMs, MaxTxWaitMs)
	m.Group, m.Batch = r.txName("group", 1), r.rest()
	return r.end()
}

// TxEnd commits a transaction or rolls it back. The first decision wins, and repeating it gives the same TxEndResult.
type TxEnd struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	ID          TxID
	Decision    TxDecision
	Group       []byte // aliases the decoded payload
}

// AppendFrame appends the whole TX_END frame.
func (m *TxEnd) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpTxEnd, 4+8+2+len(m.ID)+1+1+len(m.Group))
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	dst = append(be.AppendUint16(dst, m.Partition), m.ID[:]...)
	return appendTxName(append(dst, byte(m.Decision)), OpTxEnd, "group", m.Group)
}

// Decode reads a TX_END payload.
func (m *TxEnd) Decode(payload []byte) error {
	r := reader{b: payload, op: OpTxEnd}
	m.TopicID, m.Incarnation, m.Partition = r.u32("topic_id"), r.u64("incarnation"), r.u16("partition")
	r.array("id", m.ID[:])
	m.Decision = TxDecision(r.u8("decision"))
	if m.Decision > TxRollback {
		r.fail("decision", r.off-1, "must be 0 (undecided), 1 (commit) or 2 (roll back)")
	}
	m.Group = r.txName("group", 1)
	return r.end()
}

// TxEndResult is the OK result of TX_END.
type TxEndResult struct {
	Sequence uint64 // of the committed message; 0 after a rollback
}

// AppendOK appends the whole OK frame.
func (m *TxEndResult) AppendOK(dst []byte) []byte {
	return be.AppendUint64(appendOKHeader(dst, OpTxEnd, 8), m.Sequence)
}

// Decode reads the result.
func (m *TxEndResult) Decode(result []byte) error {
	r := reader{b: result, op: OpTxEnd, result: true}
	m.Sequence = r.u64("sequence")
	return r.end()
}

// TxListen offers the connection for the TX_CHECKs of a topic and producer group until it closes. The result is empty.
type TxListen struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Group       []byte // aliases the decoded payload
	// Answers promises a TxEnd for every check, with TxUndecided if need be. It needs FeatureTxAnswers, and is encoded
	// as a trailing byte of 1.
	Answers bool
}

// AppendFrame appends the whole TX_LISTEN frame.
func (m *TxListen) AppendFrame(dst []byte) []byte {
	var tail []byte
	if m.Answers {
		tail = []byte{1}
	}
	dst = appendHeader(dst, OpTxListen, 4+8+1+len(m.Group)+len(tail))
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	return append(appendTxName(dst, OpTxListen, "group", m.Group), tail...)
}

// Decode reads a TX_LISTEN payload.
func (m *TxListen) Decode(payload []byte) error {
	r := reader{b: payload, op: OpTxListen}
	m.TopicID, m.Incarnation, m.Group = r.u32("topic_id"), r.u64("incarnation"), r.txName("group", 1)
	m.Answers = r.err == nil && r.off < len(payload) && payload[r.off] == 1
	if m.Answers {
		r.u8("answers")
	}
	return r.end()
}

// TxCheck asks a producer about a pending transaction. It answers with TxEnd; see TxListen.Answers. Slices alias the decoded payload.
type TxCheck struct {
	TopicID    uint32
	Partition  uint16
	ID         TxID
	Checks     uint16 // made by this leader, this one included; a repeat has the same number
	PreparedMs uint64 // Unix milliseconds
	Group      []byte
	Batch      []byte
}

// AppendFrame appends the whole TX_CHECK frame.
func (m *TxCheck) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpTxCheck, 4+2+len(m.ID)+2+8+1+len(m.Group)+len(m.Batch))
	dst = append(be.AppendUint16(be.AppendUint32(dst, m.TopicID), m.Partition), m.ID[:]...)
	dst = be.AppendUint64(be.AppendUint16(dst, m.Checks), m.PreparedMs)
	return append(appendTxName(dst, OpTxCheck, "group", m.Group), m.Batch...)
}

// Decode reads a TX_CHECK payload. It does not check the batch.
func (m *TxCheck) Decode(payload []byte) error {
	r := reader{b: payload, op: OpTxCheck}
	m.TopicID, m.Partition = r.u32("topic_id"), r.u16("partition")
	r.array("id", m.ID[:])
	m.Checks, m.PreparedMs = r.u16("checks"), r.u64("prepared_ms")
	m.Group, m.Batch = r.txName("group", 1), r.rest()
	return r.end()
}

// TxList asks for the pending transactions whose ids follow After. The result is a TxListResult.
type TxList struct {
	TopicID uint32 // or AllTopics
	After   TxID
	Group   []byte // empty for every producer group; aliases the decoded payload
}

// AppendFrame appends the whole TX_LIST frame.
func (m *TxList) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpTxList, 4+len(m.After)+1+len(m.Group))
	return appendTxName(append(be.AppendUint32(dst, m.TopicID), m.After[:]...), OpTxList, "group", m.Group)
}

// Decode reads a TX_LIST payload.
func (m *TxList) Decode(payload []byte) error {
	r := reader{b: payload, op: OpTxList}
	m.TopicID = r.u32("topic_id")
	r.array("after", m.After[:])
	m.Group = r.txName("group", 0)
	return r.end()
}

// TxEntry describes a pending transaction. Slices alias the decoded result.
type TxEntry struct {
	ID           TxID
	Partition    uint16
	Checks       uint16 // sent by this leader
	PreparedMs   uint64 // Unix milliseconds
	ValueLen     uint32
	Topic, Group []byte
	Key          []byte
}

// TxListResult is the OK result of TX_LIST, ordered by id. If it has MaxTxListLen entries, more may follow.
type TxListResult struct{ Entries []TxEntry }

// AppendOK appends the whole OK frame.
func (m *TxListResult) AppendOK(dst []byte) []byte {
	must(OpTxList, "entries", len(m.Entries), MaxTxListLen)
	size := 2
	for i := range m.Entries {
		e := &m.Entries[i]
		size += len(e.ID) + 2 + 2 + 8 + 4 + 3 + len(e.Topic) + len(e.Group) + len(e.Key)
	}
	dst = be.AppendUint16(appendOKHeader(dst, OpTxList, size), uint16(len(m.Entries)))
	for i := range m.Entries {
		e := &m.Entries[i]
		dst = be.AppendUint16(be.AppendUint16(append(dst, e.ID[:]...), e.Partition), e.Checks)
		dst = be.AppendUint32(be.AppendUint64(dst, e.PreparedMs), e.ValueLen)
		dst = appendTxName(dst, OpTxList, "topic", e.Topic)
		dst = appendTxName(dst, OpTxList, "group", e.Group)
		dst = appendTxName(dst, OpTxList, "key", e.Key)
	}
	return dst
}

// Decode reads the result.
func (m *TxListResult) Decode(result []byte) error {
	r := reader{b: result, op: OpTxList, result: true}
	n := r.u16("entries_len")
	if n > MaxTxListLen {
		r.fail("entries_len", r.off-2, fmt.Sprintf("is %d, outside 0..%d", n, MaxTxListLen))
	}
	for m.Entries = nil; n > 0 && r.err == nil; n-- {
		var e TxEntry
		r.array("id", e.ID[:])
		e.Partition, e.Checks, e.PreparedMs, e.ValueLen = r.u16("partition"), r.u16("checks"), r.u64("prepared_ms"), r.u32("value_len")
		e.Topic, e.Group, e.Key = r.txName("topic", 1), r.txName("group", 1), r.txName("key", 0)
		m.Entries = append(m.Entries, e)
	}
	return r.end()
}

// appendTxName appends a length of one byte and then b.
func appendTxName(dst []byte, op Op, field string, b []byte) []byte {
	must(op, field, len(b), math.MaxUint8)
	return append(append(dst, byte(len(b))), b...)
}

// txName reads a length of one byte and that many bytes.
func (r *reader) txName(field string, shortest int) []byte {
	return r.bytes(field, int(r.u8(field)), shortest, math.MaxUint8, 1)
}

// array fills dst.
func (r *reader) array(field string, dst []byte) { copy(dst, r.bytes(field, len(dst), 0, len(dst), 0)) }

// within reads a u32 from lo to hi.
func (r *reader) within(field string, lo, hi uint32) uint32 {
	v := r.u32(field)
	if v < lo || v > hi {
		r.fail(field, r.off-4, fmt.Sprintf("is %d, outside %d..%d", v, lo, hi))
	}
	return v
}
