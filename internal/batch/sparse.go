package batch

import "fmt"

// A sparse batch keeps messages together whose sequences are not consecutive, as after compaction. It needs feature
// level 6. Only the broker writes it, and no native client gets it. It differs from other batches in three fields:
//
//	version u8 (=2) | codec u8 | span u32 | raw_len u32 | payload_len u32 | base_time i64 | max_time i64
//	| count u32 | crc32c u32 | body
//
// span is the number of sequences that the batch covers, which is more than count. A message's index is its distance
// from the first of them, as in a batch that Kafka has compacted. Indexes ascend, and the last one is span - 1. There is
// no tags section.

// SparseVersion is the first byte of a sparse batch.
const SparseVersion = 2

// Span returns the number of sequences that the batch covers.
func (h *Header) Span() int { return h.Count + h.Holes }

// NextAt is NextMessage that also returns the message's index. previous is that of the message before it, or -1.
func NextAt(body []byte, h *Header, m *Message, previous int) (n, index int) {
	n, found := decodeMessage(body, h, m)
	if n == 0 || found <= int64(previous) || found >= int64(h.Span()) {
		return 0, previous
	}
	return n, int(found)
}

// AddAt is Add for a message whose index is above all earlier ones. If it leaves a hole, the batch becomes sparse,
// and further messages must be added with AddAt too.
func (b *Builder) AddAt(m *Message, index int) bool {
	h := &b.header
	skipped := index - h.Span()
	if skipped < 0 {
		panic("batch: messages are added out of order")
	}
	h.Holes += skipped
	added := b.addAny(m)
	if !added {
		h.Holes -= skipped
	}
	return added
}

// AdoptSparse is Adopt for a body whose indexes leave h.Holes holes. It converts value in place, and refuses excess
// headers.
func AdoptSparse(value []byte, bodySum uint32, h *Header, limits Limits, scratch *[]byte) (err error) {
	switch {
	case !h.Codec.Readable():
		return fmt.Errorf("%w: %v is unknown", ErrCompression, h.Codec)
	case h.Count <= 0 || h.Holes <= 0:
		return invalid("it has %d messages and %d holes", h.Count, h.Holes)
	case h.Span() > MaxCount:
		return overLimit("the batch's number of offsets", h.Span(), MaxCount)
	case len(value) > MaxLen:
		return overLimit("the batch's size in bytes", len(value), MaxLen)
	}
	body := value[HeaderLen:]
	if h.Codec == Zstd {
		bodySum ^= narrowZstdWindows(body)
	}
	if h.Codec != None {
		if body, err = h.inflateForeign(body, min(limits.RawLen, MaxRawLen), scratch); err != nil {
			return err
		}
	}
	h.RawLen = len(body)
	if err := h.deriveSparse(body, limits.KeyLen, boundedHeaders); err != nil {
		return err
	}
	h.sealWith(value, bodySum)
	return nil
}

// deriveSparse checks the messages of a sparse body, and sets PayloadLen and MaxTimeMs.
func (h *Header) deriveSparse(body []byte, maxKey int, form headerForm) error {
	var m Message
	var n int
	index := -1
	h.PayloadLen = 0
	for i := range h.Count {
		if n, index = NextAt(body, h, &m, index); n == 0 {
			return invalid("message %d of %d is missing, malformed or out of order", i, h.Count)
		}
		if _, err := m.check(maxKey, form); err != nil {
			return fmt.Errorf("message %d: %w", i, err)
		}
		if i == 0 || m.TimeMs > h.MaxTimeMs {
			h.MaxTimeMs = m.TimeMs
		}
		h.PayloadLen += len(m.Key) + len(m.Value)
		body = body[n:]
	}
	switch {
	case len(body) != 0:
		return invalid("count is %d, but %d bytes follow that many messages", h.Count, len(body))
	case index != h.Span()-1:
		return invalid("it covers %d sequences, but its last message has index %d", h.Span(), index)
	}
	return nil
}

// validateSparse compares a stored header with its body.
func (h *Header) validateSparse(body []byte) error {
	derived := *h
	if err := derived.deriveSparse(body, MaxKeyLen, foldedHeaders); err != nil {
		return err
	}
	if derived != *h {
		return invalid("payload_len and max_time are %d and %d, but the messages give %d and %d",
			h.PayloadLen, h.MaxTimeMs, derived.PayloadLen, derived.MaxTimeMs)
	}
	return nil
}

// refuseSparse returns an error for a sparse batch, which the native protocol does not have.
func refuseSparse(value []byte) error {
	if len(value) >= HeaderLen && value[0] == SparseVersion {
		return invalid("version %d is not supported", SparseVersion)
	}
	return nil
}
