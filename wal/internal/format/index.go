package format

import (
	"encoding/binary"
	"errors"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/wal/internal/prefetch"
)

// An index file (MMIX) accompanies each full segment, and the newest one after a clean shutdown. It is
// redundant: where it is missing or damaged the segment is read once and the index made again.
//
//	 0      4   5    6     8         10   12         16       24      32       36   40       64
//	+------+---+----+-----+---------+----+----------+--------+-------+--------+----+--------+--------+------+
//	|MMIX  |ver|zero|topic|partition|zero|entries n |base_seq|covered|blocks m|crc |zero    |n entries|m sums|
//	|      |u8 |u8  |u16  |u16      |u16 |u32       |u64     |u64    |u32     |u32 |24 bytes|        |u64   |
//	+------+---+----+-----+---------+----+----------+--------+-------+--------+----+--------+--------+------+
//
//	entry: sequence u64, timestamp_unix_ms u64, file_offset u32, record_len u32, 8 zero bytes
//
// covered is the length in bytes of the segment that the index describes. crc is the CRC-32C of the rest of the file.
// Each 64 KiB block of the segment has a sum, and an entry for the first record that starts in it, if any. The last
// block may be shorter. A sum is the XXH64 of the block, seeded with topic, partition, base sequence and offset, so
// that well-formed bytes from another offset or segment do not match. A sum of 0 means unknown.
//
// Version 2 belongs to feature level 6. In place of its zero bytes, an entry has the TimeBound of the records up to the
// next entry. Byte 5 of the header is 1 if the index is partial; see index_partial.go.
const (
	IndexVersion   = 2
	IndexHeaderLen = 64
	IndexEntryLen  = 32
	TimedEntryLen  = 24 + TimeBoundLen // in version 2
	IndexCRCOffset = 36

	// IndexBlock is the size in bytes of the segment blocks that get one checksum and at most one entry each.
	IndexBlock = 64 << 10
)

var MagicIndex = [4]byte{'M', 'M', 'I', 'X'}

// IndexEntry locates one record.
type IndexEntry struct {
	Sequence    Sequence
	TimestampMs uint64
	Offset      uint32
	RecordLen   uint32
	// Times covers this record and the following ones, up to the next entry.
	Times TimeBound
}

// end returns the offset after the record.
func (e *IndexEntry) end() int64 { return int64(e.Offset) + int64(e.RecordLen) + RecordLenBias }

// SegIndex is the index of a segment in memory.
type SegIndex struct {
	Entries []IndexEntry
	// Sums holds a checksum for each complete IndexBlock and, once the segment is finished, one for the partial block
	// at its end. 0 means unknown.
	Sums []uint64
	// Covered is the length of the segment that entries and sums describe.
	Covered int64
	// From is the offset from which entries are known. It is SegmentHeaderLen, unless the segment was continued after a
	// restart and its older part has not been read yet. In a partial index from a file it is Covered.
	From int64
	// StoresTimes selects version 2 of the file.
	StoresTimes bool
}

// Find returns the last entry at or before seq, from which a scan reaches seq. It returns false if there is none.
func (x *SegIndex) Find(seq Sequence) (IndexEntry, bool) {
	i := sort.Search(len(x.Entries), func(i int) bool { return x.Entries[i].Sequence > seq })
	if i == 0 {
		return IndexEntry{}, false
	}
	return x.Entries[i-1], true
}

// First returns the sequence of the first indexed record at or after off, or 0 if that is unknown.
func (x *SegIndex) First(off int64) Sequence {
	i := sort.Search(len(x.Entries), func(i int) bool { return int64(x.Entries[i].Offset) >= off })
	if i == len(x.Entries) || off < x.From {
		return 0
	}
	return x.Entries[i].Sequence
}

// FindTime returns the entry from which a scan reaches the first record with a timestamp of at least ms. That is the
// last entry before ms, or else the first entry. It returns false if the index is empty.
func (x *SegIndex) FindTime(ms uint64) (IndexEntry, bool) {
	if len(x.Entries) == 0 {
		return IndexEntry{}, false
	}
	i := sort.Search(len(x.Entries), func(i int) bool { return x.Entries[i].TimestampMs >= ms })
	return x.Entries[max(i-1, 0)], true
}

