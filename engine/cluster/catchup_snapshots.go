package cluster

import (
	"context"
	"maps"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/wal"
)

// catchupSnapshots are the snapshots that end a catch-up. A busy coordinator may need longer for them than the receiver
// waits for data. They therefore pass from a transfer to the one that repeats it, whether they are ready or not. They
// belong to the control loop.
type catchupSnapshots struct {
	// cut is the end of the last pass, and sentSequences has the sequence after the last record sent of each stream.
	cut           shard.CatchupCut
	sentSequences map[wal.StreamID]uint64
	// abandon spares the coordinator the work, unless it has begun.
	abandon context.CancelFunc

	// Snapshots and err are valid once ready is set.
	ready bool
	coord.Snapshots
	err error
}

// requestCatchupSnapshots asks the coordinator for the snapshots of a transfer that has sent all its records.
func requestCatchupSnapshots(s *catchupSender) *catchupSnapshots {
	ctx, cancel := context.WithCancel(context.Background())
	c := &catchupSnapshots{cut: s.passEndCut, sentSequences: maps.Clone(s.peerNextSequences), abandon: cancel}
	runOnLoop := s.source.runOnLoop
	s.coord.SnapshotContext(ctx, s.log, func(taken coord.Snapshots, err error) {
		runOnLoop(func() { c.ready, c.Snapshots, c.err = true, taken, err })
	})
	return c
}

// fit reports whether the snapshots can complete a receiver whose streams continue at the given sequences. It must have
// exactly the records that were sent before, because any that are read now could be newer than the snapshots.
func (c *catchupSnapshots) fit(peerNextSequences map[wal.StreamID]uint64) bool {
	return maps.Equal(c.sentSequences, peerNextSequences)
}
