package wal

import "github.com/mortarmq/mortarmq/wal/internal/image"

// The public API that is implemented in internal/image. Fields and methods are documented there.

type (
	// Image writes the files of a shard offline, from records and snapshots, for a restore.
	Image = image.Shard
	// ImageState is everything that Image.Commit writes.
	ImageState = image.State
	// ImagePartition is a partition whose segments have been written.
	ImagePartition = image.Partition
	// ImageSegment describes a segment that Image.WriteSegment has written.
	ImageSegment = image.Segment
	// ImageSnapshot is a snapshot that replaces the ledger or the metadata log up to a position.
	ImageSnapshot = image.Snapshot
)

// WriteReplicaState writes and flushes the state file of a cluster node that has never run. The caller flushes the data
// directory dir.
func WriteReplicaState(dir string, state ReplicaState) error {
	return image.WriteReplicaState(dir, state)
}