// Sum returns the sum of the block that starts at off and ends at end, or 0 where it is not known.
func (x *SegIndex) Sum(off, end int64) uint64 {
	i := int(off / IndexBlock)
	if i >= len(x.Sums) || (end-off < IndexBlock && end != x.Covered) {
		return 0
	}
	return x.Sums[i]
}

// BlockSeed returns the seed of the sum of the block at off.
func BlockSeed(id StreamID, base Sequence, off int64) uint64 {
	var b [20]byte
	binary.BigEndian.PutUint16(b[0:], id.Topic)
	binary.BigEndian.PutUint16(b[2:], id.Partition)
	binary.BigEndian.PutUint64(b[4:], uint64(base))
	binary.BigEndian.PutUint64(b[12:], uint64(off))
	return xxhash.Sum64(b[:])
}

// IndexBuilder makes a segment's index from its bytes in order.
type IndexBuilder struct {
	SegIndex
	id   StreamID
	base Sequence
	// Off is how far the segment's bytes have been hashed.
	Off    int64
	digest xxhash.Digest
	// nextUnindexedBlock is the first block that has no entry yet.
	nextUnindexedBlock int64
	// blockStartUnseen is set if the builder did not see the start of the current block, and so cannot compute its sum.
	blockStartUnseen bool
}

// Start prepares the builder for the segment's bytes from off on. Earlier bytes get no entries, and unknown sums.
func (b *IndexBuilder) Start(id StreamID, base Sequence, off int64) {
	b.id, b.base, b.Off = id, base, off
	b.Entries, b.Sums = b.Entries[:0], b.Sums[:0]
	b.Covered = off
	b.From = max(off, SegmentHeaderLen)
	b.nextUnindexedBlock = off / IndexBlock
	for range off / IndexBlock {
		b.Sums = append(b.Sums, 0)
	}
	b.blockStartUnseen = off%IndexBlock != 0
	b.digest.ResetWithSeed(BlockSeed(id, base, off))
}

// Write hashes the segment's next bytes.
func (b *IndexBuilder) Write(p []byte) {
	for len(p) > 0 {
		n := min(int(IndexBlock-b.Off%IndexBlock), len(p))
		if !b.blockStartUnseen {
			prefetch.HashUncached(&b.digest, p, n)
		}
		b.Off += int64(n)
		p = p[n:]
		if b.Off%IndexBlock == 0 {
			b.endBlock()
		}
	}
	b.Covered = b.Off
}

func (b *IndexBuilder) endBlock() {
	b.Sums = append(b.Sums, b.BlockSum())
	b.blockStartUnseen = false
	b.digest.ResetWithSeed(BlockSeed(b.id, b.base, b.Off))
}

// BlockSum returns the checksum of the current block so far, or 0 if it is unknown.
func (b *IndexBuilder) BlockSum() uint64 {
	if b.blockStartUnseen {
		return 0
	}
	return max(b.digest.Sum64(), 1)
}

// Finish adds the sum of the partial block at the end of the segment, if there is one.
func (b *IndexBuilder) Finish() {
	if b.Off%IndexBlock != 0 {
		b.Sums = append(b.Sums, b.BlockSum())
	}
}

// Complete reports whether the index describes the whole segment up to Covered.
func (b *IndexBuilder) Complete() bool {
	return b.From == SegmentHeaderLen && !slices.Contains(b.Sums, 0)
}

// Mark gives the record at off an entry if it is the first of its block, and adds its times to the last entry.
func (b *IndexBuilder) Mark(r *Record, off int64, size int) {
	if block := off / IndexBlock; block >= b.nextUnindexedBlock {
		b.nextUnindexedBlock = block + 1
		b.Entries = append(b.Entries, IndexEntry{
			Sequence: r.Sequence, TimestampMs: r.TimestampMs, Offset: uint32(off), RecordLen: uint32(size - RecordLenBias),
		})
	}
	b.Entries[len(b.Entries)-1].Times.Add(r)
}

