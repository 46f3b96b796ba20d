package port

import (
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Append is the publish of one batch whose outcome is reported as values instead of a frame. It belongs to the engine
// from Ingress.Append until its Sink is called.
type Append struct {
	Topic     *Topic
	Partition uint16
	// Batch is a validated batch. If Batch is nil and Import.Gap is 0, the append is only a query: nothing is stored,
	// and the engine fills in Committed and Last.
	Batch []byte
	// Schedule delays all messages of Batch.
	Schedule batch.Schedule
	// Parts, unless empty, holds the messages of Batch again, in order, as batches with a schedule each. They are
	// stored in its place, all or none, and count as one batch for deduplication. An import has no parts.
	Parts []BatchPart
	// Import is set for a topic that is being copied from Kafka. Such an append has no Producer, is not Transactional,
	// and always waits for a quorum.
	Import Import
	// Flags are added to the flags of the stored record.
	Flags uint16
	// Durability overrides the topic's durability, unless it is zero.
	Durability protocol.Durability
	// Producer is zero for a publish without deduplication.
	Producer EpochProducer
	// Transactional is set if the batch belongs to the producer's open Kafka transaction. Such a batch always waits for
	// a quorum. It is refused with protocol.CodeTxUnknown if the producer has no open transaction in the partition.
	// Conversely, a batch that is not Transactional gets that error if the producer has an open transaction there.
	Transactional bool
	// FromZero makes the shard refuse the batch of an unknown producer unless the batch's sequence is 0. That keeps a
	// later batch from being stored in place of a first batch that was refused.
	FromZero bool
	Sink     AppendSink

	// The engine sets the remaining fields before it calls Sink. First is the sequence of the batch's first message.
	First uint64
	// TimeMs is the record's timestamp or, if Resent, that of the partition's last record.
	TimeMs uint64
	// Resent is set if the batch was treated as a duplicate and not stored. Doubt then lists the checks that the caller
	// must make in the stored records before it reports success.
	Resent bool
	Doubt  producer.Doubt
	// SkippedLost is set if the batch was accepted despite a gap in the producer's sequences, because restoring a
	// backup lost the missing batches.
	SkippedLost bool
	// Committed and Last are the partition's last committed and last assigned sequences.
	Committed, Last uint64
	// Code and Text say why the batch was refused; Code is 0 if it was not. Uncertain is set if the refused batch may
	// still be committed.
	Code      protocol.ErrorCode
	Text      string
	Uncertain bool
}

// Size returns the bytes of the batches that a stores.
func (a *Append) Size() (n int) {
	if len(a.Parts) == 0 {
		return len(a.Batch)
	}
	for i := range a.Parts {
		n += len(a.Parts[i].Batch)
	}
	return n
}

// BatchPart is a validated batch of consecutive messages of an Append that are due at the same time.
type BatchPart struct {
	Batch    []byte
	Schedule batch.Schedule
}

// Import gives the position and time of a batch, or of a gap, that is copied from Kafka. Only a topic whose import is
// still copying accepts it. Any other topic refuses it with protocol.CodeInvalidTopic.
type Import struct {
	// First is the sequence that the record must get. If that is not the next one, the append is refused with
	// protocol.CodeSeqGap. It is 0 for an ordinary append.
	First uint64
	// TimeMs is the requested timestamp. The stored one is no later than the present, and no earlier than the previous
	// record's. 0 means the present for a batch, and the previous record's timestamp for a gap.
	TimeMs uint64
	// Gap, unless 0, is the number of sequences to skip. A record without messages is then stored instead of a batch.
	// Gap is at most wal.MaxGapCount.
	Gap uint32
}

// EpochProducer numbers a batch as Kafka does: sequences count from 0 in each epoch and wrap at 2^31.
type EpochProducer struct {
	ID       uint64 // has producer.KafkaBit set
	Epoch    uint16 // below 2^15
	Sequence uint32 // the Kafka sequence of the batch's first message
	// Resume has no effect: see Append.FromZero.
	Resume bool
}

// AppendSink receives finished Appends, on any goroutine and possibly before Ingress.Append returns. It must not block.
type AppendSink interface{ Appended(*Append) }

// Texts of refusals that both the shards and their callers send.
const (
	TopicDeletedText = "the topic was deleted: DECLARE it again for a new id"
	NotImportingText = "the topic's import is finished, or it was not created by an import: nothing was stored"
	NoLeaderText     = "this node is not the leader and knows no leader: an election is in progress, " +
		"or no majority of the nodes is up; retry, or try another node"
)
