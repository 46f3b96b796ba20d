package protocol

import "math"

// DescribeResult is the OK result of a DECLARE with DeclareFlagDescribe. Settings aliases the decoded result.
type DescribeResult struct {
	DeclareResult
	// Settings is a JSON object of the group's or topic's settings that differ from the defaults, at most 65 535 bytes.
	Settings []byte
}

// AppendOK appends the whole OK frame.
func (m *DescribeResult) AppendOK(dst []byte) []byte {
	must(OpDeclare, "settings", len(m.Settings), math.MaxUint16)
	dst = appendOKHeader(dst, OpDeclare, declareResultLen+2+len(m.Settings))
	dst = m.DeclareResult.append(dst)
	dst = be.AppendUint16(dst, uint16(len(m.Settings)))
	return append(dst, m.Settings...)
}

// Decode reads the result.
func (m *DescribeResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.DeclareResult.decode(&r)
	m.Settings = r.bytes("settings", int(r.u16("settings_len")), 0, math.MaxUint16, 2)
	return r.end()
}