// MarkRun calls Mark for each record of data, which will be written at off. It returns the last record's timestamp,
// the latest due time, and whether there is a gap record, a sparse batch or a redriven message.
func (b *IndexBuilder) MarkRun(data []byte, off int64) (lastMs, dueMs uint64, needsFiltering bool) {
	var r Record
	for it := Records(data); it.Next(&r); {
		b.Mark(&r, off+int64(it.Offset()), len(it.Bytes()))
		dueMs = max(dueMs, DueTime(&r))
		needsFiltering = needsFiltering || r.IsGap() || r.IsSparse() || r.Flags&FlagRedriven != 0
	}
	return r.TimestampMs, dueMs, needsFiltering
}

// IndexSize returns the length in bytes of the index file.
func IndexSize(x *SegIndex) int { return int(x.SumOffset(len(x.Sums))) }

// SumOffset returns where the index file has the sum of a block.
func (x *SegIndex) SumOffset(block int) int64 {
	return IndexHeaderLen + x.entryLen()*int64(len(x.Entries)) + 8*int64(block)
}

func (x *SegIndex) entryLen() int64 {
	if x.StoresTimes {
		return TimedEntryLen
	}
	return IndexEntryLen
}

// PutIndex encodes an index into dst, which has IndexSize bytes.
func PutIndex(dst []byte, id StreamID, base Sequence, x *SegIndex) {
	dst = dst[:IndexSize(x)]
	clear(dst[:IndexHeaderLen])
	copy(dst, MagicIndex[:])
	dst[4] = 1
	if x.StoresTimes {
		dst[4] = IndexVersion
		if x.Partial() {
			dst[5] = 1
		}
	}
	binary.BigEndian.PutUint16(dst[6:], id.Topic)
	binary.BigEndian.PutUint16(dst[8:], id.Partition)
	binary.BigEndian.PutUint32(dst[12:], uint32(len(x.Entries)))
	binary.BigEndian.PutUint64(dst[16:], uint64(base))
	binary.BigEndian.PutUint64(dst[24:], uint64(x.Covered))
	binary.BigEndian.PutUint32(dst[32:], uint32(len(x.Sums)))
	b := dst[IndexHeaderLen:]
	for i := range x.Entries {
		e := &x.Entries[i]
		binary.BigEndian.PutUint64(b[0:], uint64(e.Sequence))
		binary.BigEndian.PutUint64(b[8:], e.TimestampMs)
		binary.BigEndian.PutUint32(b[16:], e.Offset)
		binary.BigEndian.PutUint32(b[20:], e.RecordLen)
		binary.BigEndian.PutUint64(b[24:], 0)
		if x.StoresTimes {
			e.Times.Append(b[:24])
		}
		b = b[x.entryLen():]
	}
	for _, sum := range x.Sums {
		binary.BigEndian.PutUint64(b, sum)
		b = b[8:]
	}
	binary.BigEndian.PutUint32(dst[IndexCRCOffset:], CRCWithout(dst, IndexCRCOffset))
}

var (
	errIndexLen          = errors.New("the index's length disagrees with its counts")
	errIndexWrongSegment = errors.New("the index belongs to another segment")
	errIndexOrder        = errors.New("index entries are not in order or out of bounds")
	errIndexSumCoverage  = errors.New("the index's sums don't cover the segment")
)

