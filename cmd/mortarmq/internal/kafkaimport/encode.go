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
	minCompressedBytes = 64
	// smallBatchBytes is the size below which a batch with a gap record could take twice its size in Kafka.
	smallBatchBytes = 160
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

// shape bounds the batches that are encoded for MortarMQ.
type shape struct {
	// offsets is the most that a batch may cover, and sparse lets some of them have no message.
	offsets int64
	sparse  bool
}

// runLength returns how many of the first messages can share a batch that keeps their offsets, at least one. They all
// come from one batch, so they have the same timestamp type.
func (s shape) runLength(list []message) int {
	n, size := 1, list[0].size()
	for ; n < len(list); n++ {
		delta := list[n].offset - list[0].offset
		size += list[n].size()
		if size > maxEncodedBytes || delta >= s.offsets || (delta != int64(n) && !s.sparse) {
			break
		}
	}
	return n
}

// encode encodes a run that begins at or after the offset next. A small batch takes in the offsets before it as holes,
// because a gap record would be a large share of what is stored.
func (s shape) encode(run []message, next int64) rawBatch {
	from := func(base int64) rawBatch {
		return encodeAt(base, run, noProducer, func(i int) int32 { return int32(run[i].offset - base) })
	}
	b := from(run[0].offset)
	if s.takesGap(b, next) {
		return from(next)
	}
	return b
}

// takesGap reports whether b should be extended back to the offset next.
func (s shape) takesGap(b rawBatch, next int64) bool {
	return s.sparse && len(b) < smallBatchBytes && next < b.first() && b.last()-next < s.offsets
}

// encodeBatch encodes messages at consecutive offsets from the first one's on.
func encodeBatch(list []message, from producer) rawBatch {
	return encodeAt(list[0].offset, list, from, func(i int) int32 { return int32(i) })
}

// encodeAt encodes messages with the first one's codec and timestamp type. Message i gets the offset base + delta(i).
func encodeAt(base int64, list []message, from producer, delta func(i int) int32) rawBatch {
	first := &list[0]
	header := kmsg.RecordBatch{
		FirstOffset: base, PartitionLeaderEpoch: -1, Magic: 2, Attributes: first.attributes & appendTimeFlag,
		LastOffsetDelta: delta(len(list) - 1), NumRecords: int32(len(list)),
		FirstTimestamp: first.timeMs, MaxTimestamp: first.timeMs,
		ProducerID: from.id, ProducerEpoch: from.epoch, FirstSequence: from.sequence,
	}
	var scratch []byte
	for i := range list {
		m := &list[i]
		header.MaxTimestamp = max(header.MaxTimestamp, m.timeMs)
		r := kmsg.Record{
			TimestampDelta64: m.timeMs - first.timeMs, OffsetDelta: delta(i),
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
