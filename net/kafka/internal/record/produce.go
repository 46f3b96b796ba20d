// Package record converts between Kafka's record batches (magic 2) and stored records. Both encode messages in the same
// way, so only the header changes and a compressed body stays compressed. Kafka's header is, in big-endian integers:
//
//	 0 base_offset i64 |  8 length i32 | 12 leader_epoch i32 | 16 magic i8 | 17 crc32c u32 | 21 attributes i16 | 23 last_offset_delta i32
//	27 base_time i64   | 35 max_time i64 | 43 producer_id i64 | 51 producer_epoch i16 | 53 base_sequence i32 | 57 count i32
//
// The length field counts the bytes that follow it. The checksum covers the bytes that follow it.
package record

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/mortarmq/mortarmq/internal/batch"
)

const (
	// The layout of a Kafka batch's header. lengthFieldEnd and crcEnd are the offsets just after those two fields.
	headerLen      = 61
	lengthFieldEnd = 12
	magicOffset    = 16
	crcEnd         = 21
	magic          = 2

	codecMask        = 0x07
	logAppendTimeBit = 0x08
	transactionalBit = 0x10
	controlBit       = 0x20
)

var (
	be         = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Reasons for refusing a batch, besides those of batch.Adopt.
var (
	// ErrCorrupt means that the bytes are not what the producer encoded.
	ErrCorrupt = errors.New("corrupt record batch")
	// ErrUnsupported means that the batch was not damaged in transit, but the broker does not accept it.
	ErrUnsupported = errors.New("unsupported record batch")
)

// Producer holds the producer fields of a batch's header. ID is negative if the producer is not idempotent.
type Producer struct {
	ID       int64
	Epoch    int16
	Sequence int32
}

// ProducedBatch is a batch from a Produce request.
type ProducedBatch struct {
	// Adopted has the batch in the stored format. A sparse batch sets nothing else in it.
	batch.Adopted
	batch.Header
	Producer      Producer
	Transactional bool
	// HasAppendTime is set if the batch's header has the timestamp type LogAppendTime.
	HasAppendTime bool
}

// IsCompressed reports whether the Kafka batch in records is compressed.
func IsCompressed(records []byte) bool {
	return len(records) >= headerLen && be.Uint16(records[crcEnd:])&codecMask != 0
}

// IsSingleBatch reports whether records holds exactly one batch, according to that batch's length field.
// VerifyAndConvert refuses anything else.
func IsSingleBatch(records []byte) bool {
	return len(records) >= lengthFieldEnd && int64(be.Uint32(records[8:])) == int64(len(records)-lengthFieldEnd)
}

// VerifyAndConvert verifies the Kafka batch that a producer sent for one partition, and converts it to the stored
// format. It overwrites the header in records. See batch.Adopt for limits and scratch.
func (p *ProducedBatch) VerifyAndConvert(records []byte, limits batch.Limits, scratch *[]byte) error {
	return p.verifyAndConvert(records, false, limits, scratch)
}

// VerifyAndConvertSparse is like VerifyAndConvert, but for an imported batch, in which some offsets may have no
// message.
func (p *ProducedBatch) VerifyAndConvertSparse(records []byte, limits batch.Limits, scratch *[]byte) error {
	return p.verifyAndConvert(records, true, limits, scratch)
}

func (p *ProducedBatch) verifyAndConvert(
	records []byte, sparse bool, limits batch.Limits, scratch *[]byte,
) (err error) {
	*p = ProducedBatch{}
	// An incomplete batch is not ErrCorrupt: the request arrived whole, so sending it again would not help.
	if len(records) <= magicOffset {
		return fmt.Errorf("%w: %d bytes are too few for its header", ErrUnsupported, len(records))
	}
	switch size := lengthFieldEnd + int64(int32(be.Uint32(records[8:]))); {
	case size > int64(len(records)):
		return fmt.Errorf("%w: its length says %d bytes, but there are %d", ErrUnsupported, size, len(records))
	case records[magicOffset] < magic:
		return fmt.Errorf("%w: it has format %d; use a client for Kafka 0.11 or later", ErrUnsupported, records[magicOffset])
	case records[magicOffset] > magic || size < headerLen:
		return fmt.Errorf("%w: it has format %d and %d bytes", ErrCorrupt, records[magicOffset], size)
	case size < int64(len(records)):
		return fmt.Errorf("%w: a request may have only one batch for each partition", ErrUnsupported)
	case be.Uint32(records[magicOffset+1:]) != crc32.Checksum(records[crcEnd:], castagnoli):
		return fmt.Errorf("%w: checksum mismatch", ErrCorrupt)
	}
	attributes, lastDelta, count := be.Uint16(records[crcEnd:]), int32(be.Uint32(records[23:])), int32(be.Uint32(records[57:]))
	p.Producer = Producer{int64(be.Uint64(records[43:])), int16(be.Uint16(records[51:])), int32(be.Uint32(records[53:]))}
	p.Transactional, p.HasAppendTime = attributes&transactionalBit != 0, attributes&logAppendTimeBit != 0
	switch from := p.Producer; {
	case attributes&controlBit != 0:
		return fmt.Errorf("%w: producers may not write control batches", ErrUnsupported)
	case p.Transactional && from.ID < 0:
		return fmt.Errorf("%w: it is transactional, but has no producer id", ErrUnsupported)
	case lastDelta != count-1 && !sparse:
		return fmt.Errorf("%w: it has %d records, but its last offset delta is %d", ErrUnsupported, count, lastDelta)
	case from.ID >= 0 && (from.Epoch < 0 || from.Sequence < 0):
		return fmt.Errorf("%w: it has a producer id, but no epoch or sequence", ErrUnsupported)
	}
	// The producer's max_time is not used: some clients leave it unset.
	p.Header = batch.Header{Codec: batch.Codec(attributes & codecMask), Count: int(count), BaseTimeMs: int64(be.Uint64(records[27:]))}
	bodySum := batch.BodyChecksum(be.Uint32(records[magicOffset+1:]), records[crcEnd:headerLen], len(records)-headerLen)
	if lastDelta != count-1 {
		p.Batch, p.Holes = records[headerLen-batch.HeaderLen:], int(lastDelta)+1-p.Count
		return batch.AdoptSparse(p.Batch, bodySum, &p.Header, limits, scratch)
	}
	p.Adopted, err = batch.Adopt(records[headerLen-batch.HeaderLen:], bodySum, &p.Header, limits, scratch)
	return err
}
