package port

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// ShardStats counts what one shard did since the start.
type ShardStats struct {
	// Rounds were committed, with Records records in RoundBytes bytes (padding included).
	Rounds, Records, RoundBytes uint64
	// HeldRounds had only ACKs and waited for a publish to share its flush.
	HeldRounds uint64
	// WrittenOnceBytes of records reached their segments without a second write.
	WrittenOnceBytes uint64
	// Duplicates and Refused count publishes. Evicted counts the producer windows that were dropped to save memory.
	Duplicates, Refused, Evicted uint64
	// QueuedBytes wait for the shard, PendingBytes for their segments; MemoryBytes are in use off the heap. FreeBytes
	// are left on the file system, -1 before that is known.
	QueuedBytes, PendingBytes, MemoryBytes, FreeBytes int64
	// TrashBytes belong to removed files and are still to be freed. FreeBytes includes them.
	TrashBytes int64
	// CommitRing and StoreRing count the disk operations of the commit path and of the store.
	CommitRing, StoreRing ring.Stats
	// Scrub counts the background reads that check closed segments for corruption.
	Scrub wal.ScrubStats
	// Keys describes the key indexes, and Searches counts their use.
	Keys     wal.KeyStats
	Searches SearchStats
	// Replicas is set only in a cluster. It has all nodes on the leader, and only this node elsewhere.
	Replicas []ReplicaStats
}

// ReplicaStats is a node's progress with one log, as the leader sees it.
type ReplicaStats struct {
	Node replica.NodeID
	// Pace is about how long a sealed round takes to reach the node's disk, or 0 if unknown.
	Pace time.Duration
	// LagBytes is the size of the rounds that the node has not acknowledged. It is 0 for the leader.
	LagBytes uint64
}

// SearchStats counts the searches in one journal's partitions since the start.
type SearchStats struct {
	// Queries and Traces are accepted QUERY and TRACE requests.
	Queries, Traces uint64
	// ScannedMessages were read by queries because no index covered them. ExaminedBytes were read or decompressed by
	// both.
	ScannedMessages, ExaminedBytes uint64
}
