package protocol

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
