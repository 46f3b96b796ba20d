package protocol

import "math"

// Cancel keeps every consumer group from starting a message. The result is a CancelResult. CodeUnknownMessage,
// CodeMessageInFlight and CodeMessageFinished mean that nothing was changed.
//
//	topic_id u32 | incarnation u64 | partition u16 | sequence u64 | id_len u8 | id
type Cancel struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	// Sequence is 0 for the message for which a PUB_ONCE holds ID.
	Sequence uint64
	// ID, unless it is empty, must be the id of the message. It aliases the decoded payload.
	ID []byte
}

// AppendFrame appends the whole CANCEL frame. ID has at most 255 bytes.
func (m *Cancel) AppendFrame(dst []byte) []byte {
	must(OpCancel, "id", len(m.ID), math.MaxUint8)
	dst = appendHeader(dst, OpCancel, 4+8+2+8+1+len(m.ID))
	dst = be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation)
	dst = be.AppendUint64(be.AppendUint16(dst, m.Partition), m.Sequence)
	return append(append(dst, byte(len(m.ID))), m.ID...)
}

// Decode reads a CANCEL payload.
func (m *Cancel) Decode(payload []byte) error {
	r := reader{b: payload, op: OpCancel}
	m.TopicID, m.Incarnation = r.u32("topic_id"), r.u64("incarnation")
	m.Partition, m.Sequence = r.u16("partition"), r.u64("sequence")
	m.ID = r.bytes("id", int(r.u8("id_len")), 0, math.MaxUint8, 1)
	if m.Sequence == 0 && len(m.ID) == 0 {
		r.fail("id_len", r.off-1, "is 0, which needs a sequence")
	}
	return r.end()
}

// CancelResult is the OK result of CANCEL, sent once the cancellation is committed.
type CancelResult struct {
	Sequence uint64
}

// AppendOK appends the whole OK frame.
func (m *CancelResult) AppendOK(dst []byte) []byte {
	return be.AppendUint64(appendOKHeader(dst, OpCancel, 8), m.Sequence)
}

// Decode reads the result.
func (m *CancelResult) Decode(result []byte) error {
	r := reader{b: result, op: OpCancel, result: true}
	m.Sequence = r.u64("sequence")
	return r.end()
}
