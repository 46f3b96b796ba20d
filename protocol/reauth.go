package protocol

import "math"

// FeatureReauth says that the connection's token expires, and offers REAUTH.
const FeatureReauth Features = 1 << 22

// ExpiredTokenText is the text of the AUTH_FAILED for a token that is valid except for its age.
const ExpiredTokenText = "the token has expired: get a new one from its issuer"

// Reauth is REAUTH, which needs FeatureReauth. It replaces the connection's token with another JWT of the same user. A
// refusal leaves the connection as it was. An empty token only asks for the current one's lifetime.
//
// A connection is closed when its token expires, unless it has sent REAUTH. Then it is suspended for a while instead.
//
//	token_len u16 | token
type Reauth struct {
	Token []byte
}

// AppendFrame appends the whole frame. Token has at most 65,535 bytes.
func (m *Reauth) AppendFrame(dst []byte) []byte {
	must(OpReauth, "token", len(m.Token), math.MaxUint16)
	return append(be.AppendUint16(appendHeader(dst, OpReauth, 2+len(m.Token)), uint16(len(m.Token))), m.Token...)
}

// Decode reads a REAUTH payload. Token aliases it.
func (m *Reauth) Decode(payload []byte) error {
	r := reader{b: payload, op: OpReauth}
	m.Token = r.bytes("token", int(r.u16("token_len")), 0, math.MaxUint16, 2)
	return r.end()
}

// ReauthResult is the OK result of REAUTH.
//
//	lifetime_ms u64
type ReauthResult struct {
	// LifetimeMs is the time until the token expires, or 0 if it has.
	LifetimeMs uint64
}

// AppendOK appends the whole OK frame.
func (m *ReauthResult) AppendOK(dst []byte) []byte {
	return be.AppendUint64(appendOKHeader(dst, OpReauth, 8), m.LifetimeMs)
}

// Decode reads the result. It ignores trailing bytes, so that a later broker can add fields.
func (m *ReauthResult) Decode(result []byte) error {
	r := reader{b: result, op: OpReauth, result: true}
	m.LifetimeMs = r.u64("lifetime_ms")
	r.rest()
	return r.end()
}
