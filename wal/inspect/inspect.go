package inspect

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// Finding is one thing that File found in a file: *LogFound, *RecordFound, *PaddingFound, *IndexFound, *KeyRunFound,
// *CheckpointFound, *TableFound, *MarkFound, *ReplicaFound, *CatchupFound, *SnapshotFound, *JournalFound, *RoundFound,
// *UnusedFound or *Damage.
// Findings come in the order of the file.
type Finding interface{ finding() }

// LogFound is the header of a log file: a partition's segment (MMQS), the delivery ledger (MMLQ) or the metadata
// mutation log (MMML), according to Stream.Kind.
type LogFound struct {
	Stream    format.StreamID
	Journal   int
	Base      format.Sequence
	CreatedMs uint64
}

// RecordFound is a whole record whose checksum is right.
type RecordFound struct {
	// Offset and Length locate it in the file, in bytes.
	Offset, Length int64
	Stream         format.StreamID
	// Record is valid until visit returns.
	Record *format.Record
}

// PaddingFound is a range of zeros in place of records: a sweep's padding, or unused space.
type PaddingFound struct{ Offset, Length int64 }

// IndexFound is a whole segment index (MMIX).
type IndexFound struct {
	Stream format.StreamID
	Base   format.Sequence
	// Covered is the length in bytes of the segment that it describes.
	Covered int64
	Entries []IndexEntry
	// Sums has the checksum of each 64 KiB of the segment. 0 means unknown.
	Sums []uint64
}

// IndexEntry locates one record of a segment.
type IndexEntry struct {
	Sequence    format.Sequence
	TimestampMs uint64
	Offset      uint32
	// Length is that of the whole record, in bytes.
	Length uint32
}

// CheckpointFound is a partition's checkpoint (MMQC).
type CheckpointFound struct {
	Next   format.Sequence
	Offset uint32
}

// TableFound is one slot of a journal's checkpoint table (MMCK).
type TableFound struct {
	Offset     int64
	Slot       int
	Journal    int
	Generation uint64
	// Current marks the slot that recovery uses: the newer intact one.
	Current bool
	// Epoch and Round identify the last checkpointed round. Commit is the highest round known to be committed.
	Epoch         format.Epoch
	Round, Commit format.RoundNumber
	// Log is the newest replicated round up to Round. It is zero on a standalone broker.
	Log  format.LogPoint
	Rows []TableRow
	// Begins lists the partitions that were restarted by Store.Skip or Store.Reset.
	Begins []TableBegin
}

// TableBegin is the first sequence of a restarted partition.
type TableBegin struct {
	Stream format.StreamID
	First  format.Sequence
}

// TableRow is how far one log file is durable.
type TableRow struct {
	Stream     format.StreamID
	Next, Base format.Sequence
	Offset     uint32
}

// MarkFound is one slot of a journal's mark file (MMJM), which records that the journal was durable up to Round.
type MarkFound struct {
	Offset     int64
	Slot       int
	Journal    int
	Generation uint64
	Epoch      format.Epoch
	Round      format.RoundNumber
	// Sum is the round's checksum.
	Sum uint64
}

// ReplicaFound is one slot of the state of a node of a cluster (MMRS).
type ReplicaFound struct {
	Offset     int64
	Slot       int
	Generation uint64
	State      format.ReplicaState
}

// CatchupFound is one slot of the progress of a catch-up (MMCUP).
type CatchupFound struct {
	Offset     int64
	Slot       int
	Generation uint64
	State      format.CatchupState
}

// SnapshotFound is a snapshot of the metadata (MMMS), the cursors (MMCU) or the deduplication state (MMDD).
type SnapshotFound struct {
	Kind     format.SnapshotKind
	Epoch    format.Epoch
	Position uint64
	// Length of the data, in bytes.
	Length int64
	// Data is the encoded state, which is valid until visit returns. It is nil if Length exceeds MaxSnapshot.
	Data []byte
}

// Damage is something wrong in the file.
type Damage struct {
	// Offset is where the damage starts. Length is how many bytes it makes unreadable, which may be 0.
	Offset, Length int64
	// Err is a *CorruptionError or a *VersionError that names the file.
	Err error
}

func (*LogFound) finding()        {}
func (*RecordFound) finding()     {}
func (*PaddingFound) finding()    {}
func (*IndexFound) finding()      {}
func (*CheckpointFound) finding() {}
func (*TableFound) finding()      {}
func (*MarkFound) finding()       {}
func (*ReplicaFound) finding()    {}
func (*CatchupFound) finding()    {}
func (*SnapshotFound) finding()   {}
func (*JournalFound) finding()    {}
func (*RoundFound) finding()      {}
func (*UnusedFound) finding()     {}
func (*Damage) finding()          {}

