package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/bits"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// A record is a 56-byte header followed by key and value, all integers big-endian:
//
//	 0        4        8     10      12        16         24           32
//	+--------+--------+-----+-------+---------+----------+------------+
//	|len u32 |crc u32 |flags|key_len|value_len|sequence  |producer_id |
//	|        |        |u16  |u16    |u32      |u64       |u64         |
//	+--------+--------+-----+-------+---------+----------+------------+
//	 32             40                48           52         53    56
//	+--------------+-----------------+------------+----------+-----+-----------+
//	|producer_seq  |timestamp_unix_ms|leader_epoch|repl_flags|delay|key | value|
//	|u64           |u64              |u32         |u8        |u24  |    |      |
//	+--------------+-----------------+------------+----------+-----+-----------+
//
// len counts every byte after itself, including the checksum: 52 + key_len + value_len. The whole record thus takes
// len+4 bytes. delay is how many milliseconds the message is withheld from consumer groups, and is 0 without
// FlagDelayed. Its low 20 bits are a number, and its high 4 bits say how far to shift that left. crc is the CRC-32C
// (Castagnoli) of every byte from offset 8 to the record's end.
const (
	// RecordHeaderLen is the length in bytes of a record's header.
	RecordHeaderLen = 56
	// MaxKeyLen is the length in bytes of the largest key that a record can carry. The protocol allows less.
	MaxKeyLen = math.MaxUint16
	// MaxValueLen is the largest value in bytes: a message's value plus a dead letter's envelope.
	// A batch, which has no key, may have protocol.MaxBatchLen.
	MaxValueLen = protocol.MaxMsgValueLen
	// MaxRecordLen is the length in bytes of the largest record.
	MaxRecordLen = RecordHeaderLen + MaxKeyLen + MaxValueLen

	RecordLenBias  = 4 // the record's length in bytes minus its record_len field
	minRecordLen   = RecordHeaderLen - RecordLenBias
	crcStartOffset = 8
)

// Flags of a record.
const (
	// FlagKey says that the record has a key. It is derived from the key: PutRecord sets it.
	FlagKey uint16 = 1 << 0
	// FlagTombstone marks a deletion of the key.
	FlagTombstone uint16 = 1 << 1
	// FlagRedriven marks a message that was redriven from a dead-letter topic.
	FlagRedriven uint16 = 1 << 2
	// FlagDelayed says that the record has a delay. PutRecord derives it from DelayMs.
	FlagDelayed uint16 = 1 << 3
	// FlagBatch says that the value is a batch of messages; see Record.Count.
	FlagBatch uint16 = 1 << 4

	// The Kafka listener sets the following flags on batches, from feature level 3.

	// FlagCreateTime says that every producer time is to be taken literally, even if it is 0.
	FlagCreateTime uint16 = 1 << 8
	// FlagAppendTime says that Kafka consumers get the record's timestamp in place of the producer times.
	// Together with FlagCreateTime, from feature level 6, they get the producer times, marked as LogAppendTime.
	FlagAppendTime uint16 = 1 << 9
	// FlagExcessHeaders says that some message has excess headers; see package batch.
	FlagExcessHeaders uint16 = 1 << 10

	// FlagControl marks a record that the broker wrote to a partition for its own use, from feature level 4. It takes a
	// sequence, but is not a message and is never sent to a client.
	FlagControl uint16 = 1 << 11
	// FlagGap marks a control record that takes many sequences, from feature level 5; see record_gap.go.
	FlagGap uint16 = 1 << 12

	KnownFlags = FlagKey | FlagTombstone | FlagRedriven | FlagDelayed | FlagBatch |
		FlagCreateTime | FlagAppendTime | FlagExcessHeaders | FlagControl | FlagGap

	// delayMantissaBits is the width of an encoded delay's mantissa.
	delayMantissaBits = 20

	// MaxReplFlags is the largest value of replication_flags.
	MaxReplFlags = 3
	// ContinuesPublish, in replication_flags, says that the record holds the next messages of the same publish as the
	// record before it.
	ContinuesPublish uint8 = 1 << 0
)

var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Record is one message, batch of messages, ledger event or metadata mutation as stored in a log.
type Record struct {
	// Flags holds the flags above; FlagKey follows from Key, and FlagDelayed from DelayMs.
	Flags       uint16
	Sequence    Sequence
	ProducerID  uint64
	ProducerSeq uint64
	TimestampMs uint64
	LeaderEpoch Epoch
	ReplFlags   uint8
	// DelayMs is how long after TimestampMs the message is withheld from consumer groups. Encoding rounds it up by less
	// than two parts per million.
	DelayMs uint32
	// Key and Value are borrowed by PutRecord and alias the source after a decode.
	Key, Value []byte
}

// Causes of a *CorruptionError for a damaged record.
var (
	ErrRecordLen         = errors.New("record_len is out of range")
	errRecordLengths     = errors.New("record_len disagrees with key_len and value_len")
	errRecordFlags       = errors.New("unknown flag bits are set")
	errRecordKeyFlag     = errors.New("the key flag disagrees with key_len")
	errRecordReserved    = errors.New("reserved bytes are not zero")
	errRecordDelay       = errors.New("the delay flag disagrees with the delay")
	errReplicationFields = errors.New("replication_flags is out of range")
)

