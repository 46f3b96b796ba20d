package format

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/ring"
)

// A log file holds committed records of one stream: a partition's segment (MMQS), the delivery ledger (MMLQ) or the
// metadata mutation log (MMML). The three differ in magic and name only.
//
//	 0                                                    4096
//	+----------------------------------------------------+--------+--------+------+-----+--------+---
//	| header                                             | record | record |  ... | pad | record | ...
//	+----------------------------------------------------+--------+--------+------+-----+--------+---
//	 0      4   5   6     8         10      12         16       24         32    36
//	+------+---+---+-----+---------+-------+----------+--------+----------+-----+------------------+
//	|magic |ver|hdr|topic|partition|journal|header_len|base_seq|created_ms|crc  |zero to header_len|
//	|      |u8 |u8 |u16  |u16      |u16    |u32       |u64     |u64       |u32  |                  |
//	+------+---+---+-----+---------+-------+----------+--------+----------+-----+------------------+
//
// ver and hdr are 1. crc is the CRC-32C of the rest of the header. Topic and partition are 0 outside MMQS. base_seq is
// the sequence of the first record. Records are stored back to back. A record_len of 0 marks padding: the next record
// starts at the next 4 KiB boundary. Every sweep pads the file, so that a durable block is never written again. Padding
// is at least 4 bytes, the size of a record_len. If less is left of the block, it also fills the whole next block.
const (
	SegmentHeaderLen     = ring.BlockSize
	SegmentFormatVersion = 1
	SegmentHeaderVersion = 1
	SegmentCRCOffset     = 32

	// MaxSegmentBytes bounds StoreOptions.SegmentMaxBytes: offsets are 32 bits wide and a segment may exceed its limit
	// by one round.
	MaxSegmentBytes = 4<<30 - 17<<20
)

var (
	MagicSegment  = [4]byte{'M', 'M', 'Q', 'S'}
	MagicLedger   = [4]byte{'M', 'M', 'L', 'Q'}
	MagicMetadata = [4]byte{'M', 'M', 'M', 'L'}
)

var (
	ErrMagic          = errors.New("the file doesn't start with the magic of its format")
	ErrHeaderShort    = errors.New("the file ends inside its header")
	errHeaderLen      = errors.New("the header's length is wrong")
	errHeaderReserved = errors.New("reserved bytes of the header are not zero")
	ErrMisplaced      = errors.New("the header names another stream or base sequence than the file's path")
)

// SegmentHeader is the decoded first block of a log file.
type SegmentHeader struct {
	Stream    StreamID
	Journal   int
	Base      Sequence
	CreatedMs uint64
}

func segmentMagic(k StreamKind) [4]byte {
	switch k {
	case Ledger:
		return MagicLedger
	case Metadata:
		return MagicMetadata
	case Messages, Replica:
	}
	return MagicSegment
}

// PutSegmentHeader encodes h into the first SegmentHeaderLen bytes of dst.
func PutSegmentHeader(dst []byte, h *SegmentHeader) {
	dst = dst[:SegmentHeaderLen]
	clear(dst)
	magic := segmentMagic(h.Stream.Kind)
	copy(dst, magic[:])
	dst[4] = SegmentFormatVersion
	dst[5] = SegmentHeaderVersion
	binary.BigEndian.PutUint16(dst[6:], h.Stream.Topic)
	binary.BigEndian.PutUint16(dst[8:], h.Stream.Partition)
	binary.BigEndian.PutUint16(dst[10:], uint16(h.Journal))
	binary.BigEndian.PutUint32(dst[12:], SegmentHeaderLen)
	binary.BigEndian.PutUint64(dst[16:], uint64(h.Base))
	binary.BigEndian.PutUint64(dst[24:], h.CreatedMs)
	binary.BigEndian.PutUint32(dst[SegmentCRCOffset:], CRCWithout(dst, SegmentCRCOffset))
}

