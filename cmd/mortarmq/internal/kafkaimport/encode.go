package kafkaimport

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// maxEncodedBytes bounds a batch that is encoded here, before compression. One message may exceed it.
	maxEncodedBytes = 1 << 20
	// minCompressedBytes is the smallest body that is worth compressing.
	minCompressedBytes = 512
	// The most bytes that a record and a header take besides their contents.
	recordOverhead = 36
	headerOverhead = 10
)

// compressors is indexed by codec.
var compressors = [codecMask + 1]kgo.Compressor{
	kgo.CodecGzip: compressor(kgo.GzipCompression()), kgo.CodecSnappy: compressor(kgo.SnappyCompression()),
	kgo.CodecLz4: compressor(kgo.Lz4Compression()), kgo.CodecZstd: compressor(kgo.ZstdCompression()),
}

func compressor(codec kgo.CompressionCodec) kgo.Compressor {
	c, _ := kgo.DefaultCompressor(codec) // it fails only for an unknown codec
	return c
}

// producer identifies a batch of an idempotent producer.
type producer struct {
	id       int64
	epoch    int16
	sequence int32
}

var noProducer = producer{-1, -1, -1}

// size returns an upper bound for the encoded size of m.
func (m *message) size() int {
	n := recordOverhead + len(m.key) + len(m.value)
	for _, h := range m.headers {
		n += headerOverhead + len(h.Key) + len(h.Value)
	}
	return n
}

// runLength returns how many of the first messages can share a batch that keeps their offsets: at least one, and at
// most limit. They all come from one batch, so they have the same timestamp type.
func runLength(list []message, limit int) int {
	n, size := 1, list[0].size()
	for ; n < min(len(list), limit) && list[n].offset == list[n-1].offset+1; n++ {
		size += list[n].size()
		if size > maxEncodedBytes {
			break
		}
	}
	return n
}

// encodeBatch encodes messages at consecutive offsets, with the first one's offset, codec and timestamp type.
func encodeBatch(list []message, from producer) rawBatch {
	first := &list[0]
	header := kmsg.RecordBatch{
		FirstOffset: first.offset, PartitionLeaderEpoch: -1, Magic: 2, Attributes: first.attributes & appendTimeFlag,
		LastOffsetDelta: int32(len(list) - 1), NumRecords: int32(len(list)),
		FirstTimestamp: first.timeMs, MaxTimestamp: first.timeMs,
		ProducerID: from.id, ProducerEpoch: from.epoch, FirstSequence: from.sequence,
	}
	var scratch []byte
	for i := range list {
		m := &list[i]
		header.MaxTimestamp = max(header.MaxTimestamp, m.timeMs)
		r := kmsg.Record{
			TimestampDelta64: m.timeMs - first.timeMs, OffsetDelta: int32(i),
			Key: m.key, Value: m.value, Headers: m.headers,
		}
		scratch = r.AppendTo(scratch[:0])
		fields := scratch[1:] // after the length, which is still 0
		header.Records = append(binary.AppendVarint(header.Records, int64(len(fields))), fields...)
	}
	if c := compressors[first.attributes&codecMask]; c != nil && len(header.Records) >= minCompressedBytes {
		packed, codec := c.Compress(new(bytes.Buffer), header.Records)
		if codec > kgo.CodecNone && len(packed) < len(header.Records) {
			header.Records = packed
			header.Attributes |= int16(codec)
		}
	}
	header.Length = int32(headerLen - lengthEnd + len(header.Records))
	b := header.AppendTo(make([]byte, 0, headerLen+len(header.Records)))
	be.PutUint32(b[checksumAt:], crc32.Checksum(b[attributesAt:], castagnoli))
	return b
}
