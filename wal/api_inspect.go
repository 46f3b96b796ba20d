package wal

import "github.com/mortarmq/mortarmq/wal/internal/inspect"

// The public API that is implemented in internal/inspect. Fields and methods are documented there.

// Finding is one thing that Inspect found in a file: *LogFound, *RecordFound, *PaddingFound, *IndexFound, *KeyRunFound,
// *CheckpointFound, *TableFound, *MarkFound, *ReplicaFound, *CatchupFound, *SnapshotFound, *JournalFound, *RoundFound,
// *UnusedFound or *Damage.
// Findings come in the order of the file.
type Finding = inspect.Finding

// LogFound is the header of a log file: a partition's segment (MMQS), the delivery ledger (MMLQ) or the metadata
// mutation log (MMML), depending on Stream.Kind.
type LogFound = inspect.LogFound

// RecordFound is a whole record whose checksum is right.
type RecordFound = inspect.RecordFound

// PaddingFound is a range of zeros in a log file: padding up to a block boundary, or space that is not used yet.
type PaddingFound = inspect.PaddingFound

// IndexFound is a whole segment index (MMIX).
type IndexFound = inspect.IndexFound

// KeyRunFound is one run of a key index (MMKX), which indexes a range of the segment's records.
type KeyRunFound = inspect.KeyRunFound

// CheckpointFound is a partition's checkpoint (MMQC).
type CheckpointFound = inspect.CheckpointFound

// TableFound is one slot of a journal's checkpoint table (MMCK).
type TableFound = inspect.TableFound

// TableRow is how far one log file is durable.
type TableRow = inspect.TableRow

// MarkFound is one slot of a journal's mark file (MMJM), which names a round up to which the journal was durable.
type MarkFound = inspect.MarkFound

// ReplicaFound is one slot of the state of a cluster node (MMRS).
type ReplicaFound = inspect.ReplicaFound

// CatchupFound is one slot of the progress of a catch-up (MMCUP).
type CatchupFound = inspect.CatchupFound

// SnapshotFound is a snapshot: the metadata (MMMS), the delivery cursors (MMCU) or the deduplication state (MMDD).
type SnapshotFound = inspect.SnapshotFound

// Damage describes corruption in the file.
type Damage = inspect.Damage

// MaxInspectSnapshot is the largest snapshot whose data Inspect passes to visit, in bytes. Larger ones are only
// checked.
const MaxInspectSnapshot = inspect.MaxInspectSnapshot

// ErrUnknownFormat is the cause of the Damage if neither a file's name nor its content matches a known format.
var ErrUnknownFormat = inspect.ErrUnknownFormat

// Inspect reads one file of a data directory and passes its contents and damage to visit, continuing after damage if it
// can. It never changes the file or loads it whole. The file may be in use by a broker, and its end may then look torn.
// It returns read errors and the first error of visit; damage is a Finding.
func Inspect(path string, visit func(Finding) error) error { return inspect.Inspect(path, visit) }

// InspectBytes is InspectReader for a file that is in memory as a whole.
func InspectBytes(path string, b []byte, visit func(Finding) error) error {
	return inspect.InspectBytes(path, b, visit)
}

// JournalFound is the header of a journal file (MMJL).
type JournalFound = inspect.JournalFound

// RoundFound is a whole round of a journal file. Its records follow as RecordFound.
type RoundFound = inspect.RoundFound

// UnusedFound is space of a journal file without a round: zeros, or the rest of rounds that newer ones have
// overwritten.
type UnusedFound = inspect.UnusedFound
