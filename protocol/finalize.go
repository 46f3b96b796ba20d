package protocol

// FinalizeResult is the result of a DECLARE with DeclareFlagFinalize.
type FinalizeResult struct {
	// Level is the feature level now in effect.
	Level uint16
}

// AppendOK appends the whole OK frame.
func (m *FinalizeResult) AppendOK(dst []byte) []byte {
	return be.AppendUint16(appendOKHeader(dst, OpDeclare, 2), m.Level)
}

// Decode reads the result from an OK frame.
func (m *FinalizeResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.Level = r.u16("feature_level")
	return r.end()
}

// FinalizePreview is the result of a DECLARE with DeclareFlagFinalize and DeclareFlagDryRun.
type FinalizePreview struct {
	// Level is the feature level in effect, and Target the one after finalizing.
	Level, Target uint16
}

// AppendOK appends the whole OK frame.
func (m *FinalizePreview) AppendOK(dst []byte) []byte {
	return be.AppendUint16(be.AppendUint16(appendOKHeader(dst, OpDeclare, 4), m.Level), m.Target)
}

// Decode reads the result from an OK frame.
func (m *FinalizePreview) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.Level = r.u16("feature_level")
	m.Target = r.u16("target_level")
	return r.end()
}