const (
	// MaxSnapshot is the largest snapshot whose data File hands over, in bytes. Larger ones are only checked.
	MaxSnapshot = 64 << 20
	// maxIndexFileBytes bounds the size of an index file. The largest segment's index takes less than half of it.
	maxIndexFileBytes = 8 << 20
	// readWindowBytes is how much is read at a time.
	readWindowBytes = 1 << 20
)

var (
	// ErrUnknownFormat is the cause of the Damage if neither a file's name nor its content matches a known format.
	ErrUnknownFormat = errors.New("neither name nor content is one of this broker's formats")

	errFileTooLarge = errors.New("the file is larger than its format allows")
	errSlotDamaged  = errors.New("the slot is torn or damaged")
)

// File reads one file of a data directory and calls visit for its contents and its damage, continuing after damage
// where possible. It only reads, and streams large files. A broker may be using the file, in which case its end may
// look torn. Damage is reported as a Finding; the returned error comes from reading or from visit, and ends the
// inspection.
func File(path string, visit func(Finding) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}
	return (&inspector{path: path, r: f, size: info.Size(), visit: visit, isRealFile: true}).run()
}

// Reader is File for size bytes of r. path is used in errors. If it looks like a path in a data directory,
// the file's header is checked against it.
func Reader(path string, r io.ReaderAt, size int64, visit func(Finding) error) error {
	return (&inspector{path: path, r: r, size: size, visit: visit}).run()
}

// Bytes is Reader for a file that is in memory as a whole.
func Bytes(path string, b []byte, visit func(Finding) error) error {
	return (&inspector{path: path, size: int64(len(b)), visit: visit, buf: b}).run()
}

func (in *inspector) run() error {
	if _, ok := journal.ParseRemovedName(filepath.Base(in.path)); ok {
		return nil // an empty marker file
	}
	if _, _, ok := format.ParseSkippedName(filepath.Base(in.path)); ok {
		return nil
	}
	if _, ok := journal.ParseRunFileName(filepath.Base(in.path)); ok {
		return in.inspectRunFile()
	}
	magic, err := in.readAt(0, len(format.CatchupFormat.Magic))
	if err != nil {
		return err
	}
	if string(magic) == format.CatchupFormat.Magic || in.hasName(format.CatchupFile) {
		// Check this first: the cursor checkpoint's magic is a prefix of this one.
		return in.inspectSlotFile(format.CatchupFormat, func(off int64, slot int, generation uint64, b []byte) (Finding, error) {
			s, err := format.DecodeCatchupState(b)
			return &CatchupFound{Offset: off, Slot: slot, Generation: generation, State: s}, err
		})
	}
	switch m := string(magic[:min(len(magic), 4)]); {
	case m == string(format.MagicSegment[:]):
		return in.inspectLog(format.Messages)
	case m == string(format.MagicLedger[:]):
		return in.inspectLog(format.Ledger)
	case m == string(format.MagicMetadata[:]):
		return in.inspectLog(format.Metadata)
	case m == string(format.MagicIndex[:]):
		return in.inspectIndex()
	case m == format.KeyIndexMagic:
		return in.inspectKeyIndex()
	case m == string(format.MagicCheckpoint[:]):
		return in.inspectCheckpoint()
	case m == string(format.MagicMetadataSnapshot[:]):
		return in.inspectSnapshot(format.SnapshotMetadata)
	case m == string(format.MagicCursors[:]):
		return in.inspectSnapshot(format.SnapshotCursors)
	case m == string(format.MagicDedup[:]):
		return in.inspectSnapshot(format.SnapshotDedup)
	case m == journal.Magic:
		return in.inspectJournal()
	case m == string(format.MagicTable[:]) || in.hasName(format.TableFile):
		return in.inspectTable()
	case m == journal.MarkMagic || in.hasName(journal.MarkName):
		return in.inspectMark()
	case m == format.ReplicaFormat.Magic || in.hasName(format.ReplicaStateFile):
		return in.inspectSlotFile(format.ReplicaFormat, func(off int64, slot int, generation uint64, b []byte) (Finding, error) {
			s, err := format.DecodeReplicaState(b)
			return &ReplicaFound{Offset: off, Slot: slot, Generation: generation, State: s}, err
		})
	}
	return in.reportUnrecognized()
}

