package batch

import (
	"encoding/binary"
	"iter"
)

// Builder encodes a batch. The zero value is an empty Builder.
type Builder struct {
	header Header
	tags   tagWriter
	body   []byte
}

// Reset empties b and keeps its buffers.
func (b *Builder) Reset() {
	*b = Builder{tags: tagWriter{b.tags.index[:0], b.tags.entries[:0]}, body: b.body[:0]}
}

// ResetInto empties b, and makes it build the body in buf for as long as that has room. buf may be nil.
func (b *Builder) ResetInto(buf []byte) {
	b.body = buf
	b.Reset()
}

// Count returns the number of messages added.
func (b *Builder) Count() int { return b.header.Count }

// Len returns the length of the batch without compression.
func (b *Builder) Len() int { return HeaderLen + b.tags.len() + len(b.body) }

// Add copies m into the batch and sets m.Size. It returns false, adding nothing, if the batch would exceed MaxCount, MaxLen or MaxTags.
// The caller has checked m (Message.Check); such a message always fits in an empty batch.
func (b *Builder) Add(m *Message) bool {
	if start := len(b.body); len(m.Headers) == 0 && m.TimeMs == 0 && b.addShort(m.Key, m.Value) {
		m.Size = len(b.body) - start
		return true
	}
	return b.addAny(m)
}

// addAny adds a message of any form at the next index.
func (b *Builder) addAny(m *Message) bool {
	h := &b.header
	if h.Count == 0 {
		h.BaseTimeMs, h.MaxTimeMs = m.TimeMs, m.TimeMs
	}
	delta, index := m.TimeMs-h.BaseTimeMs, int64(h.Span())
	length := 1 + varintLen(delta) + varintLen(index) + bytesLen(m.Key) + bytesLen(m.Value) + max(len(m.Headers), 1)
	size := varintLen(int64(length)) + length
	var tag []byte
	if len(m.Headers) > 0 {
		tag = m.Headers.Get(TagHeader)
	}
	if index >= MaxCount || !b.tags.add(tag, MaxRawLen-len(b.body)-size) {
		return false
	}
	body := append(binary.AppendVarint(b.body, int64(length)), 0)
	body = binary.AppendVarint(binary.AppendVarint(body, delta), index)
	body = appendBytes(appendBytes(body, m.Key), m.Value)
	if len(m.Headers) == 0 {
		b.body = append(body, 0)
	} else {
		b.body = append(body, m.Headers...)
	}
	m.Size = size
	h.Count++
	h.PayloadLen += len(m.Key) + len(m.Value)
	h.MaxTimeMs = max(h.MaxTimeMs, m.TimeMs)
	return true
}

// AddPlain is Add for a message without headers and time.
func (b *Builder) AddPlain(key, value []byte) bool {
	return b.addShort(key, value) || b.Add(&Message{Key: key, Value: value})
}

// Timed reports whether the first message has a producer time.
func (b *Builder) Timed() bool { return b.header.BaseTimeMs > 0 }

// Body returns the header and the uncompressed body of the messages added so far. The body aliases b.
func (b *Builder) Body() (Header, []byte) { return b.header, b.body }

// Messages yields the messages added so far, with their indexes. They alias b.
func (b *Builder) Messages() iter.Seq2[int, Message] {
	return func(yield func(int, Message) bool) {
		var m Message
		for i, body := 0, b.body; i < b.header.Count; i++ {
			if body = body[NextMessage(body, &b.header, &m):]; !yield(i, m) {
				return
			}
		}
	}
}

// Finish appends the batch, which must hold a message, to dst. A body that codec does not shrink is left uncompressed. b is unchanged.
func (b *Builder) Finish(dst []byte, codec Codec) []byte {
	h, start := b.header, len(dst)
	h.Codec, h.RawLen, h.TagsLen = codec, len(b.body), b.tags.len()
	if h.Holes > 0 {
		h.TagsLen = 0
	}
	var blank [HeaderLen]byte
	dst = append(dst, blank[:]...)
	if h.TagsLen > 0 {
		dst = append(append(dst, b.tags.index...), b.tags.entries...)
	}
	bodyStart := len(dst)
	if dst = codec.compress(dst, b.body); codec != None && len(dst)-bodyStart >= len(b.body) {
		dst, h.Codec = append(dst[:bodyStart], b.body...), None
	}
	h.seal(dst[start:])
	return dst
}
