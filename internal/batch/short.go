package batch

// Most messages are short: they have no headers, the batch's base time, and lengths and an index that take at most two
// bytes each. This file encodes and decodes those without loops. The bytes are the same as on the general path.

const (
	// maxShort is the largest number whose varint has two bytes.
	maxShort = 1<<13 - 1
	// shortOverhead is the most that a short message adds to its key and value.
	shortOverhead = 2 + 1 + 1 + 2 + 2 + 2 + 1
	// nullLength is the varint of -1.
	nullLength = 1
)

// addShort adds a message without headers and time, unless it is not short or the buffer would have to grow.
func (b *Builder) addShort(key, value []byte) bool {
	h, start, payload := &b.header, len(b.body), len(key)+len(value)
	end := start + payload + shortOverhead
	if value == nil || payload > maxShort-shortOverhead || h.Count > maxShort || h.BaseTimeMs != 0 ||
		end > cap(b.body) || end+b.tags.len()+h.Count >= MaxRawLen {
		return false
	}
	out := b.body[start:end]
	off := putShort(out, 0, 3+shortLen(h.Count)+shortLen(len(key))+shortLen(len(value))+payload)
	out[off], out[off+1] = 0, 0 // attributes and time
	if off = putShort(out, off+2, h.Count); key == nil {
		out[off] = nullLength
		off++
	} else {
		off = putShort(out, off, len(key))
		off += copy(out[off:], key)
	}
	off = putShort(out, off, len(value))
	off += copy(out[off:], value)
	out[off] = 0 // headers
	b.body = b.body[:start+off+1]
	b.tags.index = append(b.tags.index, 0)
	h.Count++
	h.PayloadLen += payload
	return true
}

func shortLen(v int) int {
	if v < 0x40 {
		return 1
	}
	return 2
}

func putShort(b []byte, off, v int) (next int) {
	if v < 0x40 {
		b[off] = byte(v << 1)
		return off + 1
	}
	b[off], b[off+1] = byte(v<<1)|0x80, byte(v>>6)
	return off + 2
}

// readShort returns the varint at b[off], which has another byte after it, and the next offset. The value is negative
// unless the varint is in its shortest form and within 0..maxShort.
func readShort(b []byte, off int) (v, next int) {
	low, high := int(b[off]), int(b[off+1])
	switch {
	case low&0x81 == 0:
		return low >> 1, off + 1
	case low&1 == 0 && uint(high-1) < 0x7f:
		return low&0x7f>>1 | high<<6, off + 2
	}
	return -1, off
}

// decodeShort decodes a short message, except for its time. It returns a length of 0 for anything else.
func decodeShort(body []byte, m *Message) (n, index int) {
	if len(body) < shortOverhead {
		return 0, 0
	}
	length, off := readShort(body, 0)
	if n = off + length; length < 0 || n > len(body) || body[off]|body[off+1] != 0 {
		return 0, 0
	}
	if index, off = readShort(body, off+2); index < 0 {
		return 0, 0
	}
	var key []byte
	if body[off] == nullLength {
		off++
	} else {
		if length, off = readShort(body, off); length < 0 || off+length+2 > n {
			return 0, 0
		}
		key, off = body[off:off+length:off+length], off+length
	}
	if length, off = readShort(body, off); length < 0 || off+length+1 != n || body[n-1] != 0 {
		return 0, 0
	}
	m.Key, m.Value, m.Headers, m.Size = key, body[off:n-1:n-1], nil, n
	return n, index
}
