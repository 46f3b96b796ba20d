package format

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"path/filepath"
	"strconv"

	"github.com/mortarmq/mortarmq/ring"
)

// A partition's checkpoint (MMQC, checkpoint.mqc) is 21 bytes:
//
//	 0      4   5        9               17                21
//	+------+---+--------+---------------+-----------------+
//	|MMQC  |ver|crc u32 |next_sequence  |durable_offset   |
//	|      |u8 |        |u64            |u32              |
//	+------+---+--------+---------------+-----------------+
//
// crc is CRC-32C over the other 17 bytes. durable_offset is a block boundary in the segment that holds the record
// before next_sequence. Everything below it was durable when the checkpoint was written. This file is only a lower
// bound, because it is written when a segment is full and at a clean shutdown. The checkpoint table (MMCK) is more
// recent.
const (
	CheckpointVersion = 1
	CheckpointLen     = 21
)

var MagicCheckpoint = [4]byte{'M', 'M', 'Q', 'C'}

// Checkpoint is how far one log file is durable.
type Checkpoint struct {
	// Next is the sequence after the last durable record.
	Next Sequence
	// Base is the sequence of the file's first record, which also names the file. It is 0 in a checkpoint that was read
	// from an MMQC file.
	Base Sequence
	// Offset is where the next record goes.
	Offset uint32
	// LastMs is the timestamp of the last durable record in Unix milliseconds. Like Base, it is 0 if read from MMQC.
	LastMs uint64
}

// PutCheckpoint encodes c into the first CheckpointLen bytes of dst.
func PutCheckpoint(dst []byte, c Checkpoint) {
	dst = dst[:CheckpointLen]
	copy(dst, MagicCheckpoint[:])
	dst[4] = CheckpointVersion
	binary.BigEndian.PutUint64(dst[9:], uint64(c.Next))
	binary.BigEndian.PutUint32(dst[17:], c.Offset)
	binary.BigEndian.PutUint32(dst[5:], CRCWithout(dst, 5))
}

var errCheckpointLen = errors.New("a partition checkpoint has 21 bytes")

// DecodeCheckpoint decodes an MMQC file. Errors are a *VersionError or a *CorruptionError without path.
func DecodeCheckpoint(b []byte) (c Checkpoint, err error) {
	if len(b) < 5 {
		return c, &CorruptionError{Offset: int64(len(b)), Cause: errCheckpointLen}
	}
	sum := func(b []byte) error {
		if len(b) != CheckpointLen {
			return &CorruptionError{Offset: int64(len(b)), Cause: errCheckpointLen}
		}
		return checkCRC(b, 5)
	}
	if err := (fileFormat{MagicCheckpoint, CheckpointVersion}).checkMagicAndVersion(b, sum); err != nil {
		return c, err
	}
	if err := sum(b); err != nil {
		return c, err
	}
	c.Next = Sequence(binary.BigEndian.Uint64(b[9:]))
	c.Offset = binary.BigEndian.Uint32(b[17:])
	return c, c.validate()
}

var errCheckpointValue = errors.New("the checkpoint's offset or sequence is impossible")

func (c Checkpoint) validate() error {
	if c.Next < 2 || c.Base >= c.Next || c.Offset < SegmentHeaderLen || c.Offset%ring.BlockSize != 0 {
		return &CorruptionError{Sequence: c.Next, Cause: errCheckpointValue}
	}
	return nil
}

// A journal's checkpoint table (MMCK, partitions.mmck in the journal's directory) records how far each stream's log
// file is durable, and from which round the journal is still needed. Each sweep replaces the older of its two slots
// with a single write. Both slots are zeroed and flushed before the file gets its name. To grow, the table is replaced
// by a larger file with the same name.
//
//	+---------------------------------+---------------------------------+
//	| slot 0                          | slot 1                          |
//	+---------------------------------+---------------------------------+
//	 0      4   5    6       8          16         20     24    28   32
//	+------+---+----+-------+----------+----------+------+-----+----+-----
//	|MMCK  |ver|zero|journal|generation|slot_bytes|rows n|epoch|zero|
//	|      |u8 |u8  |u16    |u64       |u32       |u32   |u32  |u32 |
//	+------+---+----+-------+----------+----------+------+-----+----+-----
//	 32     40      48    52        64
//	+------+-------+-----+---------+------------------------+
//	|round |commit |crc  |log point|n rows                  |
//	|u64   |u64    |u32  |u32, u64 |                        |
//	+------+-------+-----+---------+------------------------+
//
//	row: kind u8, type u8, topic u16, partition u16, last_timestamp_unix_ms u48, durable_offset u32,
//	     next_sequence u64, base_sequence u64
//
// Rows of type 0 record how far a file is durable. They are followed by rows of type 1, for partitions that were
// restarted (Store.Skip, Store.Reset) and that either do not begin with record 1 or may still have older files. In
// those, next_sequence is the partition's first sequence, and timestamp, offset and base are 0.
//
// crc is the CRC-32C of the rest of the header and the rows. round is the journal round up to which everything is
// durable in the files named here, epoch is that round's epoch, and commit is the highest round known to be committed.
// In a cluster, log point is the epoch and index of the newest replicated round up to there, so that a fully trimmed
// journal still knows where its log ends. It is zero on a standalone broker. The valid slot with the higher generation
// is the current one.
const (
	TableVersion   = 1
	TableHeaderLen = 64
	TableRowLen    = 32
	tableCRCOffset = 48
	TableFile      = "partitions.mmck"

	// MinTableRows is the capacity of a new table.
	MinTableRows = 126
	// MaxTableRows is the most rows that fit in the one slab from which a table is written. It limits how many streams
	// a store can have.
	MaxTableRows = (ring.MaxSlab - TableHeaderLen) / TableRowLen
)

