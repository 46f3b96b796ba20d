package port

import "math"

// Gate is the permission for one epoch of a Kafka producer to append transactional batches to a partition. The shard
// checks the gate at the moment of the append, because the Write that aborts a transaction can overtake queued batches.
// A batch that was stored after the abort would not count as aborted, and consumers would see it.
type Gate struct {
	Topic, Partition uint16
	Incarnation      uint64
	Producer         uint64 // the producer's id; see EpochProducer.ID
	Epoch            uint16
}

// GateChange opens or closes a Kafka transaction's Gate. It takes effect when the Write that contains it is appended.
// Opening can be refused for the same reasons as a message for the partition. Closing is never refused.
type GateChange struct {
	Gate
	Opens bool
	// SequenceOffset, unless 0, is the offset in Changes.Bytes at which the journal writes a sequence, as a big-endian
	// u64. When a gate opens, the journal writes the partition's next sequence. When a gate closes, it writes the
	// partition's last sequence, or UnknownPartitionEnd. If the topic is deleted, it writes 0.
	SequenceOffset int
}

// UnknownPartitionEnd is written in place of a partition's last sequence if damaged files hide that sequence when a
// gate closes; see GateChange.
const UnknownPartitionEnd = math.MaxUint64

// GateLog is an optional interface of a Log. It lets a new leader reopen the Gates of open Kafka transactions. Without
// it, all gates start closed.
type GateLog interface {
	// OpenGates opens the gates before any later append to the journal is handled. It takes ownership of the slice.
	OpenGates(journal int, gates []Gate)
}
