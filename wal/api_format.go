package wal

import "github.com/mortarmq/mortarmq/wal/internal/format"

// The public API that is implemented in internal/format. Fields and methods are documented there.

// LogIndex numbers the rounds of a replicated log, from 1, without gaps. Unlike a RoundNumber it is the same on all
// nodes.
type LogIndex = format.LogIndex

// LogPoint names a round of a replicated log: no two rounds with different contents have the same point, on whatever
// node. The zero point is before the first round.
type LogPoint = format.LogPoint

// Sequence numbers the records of one stream, from 1, without gaps, never going back.
type Sequence = format.Sequence

// Epoch rises with each new leader. A standalone broker opens a new one at every start.
type Epoch = format.Epoch

// RoundNumber numbers the rounds of one journal, from 1, without gaps across files and restarts.
type RoundNumber = format.RoundNumber

// StreamKind tells what a stream of the journal holds.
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

// StreamID names one stream of a journal. Topic and Partition are 0 for all but Messages.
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
	// ErrShort means that the bytes end inside a record, as they do after a torn write. It is corruption only if the
	// missing bytes were once durable, which the caller must decide.
	ErrShort = format.ErrShort
	// ErrRoundFull means that the gathering round takes no more: seal it first, then append again.
	ErrRoundFull = format.ErrRoundFull
	// ErrJournalFull means that the journal has no room until rounds are trimmed. Message appends get it while the
	// reserve for ledger and metadata is still there. Nothing was appended; the producer is told to slow down.
	ErrJournalFull = format.ErrJournalFull
	// ErrNoMemory means that the buffer pool is at its limit. Nothing was appended; it passes when rounds are released.
	ErrNoMemory = format.ErrNoMemory
	// ErrFailed is matched by every *FailedError.
	ErrFailed = format.ErrFailed
)

// CorruptionError reports bytes on disk that once were durable and are no longer what was written. It is never
// repaired by cutting or deleting. errors.Is(err, ErrCorrupt) is true for it.
type CorruptionError = format.CorruptionError

// VersionError reports a file written in a format version that this build doesn't know. Nothing was changed; a newer
// build reads it.
type VersionError = format.VersionError

// FailedError is the sticky error of a journal or a store after a write or a flush failed. What the page cache or the
// device holds of that file can't be trusted any more, so nothing further is acknowledged and the operation is never
// retried: restart, which reads everything again from the disk. errors.Is(err, ErrFailed) is true for it.
type FailedError = format.FailedError

const (
	// RecordHeaderLen is the length in bytes of a record's header.
	RecordHeaderLen = format.RecordHeaderLen
	// MaxKeyLen is the largest key in bytes that a record can carry; the protocol allows less.
	MaxKeyLen = format.MaxKeyLen
	// MaxValueLen is the largest value in bytes: a message's, and the envelope that a dead letter has in front of it.
	// A batch, which has no key, may have protocol.MaxBatchLen.
	MaxValueLen = format.MaxValueLen
	// MaxRecordLen is the length in bytes of the largest record.
	MaxRecordLen = format.MaxRecordLen
)

const (
	// FlagKey says that the record has a key. It is derived from the key: PutRecord sets it.
	FlagKey = format.FlagKey
	// FlagTombstone marks a deletion of the key.
	FlagTombstone = format.FlagTombstone
	// FlagRedriven marks a message that was redriven from a dead-letter topic.
	FlagRedriven = format.FlagRedriven
	// FlagControl marks a record of a partition that the broker wrote for itself. No client gets it.
	FlagControl = format.FlagControl
	// FlagDelayed says that the record has a delay. It is derived from that: PutRecord sets it.
	FlagDelayed = format.FlagDelayed
	// FlagBatch says that the value is a batch of messages; see Record.Count.
	FlagBatch = format.FlagBatch
	// FlagCreateTime says that every producer time in a batch is meant as it is, 0 included.
	FlagCreateTime = format.FlagCreateTime
	// FlagAppendTime says that Kafka consumers get the record's timestamp in place of the producer times.
	FlagAppendTime = format.FlagAppendTime
	// FlagExcessHeaders says that some message of a batch has headers that only Kafka consumers get.
	FlagExcessHeaders = format.FlagExcessHeaders
	// MaxReplFlags is the largest value of replication_flags.
	MaxReplFlags = format.MaxReplFlags
)

// Record is one message, batch of messages, ledger event or metadata mutation as it stands in a log.
type Record = format.Record

// RecordSize returns the length in bytes of a record with a key and a value of these lengths.
func RecordSize(keyLen, valueLen int) int { return format.RecordSize(keyLen, valueLen) }

// PutRecord encodes r at the start of dst and returns the number of bytes. Key and value are copied. dst must have room
// for RecordSize(len(r.Key), len(r.Value)) bytes, and key and value must not be longer than MaxKeyLen and MaxValueLen.
func PutRecord(dst []byte, r *Record) int { return format.PutRecord(dst, r) }

// DecodeRecord reads the record at the start of b, checks everything the format promises and returns the record's
// length in bytes. r.Key and r.Value alias b. The error is ErrShort where b ends before the record does and a
// *CorruptionError (with Offset 0 and no Path) where the record is there but wrong; r is then undefined.
//
// A record_len of 0 is corruption here: where a format gives it a meaning (the end of a block in a segment) its reader
// looks for it first.
func DecodeRecord(b []byte, r *Record) (n int, err error) { return format.DecodeRecord(b, r) }

// PeekRecord is DecodeRecord without any check, for memory that this process encoded or has checked before: the data of
// a Round for one. It panics where b is no whole record.
func PeekRecord(b []byte, r *Record) (n int) { return format.PeekRecord(b, r) }

// RecordIter walks contiguous verified records, such as Round.Data or Chunk.Bytes. It borrows the bytes and allocates
// nothing.
//
//	var rec wal.Record
//	for it := wal.Records(data); it.Next(&rec); {
//		// rec covers rec.Sequence to rec.Last()
//	}
type RecordIter = format.RecordIter

// Records returns an iterator positioned before the first record of data.
func Records(data []byte) RecordIter { return format.Records(data) }

// ReplicaState is the persistent state of a cluster node. The zero value means that it has never been in a cluster.
type ReplicaState = format.ReplicaState

// MaxSegmentBytes bounds StoreOptions.SegmentMaxBytes: offsets are 32 bits wide and a segment may exceed its limit
// by one round.
const MaxSegmentBytes = format.MaxSegmentBytes

// SnapshotKind names one of the three states that a journal's owner keeps outside of the log.
type SnapshotKind = format.SnapshotKind

const (
	// SnapshotMetadata is the state after applying the metadata log. Its position is the last Sequence applied.
	SnapshotMetadata = format.SnapshotMetadata
	// SnapshotCursors is the state after applying the delivery ledger. Its position is the last Sequence applied.
	SnapshotCursors = format.SnapshotCursors
	// SnapshotDedup holds the producers' windows. Its position is the RoundNumber it includes.
	SnapshotDedup = format.SnapshotDedup
)