// ChecksumError is the cause of a CorruptionError when a checksum does not match.
type ChecksumError struct{ Want, Got uint64 }

func (e *ChecksumError) Error() string {
	return fmt.Sprintf("checksum is %#x, the bytes give %#x", e.Want, e.Got)
}

// RecordSize returns the length in bytes of a record with a key and a value of these lengths.
func RecordSize(keyLen, valueLen int) int { return RecordHeaderLen + keyLen + valueLen }

// PutRecord encodes r at the start of dst and returns the number of bytes. Key and value are copied. dst must have at
// least RecordSize(len(r.Key), len(r.Value)) bytes. The key must not exceed MaxKeyLen, nor the value ValueLimit.
func PutRecord(dst []byte, r *Record) int {
	n := putWithoutChecksum(dst, r)
	binary.BigEndian.PutUint32(dst[4:], crc32.Checksum(dst[crcStartOffset:n], Castagnoli))
	return n
}

// PutVerifiedBatch is PutRecord for a batch whose own checksum the caller has verified. It derives the record's
// checksum from the batch's, which saves a pass over the batch. If the batch has changed since it was verified, the
// record is still encoded, but DecodeRecord rejects it.
func PutVerifiedBatch(dst []byte, r *Record) int {
	const headersEnd = RecordHeaderLen + batch.HeaderLen // a batch has no key
	n := putWithoutChecksum(dst, r)
	sum := batch.Rechecksum(dst[crcStartOffset:headersEnd], dst[RecordHeaderLen:headersEnd], n-headersEnd)
	binary.BigEndian.PutUint32(dst[4:], sum)
	return n
}

func putWithoutChecksum(dst []byte, r *Record) int {
	n := RecordSize(len(r.Key), len(r.Value))
	dst = dst[:n]
	flags := r.Flags &^ (FlagKey | FlagDelayed)
	if len(r.Key) > 0 {
		flags |= FlagKey
	}
	if r.DelayMs > 0 {
		flags |= FlagDelayed
	}
	binary.BigEndian.PutUint32(dst[0:], uint32(n-RecordLenBias))
	binary.BigEndian.PutUint16(dst[8:], flags)
	binary.BigEndian.PutUint16(dst[10:], uint16(len(r.Key)))
	binary.BigEndian.PutUint32(dst[12:], uint32(len(r.Value)))
	binary.BigEndian.PutUint64(dst[16:], uint64(r.Sequence))
	binary.BigEndian.PutUint64(dst[24:], r.ProducerID)
	binary.BigEndian.PutUint64(dst[32:], r.ProducerSeq)
	binary.BigEndian.PutUint64(dst[40:], r.TimestampMs)
	binary.BigEndian.PutUint32(dst[48:], uint32(r.LeaderEpoch))
	binary.BigEndian.PutUint32(dst[52:], uint32(r.ReplFlags)<<24|packDelay(r.DelayMs))
	copy(dst[RecordHeaderLen:], r.Key)
	copy(dst[RecordHeaderLen+len(r.Key):], r.Value)
	return n
}

// packDelay encodes a delay in 24 bits, rounding up to the next value that can be represented.
func packDelay(ms uint32) uint32 {
	shift := max(bits.Len32(ms)-delayMantissaBits, 0)
	number := (uint64(ms) + 1<<shift - 1) >> shift
	if number == 1<<delayMantissaBits { // rounded up to one more bit
		number, shift = number>>1, shift+1
	}
	return uint32(shift)<<delayMantissaBits | uint32(number)
}

// unpackDelay is the opposite of packDelay.
func unpackDelay(b uint32) uint32 {
	return uint32(min(uint64(b&(1<<delayMantissaBits-1))<<(b>>delayMantissaBits), math.MaxUint32))
}

// DecodeRecord decodes and verifies the record at the start of b, and returns its length in bytes. r.Key and r.Value
// alias b. The error is ErrShort if b ends before the record does, and a *CorruptionError (with Offset 0 and no Path)
// if the record is invalid. r is undefined after an error.
//
// DecodeRecord treats a record_len of 0 as corruption. In a segment that value marks padding, so readers of segments
// check for it first.
func DecodeRecord(b []byte, r *Record) (n int, err error) {
	if len(b) < 4 {
		return 0, ErrShort
	}
	recordLen := binary.BigEndian.Uint32(b)
	if recordLen < minRecordLen || recordLen > MaxRecordLen-RecordLenBias {
		return 0, &CorruptionError{Cause: ErrRecordLen}
	}
	n = int(recordLen) + RecordLenBias
	if len(b) < n {
		return 0, ErrShort
	}
	b = b[:n]
	if want, got := binary.BigEndian.Uint32(b[4:]), crc32.Checksum(b[crcStartOffset:], Castagnoli); want != got && !mutant.Is("record-checksum-ignored") {
		return 0, &CorruptionError{Cause: &ChecksumError{Want: uint64(want), Got: uint64(got)}}
	}
	if err := checkRecord(b); err != nil {
		return 0, &CorruptionError{Sequence: Sequence(binary.BigEndian.Uint64(b[16:])), Cause: err}
	}
	return PeekRecord(b, r), nil
}

