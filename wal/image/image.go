// Package image writes the files of a shard offline, from records and snapshots. The result looks like a shard after a
// clean shutdown, and opens as standalone or as replicated, because its journal holds only START rounds.
//
// Nothing here is atomic: the caller keeps brokers away from the directory until it has committed every shard.
package image

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// Shard names the directory and journal of one shard.
type Shard struct {
	Dir     string
	Journal int
}

// State is everything that StartJournal and Commit write.
type State struct {
	// Epoch must not be 0, or below the epoch of any record or snapshot.
	Epoch format.Epoch
	// StartAbove, if it is higher than Epoch, is the epoch above which a standalone broker starts. Unlike Epoch, it can
	// rise from one Commit to the next without a write to the journal.
	StartAbove format.Epoch
	// Log is where the replicated log ends; zero for a standalone broker.
	Log format.LogPoint
	// JournalFileBytes is the size of new journal files; 0 means the default.
	JournalFileBytes int64
	Partitions       []Partition
	// Metadata belongs to journal 0 only.
	Metadata, Cursors Snapshot
	// Producers is the data of the deduplication snapshot.
	Producers []byte
}

// Partition is a partition whose segments have been written.
type Partition struct {
	ID format.StreamID
	// First is the base of its oldest segment or, if it has none, the sequence of its next message.
	First format.Sequence
	// Newest is its last segment; zero if it has none.
	Newest Segment
}

// Snapshot replaces a log up to Position. Nothing is written for position 0.
type Snapshot struct {
	Position uint64
	Data     []byte
	// Filler is a well-formed record value. Recovery of a standalone broker refuses a snapshot that its log does not
	// reach, so the log gets one record with this value at Position. The snapshot covers it, so it is never applied.
	Filler []byte
}

// Journal is a shard's journal, ready for Commit.
type Journal struct {
	shard Shard
	point format.JournalPoint
}

// StartJournal writes the shard's journal. It does not need state.Partitions, and may run while segments are written.
// It and Commit may be repeated with another state as long as no broker has opened the shard.
func (s Shard) StartJournal(state *State) (Journal, error) {
	point, err := s.startRound(state)
	return Journal{s, point}, err
}

// Commit writes the shard's snapshots and checkpoint table, and makes all its files durable. state is the one that
// started the journal, with its partitions.
func (j Journal) Commit(state *State) error {
	s, point := j.shard, j.point
	journalDir, topics := format.JournalPath(s.Dir, s.Journal), filepath.Join(s.Dir, format.TopicsDir)
	if err := os.MkdirAll(topics, 0o750); err != nil {
		return err
	}
	dirs := dirSet{}
	dirs.add(s.Dir, journalDir)
	dirs.add(s.Dir, topics)
	var t checkpointTable
	for _, p := range state.Partitions {
		if p.Newest != (Segment{}) {
			t.add(p.ID, p.Newest)
			dirs.add(s.Dir, format.StreamDir(s.Dir, s.Journal, p.ID))
		}
		if p.First > format.FirstSequence {
			t.firstSequences = append(t.firstSequences, format.TableBegin{Stream: p.ID, First: p.First})
		}
	}
	logs := []snapshotLog{{format.Ledger, format.SnapshotCursors, format.CursorFile, state.Cursors}}
	if s.Journal == 0 {
		name := format.MetadataSnapshotName(format.SnapshotID{Position: state.Metadata.Position, Epoch: state.Epoch})
		logs = append(logs, snapshotLog{format.Metadata, format.SnapshotMetadata, name, state.Metadata})
	}
	for _, l := range logs {
		if err := s.writeSnapshotLog(l, state.Epoch, &t, dirs); err != nil {
			return err
		}
	}
	// A standalone broker starts above the epoch of every snapshot, and this is the one that each shard has.
	dedup := format.SnapshotHeader{
		Kind: format.SnapshotDedup, Epoch: max(state.Epoch, state.StartAbove), Position: uint64(point.Round),
	}
	if err := writeSnapshot(filepath.Join(journalDir, format.DedupFile), &dedup, state.Producers); err != nil {
		return err
	}
	if err := t.write(filepath.Join(journalDir, format.TableFile), s.Journal, point); err != nil {
		return err
	}
	return dirs.sync()
}

