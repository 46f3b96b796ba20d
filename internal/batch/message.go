package batch

import (
	"encoding/binary"
	"math/bits"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	minMessageLen = 7
	// MaxMessageOverhead is the most by which a Builder's encoding of a message exceeds its key, value and headers.
	MaxMessageOverhead = 4 + 1 + 10 + 3 + 2 + 4 + 1
)

// Message is one message of a batch. After decoding, its slices alias the body.
type Message struct {
	// Key and Value are nil for null, which differs from empty.
	Key, Value []byte
	// TimeMs is the producer's time in Unix milliseconds; 0 or less if it set none.
	TimeMs  int64
	Headers Headers
	// Size is the encoded length, which is what the message costs in credit. Decoding and Builder.Add set it.
	Size int
}

// Check returns an error if m may not be published. A message that passes still fits in a batch of one after a dead-letter envelope has been
// added to its value.
func (m *Message) Check() error {
	_, err := m.check(protocol.MaxKeyLen, boundedHeaders)
	return err
}

func (m *Message) check(maxKey int, form headerForm) (tag []byte, err error) {
	if len(m.Key) > maxKey {
		return nil, overLimit("the key's size in bytes", len(m.Key), maxKey)
	}
	found, err := m.Headers.check(form)
	if err != nil {
		return nil, err
	}
	return found.tag, m.checkSize(found.tag)
}

// checkSize returns an error if a message with the given tag is too large.
func (m *Message) checkSize(tag []byte) error {
	// The tag counts twice because the tags section repeats it. A long key counts as the header that it becomes in a dead letter.
	if n := len(m.Value) + len(m.Headers) + len(tag) + max(len(m.Key)-protocol.MaxKeyLen, 0); n > protocol.MaxValueLen {
		return overLimit("the size in bytes of value and headers", n, protocol.MaxValueLen)
	}
	return nil
}

// NextMessage decodes the message at the start of body into m and returns its length, or 0 if body is empty or malformed.
func NextMessage(body []byte, h *Header, m *Message) int {
	n, _ := decodeMessage(body, h, m)
	return n
}

func decodeMessage(body []byte, h *Header, m *Message) (n int, index int64) {
	if n, index := decodeShort(body, m); n > 0 {
		m.TimeMs = h.BaseTimeMs
		return n, int64(index)
	}
	return decodeAny(body, h, m)
}

func decodeAny(body []byte, h *Header, m *Message) (n int, index int64) {
	b, n := readBytes(body, 0)
	if len(b) == 0 || b[0] != 0 {
		return 0, 0
	}
	delta, off := readVarint(b, 1)
	index, off = readVarint(b, off)
	m.Key, off = readBytes(b, off)
	m.Value, off = readBytes(b, off)
	if off < 0 || off == len(b) {
		return 0, 0
	}
	m.TimeMs, m.Size, m.Headers = h.BaseTimeMs+delta, n, nil
	if off != len(b)-1 || b[off] != 0 {
		m.Headers = b[off:]
	}
	return n, index
}

// readVarint returns the varint at b[off] and the offset after it. An offset of -1 means failure and is passed on, so a caller checks once.
// Only the shortest encoding is accepted: other decoders limit a varint's length.
func readVarint(b []byte, off int) (v int64, next int) {
	if uint(off) >= uint(len(b)) {
		return 0, -1
	}
	u, n := uint64(b[off]), 1
	if u >= 0x80 {
		if u, n = binary.Uvarint(b[off:]); n <= 0 || b[off+n-1] == 0 {
			return 0, -1
		}
	}
	return int64(u>>1) ^ -int64(u&1), off + n
}

// readBytes is readVarint for a nullable byte string.
func readBytes(b []byte, off int) (v []byte, next int) {
	n, off := readVarint(b, off)
	if off < 0 || n < -1 || n > int64(len(b)-off) {
		return nil, -1
	}
	if n == -1 {
		return nil, off
	}
	next = off + int(n)
	return b[off:next:next], next
}

func appendBytes(dst, v []byte) []byte {
	if v == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(v))), v...)
}

func varintLen(v int64) int { return (bits.Len64(uint64(v<<1^v>>63)|1) + 6) / 7 }

func bytesLen(v []byte) int { return varintLen(int64(len(v))) + len(v) }
