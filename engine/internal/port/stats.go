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
	// Duplicates is how many publishes were recognised as sent before, Refused how many got an error. Evicted is how many producers'
	// windows were dropped for want of memory.
	Duplicates, Refused, Evicted uint64
	// QueuedBytes wait for the shard, PendingBytes for their segments; MemoryBytes are in use off the heap. FreeBytes are
	// left on the file system, -1 before that is known.
	QueuedBytes, PendingBytes, MemoryBytes, FreeBytes int64
	// CommitRing and StoreRing count the disk operations of the commit path and of everything behind it.
	CommitRing, StoreRing ring.Stats
	// Scrub counts what was read of full segments to find rot.
	Scrub wal.ScrubStats
	// Keys describes the key indexes, and Searches counts their use.
	Keys     wal.KeyStats
	Searches SearchStats
	// Replicas are the nodes' copies of the log, in a cluster only: on the leader those of all nodes, elsewhere this one's.
	Replicas []ReplicaStats
}

// ReplicaStats is how far a node of the cluster is with a log, as its leader sees it.
type ReplicaStats struct {
	Node replica.NodeID
	// Pace is about how long rounds take, from being sealed, until that node has them on its disk; 0 is not known.
	Pace time.Duration
	// LagBytes are the bytes of rounds that it has not vouched for; of the leader itself always 0.
	LagBytes uint64
}

// SearchStats counts the searches in one journal's partitions since the start.
type SearchStats struct {
	// Queries and Traces are accepted QUERY and TRACE requests.
	Queries, Traces uint64
	// ScannedMessages were read by queries because no index covered them. ExaminedBytes were read or decompressed by both.
	ScannedMessages, ExaminedBytes uint64
}