// inspector reads one file through a window.
type inspector struct {
	path  string
	r     io.ReaderAt
	size  int64
	visit func(Finding) error
	// isRealFile is set if path is a real file, so that related files can be read from its directory.
	isRealFile bool

	buf       []byte
	bufOffset int64 // where in the file buf starts
}

// readAt returns n bytes from off, or fewer at the end of the file. They are valid until the next call.
func (in *inspector) readAt(off int64, n int) ([]byte, error) {
	if off >= in.size {
		return nil, nil
	}
	if int64(n) > in.size-off {
		n = int(in.size - off)
	}
	if off < in.bufOffset || off+int64(n) > in.bufOffset+int64(len(in.buf)) {
		want := int(min(int64(max(n, readWindowBytes)), in.size-off))
		if cap(in.buf) < want {
			in.buf = make([]byte, want)
		}
		got, err := in.r.ReadAt(in.buf[:want], off)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("reading %s: %w", in.path, err)
		}
		in.buf, in.bufOffset = in.buf[:got], off
	}
	b := in.buf[off-in.bufOffset:]
	return b[:min(n, len(b))], nil
}

// hasName reports whether the file has this name, with or without the temporary suffix.
func (in *inspector) hasName(name string) bool {
	return strings.TrimSuffix(filepath.Base(in.path), format.TmpSuffix) == name
}

// reportDamage passes err to visit as a Damage, with the file's path added. An offset in err is relative to off.
func (in *inspector) reportDamage(off, length int64, err error) error {
	var corrupt *format.CorruptionError
	var version *format.VersionError
	switch {
	case errors.As(err, &version):
		c := *version
		c.Path = in.path
		return in.visit(&Damage{Offset: off, Length: length, Err: &c})
	case errors.As(err, &corrupt):
		c := *corrupt
		c.Path = in.path
		c.Offset += off
		return in.visit(&Damage{Offset: c.Offset, Length: length, Err: &c})
	default:
		return in.visit(&Damage{Offset: off, Length: length, Err: &format.CorruptionError{Path: in.path, Offset: off, Cause: err}})
	}
}

// reportUnrecognized reports a file without a known magic, and picks the likely cause from its name and size.
func (in *inspector) reportUnrecognized() error {
	name := strings.TrimSuffix(filepath.Base(in.path), format.TmpSuffix)
	_, isJournal := journal.ParseFileName(name)
	_, isSegment := format.ParseLogName(format.Messages, name)
	_, isLedger := format.ParseLogName(format.Ledger, name)
	_, isMetadata := format.ParseLogName(format.Metadata, name)
	isSnapshot := name == format.CursorFile || name == format.DedupFile || strings.HasPrefix(name, format.SnapshotPrefix)
	isIndex := strings.HasSuffix(name, format.IndexSuffix) || strings.HasSuffix(name, format.KeyIndexSuffix)
	cause := format.ErrMagic
	switch {
	case in.size == 0 && (isSegment || isMetadata || name == format.LedgerActive):
		cause = errEmptyLogFile
	case in.size == 0:
		cause = format.ErrHeaderShort
	case isJournal:
		cause = journal.ErrFileMagic
	case !isSegment && !isLedger && !isMetadata && !isSnapshot && !isIndex && name != format.LedgerActive && name != format.CheckpointFile:
		cause = ErrUnknownFormat
	}
	return in.reportDamage(0, in.size, cause)
}

// inspectCheckpoint inspects a partition checkpoint (MMQC).
func (in *inspector) inspectCheckpoint() error {
	b, err := in.readAt(0, format.CheckpointLen+1) // one extra byte, to detect a file that is too long
	if err != nil {
		return err
	}
	c, err := format.DecodeCheckpoint(b)
	if err != nil {
		return in.reportDamage(0, in.size, err)
	}
	return in.visit(&CheckpointFound{Next: c.Next, Offset: c.Offset})
}

