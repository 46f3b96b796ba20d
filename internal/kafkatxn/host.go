package kafkatxn

import "time"

// Txn names one transaction.
type Txn struct {
	// Producer is Kafka's producer id, which is never negative.
	Producer int64
	// Epoch is the one that the transaction's batches carry.
	Epoch int16
	// Number tells apart the transactions of one transactional id.
	Number uint64
}

// Partition names a partition of one incarnation of a topic.
type Partition struct {
	Topic, Partition uint16
	Incarnation      uint64
}

// Range is the part of one partition in which an open transaction may have messages.
type Range struct {
	Txn       Txn
	Partition Partition
	StartedMs uint64
	// First is the sequence that followed the partition's end when it was added.
	First uint64
}

// Row is a row of a replicated table. Value is never modified. In a write, a nil Value deletes the row.
type Row struct {
	Key   string
	Value []byte
}

// Outcome is how a transaction ends.
type Outcome struct {
	Txn    Txn
	Commit bool
}

// Write is one atomic change in the first journal.
type Write struct {
	// Rows change the coordinator's table, and Offsets that of the Kafka groups.
	Rows, Offsets []Row
	// Ends, if set, is the outcome that Rows record. The transaction's ranges are closed: those of the first journal in
	// this write, and the others once it has committed.
	Ends *Outcome
	// Stored is called with nil when the write has committed, or with the reason why none of it was stored.
	Stored func(error)
	// Closed is called after a successful Stored if Ends is set, when all its ranges are closed. Closing is retried
	// until it succeeds.
	Closed func()
}

// Host is what the Machine needs from the broker. No method blocks or calls back before it has returned. Callbacks have
// the same exclusive access to the Machine as its methods. They are delayed while the cluster has no quorum, and never
// run if the term ends first; the Machine is discarded then. Errors wrap a protocol.ErrorCode.
type Host interface {
	// Now is monotonic, and stands still while nothing can be committed.
	Now() time.Duration
	WallMs() uint64
	// AgingMs returns the time by which to expire data that is retained for kept. It is WallMs without the clock steps
	// that would expire such data early.
	AgingMs(kept time.Duration) uint64
	// AllowsV2 reports whether the feature level has version 2 of the protocol and of the rows. It never turns false.
	AllowsV2() bool
	// Write stores w after the writes of earlier calls.
	Write(w Write)
	// Open lets a transaction append to partitions. A partition that it has already is left alone. done gets the ranges
	// that are open now, of those asked for, and an error if any is missing. Ending the transaction closes them all.
	Open(t Txn, startedMs uint64, partitions []Partition, done func(open []Range, err error))
	// Close closes the ranges of a transaction whose outcome an earlier leader has stored. It is retried until it
	// succeeds.
	Close(o Outcome, done func())
}
