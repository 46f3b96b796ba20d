package protocol

import "slices"

// MaxListedCancelled bounds the sequences of a CancelledResult.
const MaxListedCancelled = 4096

// Cancelled asks any node which messages of a partition are cancelled. The result is a CancelledResult.
//
//	topic_id u32 | incarnation u64 | partition u16 | from u64
type Cancelled struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	// From is the first sequence to look at.
	From uint64
}

// AppendFrame appends the whole CANCELLED frame.
func (m *Cancelled) AppendFrame(dst []byte) []byte {
	dst = be.AppendUint64(be.AppendUint32(appendHeader(dst, OpCancelled, 4+8+2+8), m.TopicID), m.Incarnation)
	return be.AppendUint64(be.AppendUint16(dst, m.Partition), m.From)
}

// Decode reads a CANCELLED payload.
func (m *Cancelled) Decode(payload []byte) error {
	r := reader{b: payload, op: OpCancelled}
	*m = Cancelled{r.u32("topic_id"), r.u64("incarnation"), r.u16("partition"), r.u64("from")}
	return r.end()
}

// CancelledResult is the OK result of CANCELLED.
//
//	next u64 | count u16 | count times: sequence u64
type CancelledResult struct {
	// Next is the first sequence that the result does not cover. It equals the request's From only if the node has no
	// message from there on.
	Next uint64
	// Sequences are those of the cancelled messages, in ascending order.
	Sequences []uint64
}

// Has reports whether the result lists a sequence.
func (m *CancelledResult) Has(sequence uint64) bool {
	_, found := slices.BinarySearch(m.Sequences, sequence)
	return found
}

// AppendOK appends the whole OK frame.
func (m *CancelledResult) AppendOK(dst []byte) []byte {
	must(OpCancelled, "sequences", len(m.Sequences), MaxListedCancelled)
	dst = be.AppendUint64(appendOKHeader(dst, OpCancelled, 8+2+8*len(m.Sequences)), m.Next)
	dst = be.AppendUint16(dst, uint16(len(m.Sequences)))
	for _, sequence := range m.Sequences {
		dst = be.AppendUint64(dst, sequence)
	}
	return dst
}

// Decode reads the result.
func (m *CancelledResult) Decode(result []byte) error {
	r := reader{b: result, op: OpCancelled, result: true}
	*m = CancelledResult{Next: r.u64("next")}
	for count := r.countUpTo(MaxListedCancelled); count > 0 && r.err == nil; count-- {
		m.Sequences = append(m.Sequences, r.u64("sequence"))
	}
	return r.end()
}
