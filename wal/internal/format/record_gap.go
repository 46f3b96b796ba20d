package format

import (
	"encoding/binary"
	"errors"
)

// A gap record takes the sequences at which an imported partition has no messages, so that storage stays dense. Its
// flags are exactly GapFlags. It has no key, and its value has the count where a batch has it:
//
//	zero u16 | count u32
const (
	GapFlags = FlagControl | FlagGap
	// MaxGapCount is the most sequences of one gap record.
	MaxGapCount = MaxBatchCount

	gapValueLen = batchCountOffset + 4
)

var errRecordGap = errors.New("the gap record has other flags, a key or an invalid count")

// IsGap reports whether r is a gap record.
func (r *Record) IsGap() bool { return r.Flags&FlagGap != 0 }

// GapValue returns the value of a gap record that takes count sequences, from 1 to MaxGapCount.
func GapValue(count uint32) []byte {
	return binary.BigEndian.AppendUint32(make([]byte, batchCountOffset, gapValueLen), count)
}

// ValidGap reports whether a record with these flags, key length and value is a well-formed gap record.
func ValidGap(flags uint16, keyLen int, value []byte) bool {
	return flags == GapFlags && len(value) == gapValueLen && binary.BigEndian.Uint16(value) == 0 &&
		ValidBatch(keyLen, value)
}
