package batch

import "encoding/binary"

// Kafka producers may send more headers than MaxHeaders and MaxHeadersLen, on which native clients rely. Such a list is
// stored folded: the headers that fit, followed by the excess.
//
//	header_count | headers | excess_count | excess_count * (position | name_len | name | value_len | value)
//
// position is how many of the headers that fit came before this one. Native clients of every release read header_count
// headers and skip to the end of the message, so they need no separate read path.

// nextHeader returns the encoded header at h[off], its name, and the offset after it, which is -1 if it is malformed.
func (h Headers) nextHeader(off int) (encoded, name []byte, next int) {
	name, next = readBytes(h, off)
	if _, next = readBytes(h, next); next < 0 || name == nil {
		return nil, nil, -1
	}
	return h[off:next], name, next
}

// split returns the count and bytes of the headers that native clients see, and the excess, of a valid list.
func (h Headers) split() (count int64, visible, excess Headers) {
	if len(h) == 0 {
		return 0, nil, nil
	}
	count, start := readVarint(h, 0)
	end := start
	for range count {
		_, _, end = h.nextHeader(end)
	}
	if end < 0 {
		return 0, nil, nil
	}
	return count, h[start:end], h[end:]
}

// fold returns the folded form of a valid list that is over the limits. The tag and the id always stay visible, and so
// does every other header for which there is still space.
func (h Headers) fold() Headers {
	const countLen = 2 // of MaxHeaders as a varint
	reserved := func(name []byte) bool { return string(name) == TagHeader || string(name) == IDHeader }
	count, start := readVarint(h, 0)
	slots, room := MaxHeaders, MaxHeadersLen-countLen
	var header, name, visible, excess []byte
	for off := start; off < len(h); {
		if header, name, off = h.nextHeader(off); reserved(name) {
			slots, room = slots-1, room-len(header)
		}
	}
	var kept int64
	for off := start; off < len(h); {
		if header, name, off = h.nextHeader(off); !reserved(name) {
			if slots == 0 || len(header) > room {
				excess = append(binary.AppendVarint(excess, kept), header...)
				continue
			}
			slots, room = slots-1, room-len(header)
		}
		visible, kept = append(visible, header...), kept+1
	}
	folded := append(binary.AppendVarint(make([]byte, 0, len(visible)+len(excess)+8), kept), visible...)
	if kept == count {
		return folded
	}
	return append(binary.AppendVarint(folded, count-kept), excess...)
}

// Unfold returns a stored list as its producer sent it, excess headers included. That is h itself unless it has some.
func (h Headers) Unfold() Headers {
	count, visible, excess := h.split()
	if len(excess) == 0 {
		return h
	}
	more, off := readVarint(excess, 0)
	whole := binary.AppendVarint(make([]byte, 0, len(h)), count+more)
	var header []byte
	var position, copied int64
	for off > 0 && off < len(excess) {
		for position, off = readVarint(excess, off); copied < min(position, count); copied++ {
			header, _, _ = visible.nextHeader(0)
			whole, visible = append(whole, header...), visible[len(header):]
		}
		header, _, off = excess.nextHeader(off)
		whole = append(whole, header...)
	}
	return append(whole, visible...)
}

// checkExcess verifies the excess of a list with the given number of visible headers.
func checkExcess(excess Headers, visible int64) error {
	count, off := readVarint(excess, 0)
	for i, least := int64(0), int64(0); i < count; i++ {
		position, start := readVarint(excess, off)
		if _, _, off = excess.nextHeader(start); off < 0 || position < least || position > visible {
			return invalid("excess header %d is malformed", i)
		}
		least = position
	}
	if count <= 0 || off != len(excess) {
		return invalid("the header count %d does not match the headers", visible)
	}
	return nil
}

// foldBatch encodes the checked messages of body again, with their headers folded. h is updated.
func foldBatch(body []byte, h *Header) ([]byte, error) {
	var b Builder
	var m Message
	for len(body) > 0 {
		if body = body[NextMessage(body, h, &m):]; m.Headers.checkLimits() != nil {
			m.Headers = m.Headers.fold()
		}
		if _, err := m.check(MaxKeyLen, foldedHeaders); err != nil {
			return nil, err
		}
		if !b.Add(&m) {
			return nil, overLimit("the batch's size in bytes with its excess headers", b.Len()+len(m.Headers), MaxLen)
		}
	}
	codec := h.Codec
	if !codec.Valid() {
		codec = Zstd
	}
	value := b.Finish(nil, codec)
	folded, err := ParseHeader(value)
	if err == nil {
		*h = folded
	}
	return value, err
}
