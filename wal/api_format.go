package wal

import "github.com/mortarmq/mortarmq/wal/internal/format"

// The public API that is implemented in internal/format. Fields and methods are documented there.

// LogIndex numbers the rounds of a replicated log, from 1, without gaps. Unlike a RoundNumber it is the same on all
// nodes.
type LogIndex = format.LogIndex

// LogPoint identifies a round of a replicated log. Rounds with the same point have the same contents on all nodes. The
// zero point is before the first round.
type LogPoint = format.LogPoint

// Sequence numbers the records of one stream, from 1, without gaps. A sequence is never reused.
type Sequence = format.Sequence

// Epoch rises with each new leader. A standalone broker opens a new one at every start.
type Epoch = format.Epoch

// RoundNumber numbers the rounds of one journal, from 1, without gaps across files and restarts.
type RoundNumber = format.RoundNumber

// StreamKind is the type of the records in a stream.
type StreamKind = format.StreamKind

const (
	// Messages is a partition's log; its files are segments (MMQS).
	Messages = format.Messages
	// Ledger is the delivery ledger of a journal's partitions; its file is delivery.mql (MMLQ).
	Ledger = format.Ledger
	// Metadata is the metadata mutation log, in journal 0 only (MMML).
	Metadata = format.Metadata
	// Replica has the positions of a journal's rounds in their replicated log, see LogPosition. It has no files.
	Replica = format.Replica
)

// StreamID names one stream of a journal. Topic and Partition are 0 unless Kind is Messages.
type StreamID = format.StreamID

// Entry is a run of consecutive records of one stream inside a round.
type Entry = format.Entry

// CatchupState is the progress of one log's catch-up. An interrupted catch-up resumes from what the files hold, and
// must not finish before Target. The other fields are informational.
type CatchupState = format.CatchupState

// MaxSnapshotBytes bounds the data of a snapshot.
const MaxSnapshotBytes = format.MaxSnapshotBytes

var (
	// ErrCorrupt is matched by every *CorruptionError.
	ErrCorrupt = format.ErrCorrupt
	// ErrRoundFull means that the round being filled has no space left. Seal it, then append again.
	ErrRoundFull = format.ErrRoundFull
	// ErrJournalFull means that the journal has no space until rounds are trimmed. Messages get it early, so that a
	// reserve remains for ledger and metadata records. Nothing was appended, and the producer should slow down.
	ErrJournalFull = format.ErrJournalFull
	// ErrNoMemory means that the buffer pool is at its limit. Nothing was appended; retry after rounds are released.
	ErrNoMemory = format.ErrNoMemory
)

// CorruptionError reports bytes on disk that once were durable and are no longer what was written. It is never
// repaired by cutting or deleting. errors.Is(err, ErrCorrupt) is true for it.
type CorruptionError = format.CorruptionError

// VersionError reports a file written in a format version that this build doesn't know. Nothing was changed; a newer
// build reads it.
type VersionError = format.VersionError

const (
	// RecordHeaderLen is the length in bytes of a record's header.
	RecordHeaderLen = format.RecordHeaderLen
	// MaxValueLen is the largest value in bytes: the largest message plus the envelope of a dead letter. A batch, which
	// has no key, may have up to protocol.MaxBatchLen bytes.
	MaxValueLen = format.MaxValueLen
)

const (
	// FlagKey says that the record has a key. PutRecord sets it.
	FlagKey = format.FlagKey
	// FlagTombstone marks a deletion of the key.
	FlagTombstone = format.FlagTombstone
	// FlagRedriven marks a message that was redriven from a dead-letter topic.
	FlagRedriven = format.FlagRedriven
	// FlagControl marks a record of a partition that the broker wrote for itself. No client gets it.
	FlagControl = format.FlagControl
	// GapFlags are the flags of a gap record: a control record that takes many sequences. See GapValue.
	GapFlags = format.GapFlags
	// FlagBatch says that the value is a batch of messages; see Record.Count.
	FlagBatch = format.FlagBatch
	// FlagCreateTime says that every producer time in a batch is a real timestamp, even if it is 0.
	FlagCreateTime = format.FlagCreateTime
	// FlagAppendTime says that Kafka consumers get the record's timestamp in place of the producer times.
	// Together with FlagCreateTime, from feature level 6, they get the producer times, marked as LogAppendTime.
	FlagAppendTime = format.FlagAppendTime
	// FlagExcessHeaders says that some message of a batch has headers that only Kafka consumers get.
	FlagExcessHeaders = format.FlagExcessHeaders
	// ContinuesPublish, in Record.ReplFlags, says that the record holds the next messages of the same publish as the
	// record before it.
	ContinuesPublish = format.ContinuesPublish
)

// Record is one message, batch of messages, ledger event or metadata mutation as stored in a log.
type Record = format.Record

// RecordSize returns the length in bytes of a record with a key and a value of these lengths.
func RecordSize(keyLen, valueLen int) int { return format.RecordSize(keyLen, valueLen) }

// PutRecord encodes r at the start of dst and returns the number of bytes. Key and value are copied. dst must have at
// least RecordSize(len(r.Key), len(r.Value)) bytes, and key and value must not be longer than MaxKeyLen and
// MaxValueLen.
func PutRecord(dst []byte, r *Record) int { return format.PutRecord(dst, r) }

// DecodeRecord reads the record at the start of b, validates it and returns the record's length in bytes. r.Key and
// r.Value alias b. The error is ErrShort if b ends inside the record, and a *CorruptionError (with Offset 0 and no
// Path) if the record is invalid. r is undefined after an error.
//
// A record_len of 0 is reported as corruption. In a segment it marks padding up to the next block, so segment readers
// check for it first.
func DecodeRecord(b []byte, r *Record) (n int, err error) { return format.DecodeRecord(b, r) }

// MaxGapCount is the most sequences of one gap record.
const MaxGapCount = format.MaxGapCount

// GapValue returns the value of a gap record that takes count sequences, from 1 to MaxGapCount.
func GapValue(count uint32) []byte { return format.GapValue(count) }

// PeekRecord is DecodeRecord without any check, for memory that this process encoded or has already verified, such as
// the data of a Round. It panics if b does not begin with a whole record.
func PeekRecord(b []byte, r *Record) (n int) { return format.PeekRecord(b, r) }

// Records returns an iterator positioned before the first record of data.
func Records(data []byte) format.RecordIter { return format.Records(data) }

// ReplicaState is the persistent state of a cluster node. The zero value means that it has never been in a cluster.
type ReplicaState = format.ReplicaState

// SnapshotKind names one of the three states that a journal's owner keeps outside of the log.
type SnapshotKind = format.SnapshotKind

const (
	// SnapshotMetadata is the state after applying the metadata log. Its position is the last Sequence applied.
	SnapshotMetadata = format.SnapshotMetadata
	// SnapshotCursors is the state after applying the delivery ledger. Its position is the last Sequence applied.
	SnapshotCursors = format.SnapshotCursors
	// SnapshotDedup is the producers' deduplication state. Its position is the last RoundNumber that it includes.
	SnapshotDedup = format.SnapshotDedup
)
