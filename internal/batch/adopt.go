package batch

import (
	"bytes"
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
}

// Adopted is a batch that Adopt has made, with what it noticed in the messages.
type Adopted struct {
	Batch []byte
	// Body holds the messages as their producer encoded them, decompressed. It aliases an argument of Adopt.
	Body []byte
	// HasExcessHeaders is set if some message has more headers than native clients accept. The excess is then stored
	// where only Kafka consumers get it; see excess.go.
	HasExcessHeaders bool
	// HasScheduleHeaders is set if some message has one of the headers in schedule.go.
	HasScheduleHeaders bool
	// HeadersVary, which is valid only then, is set unless all messages have the same list of headers.
	HeadersVary bool
	// HasNullKey is set if some message has no key. An empty key counts as a key.
	HasNullKey bool
}

// Adopt makes a batch of a body that a Kafka producer encoded. value holds HeaderLen bytes of any content, which are
// overwritten, and then the body. The caller sets Codec, Count and BaseTimeMs in h, and Adopt derives the rest. It sets
// h.RawLen to the bytes that it decompressed even if it fails.
//
// bodySum is the body's CRC-32C, which the caller has verified. The batch's checksum is derived from it, so a body that
// changes in memory afterward does not get a valid one.
//
// The batch passes ValidateStored. It is value itself unless a message has a tag or excess headers. *scratch is grown
// for decompression.
func Adopt(value []byte, bodySum uint32, h *Header, limits Limits, scratch *[]byte) (_ Adopted, err error) {
	switch {
	case !h.Codec.Readable():
		return Adopted{}, fmt.Errorf("%w: %v is unknown", ErrCompression, h.Codec)
	case h.Count <= 0:
		return Adopted{}, invalid("the message count is %d", h.Count)
	case h.Count > MaxCount:
		return Adopted{}, overLimit("the batch's message count", h.Count, MaxCount)
	case len(value) > MaxLen:
		return Adopted{}, overLimit("the batch's size in bytes", len(value), MaxLen)
	}
	body := value[HeaderLen:]
	if h.Codec == Zstd {
		bodySum ^= narrowZstdWindows(body)
	}
	if h.Codec != None {
		if body, err = h.inflateForeign(body, min(limits.RawLen, MaxRawLen), scratch); err != nil {
			return Adopted{}, err
		}
	}
	h.RawLen = len(body)
	a := Adopted{Body: body}
	tags, err := h.derive(&a, limits)
	if err != nil {
		return Adopted{}, err
	}
	if a.HasExcessHeaders {
		a.Batch, err = foldBatch(body, h)
		// The rebuilt batch has a new checksum, so its source must still be intact.
		if err == nil && crc32.Checksum(value[HeaderLen:], castagnoli) != bodySum {
			return Adopted{}, invalid("checksum mismatch: the body has changed in the broker's memory")
		}
		return a, err
	}
	h.TagsLen = tags.len()
	if h.TagsLen > 0 {
		if n := max(len(value), HeaderLen+h.RawLen) + h.TagsLen; n > MaxLen {
			return Adopted{}, overLimit("the batch's size in bytes with its tags", n, MaxLen)
		}
		value = slices.Concat(value[:HeaderLen], tags.index, tags.entries, value[HeaderLen:])
	}
	h.sealWith(value, bodySum)
	a.Batch = value
	return a, nil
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

// derive checks the messages of a.Body, sets PayloadLen, MaxTimeMs and a's findings, and returns the tags section.
func (h *Header) derive(a *Adopted, limits Limits) (tags tagWriter, err error) {
	var m Message
	var checked Headers // the last list that was checked, which the next message may repeat
	var found headerFindings
	body, maxKey := a.Body, min(limits.KeyLen, MaxKeyLen)
	h.PayloadLen = 0
	for i := 0; i < h.Count; {
		n, index := decodeMessage(body, h, &m)
		if n == 0 || index != int64(i) {
			return tags, invalid("message %d of %d, at byte %d of the body, is missing or malformed",
				i, h.Count, h.RawLen-len(body))
		}
		if len(m.Key) > maxKey {
			return tags, fmt.Errorf("message %d: %w: it has %d bytes, and the topic's max_key_bytes is %d",
				i, ErrKeyTooLong, len(m.Key), maxKey)
		}
		repeats := bytes.Equal(m.Headers, checked)
		if !repeats {
			checked, a.HeadersVary = m.Headers, i > 0
			found, err = a.checkHeaders(m.Headers)
		}
		if err == nil {
			err = m.checkSize(found.tag)
		}
		if err != nil {
			return tags, fmt.Errorf("message %d: %w", i, err)
		}
		if found.tag != nil && tags.index == nil {
			tags.index = make([]byte, i, h.Count)
		}
		if tags.index != nil && !tags.add(found.tag, MaxRawLen) {
			return tags, overLimit("the number of distinct tags", MaxTags+1, MaxTags)
		}
		if i == 0 || m.TimeMs > h.MaxTimeMs {
			h.MaxTimeMs = m.TimeMs
		}
		a.HasNullKey = a.HasNullKey || m.Key == nil
		h.PayloadLen += len(m.Key) + len(m.Value)
		body, i = body[n:], i+1
		switch { // the next messages are probably like this one
		case tags.index != nil:
		case !found.hasReservedName:
			body, i = h.skimMessages(body, i, maxKey, a.HasNullKey, nil)
		case repeats:
			body, i = h.skimMessages(body, i, maxKey, a.HasNullKey, m.Headers)
		}
	}
	if len(body) != 0 {
		return tags, invalid("count is %d, but %d bytes follow that many messages", h.Count, len(body))
	}
	return tags, nil
}

// checkHeaders checks one message's headers, and notes in a what they have.
func (a *Adopted) checkHeaders(headers Headers) (headerFindings, error) {
	found, err := headers.check(unboundedHeaders)
	if err != nil {
		return found, err
	}
	a.HasScheduleHeaders = a.HasScheduleHeaders || found.hasScheduleHeader
	if headers.checkLimits() != nil {
		a.HasExcessHeaders = true
	}
	return found, nil
}
