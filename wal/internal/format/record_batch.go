package format

import (
	"encoding/binary"
	"errors"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// A record with FlagBatch holds several messages of one partition. It has no key, and covers consecutive sequences and
// producer sequences from those in its header on, with one timestamp and one delay. It is stored, read and trimmed
// whole. Package internal/batch defines its value, of which storage reads only the version and the count:
//
//	version u8 | codec u8 | count u32 | ...
const (
	batchCountOffset = 2
	// MaxBatchCount is the most messages in a stored batch; the protocol allows fewer. An entry that has reached
	// MaxEntryCount sequences takes no further record. Together, the limits keep Entry.Count from overflowing.
	MaxBatchCount = 1 << 24
	MaxEntryCount = 1 << 30
)

var ErrRecordBatch = errors.New("the batch record has a key or an invalid message count")

// Count returns how many sequences the record covers: 1, unless it is a batch or a gap.
func (r *Record) Count() int {
	if r.Flags&(FlagBatch|FlagGap) == 0 {
		return 1
	}
	return int(binary.BigEndian.Uint32(r.Value[batchCountOffset:]))
}

// IsSparse reports whether r is a batch that has no message at some of its sequences, from feature level 6.
func (r *Record) IsSparse() bool { return r.Flags&FlagBatch != 0 && r.Value[0] == batch.SparseVersion }

// NeedsFiltering reports whether some readers must not get r as it is stored. That holds for a control record and a
// sparse batch, and may hold for a redriven message, which can be meant for one consumer group.
func (r *Record) NeedsFiltering() bool {
	return r.Flags&(FlagControl|FlagRedriven) != 0 || r.IsSparse()
}

// Last returns the last sequence that the record covers.
func (r *Record) Last() Sequence { return r.Sequence + Sequence(r.Count()) - 1 }

// ValueLimit returns the largest value length of a record with these flags. Either limit fits in MaxRecordLen.
func ValueLimit(flags uint16) int {
	if flags&FlagBatch != 0 {
		return protocol.MaxBatchLen
	}
	return MaxValueLen
}

// ValidBatch reports whether a record with this key length and value may have FlagBatch.
func ValidBatch(keyLen int, value []byte) bool {
	if keyLen != 0 || len(value) < batchCountOffset+4 {
		return false
	}
	count := binary.BigEndian.Uint32(value[batchCountOffset:])
	return count >= 1 && count <= MaxBatchCount
}