// inspectIndex inspects a segment index (MMIX).
func (in *inspector) inspectIndex() error {
	if in.size > maxIndexFileBytes {
		return in.reportDamage(maxIndexFileBytes, in.size, errFileTooLarge)
	}
	b, err := in.readAt(0, int(in.size))
	if err != nil {
		return err
	}
	if len(b) < format.IndexHeaderLen {
		return in.reportDamage(int64(len(b)), in.size, format.ErrHeaderShort)
	}
	id := format.StreamID{Kind: format.Messages, Topic: binary.BigEndian.Uint16(b[6:]), Partition: binary.BigEndian.Uint16(b[8:])}
	base := format.Sequence(binary.BigEndian.Uint64(b[16:]))
	x, err := format.DecodeIndex(b, id, base)
	if err != nil {
		return in.reportDamage(0, in.size, err)
	}
	found := &IndexFound{Stream: id, Base: base, Covered: x.Covered, Sums: x.Sums, Entries: make([]IndexEntry, len(x.Entries))}
	for i, e := range x.Entries {
		found.Entries[i] = IndexEntry{e.Sequence, e.TimestampMs, e.Offset, e.RecordLen + format.RecordLenBias}
	}
	if err := in.visit(found); err != nil {
		return err
	}
	if err := in.checkPathMatches(id, base, format.IndexSuffix); err != nil || !in.isRealFile {
		return err
	}
	return in.verifySegmentBlockSums(id, base, x)
}

