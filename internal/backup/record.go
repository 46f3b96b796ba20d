package backup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// The parts of a stored record that a backup checks. Package wal defines the format, but builds only on Linux.
const (
	recordHeaderLen = 56
	maxRecordLen    = protocol.MaxFrameLen + 64<<10
	crcAt           = 4
	flagsAt         = 8
	sequenceAt      = 16
	batchCountAt    = recordHeaderLen + 2
	flagBatch       = 1 << 4
	flagGap         = 1 << 12 // a gap record has its count where a batch has it
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errShortRecord = errors.New("a record is truncated")
)

// record is one stored record, which covers the sequences from first up to, but excluding, next.
type record struct {
	data        []byte
	first, next uint64
	crc         uint32
}

// recordLen returns the length of the record whose first four bytes are in b.
func recordLen(b []byte) (int, error) {
	if len(b) < crcAt {
		return 0, errShortRecord
	}
	n := int64(binary.BigEndian.Uint32(b)) + crcAt
	if n < recordHeaderLen || n > maxRecordLen {
		return 0, fmt.Errorf("a record has the invalid length %d", n)
	}
	return int(n), nil
}

// parseRecord checks the record at the start of b. Its data aliases b.
func parseRecord(b []byte) (record, error) {
	n, err := recordLen(b)
	if err != nil {
		return record{}, err
	}
	if n > len(b) {
		return record{}, errShortRecord
	}
	r := record{data: b[:n], first: binary.BigEndian.Uint64(b[sequenceAt:]), crc: binary.BigEndian.Uint32(b[crcAt:])}
	if crc32.Checksum(b[flagsAt:n], castagnoli) != r.crc {
		return record{}, errors.New("a record's checksum does not match")
	}
	count := uint64(1)
	if binary.BigEndian.Uint16(b[flagsAt:])&(flagBatch|flagGap) != 0 {
		if n < batchCountAt+4 {
			return record{}, errShortRecord
		}
		count = uint64(binary.BigEndian.Uint32(b[batchCountAt:]))
	}
	if count == 0 || r.first == 0 || r.first > math.MaxInt64 {
		return record{}, fmt.Errorf("a record has the invalid sequence %d or count %d", r.first, count)
	}
	r.next = r.first + count
	return r, nil
}
