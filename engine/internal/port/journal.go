package port

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// Placement returns the journal that holds a partition.
type Placement func(topic, partition uint16) int

// Log takes records for the journals; the engine implements it over its shards.
//
// A proposed record joins its journal's next round. It comes back as an entry of that committed round, in the order of
// its stream's proposals, or never if the journal fails; the broker then stops serving. proposal is stored as the
// record's producer sequence, so that the proposer recognizes it. All byte slices are borrowed until the call returns.
type Log interface {
	ProposeMetadata(proposal uint64, value []byte) error
	ProposeLedger(journal int, proposal uint64, value []byte) error
	// ProposeMessage appends a message, whose value is head followed by value, at the partition's next sequence. A
	// message that cannot be stored comes back through Coordinator.Refused, in proposal order.
	ProposeMessage(topic, partition uint16, proposal uint64, key, head, value []byte) error
	// Flush wakes the journals for what was proposed.
	Flush()
}

// RecordLog is an optional interface of a Log. Without it, dead letters keep only their key and value.
type RecordLog interface {
	// ProposeRecord is ProposeMessage with the flags, producer sequence, key and value of rec, which is borrowed.
	// The message's timestamp is at least that of rec.
	ProposeRecord(topic, partition uint16, proposal uint64, rec *wal.Record) error
}

// DeferringLog is an optional interface of a Log. Without it, every ledger record is flushed at once.
type DeferringLog interface {
	// ProposeDeferrable is ProposeLedger for a record that may wait briefly to share the flush of a publish. Any other
	// proposal to the journal ends the wait.
	ProposeDeferrable(journal int, proposal uint64, value []byte) error
}

// JournalLog is an optional interface of a Log. Without it, a delivery loop flushes every journal.
type JournalLog interface {
	// FlushJournal is Flush for one journal.
	FlushJournal(journal int)
}

// EarlyLog is an optional interface of a Log that can acknowledge a round before the loops receive it.
type EarlyLog interface {
	// AcknowledgedUnflushed reports whether a committed round still waits for this node's flush.
	AcknowledgedUnflushed(journal int) bool
}

// WriteLog is an optional interface of a Log. Without it, every Write is refused.
type WriteLog interface {
	// ProposeWrite queues w, and reports false if the journal has stopped.
	ProposeWrite(journal int, w *Write) bool
}

// Store reads what is no longer in memory, saves snapshots and removes data. Calls are serialized unless the delivery
// loops have goroutines of their own. Results come back through ReadRequest.Done or Coordinator.ReadDone.
type Store interface {
	Read(journal int, req *wal.ReadRequest)
	SaveSnapshot(journal int, kind wal.SnapshotKind, position uint64, data []byte)
	DropTopic(topic uint16)
	// Expire finds what exceeds a topic's limits, and Trim removes what precedes first; see wal.Store.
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
