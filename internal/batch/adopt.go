package batch

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// ErrKeyTooLong and ErrCompression are two of the reasons for which Adopt refuses a body.
var (
	ErrKeyTooLong  = errors.New("the key is too long")
	ErrCompression = errors.New("the records do not decompress")
)

// Limits are the bounds of Adopt that vary.
type Limits struct {
	// KeyLen is the longest key. RawLen is the longest decompressed body, and counts as MaxRawLen if it is above that.
	KeyLen, RawLen int
	// ExcessHeaders allows headers beyond MaxHeaders and MaxHeadersLen.
	ExcessHeaders bool
}

// Adopt makes a batch of a body that a Kafka producer encoded. value holds HeaderLen bytes of any content, which are
// overwritten, and then the body. The caller sets Codec, Count and BaseTimeMs in h, and Adopt derives the rest. It sets
// h.RawLen to the bytes that it decompressed even if it fails.
//
// bodySum is the body's CRC-32C, which the caller has verified. The batch's checksum is derived from it, so a body that
// changes in memory afterward does not get a valid one.
//
// The result passes ValidateStored. It is value itself unless a message has a tag or excess headers; folded reports the
// latter. *scratch is grown for decompression.
func Adopt(
	value []byte, bodySum uint32, h *Header, limits Limits, scratch *[]byte,
) (_ []byte, folded bool, err error) {
	switch {
	case !h.Codec.Readable():
		return nil, false, fmt.Errorf("%w: %v is unknown", ErrCompression, h.Codec)
	case h.Count <= 0:
		return nil, false, invalid("the message count is %d", h.Count)
	case h.Count > MaxCount:
		return nil, false, overLimit("the batch's message count", h.Count, MaxCount)
	case len(value) > MaxLen:
		return nil, false, overLimit("the batch's size in bytes", len(value), MaxLen)
	}
	body := value[HeaderLen:]
	if h.Codec == Zstd {
		bodySum ^= narrowZstdWindows(body)
	}
	if h.Codec != None {
		if body, err = h.inflateForeign(body, min(limits.RawLen, MaxRawLen), scratch); err != nil {
			return nil, false, err
		}
	}
	h.RawLen = len(body)
	tags, excess, err := h.derive(body, limits)
	if err != nil {
		return nil, false, err
	}
	if excess {
		rebuilt, err := foldBatch(body, h)
		// The rebuilt batch has a new checksum, so its source must still be intact.
		if err == nil && crc32.Checksum(value[HeaderLen:], castagnoli) != bodySum {
			return nil, false, invalid("checksum mismatch: the body has changed in the broker's memory")
		}
		return rebuilt, err == nil, err
	}
	h.TagsLen = tags.len()
	if h.TagsLen > 0 {
		if n := max(len(value), HeaderLen+h.RawLen) + h.TagsLen; n > MaxLen {
			return nil, false, overLimit("the batch's size in bytes with its tags", n, MaxLen)
		}
		value = slices.Concat(value[:HeaderLen], tags.index, tags.entries, value[HeaderLen:])
	}
	h.sealWith(value, bodySum)
	return value, false, nil
}

// inflateForeign decompresses a Kafka producer's body, and sets h.RawLen to the bytes that this took.
func (h *Header) inflateForeign(body []byte, limit int, scratch *[]byte) (raw []byte, err error) {
	if h.Codec == LZ4 {
		err = CheckLZ4(body)
	}
	if err == nil {
		raw, err = h.Codec.inflate((*scratch)[:0], body, limit)
	}
	h.RawLen = len(raw)
	if cap(raw) > cap(*scratch) {
		*scratch = raw
	}
	if errors.Is(err, errTooLong) {
		h.RawLen = MaxRawLen
		return nil, &Error{protocol.CodeBatchTooLarge, fmt.Sprintf("the batch exceeds %d bytes when decompressed", limit)}
	} else if err != nil {
		return nil, fmt.Errorf("%w as %v: %w", ErrCompression, h.Codec, err)
	}
	return raw, nil
}

// derive checks the messages of body, sets PayloadLen and MaxTimeMs, and returns the tags section.
// excess reports that some headers have to be folded.
func (h *Header) derive(body []byte, limits Limits) (tags tagWriter, excess bool, err error) {
	var m Message
	maxKey := limits.KeyLen
	h.PayloadLen = 0
	for i := 0; i < h.Count; {
		n, index := decodeMessage(body, h, &m)
		if n == 0 || index != int64(i) {
			return tags, false, invalid("message %d of %d, at byte %d of the body, is missing or malformed",
				i, h.Count, h.RawLen-len(body))
		}
		if len(m.Key) > maxKey {
			return tags, false, fmt.Errorf("message %d: %w: it has %d bytes, and the topic's max_key_bytes is %d",
				i, ErrKeyTooLong, len(m.Key), maxKey)
		}
		tag, err := m.check(MaxKeyLen, unboundedHeaders)
		if err != nil {
			return tags, false, fmt.Errorf("message %d: %w", i, err)
		}
		if err := m.Headers.checkLimits(); err != nil {
			if excess = true; !limits.ExcessHeaders {
				return tags, false, fmt.Errorf("message %d: %w until feature level 3 is finalized", i, err)
			}
		}
		if tag != nil && tags.index == nil {
			tags.index = make([]byte, i, h.Count)
		}
		if tags.index != nil && !tags.add(tag, MaxRawLen) {
			return tags, false, overLimit("the number of distinct tags", MaxTags+1, MaxTags)
		}
		if i == 0 || m.TimeMs > h.MaxTimeMs {
			h.MaxTimeMs = m.TimeMs
		}
		h.PayloadLen += len(m.Key) + len(m.Value)
		body, i = body[n:], i+1
		if tags.index == nil && len(m.Headers) == 0 { // the next messages probably have no headers either
			body, i = h.skimMessages(body, i, min(maxKey, MaxKeyLen))
		}
	}
	if len(body) != 0 {
		return tags, false, invalid("count is %d, but %d bytes follow that many messages", h.Count, len(body))
	}
	return tags, excess, nil
}