// snapshotLog is the ledger or the metadata log with the snapshot that replaces it.
type snapshotLog struct {
	stream format.StreamKind
	kind   format.SnapshotKind
	file   string
	Snapshot
}

func (s Shard) writeSnapshotLog(l snapshotLog, epoch format.Epoch, t *checkpointTable, dirs dirSet) error {
	id := format.StreamID{Kind: l.stream}
	dir := format.StreamDir(s.Dir, s.Journal, id)
	if err := errors.Join(clearDir(dir), os.MkdirAll(dir, 0o750)); err != nil {
		return err
	}
	dirs.add(s.Dir, dir)
	if l.Position == 0 {
		return nil
	}
	base := format.Sequence(l.Position)
	filler := make([]byte, format.RecordSize(0, len(l.Filler)))
	format.PutRecord(filler, &format.Record{Sequence: base, LeaderEpoch: epoch, Value: l.Filler})
	w, err := s.writeLog(filepath.Join(dir, format.LogName(l.stream, base, true)), id, base, func(each func([]byte) error) error { return each(filler) })
	if err != nil {
		return err
	}
	t.add(id, w.segment)
	return writeSnapshot(filepath.Join(dir, l.file), &format.SnapshotHeader{Kind: l.kind, Epoch: epoch, Position: l.Position}, l.Data)
}

func writeSnapshot(path string, h *format.SnapshotHeader, data []byte) error {
	if len(data) > format.MaxSnapshotBytes {
		return fmt.Errorf("%v of %d bytes is larger than %d", h.Kind, len(data), format.MaxSnapshotBytes)
	}
	var header [format.SnapshotHeaderLen]byte
	format.PutSnapshotHeader(header[:], h, data)
	return writeFile(path, header[:], data)
}

// checkpointTable collects the rows of a checkpoint table.
type checkpointTable struct {
	rows           []byte
	firstSequences []format.TableBegin
}

func (t *checkpointTable) add(id format.StreamID, newest Segment) {
	var row [format.TableRowLen]byte
	format.PutTableRow(row[:], id, newest.checkpoint())
	t.rows = append(t.rows, row[:]...)
}

// write writes the same content into both slots. It leaves space for the second row that a partition gets when it is
// trimmed.
func (t *checkpointTable) write(path string, journal int, point format.JournalPoint) error {
	n := len(t.rows)/format.TableRowLen + len(t.firstSequences)
	if n > format.MaxTableRows {
		return fmt.Errorf("%s: %w", path, format.ErrTableRows)
	}
	slot := make([]byte, format.TableSlotBytes(min(max(3*n, format.MinTableRows), format.MaxTableRows)))
	format.PutTableHeader(slot, &format.Table{Journal: journal, Generation: 1, SlotBytes: len(slot), Point: point}, n)
	end := format.TableHeaderLen + copy(slot[format.TableHeaderLen:], t.rows)
	for _, b := range t.firstSequences {
		format.PutTableBegin(slot[end:], b)
		end += format.TableRowLen
	}
	format.SealTable(slot[:end])
	return writeFile(path, slot, slot)
}

// Fingerprint hashes the journal's files. Opening the shard changes it, because every start writes a round before it
// serves anything.
func (s Shard) Fingerprint() (uint64, error) {
	dir := os.DirFS(format.JournalPath(s.Dir, s.Journal))
	names, err := fs.Glob(dir, "*"+journal.Suffix)
	if err != nil {
		return 0, err
	}
	sum := xxhash.New()
	for _, name := range names {
		f, err := dir.Open(name)
		if err != nil {
			return 0, err
		}
		_, err = io.Copy(sum, f)
		if err := errors.Join(err, f.Close()); err != nil {
			return 0, err
		}
	}
	return sum.Sum64(), nil
}

// WriteReplicaState writes and flushes the state file of a cluster node in the data directory dir. The caller flushes
// dir.
func WriteReplicaState(dir string, state format.ReplicaState) error {
	slot := make([]byte, format.StateSlotLen)
	format.EncodeReplicaState(state, (*[format.StateUsed]byte)(slot))
	format.ReplicaFormat.Seal(slot, 1)
	return writeFile(filepath.Join(dir, format.ReplicaStateFile), slot, slot)
}