// CorrectBitFlip corrects one flipped bit in the record that b starts with, and reports if it did. Two messages of
// up to 2^31 bits with the same CRC-32C differ in at least four bits (Koopman, "32-Bit Cyclic Redundancy Codes for
// Internet Applications", DSN 2002), so the checksum identifies the bit. Given unrelated bytes, it makes a false
// correction with a probability of 2^-32 for each bit of the record.
func CorrectBitFlip(b []byte) bool {
	if len(b) < RecordHeaderLen {
		return false
	}
	recordLen, sum := binary.BigEndian.Uint32(b), binary.BigEndian.Uint32(b[4:])
	// record_len isn't under the checksum, but follows from the other lengths.
	n := RecordHeaderLen + int(binary.BigEndian.Uint16(b[10:])) + int(binary.BigEndian.Uint32(b[12:]))
	if n <= len(b) && crc32.Checksum(b[crcStartOffset:n], Castagnoli) == sum {
		correctLen := uint32(n - RecordLenBias)
		if bits.OnesCount32(recordLen^correctLen) != 1 {
			return false
		}
		binary.BigEndian.PutUint32(b, correctLen)
		return true
	}
	n = int(recordLen) + RecordLenBias
	if recordLen < minRecordLen || n > len(b) {
		return false
	}
	got := crc32.Checksum(b[crcStartOffset:n], Castagnoli)
	if bits.OnesCount32(got^sum) == 1 {
		binary.BigEndian.PutUint32(b[4:], got)
		return true
	}
	// Compute how flipping each bit would change the checksum, from the last bit backwards, until one matches.
	crcDelta := uint32(crc32.Castagnoli)
	for i := range (n - crcStartOffset) * 8 {
		if crcDelta == got^sum {
			b[n-1-i/8] ^= 0x80 >> (i % 8)
			return true
		}
		crcDelta = crcDelta>>1 ^ crc32.Castagnoli&-(crcDelta&1)
	}
	return false
}

// checkRecord checks the header of a record of len(b) bytes.
func checkRecord(b []byte) error {
	flags := binary.BigEndian.Uint16(b[8:])
	keyLen := int(binary.BigEndian.Uint16(b[10:]))
	valueLen := int64(binary.BigEndian.Uint32(b[12:]))
	replAndDelay := binary.BigEndian.Uint32(b[52:])
	switch {
	case valueLen > int64(ValueLimit(flags)) || int64(len(b)) != RecordHeaderLen+int64(keyLen)+valueLen:
		return errRecordLengths
	case flags&^KnownFlags != 0:
		return errRecordFlags
	case (flags&FlagKey != 0) != (keyLen > 0):
		return errRecordKeyFlag
	case flags&FlagDelayed == 0 && replAndDelay&0xFFFFFF != 0:
		return errRecordReserved
	case flags&FlagDelayed != 0 && replAndDelay&(1<<delayMantissaBits-1) == 0:
		return errRecordDelay
	case replAndDelay>>24 > MaxReplFlags:
		return errReplicationFields
	case flags&FlagBatch != 0 && !ValidBatch(keyLen, b[RecordHeaderLen:]):
		return ErrRecordBatch
	case flags&FlagGap != 0 && !ValidGap(flags, keyLen, b[RecordHeaderLen:]):
		return errRecordGap
	}
	return nil
}

// PeekRecord is DecodeRecord without any checks, for bytes that this process has encoded or verified, such as a Round's
// data. It panics if b does not hold a whole record.
func PeekRecord(b []byte, r *Record) (n int) {
	keyLen := int(binary.BigEndian.Uint16(b[10:]))
	n = RecordHeaderLen + keyLen + int(binary.BigEndian.Uint32(b[12:]))
	b = b[:n:n]
	r.Flags = binary.BigEndian.Uint16(b[8:])
	r.Sequence = Sequence(binary.BigEndian.Uint64(b[16:]))
	r.ProducerID = binary.BigEndian.Uint64(b[24:])
	r.ProducerSeq = binary.BigEndian.Uint64(b[32:])
	r.TimestampMs = binary.BigEndian.Uint64(b[40:])
	r.LeaderEpoch = Epoch(binary.BigEndian.Uint32(b[48:]))
	r.ReplFlags = b[52]
	r.DelayMs = 0
	if r.Flags&FlagDelayed != 0 {
		r.DelayMs = unpackDelay(binary.BigEndian.Uint32(b[52:]) & 0xFFFFFF)
	}
	r.Key = b[RecordHeaderLen : RecordHeaderLen+keyLen : RecordHeaderLen+keyLen]
	r.Value = b[RecordHeaderLen+keyLen:]
	return n
}

// DueTime returns when a delayed record is due, in Unix milliseconds, or 0 for a record without a delay.
func DueTime(r *Record) uint64 {
	if r.DelayMs == 0 {
		return 0
	}
	return r.TimestampMs + uint64(r.DelayMs)
}
