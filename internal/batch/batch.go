// Package batch encodes and verifies batches of messages. The producer writes a batch, the broker verifies it and stores it unchanged,
// and the consumer verifies it again. The package does no I/O and allocates nothing in steady state.
//
// Fixed-size integers are big-endian:
//
//	version u8 (=1) | codec u8 | count u32 | raw_len u32 | payload_len u32 | base_time i64 | max_time i64
//	| tags_len u32 | crc32c u32 | tags | body
//
// crc32c covers every other byte of the batch. body, once decompressed, has raw_len bytes and holds count messages in Kafka's version 2
// record encoding. Its integers are zigzag varints, and a length of -1 means null:
//
//	length | attributes u8 (=0) | time - base_time | index in the batch | key_len | key | value_len | value
//	| header_count | header_count * (name_len | name | value_len | value)
//
// A stored message from a Kafka producer may end with excess headers; see excess.go. sparse.go describes version 2.
//
// tags repeats the messages' tags so that they can be read without decompressing. It is empty if no message has one. Otherwise it holds
// one byte per message (0 for no tag, n for the nth entry), then entries of tag_len u8 | tag in order of first use.
package batch

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/mortarmq/mortarmq/protocol"
)

// Sizes and limits. Lengths are in bytes.
const (
	Version   = 1
	HeaderLen = 38
	// MaxLen bounds a batch, both as sent and with its body decompressed.
	MaxLen    = protocol.MaxBatchLen
	MaxRawLen = MaxLen - HeaderLen
	MaxCount  = protocol.MaxBatchCount
	// MaxHeaders and MaxHeadersLen bound the headers of one message as encoded, tag and id included.
	MaxHeaders    = 1024
	MaxHeadersLen = 64 << 10
	// MaxKeyLen is the longest key of any topic. Native producers are limited to protocol.MaxKeyLen.
	MaxKeyLen = 65535
	MaxTagLen = 255
	MaxIDLen  = 255
	// MaxTags bounds the distinct tags of one batch.
	MaxTags = 255

	crcOffset = HeaderLen - 4
)

