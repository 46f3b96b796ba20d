package engine

import (
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxWriteOnceWindowBytes bounds a window, which is the set of rounds that wait in memory for their run files to be
	// finished.
	maxWriteOnceWindowBytes = 128 << 20
	// busyPartitionBytes is the least that a partition must receive in one window to get a segment of its own.
	busyPartitionBytes = 8 << 20
	// writeOnceMinRunBytes is the average size of a partition's records in a round above which an extra write per round
	// costs less than writing the records twice.
	writeOnceMinRunBytes = 128 << 10
	// minBusyPartitionPercent of a window must belong to busy partitions, because the rest is written back in one
	// burst.
	minBusyPartitionPercent = 75
	// minOpenFilesForRunFiles is the least limit of open files at which a store can spare descriptors for run files.
	minOpenFilesForRunFiles = 256
)

// configureWriteOnce selects which records are written only once. The descriptors for that come out of the store's
// share. See docs/internals/storage.md#writing-large-runs-once.
func (o *Options) configureWriteOnce(open *wal.OpenOptions) {
	r := wal.RunOptions{
		WindowBytes: min(o.MemoryBytes/4, maxWriteOnceWindowBytes),
		BusyBytes:   busyPartitionBytes, RunBytes: writeOnceMinRunBytes, BusyPercent: minBusyPartitionPercent,
	}
	if o.TinyRuns {
		r = wal.RunOptions{WindowBytes: 256 << 10, BusyBytes: 256, RunBytes: 1}
	}
	r.FileBytes = min(o.SegmentMaxBytes, r.WindowBytes) &^ (ring.BlockSize - 1)
	limit := &open.Store.FileLimit
	if r.FileBytes < 2*r.BusyBytes || (*limit != 0 && *limit < minOpenFilesForRunFiles) {
		return
	}
	open.Journal.Runs, *limit = r, max(*limit-wal.MaxRunFiles, 0)
}
