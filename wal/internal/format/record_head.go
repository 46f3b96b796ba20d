package format

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// HeadLen is how many bytes of a record DecodeHead needs. They cover the record's header and that of a batch.
const HeadLen = RecordHeaderLen + 40

// DecodeHead is DecodeRecord for at most the first HeadLen bytes of a record. It modifies b, and makes only the checks
// that do not need the rest of the record. r.Key is empty, and r.Value is whatever follows the header in b.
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
	// Rewrite the header to describe a record that has no key and ends with b, so that checkRecord can check the other
	// fields.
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

// checkBatchHead verifies the headers of a record and of its batch without reading the body. Both checksums cover the
// body, so one can be derived from the other. A Kafka consumer gets times and the epoch from the record's header, and
// cannot verify them itself. Batches that have tags or cannot be parsed are not checked here, because the broker reads
// them in full before a Kafka consumer gets them.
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
