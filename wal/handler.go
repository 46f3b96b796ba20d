package wal

import "time"

// Handler receives what Open recovers, on Open's goroutine. Byte slices and records are valid only until the method
// returns. An error fails the recovery unless the method says otherwise; a *VersionError with Intact set always does.
type Handler interface {
	// Snapshot receives the newest valid snapshot of a kind, at most once for each and before that kind's records.
	// position is the one given to SaveSnapshot. An error for a metadata snapshot quarantines the metadata.
	Snapshot(kind SnapshotKind, position uint64, data []byte) error
	// Record receives one committed record. First come the Ledger and Metadata records in the files that follow their
	// snapshots, each stream in order, with fromJournal false. Then the journal is replayed in its own order: the
	// remaining Ledger and Metadata records, and the Messages records of every round after the deduplication snapshot,
	// even if their segments have them. An error for a Metadata record, such as one that cannot be applied, quarantines
	// the metadata instead of failing the recovery.
	Record(s StreamID, r *Record, fromJournal bool) error
}

// OpenOptions configures Open. Store.Dir is the data directory, Store.Journal and Journal.ID name the same journal.
type OpenOptions struct {
	// Journal.Dir may be empty: then it is journal/<id> in the data directory.
	Journal JournalOptions
	Store   StoreOptions
	// Replicated opens a cluster node's journal, whose rounds have positions in a replicated log. Only rounds known to
	// be committed reach the Handler and the store; see Recovery.Pending.
	Replicated bool
	// Suspect, if set, lets a cluster node start although durable rounds are missing from the end of its journal, so
	// that it may have lost what it acknowledged. It is called with the reason on Open's goroutine, before anything is
	// written. It must durably record that the node is suspect, because the next start will see an intact journal. An
	// error fails the recovery. It is ignored without Replicated.
	Suspect func(reason error) error
	// Made says that an earlier start created the journal. If no journal file is left, Suspect is called.
	Made bool
	// Alone, with Replicated, says that there are no peers to repair from. Damage is handled as on a standalone broker.
	Alone bool
	// Deleted reports whether a topic is deleted according to the metadata recovered so far, from this journal or one
	// opened earlier. Such a topic is not served, reported or replayed, and its files are removed in the background as
	// by DropTopic. nil means that none is deleted.
	Deleted func(topic uint16) bool
	// Superseded reports whether the deduplication snapshot assigns a topic id to an earlier topic than the metadata
	// does. That topic is then removed like a deleted one, but only if Recovery.DedupVerified is set. It may be nil.
	Superseded func(topic uint16) bool
	// Now is a monotonic clock for measuring Recovery.Duration, which stays 0 if Now is nil.
	Now func() time.Duration
}

// Recovery describes what Open found.
type Recovery struct {
	// Epoch is the journal epoch that this start opened. In a cluster it is local and unrelated to the leader epoch.
	Epoch Epoch
	// FirstSequences and LastSequences hold the oldest and newest committed sequence of each stream with records. For a
	// partition that is empty after Store.Skip they hold its next sequence and the one before. LastTimes holds each
	// partition's newest timestamp in Unix milliseconds, or 0 if unknown.
	FirstSequences, LastSequences map[StreamID]Sequence
	LastTimes                     map[StreamID]uint64
	// FirstStored has the partitions whose oldest segment begins after their first sequence, with that beginning. Either
	// a file is missing, or the trim that removed it was lost with the checkpoint table.
	FirstStored map[StreamID]Sequence
	// LastTopic is the highest topic id with files or records, including topics being deleted, or 0. The metadata must
	// know it as allocated, or it would be allocated again.
	LastTopic uint16
	// Dropped lists the deleted topics whose files are gone or being removed. In a cluster the deletion may still be in
	// Pending: the recovered metadata then has the topic, and records of it may precede the deletion.
	Dropped []uint16
	// Quarantined are the partitions whose files aren't served, with the reasons.
	Quarantined []QuarantineReport
	// Metadata is set where the metadata was quarantined, by this start or an earlier one: the broker knows no topics
	// and must not serve any.
	Metadata *QuarantineReport
	// DedupLost, if set, is why the deduplication state from before the journal's oldest round is lost. A record from
	// that time would be stored twice if its producer resent it.
	DedupLost error
	// DedupVerified says that a checkpoint table confirms that the deduplication snapshot is neither lost nor outdated.
	DedupVerified bool
	// JournalLost says that the journal was missing. Each stream then ends where its own files do.
	JournalLost bool
	// Torn describes the torn tail that was cut: a write that is not known to have become durable. It is nil if the
	// journal ended cleanly.
	Torn error
	// Pending holds a cluster node's rounds that are not known to be committed, in order and without gaps up to
	// Log.Last. The caller owns a reference to each. Their records were not passed to the Handler, but snapshots may
	// include them, because the journal need not record every commit that the node knew of. When they commit, skip the
	// records at or below LastSequences and those that the deduplication state already has.
	Pending []*Round
	// Log is where the replicated log ends.
	Log LogEnd
	// Committed is a cluster node's newest round known to be committed. The replay ended with it.
	Committed RoundNumber
	// Suspect is nil or the reason that was given to OpenOptions.Suspect.
	Suspect error
	// Unwritten holds, oldest first, the rounds whose messages could not be written back because the disk is full.
	// Until OnWritten covers them they cannot be read from the store. The caller owns a reference to each.
	Unwritten []*Round
	// Rounds and Bytes count what was replayed from the journal.
	Rounds int
	Bytes  int64
	// Duration is how long the recovery took.
	Duration time.Duration
}
