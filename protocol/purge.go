package protocol

import "math"

// PurgeResult is the result of a DECLARE with DeclareFlagPurge.
type PurgeResult struct {
	// Messages is how many messages were removed, or would be in a dry run.
	Messages uint64
}

// AppendOK appends the whole OK frame.
func (m *PurgeResult) AppendOK(dst []byte) []byte {
	return be.AppendUint64(appendOKHeader(dst, OpDeclare, 8), m.Messages)
}

// Decode reads the result from an OK frame.
func (m *PurgeResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.Messages = r.u64("messages")
	return r.end()
}

// PurgeAll is the PurgeBound.Before that stands for the end of the partition.
const PurgeAll = math.MaxUint64

// PurgeBound selects the messages of a partition whose sequence is below Before.
type PurgeBound struct {
	Partition uint16
	Before    uint64
}

// purgeBoundLen is the encoded length of a PurgeBound.
const purgeBoundLen = 2 + 8

// appendBounds appends count u16, and then each bound as partition u16 | before u64.
func appendBounds(dst []byte, bounds []PurgeBound) []byte {
	must(OpDeclare, "bounds", len(bounds), math.MaxUint16)
	dst = be.AppendUint16(dst, uint16(len(bounds)))
	for _, b := range bounds {
		dst = be.AppendUint64(be.AppendUint16(dst, b.Partition), b.Before)
	}
	return dst
}

// bounds reads one or more bounds, which ascend by partition.
func (r *reader) bounds() []PurgeBound {
	n := int(r.u16("bound_count"))
	raw := r.bytes("bounds", n*purgeBoundLen, purgeBoundLen, math.MaxUint16*purgeBoundLen, 2)
	list := make([]PurgeBound, len(raw)/purgeBoundLen)
	for i := range list {
		b := raw[i*purgeBoundLen:]
		list[i] = PurgeBound{be.Uint16(b), be.Uint64(b[2:])}
		if i > 0 && list[i].Partition <= list[i-1].Partition {
			r.fail("bounds", r.off-len(b), "must name each partition once, in ascending order")
		}
	}
	return list
}

// BoundedPurgeResult is the result of a DECLARE with DeclareFlagPurge and DeclareFlagBounds.
type BoundedPurgeResult struct {
	// Messages is how many messages were removed, or would be in a dry run.
	Messages uint64
	// Starts has, for each bound of the request, the sequence with which its partition begins afterwards.
	Starts []PurgeBound
}

// AppendOK appends the whole OK frame.
func (m *BoundedPurgeResult) AppendOK(dst []byte) []byte {
	dst = appendOKHeader(dst, OpDeclare, 8+2+len(m.Starts)*purgeBoundLen)
	return appendBounds(be.AppendUint64(dst, m.Messages), m.Starts)
}

// Decode reads the result from an OK frame.
func (m *BoundedPurgeResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.Messages, m.Starts = r.u64("messages"), r.bounds()
	return r.end()
}
