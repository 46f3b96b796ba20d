package format

import "encoding/binary"

// HeadLen is how much of a record's start DecodeHead needs: the header, and enough of a batch for the batch's header.
const HeadLen = RecordHeaderLen + 40

// DecodeHead is DecodeRecord for at most HeadLen bytes at the start of a record, which it overwrites. It checks what it
// can without the checksum. r gets no Key, and as its Value whatever follows the header in b.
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
