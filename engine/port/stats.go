package port

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// ShardStats counts what one shard did since the start.
type ShardStats struct {
	// Rounds counts the committed rounds, Records their records, and RoundBytes their size including padding.
	Rounds, Records, RoundBytes uint64
	// HeldRounds counts the times that held ledger records joined a round which something else had started.
	HeldRounds uint64
	// WrittenOnceBytes counts the bytes of records that needed no writeback, because the file to which they were first
	// written became a segment.
	WrittenOnceBytes uint64
	// Duplicates and Refused count the duplicate and the refused publishes. Evicted counts how often a producer's
	// deduplication state for a partition was dropped to save memory.
	Duplicates, Refused, Evicted uint64
	// QueuedBytes is the size of the publishes that wait for the shard. PendingBytes is the size of the committed
	// records that wait for writeback. MemoryBytes is the off-heap memory in use. FreeBytes is the free space on the
	// file system, or -1 until that is known.
	QueuedBytes, PendingBytes, MemoryBytes, FreeBytes int64
	// TrashBytes is the size of removed files whose space is not freed yet. FreeBytes includes it.
	TrashBytes int64
	// CommitRing and StoreRing count the disk operations of the commit path and of the store.
	CommitRing, StoreRing ring.Stats
	// Scrub counts the background reads that check closed segments for corruption.
	Scrub wal.ScrubStats
	// Keys describes the key indexes, and Searches counts their use.
	Keys     wal.KeyStats
	Searches SearchStats
	// Replicas is set only in a cluster. On the leader it lists all nodes, and on any other node only that node.
	Replicas []ReplicaStats
	// RoundsByFlushReason counts the sealed rounds. The key is "inline" if the thread that received the work also waited
	// for its flush, and otherwise the reason why it did not.
	RoundsByFlushReason map[string]uint64
}

// ReplicaStats is a node's progress with one log, as the leader sees it.
type ReplicaStats struct {
	Node replica.NodeID
	// Pace is about how long a round takes from its submission until it is on the node's disk, or 0 if unknown.
	Pace time.Duration
	// LagBytes is the size of the rounds that the node has not acknowledged. It is 0 for the leader.
	LagBytes uint64
}

// SearchStats counts the searches in one journal's partitions since the start.
type SearchStats struct {
	// Queries and Traces count the accepted QUERY and TRACE requests.
	Queries, Traces uint64
	// ScannedMessages counts the messages that queries read because no index covered them. ExaminedBytes counts the
	// bytes that queries and traces read or decompressed.
	ScannedMessages, ExaminedBytes uint64
}