// verifySegmentBlockSums verifies the index's segment, if it exists, against the index's block checksums. This finds
// misplaced bytes that are well-formed records.
func (in *inspector) verifySegmentBlockSums(id format.StreamID, base format.Sequence, x *format.SegIndex) error {
	path := strings.TrimSuffix(in.path, format.IndexSuffix) + format.SegmentSuffix
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	block := make([]byte, format.IndexBlock)
	var digest xxhash.Digest
	for i, want := range x.Sums {
		off := int64(i) * format.IndexBlock
		n := min(format.IndexBlock, x.Covered-off)
		if want == 0 {
			continue
		}
		got, err := f.ReadAt(block[:n], off)
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("reading %s: %w", path, err)
		}
		if int64(got) < n {
			err := fmt.Errorf("%s has %d bytes, its index describes %d", path, off+int64(got), x.Covered)
			return in.reportDamage(x.SumOffset(i), 0, err)
		}
		digest.ResetWithSeed(format.BlockSeed(id, base, off))
		_, _ = digest.Write(block[:n])
		if sum := max(digest.Sum64(), 1); sum != want {
			err := fmt.Errorf("%s has other bytes from %d to %d than its index says: %w", path, off, off+n, &format.ChecksumError{Want: want, Got: sum})
			if err := in.reportDamage(x.SumOffset(i), 0, err); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPathMatches compares the stream and base sequence in a file's header with those in its path, if the path has
// them.
func (in *inspector) checkPathMatches(id format.StreamID, base format.Sequence, suffix string) error {
	digits, ok := strings.CutSuffix(filepath.Base(in.path), suffix)
	if ok {
		if named, isLog := format.ParseLogName(format.Messages, digits+format.SegmentSuffix); isLog && named != base {
			return in.reportDamage(0, 0, format.ErrMisplaced)
		}
	}
	dir := filepath.Dir(in.path)
	partition, okPartition := format.ParseID(filepath.Base(dir))
	topic, okTopic := format.ParseID(filepath.Base(filepath.Dir(dir)))
	if okPartition && okTopic && filepath.Base(filepath.Dir(filepath.Dir(dir))) == format.TopicsDir &&
		(partition != id.Partition || topic != id.Topic) {
		return in.reportDamage(0, 0, format.ErrMisplaced)
	}
	return nil
}

// inspectTable inspects a checkpoint table (MMCK).
func (in *inspector) inspectTable() error {
	slot := in.size / 2
	if in.size%2 != 0 || slot < format.TableHeaderLen || slot > ring.MaxSlab {
		return in.reportDamage(0, in.size, format.ErrTableRows)
	}
	var found [2]*TableFound
	for i := range found {
		off := int64(i) * slot
		b, err := in.readAt(off, int(slot))
		if err != nil {
			return err
		}
		if len(b) < format.TableHeaderLen {
			return in.reportDamage(off, in.size-off, format.ErrHeaderShort)
		}
		t, ok, err := format.DecodeTable(b, int(binary.BigEndian.Uint16(b[6:])))
		if err == nil && ok && int64(t.SlotBytes) != slot {
			err = format.ErrTableRows
		}
		if err == nil && !ok && !format.AllZero(b) {
			err = errSlotDamaged
		}
		if err != nil {
			if err := in.reportDamage(off, slot, err); err != nil {
				return err
			}
			continue
		}
		if ok {
			found[i] = newTableFound(&t, i, off)
		}
	}
	switch a, b := found[0], found[1]; {
	case a != nil && (b == nil || b.Generation < a.Generation):
		a.Current = true
	case b != nil:
		b.Current = true
	}
	for _, t := range found {
		if t == nil {
			continue
		}
		if err := in.visit(t); err != nil {
			return err
		}
	}
	return nil
}

func newTableFound(t *format.Table, slot int, off int64) *TableFound {
	f := &TableFound{Offset: off, Slot: slot, Journal: t.Journal, Generation: t.Generation,
		Epoch: t.Point.Epoch, Round: t.Point.Round, Commit: t.Point.Commit, Log: t.Point.Log, Rows: make([]TableRow, len(t.Rows))}
	for i := range t.Rows {
		r := &t.Rows[i]
		f.Rows[i] = TableRow{Stream: r.Stream, Next: r.Next, Base: r.Base, Offset: r.Offset}
	}
	for _, b := range t.Begins {
		f.Begins = append(f.Begins, TableBegin(b))
	}
	return f
}

// inspectMark inspects a mark file (MMJM). If one slot is torn, the other is still valid.
func (in *inspector) inspectMark() error {
	for i := range journal.MarkSlots {
		off := int64(i) * journal.MarkSlotLen
		b, err := in.readAt(off, journal.MarkSlotLen)
		if err != nil {
			return err
		}
		if len(b) < journal.MarkSlotLen {
			return in.reportDamage(off, int64(len(b)), journal.ErrFileShort)
		}
		if format.AllZero(b) {
			continue // never written
		}
		journalID := int(binary.BigEndian.Uint16(b[6:]))
		m, ok, err := journal.DecodeMark(in.path, b, journalID)
		if err == nil && !ok {
			err = errSlotDamaged
		}
		if err != nil {
			if err := in.reportDamage(off, journal.MarkSlotLen, err); err != nil {
				return err
			}
			continue
		}
		found := &MarkFound{Offset: off, Slot: i, Journal: journalID, Generation: m.Generation, Epoch: m.Epoch, Round: m.Round, Sum: m.Sum}
		if err := in.visit(found); err != nil {
			return err
		}
	}
	if end := int64(journal.MarkSlots * journal.MarkSlotLen); in.size > end {
		return in.reportDamage(end, in.size-end, errFileTooLarge)
	}
	return nil
}

// inspectSlotFile inspects a slot file (MMRS or MMCUP). If one slot is torn, the other is still valid.
func (in *inspector) inspectSlotFile(layout format.StateFormat, decode func(off int64, slot int, generation uint64, b []byte) (Finding, error)) error {
	for i := range format.StateSlots {
		off := int64(i) * format.StateSlotLen
		b, err := in.readAt(off, format.StateSlotLen)
		if err != nil {
			return err
		}
		if len(b) < format.StateSlotLen {
			return in.reportDamage(off, int64(len(b)), journal.ErrFileShort)
		}
		ok, err := layout.Check(in.path, b)
		if err == nil && !ok {
			err = errSlotDamaged
		}
		var found Finding
		if err == nil {
			found, err = decode(off, i, binary.BigEndian.Uint64(b[format.StateGenOffset:]), b)
		}
		if err != nil {
			err = in.reportDamage(off, format.StateSlotLen, err)
		} else {
			err = in.visit(found)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// inspectSnapshot inspects a snapshot (MMMS, MMCU or MMDD).
func (in *inspector) inspectSnapshot(kind format.SnapshotKind) error {
	head, err := in.readAt(0, format.SnapshotHeaderLen)
	if err != nil {
		return err
	}
	h, err := format.DecodeSnapshotHeader(head, kind, in.size)
	if err != nil {
		return in.reportDamage(0, in.size, err)
	}
	sum := format.CRCWithout(head, format.SnapshotCRCOffset)
	found := &SnapshotFound{Kind: kind, Epoch: h.Epoch, Position: h.Position, Length: int64(h.Length)}
	keep := h.Length <= MaxSnapshot
	if keep {
		found.Data = make([]byte, 0, h.Length)
	}
	for off := int64(format.SnapshotHeaderLen); off < in.size; {
		b, err := in.readAt(off, readWindowBytes)
		if err != nil {
			return err
		}
		if len(b) == 0 {
			return in.reportDamage(off, in.size-off, journal.ErrFileShort)
		}
		sum = crc32.Update(sum, format.Castagnoli, b)
		if keep {
			found.Data = append(found.Data, b...)
		}
		off += int64(len(b))
	}
	if sum != h.CRC {
		return in.reportDamage(0, in.size, &format.ChecksumError{Want: uint64(h.CRC), Got: uint64(sum)})
	}
	return in.visit(found)
}
