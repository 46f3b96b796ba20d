package engine

import (
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxWindowBytes bounds a window, which is the set of rounds that wait in memory for their run files to be
	// finished.
	maxWindowBytes = 128 << 20
	// busyPartitionBytes is the least that a partition must receive in one window to get a segment of its own.
	busyPartitionBytes = 8 << 20
	// largeRunBytes is the average size of a partition's records in a round above which an extra write per round costs
	// less than writing the records twice.
	largeRunBytes = 128 << 10
	// busyPercent of a window must belong to busy partitions, because the rest is written back in one burst.
	busyPercent = 75
	// minFilesForRuns is the least limit of open files at which a store can spare descriptors for run files.
	minFilesForRuns = 256
)

// configureRuns selects which records are written only once; see docs/internals/write-once.md. The descriptors for that
// come out of the store's share.
func (o *Options) configureRuns(open *wal.OpenOptions) {
	r := wal.RunOptions{
		WindowBytes: min(o.MemoryBytes/4, maxWindowBytes),
		BusyBytes:   busyPartitionBytes, RunBytes: largeRunBytes, BusyPercent: busyPercent,
	}
	if o.TinyRuns {
		r = wal.RunOptions{WindowBytes: 256 << 10, BusyBytes: 256, RunBytes: 1}
	}
	r.FileBytes = min(o.SegmentMaxBytes, r.WindowBytes) &^ (ring.BlockSize - 1)
	limit := &open.Store.FileLimit
	if r.FileBytes < 2*r.BusyBytes || (*limit != 0 && *limit < minFilesForRuns) {
		return
	}
	open.Journal.Runs, *limit = r, max(*limit-wal.MaxRunFiles, 0)
}
