package journal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	Magic       = "MMJL"
	Version     = 1
	MarkMagic   = "MMJM"
	MarkVersion = 1

	// FileHeaderLen is the block at the start of a journal file; the first round follows it.
	FileHeaderLen = ring.BlockSize
	// fileHeaderUsedBytes is how much of that block carries fields; the rest is zero.
	fileHeaderUsedBytes = 48
	// maxFileBytes bounds a journal file.
	maxFileBytes = 4 << 30

	MarkSlotLen   = ring.BlockSize
	MarkSlots     = 2
	markUsedBytes = 64
	MarkName      = "mark"

	journalPrefix = "journal-"
	Suffix        = ".mmj"
)

// File is an open file of a journal.
type File struct {
	path   string
	Number uint32
	fd     int
	Size   int64
	// Key is a random secret, chosen when the file is created, that is mixed into the checksums of its rounds.
	Key uint64
	// lastRound is the newest round written since the file was last recycled. It is valid once the file is full.
	lastRound format.RoundNumber

	// Scrub uses the remaining fields from another goroutine. nextOlderFile links the list that Journal.newestFile
	// heads.
	nextOlderFile *File
	// firstRound is the file's first round while the journal is writing to it, and otherwise 0.
	firstRound atomic.Uint64
	// retireRequested asks the journal to switch to another file before this one is full; see Scrub.Retire.
	retireRequested atomic.Bool
}

// usableBytes returns how many bytes of rounds the file holds.
func (f *File) usableBytes() int64 { return f.Size - FileHeaderLen }

func journalFileName(number uint32) string {
	return fmt.Sprintf("%s%06d%s", journalPrefix, number, Suffix)
}

// ParseFileName returns the number in a journal file's name.
func ParseFileName(name string) (number uint32, ok bool) {
	digits, ok := strings.CutPrefix(name, journalPrefix)
	if !ok {
		return 0, false
	}
	digits, ok = strings.CutSuffix(digits, Suffix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 32)
	if err != nil || n == 0 || journalFileName(uint32(n)) != name {
		return 0, false
	}
	return uint32(n), true
}

// PutFileHeader encodes the header block of a journal file into b, which has FileHeaderLen bytes.
func PutFileHeader(b []byte, journal int, f *File) {
	clear(b[:FileHeaderLen])
	copy(b, Magic)
	b[4] = Version
	binary.BigEndian.PutUint16(b[6:], uint16(journal))
	binary.BigEndian.PutUint32(b[8:], f.Number)
	binary.BigEndian.PutUint64(b[16:], uint64(f.Size))
	binary.BigEndian.PutUint64(b[24:], f.Key)
	binary.BigEndian.PutUint64(b[40:], xxhash.Sum64(b[:40]))
}

var (
	ErrFileMagic       = errors.New("it does not start with the journal's magic " + Magic)
	errReservedNotZero = errors.New("reserved bytes of the header are not zero")
	errFileSize        = errors.New("the header's file size is out of range")
)

// DecodeFileHeader decodes the header block of the journal file at path. It checks the version right after the magic,
// because a newer format may have changed everything else.
func DecodeFileHeader(path string, b []byte, journal int, number uint32) (*File, error) {
	corrupt := func(err error) error { return &format.CorruptionError{Path: path, Cause: err} }
	if string(b[:4]) != Magic {
		return nil, corrupt(ErrFileMagic)
	}
	sum := func(b []byte) error {
		if want, got := binary.BigEndian.Uint64(b[40:]), xxhash.Sum64(b[:40]); want != got {
			return &format.ChecksumError{Want: want, Got: got}
		}
		return nil
	}
	if b[4] > Version {
		return nil, format.WithPath(path, format.NewerVersion(b, 4, Version, sum))
	}
	if err := sum(b); err != nil {
		return nil, corrupt(err)
	}
	f := &File{
		path:   path,
		Number: binary.BigEndian.Uint32(b[8:]),
		Size:   int64(binary.BigEndian.Uint64(b[16:])),
		Key:    binary.BigEndian.Uint64(b[24:]),
	}
	id := int(binary.BigEndian.Uint16(b[6:]))
	switch {
	case b[4] == 0 || b[5] != 0 || !format.AllZero(b[12:16]) || !format.AllZero(b[32:40]) || !format.AllZero(b[fileHeaderUsedBytes:FileHeaderLen]):
		return nil, corrupt(errReservedNotZero)
	case id != journal:
		return nil, corrupt(fmt.Errorf("it belongs to journal %d, not %d", id, journal))
	case f.Number != number:
		return nil, corrupt(fmt.Errorf("its header says file %d, its name %d", f.Number, number))
	case f.Size < FileHeaderLen+ring.BlockSize || f.Size > maxFileBytes || f.Size%ring.BlockSize != 0:
		return nil, corrupt(errFileSize)
	}
	return f, nil
}

// Mark is the content of one slot of the mark file. It proves that Round, and every round before it, was durable.
type Mark struct {
	Generation uint64
	Round      format.RoundNumber
	Epoch      format.Epoch
	Sum, Nonce uint64
}

// PutMark encodes one slot of the mark file into b.
func PutMark(b []byte, journal int, m *Mark) {
	clear(b[:MarkSlotLen])
	copy(b, MarkMagic)
	b[4] = MarkVersion
	binary.BigEndian.PutUint16(b[6:], uint16(journal))
	binary.BigEndian.PutUint32(b[8:], uint32(m.Epoch))
	binary.BigEndian.PutUint64(b[16:], m.Generation)
	binary.BigEndian.PutUint64(b[24:], uint64(m.Round))
	binary.BigEndian.PutUint64(b[32:], m.Sum)
	binary.BigEndian.PutUint64(b[40:], m.Nonce)
	binary.BigEndian.PutUint64(b[56:], xxhash.Sum64(b[:56]))
}

// DecodeMark reads one slot. ok is false if the slot was never written, is torn or damaged, or belongs to another
// journal.
func DecodeMark(path string, b []byte, journal int) (m Mark, ok bool, err error) {
	if string(b[:4]) != MarkMagic {
		return m, false, nil
	}
	if binary.BigEndian.Uint64(b[56:]) != xxhash.Sum64(b[:56]) {
		return m, false, nil
	}
	if b[4] > MarkVersion {
		return m, false, &format.VersionError{Path: path, Version: b[4], Supported: MarkVersion, Intact: true}
	}
	if int(binary.BigEndian.Uint16(b[6:])) != journal {
		return m, false, nil
	}
	return Mark{
		Generation: binary.BigEndian.Uint64(b[16:]),
		Round:      format.RoundNumber(binary.BigEndian.Uint64(b[24:])),
		Epoch:      format.Epoch(binary.BigEndian.Uint32(b[8:])),
		Sum:        binary.BigEndian.Uint64(b[32:]),
		Nonce:      binary.BigEndian.Uint64(b[40:]),
	}, true, nil
}

func systemRandom() uint64 {
	var b [8]byte
	// crypto/rand.Read never fails: the program ends where the system has no randomness.
	_, _ = rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:])
}