// maxRowTimestampMs is the largest timestamp that a row can hold.
const maxRowTimestampMs = 1<<48 - 1

var MagicTable = [4]byte{'M', 'M', 'C', 'K'}

// JournalPoint is a checkpoint's position in the journal. The rounds up to it are no longer needed.
type JournalPoint struct {
	Epoch  Epoch
	Round  RoundNumber
	Commit RoundNumber
	// Log is the point of the newest replicated round up to Round. It is zero on a standalone broker.
	Log LogPoint
}

// tableRow is the checkpoint of one stream.
type tableRow struct {
	Stream StreamID
	Checkpoint
}

// Table is the decoded content of a slot.
type Table struct {
	Journal    int
	Generation uint64
	SlotBytes  int
	Point      JournalPoint
	Rows       []tableRow
	Begins     []TableBegin
}

// TableBegin records the first sequence of a partition that was restarted by Store.Skip or Store.Reset.
type TableBegin struct {
	Stream StreamID
	First  Sequence
}

// Types of a row.
const (
	rowKindCheckpoint    = 0
	rowKindFirstSequence = 1
)

// JournalPath returns a journal's directory in the data directory dir.
func JournalPath(dir string, journal int) string {
	return filepath.Join(dir, JournalDir, strconv.Itoa(journal))
}

// TableSlotBytes returns the length of a slot that can hold n rows.
func TableSlotBytes(n int) int { return BlockAlign(TableHeaderLen + n*TableRowLen) }

// PutTableHeader encodes t without its rows into dst; the caller puts t's rows after it with PutTableRow and ends with
// SealTable.
func PutTableHeader(dst []byte, t *Table, rows int) {
	clear(dst[:TableHeaderLen])
	copy(dst, MagicTable[:])
	dst[4] = TableVersion
	binary.BigEndian.PutUint16(dst[6:], uint16(t.Journal))
	binary.BigEndian.PutUint64(dst[8:], t.Generation)
	binary.BigEndian.PutUint32(dst[16:], uint32(t.SlotBytes))
	binary.BigEndian.PutUint32(dst[20:], uint32(rows))
	binary.BigEndian.PutUint32(dst[24:], uint32(t.Point.Epoch))
	binary.BigEndian.PutUint64(dst[32:], uint64(t.Point.Round))
	binary.BigEndian.PutUint64(dst[40:], uint64(t.Point.Commit))
	binary.BigEndian.PutUint32(dst[52:], uint32(t.Point.Log.Epoch))
	binary.BigEndian.PutUint64(dst[56:], uint64(t.Point.Log.Index))
}

// PutTableRow encodes one row into the first TableRowLen bytes of dst.
func PutTableRow(dst []byte, id StreamID, c Checkpoint) {
	lastMs := min(c.LastMs, maxRowTimestampMs)
	dst = dst[:TableRowLen]
	dst[0], dst[1] = uint8(id.Kind), rowKindCheckpoint
	binary.BigEndian.PutUint16(dst[2:], id.Topic)
	binary.BigEndian.PutUint16(dst[4:], id.Partition)
	binary.BigEndian.PutUint16(dst[6:], uint16(lastMs>>32))
	binary.BigEndian.PutUint32(dst[8:], uint32(lastMs))
	binary.BigEndian.PutUint32(dst[12:], c.Offset)
	binary.BigEndian.PutUint64(dst[16:], uint64(c.Next))
	binary.BigEndian.PutUint64(dst[24:], uint64(c.Base))
}

