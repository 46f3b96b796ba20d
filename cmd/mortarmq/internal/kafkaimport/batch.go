package kafkaimport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// Positions in a record batch of format 2. The older formats have the same first 12 bytes and the same magicAt.
const (
	lengthAt     = 8
	lengthEnd    = 12
	magicAt      = 16
	checksumAt   = 17
	attributesAt = 21
	lastDeltaAt  = 23
	maxTimeAt    = 35
	producerAt   = 43
	countAt      = 57
	headerLen    = 61
)

// Positions in a message of format 1.
const (
	legacyAttributesAt = 17
	legacyTimeAt       = 18
)

// The attributes of a batch.
const (
	codecMask         = 0x07
	appendTimeFlag    = 0x08
	transactionalFlag = 0x10
	controlFlag       = 0x20
)

var (
	be           = binary.BigEndian
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
	decompressor = kgo.DefaultDecompressor()
)

// message is a decoded record. Its bytes alias the batch.
type message struct {
	offset, timeMs int64
	key, value     []byte
	headers        []kmsg.Header
	// attributes has the codec and the timestamp type of the batch.
	attributes int16
}

// difference names the first part in which two messages differ, or returns "".
func (m *message) difference(other *message) string {
	sameHeader := func(a, b kmsg.Header) bool { return a.Key == b.Key && sameBytes(a.Value, b.Value) }
	switch {
	case !sameBytes(m.key, other.key):
		return "key"
	case !sameBytes(m.value, other.value):
		return "value"
	case !slices.EqualFunc(m.headers, other.headers, sameHeader):
		return "headers"
	case m.timeMs != other.timeMs:
		return "timestamp"
	case (m.attributes^other.attributes)&appendTimeFlag != 0:
		return "timestamp type"
	}
	return ""
}

// sameBytes tells null from empty, as compaction does.
func sameBytes(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

// rawBatch is a record batch as a broker sent it, or a message set in a format before Kafka 0.11. All methods but
// legacy, last and messages need format 2.
type rawBatch []byte

func (b rawBatch) legacy() bool      { return b[magicAt] < 2 }
func (b rawBatch) first() int64      { return int64(be.Uint64(b)) }
func (b rawBatch) attributes() int16 { return int16(be.Uint16(b[attributesAt:])) }
func (b rawBatch) maxTimeMs() int64  { return int64(be.Uint64(b[maxTimeAt:])) }
func (b rawBatch) producer() int64   { return int64(be.Uint64(b[producerAt:])) }
func (b rawBatch) count() int64      { return int64(int32(be.Uint32(b[countAt:]))) }

// last returns the last offset that the batch covers. Compaction may have removed that message.
func (b rawBatch) last() int64 {
	if b.legacy() {
		return b.first() // a compressed set has the offset of its last message
	}
	return b.first() + int64(int32(be.Uint32(b[lastDeltaAt:])))
}

// storable reports whether the batch can be imported as it is, as far as that shows without decompressing it.
func (b rawBatch) storable() bool {
	if b.legacy() || b.count() != b.last()-b.first()+1 || b.count() > batch.MaxCount || len(b) > batch.MaxLen {
		return false
	}
	return batch.Codec(b.attributes()&codecMask) != batch.LZ4 || batch.CheckLZ4(b[headerLen:]) == nil
}

// intact verifies the checksum.
func (b rawBatch) intact() bool {
	return len(b) >= headerLen && be.Uint32(b[checksumAt:]) == crc32.Checksum(b[attributesAt:], castagnoli)
}

// messages decodes the messages from an offset on. It does not use kgo's records for format 2, because their
// timestamps overflow in the year 2262, and producers that send the wrong unit get there.
func (b rawBatch) messages(from int64) ([]message, error) {
	if b.legacy() {
		return b.legacyMessages(from)
	}
	var header kmsg.RecordBatch
	if err := header.ReadFrom(b); err != nil {
		return nil, err
	}
	body, err := decompressor.Decompress(header.Records, kgo.CompressionCodecType(header.Attributes&codecMask))
	if err != nil {
		return nil, err
	}
	list := make([]message, 0, min(max(b.count(), 0), batch.MaxCount))
	for range header.NumRecords {
		length, n := binary.Varint(body)
		if n <= 0 || length < 0 || length > int64(len(body)-n) {
			return nil, errors.New("a record's length is malformed")
		}
		var r kmsg.Record
		if err := r.ReadFrom(body[:n+int(length)]); err != nil {
			return nil, fmt.Errorf("a record is malformed: %w", err)
		}
		body = body[n+int(length):]
		m := message{
			offset: header.FirstOffset + int64(r.OffsetDelta), timeMs: header.FirstTimestamp + r.TimestampDelta64,
			key: r.Key, value: r.Value, headers: r.Headers,
			attributes: header.Attributes & (codecMask | appendTimeFlag),
		}
		if m.attributes&appendTimeFlag != 0 {
			m.timeMs = header.MaxTimestamp
		}
		if m.offset >= from {
			list = append(list, m)
		}
	}
	return list, nil
}

func (b rawBatch) legacyMessages(from int64) (list []message, err error) {
	inflater := decompressor
	if b[magicAt] == 0 {
		inflater = format0Decompressor{}
	}
	got, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from},
		&kmsg.FetchResponseTopicPartition{RecordBatches: b}, inflater, nil)
	for _, r := range got.Records {
		m := message{offset: r.Offset, timeMs: r.Timestamp.UnixMilli(), key: r.Key, value: r.Value}
		m.attributes = int16(r.Attrs.CompressionType())
		if r.Attrs.TimestampType() == -1 { // format 0 has no timestamps
			m.timeMs = -1
		}
		// The broker stamps only the wrapper of a compressed set, and kgo does not pass that on to the messages.
		if b[magicAt] == 1 && b[legacyAttributesAt]&appendTimeFlag != 0 {
			m.timeMs = int64(be.Uint64(b[legacyTimeAt:]))
			m.attributes |= appendTimeFlag
		}
		list = append(list, m)
	}
	return list, got.Err
}

// format0Decompressor ignores the checksum of an LZ4 frame's header, as Kafka does in format 0, where it computes that
// over the wrong bytes. The message's own checksum covers the frame.
type format0Decompressor struct{}

func (format0Decompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	const headerChecksumAt = 6 // Kafka writes none of the optional fields
	if codec == kgo.CodecLz4 && len(src) > headerChecksumAt {
		src = slices.Clone(src)
		// The library can neither skip the checksum nor compute it for us, but it is only one byte.
		for range math.MaxUint8 + 1 {
			if valid, _ := lz4.ValidFrameHeader(src); valid {
				break
			}
			src[headerChecksumAt]++
		}
	}
	return decompressor.Decompress(src, codec)
}
