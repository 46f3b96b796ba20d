package batch

import "encoding/binary"

// skimMessages is the fast path of derive. Beginning with message index, it passes over valid messages that have
// exactly the given headers and whose varints are small, and adds them to PayloadLen and MaxTimeMs. It returns the rest
// of body and the index of the message there. It refuses nothing: whatever it stops at is left to the general decoder.
//
// MaxTimeMs must already cover the earlier messages. maxKey is at most MaxKeyLen. headers is empty or a valid list.
func (h *Header) skimMessages(body []byte, index, maxKey int, headers Headers) (rest []byte, next int) {
	// Varints are loaded as words, which may reach beyond the message. Up to the key, no load ends after maxPrefix.
	const word, maxPrefix = 4, 3 + 1 + 3 + 3 + 4
	le := binary.LittleEndian
	payload, latest := h.PayloadLen, h.MaxTimeMs
	headersLen := max(len(headers), 1) // no headers are encoded as a count of 0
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
		}
		off += n + keyLen
		if delta < 0 || found != index || keyLen < 0 || keyLen > maxKey || off >= end {
			break
		}
		// A message with a small length is far below protocol.MaxValueLen.
		valueLen, n := smallVarint(le.Uint32(body[off:]))
		if valueLen < 0 || off+n+valueLen+headersLen != end {
			break
		}
		if len(headers) == 0 {
			if body[end-1] != 0 {
				break
			}
		} else if string(body[end-headersLen:end]) != string(headers) {
			break
		}
		payload += keyLen + valueLen
		latest = max(latest, h.BaseTimeMs+int64(delta))
		body = body[end:]
	}
	h.PayloadLen, h.MaxTimeMs = payload, latest
	return body, index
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
