//go:build interop

package differential

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Positions in a record batch, and its attributes.
const (
	lengthAt, lengthEnd = 8, 12
	crcAt, crcEnd       = 17, 21

	codecBits        = 0x07
	logAppendTimeBit = 0x08
	transactionalBit = 0x10
	controlBit       = 0x20
)

var (
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
	decompressor = kgo.DefaultDecompressor()
	// compressors are indexed by codec. The first is nil.
	compressors = func() (list []kgo.Compressor) {
		for _, codec := range []kgo.CompressionCodec{
			kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(),
			kgo.Lz4Compression(), kgo.ZstdCompression(),
		} {
			c, err := kgo.DefaultCompressor(codec)
			if err != nil {
				panic(err)
			}
			list = append(list, c)
		}
		return list
	}()
)

// draft is a batch before it is encoded.
type draft struct {
	kmsg.RecordBatch
	records []kmsg.Record
}

func (d *draft) repeats(other *draft) bool {
	return d.ProducerEpoch == other.ProducerEpoch && d.FirstSequence == other.FirstSequence
}

func (d *draft) encode() []byte {
	b := d.RecordBatch
	for _, record := range d.records {
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		b.Records = record.AppendTo(b.Records)
	}
	if codec := int(b.Attributes & codecBits); codec > 0 && codec < len(compressors) {
		b.Records, _ = compressors[codec].Compress(new(bytes.Buffer), b.Records)
	}
	return seal(b.AppendTo(nil))
}

// seal sets the length and the checksum of an encoded batch.
func seal(data []byte) []byte {
	binary.BigEndian.PutUint32(data[lengthAt:], uint32(len(data)-lengthEnd))
	binary.BigEndian.PutUint32(data[crcAt:], crc32.Checksum(data[crcEnd:], castagnoli))
	return data
}

// decodedBatch is what a consumer learns from a batch.
type decodedBatch struct {
	Invalid                 string
	FirstOffset, LastOffset int64
	LeaderEpoch             int32
	Attributes              int16
	Producer                string
	// Timestamp is the batch's largest.
	Timestamp int64
	Messages  []decodedRecord
}

type decodedRecord struct {
	Offset, Timestamp int64
	Key, Value        []byte
	Headers           []kmsg.Header
}

// decodeBatches ignores an incomplete batch at the end, as consumers do.
func decodeBatches(data []byte) (batches []decodedBatch) {
	for len(data) >= lengthEnd {
		size := lengthEnd + int(binary.BigEndian.Uint32(data[lengthAt:]))
		if size > len(data) {
			break
		}
		b, err := decodeBatch(data[:size])
		if err != nil {
			b.Invalid = err.Error()
		}
		batches, data = append(batches, b), data[size:]
	}
	return batches
}

func decodeBatch(data []byte) (decodedBatch, error) {
	var b kmsg.RecordBatch
	if err := b.ReadFrom(data); err != nil {
		return decodedBatch{}, err
	}
	out := decodedBatch{
		FirstOffset: b.FirstOffset, LastOffset: b.FirstOffset + int64(b.LastOffsetDelta), Timestamp: b.MaxTimestamp,
		LeaderEpoch: b.PartitionLeaderEpoch, Attributes: b.Attributes,
		Producer: fmt.Sprintf("%d/%d/%d", b.ProducerID, b.ProducerEpoch, b.FirstSequence),
	}
	if b.Magic != 2 || uint32(b.CRC) != crc32.Checksum(data[crcEnd:], castagnoli) {
		return out, fmt.Errorf("magic %d or a wrong checksum", b.Magic)
	}
	body, err := decompressor.Decompress(b.Records, kgo.CompressionCodecType(b.Attributes&codecBits))
	for err == nil && len(body) > 0 {
		var record kmsg.Record
		if err = record.ReadFrom(body); err != nil {
			break
		}
		body = body[min(len(body), kbin.VarintLen(record.Length)+int(record.Length)):]
		timestamp := b.FirstTimestamp + record.TimestampDelta64
		if b.Attributes&logAppendTimeBit != 0 {
			timestamp = b.MaxTimestamp
		}
		offset := b.FirstOffset + int64(record.OffsetDelta)
		out.Messages = append(out.Messages, decodedRecord{offset, timestamp, record.Key, record.Value, record.Headers})
	}
	if err == nil && len(out.Messages) != int(b.NumRecords) {
		err = fmt.Errorf("%d records instead of %d", len(out.Messages), b.NumRecords)
	}
	return out, err
}
