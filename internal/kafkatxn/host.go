package kafkatxn

import "time"

// Txn names one transaction.
type Txn struct {
	// Producer is Kafka's producer id, which is never negative.
	Producer int64
	// Epoch is the producer epoch in the transaction's batches.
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
	// First is the partition's next sequence at the time when the partition was added to the transaction.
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
	// IDRows are changes to the table of transactional ids, and Offsets are changes to the table of Kafka groups'
	// offsets.
	IDRows, Offsets []Row
	// EndedTxn is set if IDRows record the end of a transaction. The Host then closes that transaction's ranges. Ranges
	// in the first journal are closed by this write, and the others after it has committed.
	EndedTxn *Outcome
	// OnStored is called with nil when the write has committed, or with the reason why none of it was stored.
	OnStored func(error)
	// OnRangesClosed is called once all ranges of EndedTxn are closed. It is called only if EndedTxn is set and the
	// write has committed. Closing is retried until it succeeds.
	OnRangesClosed func()
}

// Host is what the Machine needs from the broker. Its methods never block, and never run a callback before they return.
// Callbacks run with exclusive access to the Machine, like the Machine's own methods. They are delayed while the
// cluster has no quorum. If this node stops leading first, they never run, and the Machine is discarded. Errors wrap a
// protocol.ErrorCode.
type Host interface {
	// Now is monotonic, and stands still while nothing can be committed.
	Now() time.Duration
	WallMs() uint64
	// AgingMs returns the current time, in Unix milliseconds, for deciding whether data has expired. The parameter kept
	// is the data's retention period. The result is WallMs minus the clock jumps that would expire such data early.
	AgingMs(kept time.Duration) uint64
	// Write stores w after the writes of earlier calls.
	Write(w Write)
	// OpenRanges opens a range in each of the partitions, which lets the transaction append to them. A range that is
	// already open is left unchanged. done receives the open ranges of the requested partitions, and an error if any
	// could not be opened. Ending the transaction closes all its ranges.
	OpenRanges(t Txn, startedMs uint64, partitions []Partition, done func(open []Range, err error))
	// CloseRanges closes the ranges of a transaction whose outcome an earlier leader has stored. It is retried until it
	// succeeds.
	CloseRanges(o Outcome, done func())
}
