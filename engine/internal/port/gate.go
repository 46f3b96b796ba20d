package port

import "math"

// Gate lets one epoch of a Kafka producer append transactional batches to a partition. Gates are in the shard, because
// a Write can overtake queued appends: one that landed after the end of an aborted range would become visible.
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
	// At, unless 0, is where in Changes.Bytes the journal puts a sequence, as a big-endian u64. When opening, that is
	// the partition's next one. When closing it is its last one, 0 if the topic is deleted, or UnknownEnd.
	At int
}

// UnknownEnd is stamped for a quarantined partition whose damaged files hide its end.
const UnknownEnd = math.MaxUint64

// GateLog is an optional interface of a Log. Without it, a new leader starts with all gates closed.
type GateLog interface {
	// OpenGates takes effect before any later append to the journal. The list is handed over.
	OpenGates(journal int, gates []Gate)
}
