package batch

import (
	"encoding/binary"
	"unicode/utf8"
)

// skimMessages is the fast path of derive. Beginning with message index, it passes over valid messages whose varints
// are small, and adds them to PayloadLen and MaxTimeMs. Their headers must equal repeated, which is a valid list. If
// that is empty, they must have no headers or ordinary ones. It returns the rest of body and the index of the message
// there. It refuses nothing: whatever it stops at is left to the general decoder.
//
// MaxTimeMs must already cover the earlier messages. maxKey is at most MaxKeyLen. It stops at a message without a key,
// unless nullKeys is set.
func (h *Header) skimMessages(body []byte, index, maxKey int, nullKeys bool, repeated Headers) (rest []byte, next int) {
	// Varints are loaded as words, which may reach beyond the message. Up to the key, no load ends after maxPrefix.
	const word, maxPrefix = 4, 3 + 1 + 3 + 3 + 4
	le := binary.LittleEndian
	payload, latest := h.PayloadLen, h.MaxTimeMs
	for ; index < h.Count && len(body) >= maxPrefix; index++ {
		length, off := smallVarint(le.Uint32(body))
		end := off + length
		if length <= 0 || end+word > len(body) || body[off] != 0 { // attributes
			break
		}
		delta, n := smallVarint(le.Uint32(body[off+1:]))
		off += 1 + n
		found, n := smallVarint(le.Uint32(body[off:]))
		off += n
		keyLen, n := 0, 1
		if body[off] != nullLength {
			keyLen, n = smallVarint(le.Uint32(body[off:]))
		} else if !nullKeys {
			break
		}
		off += n + keyLen
		if delta < 0 || found != index || keyLen < 0 || keyLen > maxKey || off >= end {
			break
		}
		// A message with a small length is far below protocol.MaxValueLen.
		valueLen, n := smallVarint(le.Uint32(body[off:]))
		off += n + valueLen
		if valueLen < 0 || off >= end {
			break
		}
		// The test for a message without headers comes first, so that its path has no call.
		if (off+1 != end || body[off] != 0 || len(repeated) > 0) && !Headers(body[off:end]).maySkim(repeated) {
			break
		}
		payload += keyLen + valueLen
		latest = max(latest, h.BaseTimeMs+int64(delta))
		body = body[end:]
	}
	h.PayloadLen, h.MaxTimeMs = payload, latest
	return body, index
}

func (h Headers) maySkim(repeated Headers) bool {
	if len(repeated) > 0 {
		return string(h) == string(repeated)
	}
	return h.areOrdinary()
}

// areOrdinary reports whether h is a valid and short list of headers whose names are ASCII and mean nothing to the
// broker. h must not be empty.
func (h Headers) areOrdinary() bool {
	const longOrNegative = 0x81 // in the first byte of a varint
	if h[0] == 0 || h[0]&longOrNegative != 0 || len(h) > MaxHeadersLen {
		return false
	}
	off := 1
	for range h[0] >> 1 {
		if off >= len(h) || h[off]&longOrNegative != 0 {
			return false
		}
		nameEnd := off + 1 + int(h[off]>>1)
		if nameEnd >= len(h) || !isOrdinaryName(h[off+1:nameEnd]) {
			return false
		}
		if h[nameEnd] <= nullLength { // the value is empty or null
			off = nameEnd + 1
			continue
		}
		if nameEnd+1 == len(h) {
			return false
		}
		valueLen, valueStart := readShort(h, nameEnd)
		if valueLen < 0 {
			return false
		}
		off = valueStart + valueLen
	}
	return off == len(h)
}

func isOrdinaryName(name []byte) bool {
	var bits byte
	for _, c := range name {
		bits |= c
	}
	return bits < utf8.RuneSelf && !isReservedName(name)
}

// smallVarint returns the varint that begins in the lowest byte of word, and its length. It returns -1 and 0 unless the
// varint is in its shortest form, has at most three bytes and is not negative.
func smallVarint(word uint32) (v, n int) {
	switch {
	case word&0x81 == 0:
		return int(word & 0x7f >> 1), 1
	case word&0x8001 == 0 && word&0x7f00 != 0:
		return int(word&0x7f>>1 | word&0x7f00>>2), 2
	case word&0x808001 == 0x8000 && word&0x7f0000 != 0:
		return int(word&0x7f>>1 | word&0x7f00>>2 | word&0x7f0000>>3), 3
	}
	return -1, 0
}