// PutTableBegin encodes a row that says where a partition begins into the first TableRowLen bytes of dst.
func PutTableBegin(dst []byte, b TableBegin) {
	PutTableRow(dst, b.Stream, Checkpoint{Next: b.First})
	dst[1] = rowKindFirstSequence
}

// SealTable stores the checksum of b, which must be exactly the header and the rows.
func SealTable(b []byte) {
	binary.BigEndian.PutUint32(b[tableCRCOffset:], CRCWithout(b, tableCRCOffset))
}

var (
	ErrTableRows         = errors.New("the table's rows don't fit its slot")
	errTableRow          = errors.New("a row of the table is malformed")
	errTableLogPoint     = errors.New("the table's point in the replicated log is impossible")
	errTableWrongJournal = errors.New("the table belongs to another journal")
)

// DecodeTable decodes one slot. ok is false, without an error, where the slot was never written. Errors are a
// *VersionError or a *CorruptionError without path.
func DecodeTable(b []byte, journal int) (t Table, ok bool, err error) {
	if len(b) < TableHeaderLen {
		return t, false, &CorruptionError{Offset: int64(len(b)), Cause: ErrHeaderShort}
	}
	if AllZero(b[:TableHeaderLen]) {
		return t, false, nil
	}
	n := int64(binary.BigEndian.Uint32(b[20:]))
	end := TableHeaderLen + n*TableRowLen
	sum := func(b []byte) error {
		if end > int64(len(b)) {
			return &CorruptionError{Cause: ErrTableRows}
		}
		return checkCRC(b[:end], tableCRCOffset)
	}
	if err := (fileFormat{MagicTable, TableVersion}).checkMagicAndVersion(b, sum); err != nil {
		return t, false, err
	}
	if err := sum(b); err != nil {
		return t, false, err
	}
	b = b[:end]
	t.Journal = int(binary.BigEndian.Uint16(b[6:]))
	t.Generation = binary.BigEndian.Uint64(b[8:])
	t.SlotBytes = int(binary.BigEndian.Uint32(b[16:]))
	t.Point.Epoch = Epoch(binary.BigEndian.Uint32(b[24:]))
	t.Point.Round = RoundNumber(binary.BigEndian.Uint64(b[32:]))
	t.Point.Commit = RoundNumber(binary.BigEndian.Uint64(b[40:]))
	t.Point.Log = LogPoint{Epoch: Epoch(binary.BigEndian.Uint32(b[52:])), Index: LogIndex(binary.BigEndian.Uint64(b[56:]))}
	switch {
	case t.Journal != journal:
		return t, false, &CorruptionError{Cause: errTableWrongJournal}
	case b[5] != 0 || binary.BigEndian.Uint32(b[28:]) != 0:
		return t, false, &CorruptionError{Cause: errHeaderReserved}
	case (t.Point.Log.Epoch == 0) != (t.Point.Log.Index == 0):
		return t, false, &CorruptionError{Cause: errTableLogPoint}
	}
	t.Rows = make([]tableRow, 0, n)
	for off := TableHeaderLen; off < len(b); off += TableRowLen {
		if err := t.decodeRow(b[off : off+TableRowLen]); err != nil {
			return t, false, &CorruptionError{Offset: int64(off), Cause: err}
		}
	}
	return t, true, nil
}

// decodeRow adds the row in b.
func (t *Table) decodeRow(b []byte) error {
	var r tableRow
	r.decode(b)
	if b[1] == rowKindFirstSequence {
		if r.Stream.Kind != Messages || r.Checkpoint != (Checkpoint{Next: r.Next}) || r.Next < FirstSequence {
			return errTableRow
		}
		t.Begins = append(t.Begins, TableBegin{Stream: r.Stream, First: r.Next})
		return nil
	}
	if r.Stream.Kind < Messages || r.Stream.Kind > Metadata || b[1] != rowKindCheckpoint || r.Base < 1 || r.validate() != nil ||
		len(t.Begins) > 0 {
		return errTableRow
	}
	t.Rows = append(t.Rows, r)
	return nil
}

// decode reads the fields of the row in b.
func (r *tableRow) decode(b []byte) {
	r.Stream = StreamID{Kind: StreamKind(b[0]), Topic: binary.BigEndian.Uint16(b[2:]),
		Partition: binary.BigEndian.Uint16(b[4:])}
	r.LastMs = uint64(binary.BigEndian.Uint16(b[6:]))<<32 | uint64(binary.BigEndian.Uint32(b[8:]))
	r.Offset = binary.BigEndian.Uint32(b[12:])
	r.Next = Sequence(binary.BigEndian.Uint64(b[16:]))
	r.Base = Sequence(binary.BigEndian.Uint64(b[24:]))
}

