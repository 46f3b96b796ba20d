package format

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// HeadLen is how much of a record's start DecodeHead needs: the header, and enough of a batch for the batch's header.
const HeadLen = RecordHeaderLen + 40

// DecodeHead is DecodeRecord for at most HeadLen bytes at the start of a record, which it overwrites. It checks what it
// can without the rest. r gets no Key, and as its Value whatever follows the header in b.
func DecodeHead(b []byte, r *Record) (n int, err error) {
	if len(b) < RecordHeaderLen {
		return 0, ErrShort
	}
	be := binary.BigEndian
	flags, keyLen, valueLen := be.Uint16(b[8:]), int(be.Uint16(b[10:])), int64(be.Uint32(b[12:]))
	n = RecordSize(keyLen, int(valueLen))
	switch {
	case valueLen > int64(ValueLimit(flags)) || int64(be.Uint32(b)) != int64(n-RecordLenBias):
		return 0, &CorruptionError{Cause: errRecordLengths}
	case keyLen > 0 && flags&(FlagKey|FlagBatch) != FlagKey, keyLen == 0 && flags&FlagKey != 0:
		return 0, &CorruptionError{Cause: errRecordKeyFlag}
	}
	if flags&FlagBatch != 0 {
		if err := checkBatchHead(b, int(valueLen)); err != nil {
			return 0, &CorruptionError{Cause: err}
		}
	}
	// The rest is checked as a record that has no key and ends with b.
	b = b[:min(len(b), n)]
	be.PutUint16(b[8:], flags&^FlagKey)
	be.PutUint16(b[10:], 0)
	be.PutUint32(b[12:], uint32(len(b)-RecordHeaderLen))
	if err := checkRecord(b); err != nil {
		return 0, &CorruptionError{Cause: err}
	}
	PeekRecord(b, r)
	r.Flags = flags
	return n, nil
}

// checkBatchHead verifies the headers of a record and of its batch: both checksums cover the body, so one follows from
// the other. A Kafka consumer gets times and the epoch from the record's header, and cannot verify them itself.
// Batches that have tags or cannot be parsed pass; they do not reach Kafka consumers unread.
func checkBatchHead(b []byte, valueLen int) error {
	const end = RecordHeaderLen + batch.HeaderLen
	if h, err := batch.ParsePrefix(b[RecordHeaderLen:], valueLen); err == nil && h.TagsLen == 0 {
		got := batch.Rechecksum(b[crcStartOffset:end], b[RecordHeaderLen:end], valueLen-batch.HeaderLen)
		if want := binary.BigEndian.Uint32(b[4:]); got != want {
			return &ChecksumError{Want: uint64(want), Got: uint64(got)}
		}
	}
	return nil
}
