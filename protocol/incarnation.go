package protocol

// IncarnationResult is the result of a DECLARE with DeclareFlagIncarnation.
type IncarnationResult struct {
	// Incarnation tells apart the topics that have held one id. It is 0 for the first.
	Incarnation uint64
}

// AppendOK appends the whole OK frame.
func (m *IncarnationResult) AppendOK(dst []byte) []byte {
	return be.AppendUint64(appendOKHeader(dst, OpDeclare, 8), m.Incarnation)
}

// Decode reads the result from an OK frame.
func (m *IncarnationResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.Incarnation = r.u64("incarnation")
	return r.end()
}
