package protocol

import (
	"strings"
	"unicode/utf8"
)

// Capabilities for work queues.
const (
	// FeatureNackDetails offers NackFlagDelay, NackFlagError, Trace.Errors and SubFlagRefsSkipRedriven.
	FeatureNackDetails Features = 1 << 16
	// FeatureRedriveToGroup promises that every node honors the header mortarmq-only-group of a redriven message.
	FeatureRedriveToGroup Features = 1 << 17
)

// Flags of a NACK that need FeatureNackDetails.
const (
	// NackFlagDelay says that delay_ms u32 follows the flags. It replaces the group's retry delay for this failure, and
	// needs the reason NackRetryLater.
	NackFlagDelay uint16 = 1 << 1
	// NackFlagError says that error_len u16 and error come last: why the attempt failed, for people to read.
	NackFlagError uint16 = 1 << 2

	nackFlags = NackFlagRelease | NackFlagDelay | NackFlagError | NackFlagLost | NackFlagDetach
)

// Limits of a NACK.
const (
	MaxNackDelayMs = 24 * 3600 * 1000
	MaxNackError   = 1024 // bytes
)

// CleanNackError returns text as valid UTF-8 of at most MaxNackError bytes, without white space at its ends.
func CleanNackError(text string) string {
	text = strings.TrimSpace(text)
	text = strings.ToValidUTF8(text[:min(len(text), MaxNackError+utf8.UTFMax)], "\uFFFD")
	if len(text) <= MaxNackError {
		return text
	}
	end := MaxNackError
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return strings.TrimSpace(text[:end])
}

// FrameLen returns the size of the NACK frame, its length field included.
func (m *Nack) FrameLen() int {
	n := HeaderSize + 2 + 2 + 2 + 8 + 8 + 8 + 1 + 2
	if m.Flags&NackFlagDelay != 0 {
		n += 4
	}
	if m.Flags&NackFlagError != 0 {
		n += 2 + len(m.Error)
	}
	if m.Flags&NackFlagDetach != 0 {
		n += 4 + len(m.Token)
	}
	return n
}

func (m *Nack) appendDetails(dst []byte) []byte {
	if m.Flags&NackFlagDelay != 0 {
		dst = be.AppendUint32(dst, m.DelayMs)
	}
	if m.Flags&NackFlagError != 0 {
		must(OpNack, "error", len(m.Error), MaxNackError)
		dst = append(be.AppendUint16(dst, uint16(len(m.Error))), m.Error...)
	}
	if m.Flags&NackFlagDetach != 0 {
		dst = append(be.AppendUint32(dst, m.LeaseMs), m.Token[:]...)
	}
	return dst
}

func (m *Nack) decodeDetails(r *reader) {
	m.DelayMs, m.Error, m.LeaseMs, m.Token = 0, "", 0, LeaseToken{}
	switch {
	case m.Flags&NackFlagRelease != 0 && m.Flags != NackFlagRelease:
		r.fail("flags", r.off-2, "sets RELEASE with another flag")
	case m.Flags&NackFlagDetach != 0 && m.Flags != NackFlagDetach:
		r.fail("flags", r.off-2, "sets DETACH with another flag")
	case m.Flags&NackFlagLost != 0 && (m.Flags&NackFlagDelay != 0 || m.Reason == NackReject):
		r.fail("flags", r.off-2, "sets LOST with DELAY or reason 2")
	case m.Flags&NackFlagDelay != 0 && m.Reason != NackRetryLater:
		r.fail("flags", r.off-2, "sets DELAY, which needs reason 0")
	}
	if m.Flags&NackFlagDelay != 0 {
		m.DelayMs = r.within("delay_ms", 1, MaxNackDelayMs)
	}
	if m.Flags&NackFlagError != 0 {
		m.Error = string(r.bytes("error", int(r.u16("error_len")), 1, MaxNackError, 2))
	}
	if m.Flags&NackFlagDetach != 0 {
		m.LeaseMs = r.within("lease_ms", 0, MaxDetachedLeaseMs)
		m.Token.read(r)
	}
}