var (
	be         = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Header is the fixed part of a batch.
type Header struct {
	Codec Codec
	Count int
	// Holes is how many of a sparse batch's sequences have no message. It is 0 for any other batch.
	Holes int
	// RawLen is the length of the decompressed body, and PayloadLen that of all keys and values.
	RawLen, PayloadLen int
	// BaseTimeMs and MaxTimeMs are producer times in Unix milliseconds: the origin of the messages' deltas, and the latest one.
	BaseTimeMs, MaxTimeMs int64
	TagsLen               int
}

// Error says why a batch was refused. It unwraps to its code.
type Error struct {
	Code   protocol.ErrorCode // CodeBadBatch or CodeBatchTooLarge
	Reason string
}

// Error returns the reason.
func (e *Error) Error() string { return e.Reason }

// Unwrap returns the code.
func (e *Error) Unwrap() error { return e.Code }

func invalid(format string, args ...any) error {
	return &Error{protocol.CodeBadBatch, "invalid batch: " + fmt.Sprintf(format, args...)}
}

func unsupported(c Codec) error { return invalid("%v is not supported; use none, snappy or zstd", c) }

func overLimit[N int | int64](what string, n N, limit int) error {
	return &Error{protocol.CodeBatchTooLarge, fmt.Sprintf("%s is %d, the limit is %d", what, n, limit)}
}

// ParseHeader reads the header of the whole batch value and checks it against the limits. It does not verify the checksum.
func ParseHeader(value []byte) (Header, error) { return ParsePrefix(value, len(value)) }

// ParsePrefix is ParseHeader for a batch of size bytes, of which value holds at least the header.
func ParsePrefix(value []byte, size int) (Header, error) {
	if len(value) < HeaderLen {
		return Header{}, invalid("%d bytes are too few for the %d-byte header", len(value), HeaderLen)
	}
	u32 := func(off int) int64 { return int64(be.Uint32(value[off:])) }
	codec, count, raw, payload, tags := Codec(value[1]), u32(2), u32(6), u32(10), u32(30)
	span, sparse := count, value[0] == SparseVersion
	if sparse {
		count, tags = tags, 0
	}
	body := int64(size) - HeaderLen - tags
	var err error
	switch {
	case value[0] != Version && !sparse:
		err = invalid("version %d is not supported", value[0])
	case !codec.Readable():
		err = unsupported(codec)
	case size > MaxLen:
		err = overLimit("the batch's size in bytes", size, MaxLen)
	case span > MaxCount:
		err = overLimit("the batch's message count", span, MaxCount)
	case sparse && (count == 0 || count >= span):
		err = invalid("version %d is not supported for %d messages in %d sequences", value[0], count, span)
	case body < 0:
		err = invalid("tags_len %d exceeds the batch", tags)
	case raw+tags > MaxRawLen:
		err = overLimit("the batch's decompressed size in bytes", HeaderLen+raw+tags, MaxLen)
	case count == 0 || count*minMessageLen+payload > raw:
		err = invalid("count %d and payload_len %d do not match raw_len %d", count, payload, raw)
	case codec == None && body != raw:
		err = invalid("raw_len is %d, but the body has %d bytes", raw, body)
	}
	if err != nil {
		return Header{}, err
	}
	return Header{
		Codec: codec, Count: int(count), RawLen: int(raw), PayloadLen: int(payload), TagsLen: int(tags),
		BaseTimeMs: int64(be.Uint64(value[14:])), MaxTimeMs: int64(be.Uint64(value[22:])), Holes: int(span - count),
	}, nil
}

// Count returns the number of sequences of a batch that has already been checked.
func Count(value []byte) int { return int(be.Uint32(value[2:])) }

// seal writes h and the checksum into the first HeaderLen bytes of value.
func (h *Header) seal(value []byte) {
	h.put(value)
	be.PutUint32(value[crcOffset:], checksum(value))
}

// sealWith is seal for a body whose own CRC-32C is known. It does not read the body.
func (h *Header) sealWith(value []byte, bodySum uint32) {
	h.put(value)
	head := value[:HeaderLen+h.TagsLen]
	be.PutUint32(value[crcOffset:], shiftChecksum(checksum(head), len(value)-len(head))^bodySum)
}

// put writes the header, except for the checksum.
func (h *Header) put(value []byte) {
	value[0], value[1] = Version, byte(h.Codec)
	be.PutUint32(value[2:], uint32(h.Span()))
	be.PutUint32(value[6:], uint32(h.RawLen))
	be.PutUint32(value[10:], uint32(h.PayloadLen))
	be.PutUint64(value[14:], uint64(h.BaseTimeMs))
	be.PutUint64(value[22:], uint64(h.MaxTimeMs))
	be.PutUint32(value[30:], uint32(h.TagsLen))
	if h.Holes > 0 {
		value[0] = SparseVersion
		be.PutUint32(value[30:], uint32(h.Count))
	}
}

func checksum(value []byte) uint32 {
	return crc32.Update(crc32.Checksum(value[:crcOffset], castagnoli), castagnoli, value[HeaderLen:])
}

// Inflate verifies the checksum and returns the decompressed body. The body aliases value if the batch is not compressed, and otherwise
// *scratch, which is grown as needed. With a nil scratch, a compressed batch gets a new buffer.
func Inflate(value []byte, scratch *[]byte) (body []byte, err error) {
	_, body, err = open(value, scratch)
	return body, err
}

func open(value []byte, scratch *[]byte) (Header, []byte, error) {
	h, err := ParseHeader(value)
	if err != nil {
		return h, nil, err
	}
	if err := verify(value); err != nil {
		return h, nil, err
	}
	return openVerified(value, scratch)
}

func verify(value []byte) error {
	if want, got := be.Uint32(value[crcOffset:]), checksum(value); want != got {
		return invalid("checksum mismatch: the header has %#08x, the bytes give %#08x", want, got)
	}
	return nil
}

// openVerified is open for a batch whose checksum has been verified.
func openVerified(value []byte, scratch *[]byte) (Header, []byte, error) {
	h, err := ParseHeader(value)
	if err != nil {
		return h, nil, err
	}
	body, err := h.Codec.decompress(value[HeaderLen+h.TagsLen:], h.RawLen, scratch)
	return h, body, err
}

// Validate checks everything about a batch that is being published, and returns its header. scratch is used as by Inflate.
func Validate(value []byte, scratch *[]byte) (Header, error) {
	if len(value) >= HeaderLen && value[0] == Version && !Codec(value[1]).Valid() {
		return Header{}, unsupported(Codec(value[1]))
	}
	if err := refuseSparse(value); err != nil {
		return Header{}, err
	}
	return validate(value, protocol.MaxKeyLen, boundedHeaders, scratch)
}

// ValidateStored is Validate for a batch that a Kafka producer or the broker may have written.
func ValidateStored(value []byte, scratch *[]byte) (Header, error) {
	return validate(value, MaxKeyLen, foldedHeaders, scratch)
}

func validate(value []byte, maxKey int, form headerForm, scratch *[]byte) (Header, error) {
	h, body, err := open(value, scratch)
	if err != nil {
		return h, err
	}
	if h.Holes > 0 {
		return h, h.validateSparse(body)
	}
	var (
		m       Message
		tags    tagChecker
		payload int
		latest  int64
	)
	if !tags.init(value[HeaderLen:HeaderLen+h.TagsLen], h.Count) {
		return h, invalid("tags_len %d is too short for %d messages", h.TagsLen, h.Count)
	}
	for i := range h.Count {
		if len(body) == 0 {
			return h, invalid("count is %d, but the body holds %d messages", h.Count, i)
		}
		n, index := decodeMessage(body, &h, &m)
		if n == 0 || index != int64(i) {
			return h, invalid("message %d, at byte %d of the body, is malformed", i, h.RawLen-len(body))
		}
		var tag []byte
		if len(m.Headers) > 0 || len(m.Key) > protocol.MaxKeyLen || len(m.Value) > protocol.MaxValueLen {
			if tag, err = m.check(maxKey, form); err != nil {
				return h, fmt.Errorf("message %d: %w", i, err)
			}
		}
		if (h.TagsLen > 0 || tag != nil) && !tags.matches(i, tag) {
			return h, invalid("the tags section disagrees with message %d", i)
		}
		if i == 0 || m.TimeMs > latest {
			latest = m.TimeMs
		}
		payload += len(m.Key) + len(m.Value)
		body = body[n:]
	}
	switch {
	case len(body) != 0:
		return h, invalid("count is %d, but %d bytes follow that many messages", h.Count, len(body))
	case payload != h.PayloadLen:
		return h, invalid("payload_len is %d, but keys and values have %d bytes", h.PayloadLen, payload)
	case latest != h.MaxTimeMs:
		return h, invalid("max_time is %d, but the latest message has %d", h.MaxTimeMs, latest)
	case !tags.complete():
		return h, invalid("the tags section has unused entries")
	}
	return h, nil
}
