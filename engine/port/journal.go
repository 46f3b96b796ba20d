package port

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// Placement returns the journal that holds a partition.
type Placement func(topic, partition uint16) int

// ShardOf returns which of count shards, and so which journal, holds a partition. Stored data depends on the formula.
func ShardOf(topic, partition uint16, count int) int { return (int(topic) + int(partition)) % count }

// Log accepts the records that the coordinator and the delivery loops propose for the journals. The shards implement
// it.
//
// A proposed record joins its journal's next round. When that round commits, the proposer receives the record as one of
// the round's entries. The records of one stream commit in the order in which they were proposed. If the journal fails,
// the record never commits and the broker stops serving. The parameter proposal is an id. A metadata or ledger record
// stores it as its producer sequence, so that the proposer recognizes the record. For a message it only identifies a
// refusal. All byte slices are borrowed until the call returns.
type Log interface {
	ProposeMetadata(proposal uint64, value []byte) error
	ProposeLedger(journal int, proposal uint64, value []byte) error
	// ProposeMessage appends a message at the partition's next sequence. The message's value is head followed by value.
	// A message that cannot be stored comes back through Coordinator.Refused, in proposal order.
	ProposeMessage(topic, partition uint16, proposal uint64, key, head, value []byte) error
	// Flush makes the journals process the records that were proposed; it does not wait for them to commit. Call it
	// after proposing, because a proposal alone does not wake its journal.
	Flush()
}

// RecordLog is an optional interface of a Log, for proposing a message with its flags and timestamp. Without it, dead
// letters keep only their key and value.
type RecordLog interface {
	// ProposeRecord is like ProposeMessage, but takes the message's flags, producer sequence, key and value from rec,
	// which is borrowed. The message's timestamp is at least that of rec.
	ProposeRecord(topic, partition uint16, proposal uint64, rec *wal.Record) error
}

// DeferringLog is an optional interface of a Log, for ledger records that nobody waits for. Without it, every ledger
// record is flushed at once.
type DeferringLog interface {
	// ProposeDeferrable is ProposeLedger for a record that starts no round. The journal holds it until a publish or
	// any other proposal starts one. The caller need not call Flush, and bounds the wait with ReleaseDeferred.
	ProposeDeferrable(journal int, proposal uint64, value []byte) error
	// ReleaseDeferred turns the records that the journal holds into ordinary proposals. Call Flush after it.
	ReleaseDeferred(journal int)
	// ProposeUnawaited is ProposeLedger for a record that starts a round, but is not worth blocking the caller's thread
	// for. Call Flush after it.
	ProposeUnawaited(journal int, proposal uint64, value []byte) error
}

// JournalLog is an optional interface of a Log, for waking a single journal. Without it, a delivery loop calls
// Log.Flush, which wakes them all.
type JournalLog interface {
	// FlushJournal makes one journal process the records that were proposed to it.
	FlushJournal(journal int)
}

// CommitLog is an optional interface of a Log, for waiting until accepted publishes are visible. A publish with memory
// or local durability gets its OK before that.
type CommitLog interface {
	// AwaitCommits calls done once every record that the journals have appended so far has been passed to
	// Coordinator.CommitRound, or with an error if that cannot be confirmed. done runs on a shard and must not block.
	AwaitCommits(done func(error))
}

// WriteLog is an optional interface of a Log, for proposing an atomic Write. Without it, every Write is refused.
type WriteLog interface {
	// ProposeWrite queues w, and reports false if the journal has stopped.
	ProposeWrite(journal int, w *Write) bool
}

// Store reads records that are no longer in memory, saves snapshots and removes data. Calls may be concurrent if the
// delivery loops have their own goroutines, and are otherwise serialized. Results come back through ReadRequest.Done or
// Coordinator.ReadDone.
type Store interface {
	Read(journal int, req *wal.ReadRequest)
	SaveSnapshot(journal int, kind wal.SnapshotKind, position uint64, data []byte)
	DropTopic(topic uint16)
	// Expire finds the messages that exceed a topic's retention limits. Trim removes a partition's messages before the
	// sequence first. See wal.Store for both.
	Expire(journal int, e *wal.Expiry)
	Trim(topic, partition uint16, first wal.Sequence)
}

// Sleeper is how the goroutine of the coordinator or of a delivery loop waits; see ring.Sleeper.
type Sleeper interface {
	// Wake ends the current or the next Sleep. Any goroutine may call it.
	Wake()
	// Sleep waits for Wake or until timeout, which is unlimited if negative. It may return early.
	Sleep(timeout time.Duration)
}
