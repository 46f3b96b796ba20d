package port

import "math"

// Gate is the permission for one epoch of a Kafka producer to append transactional batches to a partition. The shard
// checks gates when it appends, because the Write that aborts a transaction can overtake queued batches. A batch that
// was stored after the end of its aborted range would become visible.
type Gate struct {
	Topic, Partition uint16
	Incarnation      uint64
	Producer         uint64 // as in EpochProducer
	Epoch            uint16
}

// Stamp opens or closes a gate at the moment at which its Write is appended. Opening can be refused for the same
// reasons as a message for the partition. Closing is never refused.
type Stamp struct {
	Gate
	Opens bool
	// At, unless 0, is the offset in Changes.Bytes at which the journal writes a sequence, as a big-endian u64. For an
	// opening stamp, that is the partition's next sequence. For a closing stamp, it is the partition's last sequence,
	// or UnknownEnd. It is 0 if the topic is deleted.
	At int
}

// UnknownEnd is the sequence that a closing Stamp writes if damaged files hide the end of its partition.
const UnknownEnd = math.MaxUint64

// GateLog is an optional interface of a Log. Without it, a new leader starts with all gates closed.
type GateLog interface {
	// OpenGates opens the gates before any later append to the journal is handled. It takes ownership of the slice.
	OpenGates(journal int, gates []Gate)
}
