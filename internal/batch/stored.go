package batch

import (
	"fmt"
	"hash/crc32"
	"math"
)

// The parts of package wal's record format that clients need. They cannot import wal, which builds only on Linux.
const (
	recordHeaderLen = 56
	delayBits       = 20

	flagRedriven = 1 << 2
	flagBatch    = 1 << 4

	timeTypeShift = 8
)

// TimeType is the timestamp type that a topic had when a Kafka producer's batch was stored. It is 0 for other records.
type TimeType uint8

// Kafka's timestamp types.
const (
	CreateTime TimeType = 1 << iota
	AppendTime
	// ImportedTime is LogAppendTime by the clock of the broker that the batch was imported from. Each message has it
	// as its producer time.
	ImportedTime = CreateTime | AppendTime
)

// Stored is a message together with what its stored record says about it.
type Stored struct {
	// Message has, for a record that is not a batch, TimeMs 0, no headers, a nil Key if that is empty, and the Size of key and value.
	Message
	Sequence                uint64
	ProducerID, ProducerSeq uint64
	// StoredAtMs is the broker's time in Unix milliseconds. Groups receive the message DelayMs after it.
	StoredAtMs int64
	DelayMs    uint32
	Redriven   bool
	// Batched reports whether the record is a batch.
	Batched  bool
	TimeType TimeType
}

// Scanner reads the messages of the stored records in a MSG_BATCH or RECORDS frame, and verifies the checksums of records and batches.
// A message aliases the records or, if it was compressed, a buffer that is never reused.
type Scanner struct {
	// Stored is the current message.
	Stored
	// Keep, if set, copies each uncompressed record, so that messages alias the copy instead.
	Keep func([]byte) []byte
	// Owner, if set, saves NextRun from copying large records. Call Close afterward.
	Owner Owner

	taken   *buffer // from Owner
	records []byte
	header  Header
	body    []byte
	left    int // messages in body
	// numbered: the batch's messages have producer sequences.
	numbered bool
	err      error
}

// Reset starts reading records, which it borrows.
func (s *Scanner) Reset(records []byte) { *s = Scanner{Keep: s.Keep, Owner: s.Owner, records: records} }

// Err returns the error that stopped Next, if any.
func (s *Scanner) Err() error { return s.err }

// Next advances to the next message. It returns false at the end or on an error.
func (s *Scanner) Next() bool {
	switch {
	case s.err != nil, s.left == 0 && len(s.records) == 0:
		return false
	case s.left > 0:
		s.Sequence++
		if s.numbered {
			s.ProducerSeq++
		}
	default:
		s.err = s.nextRecord()
		if s.err != nil || !s.Batched {
			return s.err == nil
		}
	}
	n := NextMessage(s.body, &s.header, &s.Message)
	s.body, s.left = s.body[n:], s.left-1
	if n == 0 || (s.left == 0) != (len(s.body) == 0) {
		s.err = invalid("the message at sequence %d is malformed", s.Sequence)
	}
	return s.err == nil
}

func (s *Scanner) nextRecord() (err error) {
	if err := s.readRecord(s.Keep); err != nil || !s.Batched {
		return err
	}
	s.header, s.body, err = openVerified(s.Value, nil)
	if err != nil {
		return fmt.Errorf("record at sequence %d: %w", s.Sequence, err)
	}
	s.left, s.numbered = s.header.Count, s.ProducerSeq != 0
	return nil
}

// verifyInRecord verifies the checksum of the batch that begins at record[at], after the record's own has matched.
// Both cover the same body, so a large one is not read a second time.
func verifyInRecord(record []byte, at int) error {
	const minDerived = 8 << 10 // below this, reading the body is faster than the arithmetic
	value := record[at:]
	if err := refuseSparse(value); err != nil {
		return err
	}
	h, err := ParseHeader(value)
	if err != nil {
		return err
	}
	head := HeaderLen + h.TagsLen
	if len(value)-head >= minDerived &&
		Rechecksum(record[8:at+head], value[:head], len(value)-head) == be.Uint32(record[4:]) {
		return nil
	}
	return verify(value)
}

// readRecord verifies the next record and its batch, and sets s.Stored to it, with the batch as its value.
// keep may be nil.
func (s *Scanner) readRecord(keep func([]byte) []byte) error {
	b := s.records
	if len(b) < recordHeaderLen {
		return invalid("a record is truncated to %d bytes", len(b))
	}
	size, keyEnd, sequence := int64(be.Uint32(b))+4, recordHeaderLen+int(be.Uint16(b[10:])), be.Uint64(b[16:])
	if size > int64(len(b)) || size != int64(keyEnd)+int64(be.Uint32(b[12:])) {
		return invalid("the record at sequence %d has the wrong length", sequence)
	}
	b, s.records = b[:size:size], b[size:]
	if be.Uint32(b[4:]) != crc32.Checksum(b[8:], castagnoli) {
		return invalid("checksum mismatch in the record at sequence %d", sequence)
	}
	flags, delay := be.Uint16(b[8:]), uint64(be.Uint32(b[52:])&(1<<24-1))
	if flags&flagBatch != 0 {
		if err := verifyInRecord(b, keyEnd); err != nil {
			return fmt.Errorf("record at sequence %d: %w", sequence, err)
		}
	}
	compressed := flags&flagBatch != 0 && len(b) > keyEnd+1 && Codec(b[keyEnd+1]) != None
	if keep != nil && !compressed {
		b = keep(b)[:size:size]
	}
	s.Stored = Stored{
		Message:  Message{Value: b[keyEnd:], Size: len(b) - recordHeaderLen},
		Sequence: sequence, ProducerID: be.Uint64(b[24:]), ProducerSeq: be.Uint64(b[32:]), StoredAtMs: int64(be.Uint64(b[40:])),
		DelayMs:  uint32(min((delay&(1<<delayBits-1))<<(delay>>delayBits), math.MaxUint32)),
		Redriven: flags&flagRedriven != 0, Batched: flags&flagBatch != 0,
		TimeType: TimeType(flags>>timeTypeShift) & (CreateTime | AppendTime),
	}
	if keyEnd > recordHeaderLen {
		s.Key = b[recordHeaderLen:keyEnd:keyEnd]
	}
	return nil
}
