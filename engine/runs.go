package engine

import (
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxRunFileWindowBytes bounds a window: the rounds that stay in memory until their run files are finished. A run
	// file receives a busy partition's records in place of the journal, and later becomes a segment. With the
	// partly filled arenas of this window and the next, it takes the 128 MiB that a default pool keeps for reuse.
	maxRunFileWindowBytes = 112 << 20
	// busyPartitionBytes is how much a partition must receive in one window to count as busy. A busy partition's
	// records are written once, to a run file that later becomes its segment.
	busyPartitionBytes = 8 << 20
	// minBusyBytesPerRound is how many bytes a busy partition must have per round, on average. Above it, the extra
	// write to a run file in each round costs less than writing the records twice.
	minBusyBytesPerRound = 128 << 10
	// minBusyPartitionPercent is the percentage of a window's bytes that must belong to busy partitions for run files
	// to be used. The remaining bytes are written to segments in one burst, which this keeps small.
	minBusyPartitionPercent = 75
	// minOpenFilesForRunFiles is the least limit of open files at which a store can spare descriptors for run files.
	minOpenFilesForRunFiles = 256
)

// configureRunFiles enables run files in the given wal.OpenOptions. It does nothing if the segment size, the memory or
// the open file limit is too small. Run files let large records be written once, instead of to both journal and
// segment. Their descriptors are subtracted from the store's limit. See
// docs/internals/storage.md#run-files.
func (o *Options) configureRunFiles(open *wal.OpenOptions) {
	r := wal.RunOptions{
		WindowBytes: min(o.MemoryBytes/4, maxRunFileWindowBytes),
		BusyBytes:   busyPartitionBytes, RunBytes: minBusyBytesPerRound, BusyPercent: minBusyPartitionPercent,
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
