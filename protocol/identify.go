package protocol

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// FeatureIdentify offers IDENTIFY.
const FeatureIdentify Features = 1 << 18

// MaxClientName is the size limit of a client's name, in bytes.
const MaxClientName = 128

// Identify is IDENTIFY, which needs FeatureIdentify. It names the connection's client for operators, and has no
// response. The name grants nothing and need not be unique. The broker applies CleanClientName to it.
//
//	name_len u8 | name
type Identify struct {
	Name string
}

// AppendFrame appends the whole frame. Name has at most MaxClientName bytes.
func (m *Identify) AppendFrame(dst []byte) []byte {
	must(OpIdentify, "name", len(m.Name), MaxClientName)
	return appendString8(appendHeader(dst, OpIdentify, 1+len(m.Name)), "name", m.Name)
}

// Decode reads an IDENTIFY payload.
func (m *Identify) Decode(payload []byte) error {
	r := reader{b: payload, op: OpIdentify}
	m.Name = string(r.bytes("name", int(r.u8("name_len")), 0, MaxClientName, 1))
	return r.end()
}

// CleanClientName returns name as printable UTF-8 of at most MaxClientName bytes, without spaces at its ends. Invalid
// bytes and characters that are not printable, such as those that control a terminal or reorder text, become U+FFFD.
func CleanClientName(name string) string {
	var clean strings.Builder
	for _, r := range strings.TrimSpace(name) {
		if !unicode.IsPrint(r) {
			r = utf8.RuneError
		}
		if clean.Len()+utf8.RuneLen(r) > MaxClientName {
			break
		}
		clean.WriteRune(r)
	}
	return strings.TrimSpace(clean.String())
}