// DecodeSegmentHeader checks and decodes the header of a log file of the given kind. Errors are a *VersionError or a
// *CorruptionError, without path.
func DecodeSegmentHeader(b []byte, kind StreamKind) (h SegmentHeader, err error) {
	if len(b) < SegmentHeaderLen {
		return h, &CorruptionError{Offset: int64(len(b)), Cause: ErrHeaderShort}
	}
	b = b[:SegmentHeaderLen]
	sum := func(b []byte) error { return checkCRC(b, SegmentCRCOffset) }
	if err := (fileFormat{segmentMagic(kind), SegmentFormatVersion}).checkMagicAndVersion(b, sum); err != nil {
		return h, err
	}
	if b[5] > SegmentHeaderVersion {
		return h, NewerVersion(b, 5, SegmentHeaderVersion, sum)
	}
	if err := sum(b); err != nil {
		return h, err
	}
	if binary.BigEndian.Uint32(b[12:]) != SegmentHeaderLen {
		return h, &CorruptionError{Cause: errHeaderLen}
	}
	if b[5] == 0 || !AllZero(b[SegmentCRCOffset+4:]) {
		return h, &CorruptionError{Cause: errHeaderReserved}
	}
	h.Stream = StreamID{Kind: kind, Topic: binary.BigEndian.Uint16(b[6:]), Partition: binary.BigEndian.Uint16(b[8:])}
	h.Journal = int(binary.BigEndian.Uint16(b[10:]))
	h.Base = Sequence(binary.BigEndian.Uint64(b[16:]))
	h.CreatedMs = binary.BigEndian.Uint64(b[24:])
	return h, nil
}

// fileFormat holds a format's magic and the newest version that this build reads.
type fileFormat struct {
	magic   [4]byte
	version uint8
}

// checkMagicAndVersion checks the first 5 bytes of a file. The version is checked before the checksum, because a newer
// format may compute that differently. sum verifies the checksum as this build defines it.
func (f fileFormat) checkMagicAndVersion(b []byte, sum func(b []byte) error) error {
	if [4]byte(b[:4]) != f.magic {
		return &CorruptionError{Cause: ErrMagic}
	}
	switch {
	case b[4] > f.version:
		return NewerVersion(b, 4, f.version, sum)
	case b[4] == 0:
		return &CorruptionError{Offset: 4, Cause: errors.New("format version 0 doesn't exist")}
	}
	return nil
}

// NewerVersion returns the error for a version byte b[at] that exceeds supported. If the checksum matches once that
// byte is replaced by a known version, the byte is damaged and the result is a *CorruptionError. Otherwise it is a
// *VersionError.
func NewerVersion(b []byte, at int, supported uint8, sum func(b []byte) error) error {
	version := b[at]
	if sum(b) == nil {
		return &VersionError{Version: version, Supported: supported, Intact: true}
	}
	b = slices.Clone(b)
	for known := supported; known > 0; known-- {
		b[at] = known
		if sum(b) == nil {
			return &CorruptionError{Cause: fmt.Errorf("%w: it is %d, and the checksum that of version %d",
				errVersionByte, version, known)}
		}
	}
	return &VersionError{Version: version, Supported: supported}
}

var errVersionByte = errors.New("the format version is damaged")

// CRCWithout returns the CRC-32C of b without the 4 bytes at off, which hold the checksum itself.
func CRCWithout(b []byte, off int) uint32 {
	return crc32.Update(crc32.Checksum(b[:off], Castagnoli), Castagnoli, b[off+4:])
}

func checkCRC(b []byte, off int) error {
	if want, got := binary.BigEndian.Uint32(b[off:]), CRCWithout(b, off); want != got {
		return &CorruptionError{Cause: &ChecksumError{Want: uint64(want), Got: uint64(got)}}
	}
	return nil
}

// PadLen returns how many zero bytes pad a log file from off to a block boundary. The result is 0 at a boundary, and
// otherwise at least 4.
func PadLen(off int64) int {
	n := int(-off & (ring.BlockSize - 1))
	if n > 0 && n < 4 {
		n += ring.BlockSize
	}
	return n
}

// NextBlock returns the first block boundary after off.
func NextBlock(off int64) int64 { return off&^(ring.BlockSize-1) + ring.BlockSize }

// File and directory names. Numbers are decimal, and sequences have 20 digits so that names sort in sequence order.
const (
	TopicsDir      = "topics"
	LedgerDir      = "ledger"
	MetadataDir    = "metadata"
	JournalDir     = "journal"
	SegmentSuffix  = ".mqs"
	IndexSuffix    = ".mqi"
	LedgerActive   = "delivery.mql"
	LedgerTorn     = "delivery.mql.torn" // kept for inspection
	ledgerPrefix   = "delivery-"
	ledgerSuffix   = ".mql"
	MetadataPrefix = "mmml-"
	metadataSuffix = ".log"
	CheckpointFile = "checkpoint.mqc"
	DeletedPrefix  = ".deleted-"
)