// DecodeIndex decodes the index file of the segment (id, base). Errors are a *VersionError or a *CorruptionError
// without path.
func DecodeIndex(b []byte, id StreamID, base Sequence) (*SegIndex, error) {
	if len(b) < IndexHeaderLen {
		return nil, &CorruptionError{Offset: int64(len(b)), Cause: ErrHeaderShort}
	}
	sum := func(b []byte) error { return checkCRC(b, IndexCRCOffset) }
	if err := (fileFormat{MagicIndex, IndexVersion}).checkMagicAndVersion(b, sum); err != nil {
		return nil, err
	}
	if err := sum(b); err != nil {
		return nil, err
	}
	n, m := int64(binary.BigEndian.Uint32(b[12:])), int64(binary.BigEndian.Uint32(b[32:]))
	covered := binary.BigEndian.Uint64(b[24:])
	x := &SegIndex{Covered: int64(covered), From: SegmentHeaderLen, StoresTimes: b[4] == IndexVersion}
	if x.StoresTimes && b[5] == 1 {
		x.From = x.Covered
	}
	switch {
	case int64(len(b)) != IndexHeaderLen+n*x.entryLen()+m*8:
		return nil, &CorruptionError{Cause: errIndexLen}
	case binary.BigEndian.Uint16(b[6:]) != id.Topic || binary.BigEndian.Uint16(b[8:]) != id.Partition ||
		Sequence(binary.BigEndian.Uint64(b[16:])) != base:
		return nil, &CorruptionError{Cause: errIndexWrongSegment}
	case covered > 1<<32 || m != (int64(covered)+IndexBlock-1)/IndexBlock:
		return nil, &CorruptionError{Cause: errIndexSumCoverage}
	case (b[5] != 0 && !x.Partial()) || binary.BigEndian.Uint16(b[10:]) != 0 || !AllZero(b[40:IndexHeaderLen]):
		return nil, &CorruptionError{Cause: errHeaderReserved}
	}
	x.Entries, x.Sums = make([]IndexEntry, n), make([]uint64, m)
	if err := x.decodeEntries(b[IndexHeaderLen:], base); err != nil {
		return nil, err
	}
	return x, nil
}

// decodeEntries decodes b into x.Entries and x.Sums, which must already have the right lengths.
func (x *SegIndex) decodeEntries(b []byte, base Sequence) error {
	next, from := base, int64(SegmentHeaderLen)
	for i := range x.Entries {
		e := IndexEntry{
			Sequence: Sequence(binary.BigEndian.Uint64(b[0:])), TimestampMs: binary.BigEndian.Uint64(b[8:]),
			Offset: binary.BigEndian.Uint32(b[16:]), RecordLen: binary.BigEndian.Uint32(b[20:]),
		}
		if x.StoresTimes {
			e.Times = DecodeTimeBound(b[24:])
		}
		end := e.end()
		if e.Sequence < next || int64(e.Offset) < from || e.RecordLen < minRecordLen || end > x.Covered ||
			(!x.StoresTimes && binary.BigEndian.Uint64(b[24:]) != 0) {
			return &CorruptionError{Cause: errIndexOrder}
		}
		x.Entries[i] = e
		next, from = e.Sequence+1, end
		b = b[x.entryLen():]
	}
	for i := range x.Sums {
		x.Sums[i] = binary.BigEndian.Uint64(b)
		b = b[8:]
	}
	return nil
}

// Memory returns the index's size in memory, in bytes.
func (x *SegIndex) Memory() int { return cap(x.Entries)*TimedEntryLen + cap(x.Sums)*8 }

// Prepend adds x, the index of the segment's part before the offset given to Start. The sum of the block that contains
// that offset stays unknown. If x is partial, the builder remains so, and a later call replaces x.
func (b *IndexBuilder) Prepend(x *SegIndex) {
	entries := make([]IndexEntry, 0, len(x.Entries)+len(b.Entries)+64)
	b.Entries = append(append(entries, x.Entries...), b.Entries[b.entriesBefore(b.From):]...)
	copy(b.Sums[:min(int(b.From/IndexBlock), len(b.Sums))], x.Sums)
	if !x.Partial() {
		b.From = SegmentHeaderLen
	}
}

// BlockSum returns the sum of a block of a segment.
func BlockSum(d *xxhash.Digest, id StreamID, base Sequence, off int64, b []byte) uint64 {
	d.ResetWithSeed(BlockSeed(id, base, off))
	_, _ = d.Write(b)
	return max(d.Sum64(), 1)
}