// A snapshot file holds a state that replaces the records up to its position. MMMS (mmms-<position>-<epoch>.bin) holds
// the metadata, MMCU (cursor.mqc) the cursors, and MMDD (dedup.mmdd in the journal's directory) the producers'
// deduplication state.
//
//	 0      4   5       8     12      16        24       32
//	+------+---+-------+-----+-------+---------+--------+------+
//	|magic |ver|zero   |crc  |epoch  |position |length  |data  |
//	|      |u8 |3 bytes|u32  |u32    |u64      |u64     |      |
//	+------+---+-------+-----+-------+---------+--------+------+
//
// crc is CRC-32C over the whole file without itself. The data is opaque to this package.
const (
	SnapshotVersion   = 1
	SnapshotHeaderLen = 32
	SnapshotCRCOffset = 8
	// MaxSnapshotBytes bounds the data of a snapshot.
	MaxSnapshotBytes = 1 << 30
)

var (
	MagicMetadataSnapshot = [4]byte{'M', 'M', 'M', 'S'}
	MagicCursors          = [4]byte{'M', 'M', 'C', 'U'}
	MagicDedup            = [4]byte{'M', 'M', 'D', 'D'}
)

// SnapshotHeader is the decoded header of a snapshot file.
type SnapshotHeader struct {
	Kind     SnapshotKind
	Epoch    Epoch
	Position uint64
	Length   uint64
	CRC      uint32
}

func snapshotMagic(k SnapshotKind) [4]byte {
	switch k {
	case SnapshotCursors:
		return MagicCursors
	case SnapshotDedup:
		return MagicDedup
	case SnapshotMetadata:
	}
	return MagicMetadataSnapshot
}

// PutSnapshotHeader encodes the header of a snapshot with this data.
func PutSnapshotHeader(dst []byte, h *SnapshotHeader, data []byte) {
	dst = dst[:SnapshotHeaderLen]
	clear(dst)
	magic := snapshotMagic(h.Kind)
	copy(dst, magic[:])
	dst[4] = SnapshotVersion
	binary.BigEndian.PutUint32(dst[12:], uint32(h.Epoch))
	binary.BigEndian.PutUint64(dst[16:], h.Position)
	binary.BigEndian.PutUint64(dst[24:], uint64(len(data)))
	binary.BigEndian.PutUint32(dst[SnapshotCRCOffset:],
		crc32.Update(CRCWithout(dst, SnapshotCRCOffset), Castagnoli, data))
}

var errSnapshotLen = errors.New("the file's length disagrees with the snapshot's")

// DecodeSnapshotHeader decodes the header of a snapshot file of size bytes, of which b is the whole or the beginning.
// Errors are a *VersionError or a *CorruptionError without path.
func DecodeSnapshotHeader(b []byte, kind SnapshotKind, size int64) (h SnapshotHeader, err error) {
	if len(b) < SnapshotHeaderLen {
		return h, &CorruptionError{Offset: int64(len(b)), Cause: ErrHeaderShort}
	}
	sum := func(b []byte) error {
		if int64(len(b)) != size {
			return errSnapshotLen // the checksum needs the whole file
		}
		h := SnapshotHeader{CRC: binary.BigEndian.Uint32(b[SnapshotCRCOffset:])}
		return h.CheckData(b, b[SnapshotHeaderLen:])
	}
	if err := (fileFormat{snapshotMagic(kind), SnapshotVersion}).checkMagicAndVersion(b, sum); err != nil {
		return h, err
	}
	h.Kind = kind
	h.CRC = binary.BigEndian.Uint32(b[SnapshotCRCOffset:])
	h.Epoch = Epoch(binary.BigEndian.Uint32(b[12:]))
	h.Position = binary.BigEndian.Uint64(b[16:])
	h.Length = binary.BigEndian.Uint64(b[24:])
	switch {
	case h.Length > MaxSnapshotBytes || int64(h.Length)+SnapshotHeaderLen != size:
		return h, &CorruptionError{Offset: size, Cause: errSnapshotLen}
	case b[5] != 0 || b[6] != 0 || b[7] != 0:
		return h, &CorruptionError{Cause: errHeaderReserved}
	}
	return h, nil
}

// CheckData checks the data of the snapshot whose encoded header is head.
func (h *SnapshotHeader) CheckData(head, data []byte) error {
	got := crc32.Update(CRCWithout(head[:SnapshotHeaderLen], SnapshotCRCOffset), Castagnoli, data)
	if got != h.CRC {
		return &CorruptionError{Cause: &ChecksumError{Want: uint64(h.CRC), Got: uint64(got)}}
	}
	return nil
}