// TopicDir returns a topic's directory in the data directory dir.
func TopicDir(dir string, topic uint16) string {
	return filepath.Join(dir, TopicsDir, strconv.Itoa(int(topic)))
}

// StreamDir returns the directory of a stream's log files.
func StreamDir(dir string, journal int, id StreamID) string {
	switch id.Kind {
	case Ledger:
		return filepath.Join(dir, LedgerDir, strconv.Itoa(journal))
	case Metadata:
		return filepath.Join(dir, MetadataDir)
	case Messages, Replica:
	}
	return filepath.Join(TopicDir(dir, id.Topic), strconv.Itoa(int(id.Partition)))
}

// SequenceName formats a sequence for a file name.
func SequenceName(base Sequence) string { return fmt.Sprintf("%020d", uint64(base)) }

// LogName returns the name of a log file. The newest ledger file has a name of its own; it is renamed when another
// follows it.
func LogName(kind StreamKind, base Sequence, active bool) string {
	switch {
	case kind == Ledger && active:
		return LedgerActive
	case kind == Ledger:
		return ledgerPrefix + SequenceName(base) + ledgerSuffix
	case kind == Metadata:
		return MetadataPrefix + SequenceName(base) + metadataSuffix
	default:
		return SequenceName(base) + SegmentSuffix
	}
}

// ParseLogName is the reverse of LogName for all but the newest ledger file, whose name has no base sequence.
func ParseLogName(kind StreamKind, name string) (base Sequence, ok bool) {
	prefix, suffix := "", SegmentSuffix
	switch kind {
	case Ledger:
		prefix, suffix = ledgerPrefix, ledgerSuffix
	case Metadata:
		prefix, suffix = MetadataPrefix, metadataSuffix
	case Messages, Replica:
	}
	digits, ok := strings.CutPrefix(name, prefix)
	if !ok {
		return 0, false
	}
	if digits, ok = strings.CutSuffix(digits, suffix); !ok || len(digits) != 20 {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return Sequence(n), err == nil && n > 0
}

// ParseID parses a directory name that is a topic or partition number. It rejects leading zeros.
func ParseID(name string) (uint16, bool) {
	n, err := strconv.ParseUint(name, 10, 16)
	return uint16(n), err == nil && strconv.FormatUint(n, 10) == name
}

// TmpSuffix ends the name of a file until it is complete and renamed.
const TmpSuffix = ".tmp"

// AllZero reports whether b holds only zeros. It compares b with itself shifted by one byte, which bytes.Equal
// vectorizes.
func AllZero(b []byte) bool { return len(b) == 0 || (b[0] == 0 && bytes.Equal(b[1:], b[:len(b)-1])) }

// BlockAlign rounds n up to whole blocks.
func BlockAlign(n int) int { return (n + ring.BlockSize - 1) &^ (ring.BlockSize - 1) }

// DeletedName returns the name of a deleted topic's directory while its files are being removed.
func DeletedName(topic uint16, journal, n int) string {
	return fmt.Sprintf("%s%d-%d-%d", DeletedPrefix, topic, journal, n)
}

// TrashName returns the name, in TopicsDir, of the directory whose files await paced removal. Releases without a trash
// ignore it.
func TrashName(journal int) string { return ".trash-" + strconv.Itoa(journal) }

// ParseDeletedName is the reverse of DeletedName.
func ParseDeletedName(name string) (topic uint16, journal, n int, ok bool) {
	rest, ok := strings.CutPrefix(name, DeletedPrefix)
	if !ok {
		return 0, 0, 0, false
	}
	parts := strings.Split(rest, "-")
	if len(parts) != 3 {
		return 0, 0, 0, false
	}
	topic, ok = ParseID(parts[0])
	j, err1 := strconv.ParseUint(parts[1], 10, 16)
	k, err2 := strconv.ParseUint(parts[2], 10, 31)
	return topic, int(j), int(k), ok && err1 == nil && err2 == nil && DeletedName(topic, int(j), int(k)) == name
}
