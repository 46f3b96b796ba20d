package engine

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/latewrite"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// Options configures an Engine. Start from DefaultOptions; Validate reports every problem at once. The options must not
// change after Open.
type Options struct {
	// DataDir holds everything the broker persists.
	DataDir string
	// Shards is the number of shards, each with a journal of its own. 0 means the number that the data directory was
	// created with, or 1 for a new one. It cannot change once the directory exists.
	Shards int
	// SegmentMaxBytes is the size from which a partition's segment is closed and a new one begun.
	SegmentMaxBytes int64
	// JournalFileBytes is the size of one journal file; the journal starts with JournalMinFiles of them, grows to
	// JournalMaxFiles on demand and recycles them.
	JournalFileBytes int64
	JournalMinFiles  int
	JournalMaxFiles  int
	// MaxRoundBytes bounds a journal round of several records; 0 means wal.DefaultMaxRoundBytes.
	MaxRoundBytes int
	// JournalQueueDepth is how many writes each journal may have at the device, up to wal.MaxRoundsInFlight; 0 means 1.
	JournalQueueDepth int
	// CommitInterval is the minimum time between two small commits that an event loop runs on its own thread. A longer
	// interval means fewer disk flushes and a higher median latency. It is at most 1 ms, and 0 means no minimum.
	CommitInterval time.Duration
	// PinShards binds each shard's thread to one CPU. The CPUs that the process may use are assigned round-robin.
	PinShards bool
	// MemoryBytes bounds the off-heap memory of one shard: rounds that are being filled or are not yet in segments,
	// recent rounds that are cached for consumers, and reads from segments.
	MemoryBytes int64
	// MemoryTargetBytes, unless nil or 0, is the size beyond which a shard frees its unused buffers before it takes more
	// memory. It may change while the engine runs.
	MemoryTargetBytes *atomic.Int64
	// Memory is the pool from which the queues of publishes borrow. If it is nil, each has its full size.
	Memory *budget.Pool
	// Headroom refuses topics, partitions and groups that do not fit in memory. If it is nil, all fit.
	Headroom *headroom.Gate
	// MaxOpenFiles is how many file descriptors all stores together may keep open without using them; 0 means
	// wal.DefaultMaxOpenFiles for each. Files that were written stay open until they are flushed, and don't count.
	MaxOpenFiles int
	// ScrubBytes is how many bytes per second are read from each device to find corruption; 0 disables the scrub. The
	// first pass begins ScrubAfter after the start, and passes repeat every ScrubEvery. If either duration is 0,
	// package wal's default applies.
	ScrubBytes             int64
	ScrubAfter, ScrubEvery time.Duration
	// TailBytes is how much of MemoryBytes may be used to cache recently committed rounds for consumers, after the
	// rounds have been written to segments.
	TailBytes int64
	// SpaceReserve is the disk space that publishes must leave free, in addition to the journal's bytes in use; 0 means
	// 64 MiB. For simulations, whose disks are small.
	SpaceReserve int64

	// PartitionDefaultCount is the number of partitions of a topic whose DECLARE does not give one.
	PartitionDefaultCount int
	// DeliveryMaxAttempts is how many delivery attempts a message gets by default.
	DeliveryMaxAttempts int
	// DeliveryLease is how long a delivery may stay unacknowledged by default.
	DeliveryLease time.Duration
	// DedupMaxIDs is how many message ids each shard holds in order to detect duplicates.
	DedupMaxIDs int
	// PollMaxWait is the longest time that a PULL request may wait for messages.
	PollMaxWait time.Duration
	// CreditInitialCount is the credit, in messages, with which a consumer starts by default.
	CreditInitialCount int
	// MetadataSnapshotRecords is how many metadata records are written before a new snapshot is due.
	MetadataSnapshotRecords int
	// RetentionEvery is the interval between retention checks; 0 means 30 s. DLQRetention is the retention of
	// dead-letter topics that set none of their own; 0 means forever.
	RetentionEvery, DLQRetention time.Duration

	// FixedCountUser, if set, looks for a connection that uses the given topic and depends on its partition count
	// staying fixed. It returns a description of that connection, or "" if there is none. While there is one, adding
	// partitions to the topic must be forced. It must not block.
	FixedCountUser func(id uint16, name string) string
	// OnTopicGrown, if set, gets a topic's new partition count before the request for it succeeds. It must not block.
	OnTopicGrown func(id, partitions uint16)

	// IOBackend is "auto", "uring" or "pread".
	IOBackend string
	// OpenDevice opens the disk for each goroutine that uses one; nil means a ring.Ring by IOBackend.
	OpenDevice func() (Device, error)
	// FileLender is for simulations, in which OpenDevice replaces the real disk. It supplies the file descriptors with
	// which old messages are sent straight from segment files.
	FileLender wal.Lender
	// SimulatedFS is also for simulations. A start waits on it for the writes that a killed process left in flight.
	SimulatedFS latewrite.FS
	// MaxFeatureLevel makes the broker act as a binary that supports no higher feature level; 0 means the newest. For
	// tests of upgrades.
	MaxFeatureLevel uint16
	// TopicIDs is how many topic ids are given out before any is reused; 0 means all. For tests of id reuse.
	TopicIDs uint16
	// TinyTimers lowers the timer store's thresholds, so that a few delayed messages are treated like millions. For
	// tests.
	TinyTimers bool
	// TinyRuns is for tests. It lowers the thresholds for run files, which let a busy partition's records bypass the
	// journal, so that a partition gets one after a few kilobytes. See wal.RunOptions.
	// Unless Stepped is set, it also overwrites released buffers, which exposes any later use.
	TinyRuns bool
	// TinyTrash is for simulations. It paces removals although OpenDevice is set, and those of small files too. See
	// wal.StoreOptions.
	TinyTrash bool
	// TinySlices is for simulations. It defers and spreads the writeback of two streams like that of thousands. See
	// wal.StoreOptions.SliceFiles.
	TinySlices bool
	// Clock is the source of time; nil means the host's clock.
	Clock Clock
	// Stepped makes the engine start no goroutines: its owner drives it with Step. For simulations.
	Stepped bool
	// Heap supplies the engine's buffers; nil means memory mapped from the kernel. It is for simulations, in which a
	// broker can crash without freeing its buffers.
	Heap *ring.Heap
	// Seed feeds the jitter of retries and, in a simulation, the stamps of the shard directories. If it is 0, the
	// jitter is seeded from the broker's time.
	Seed   uint64
	Logger *slog.Logger
	// Latency, if set, receives the timing of publishes, flushes and deliveries.
	Latency *stat.Latency

	// member is set by OpenMember, and is nil on a standalone broker.
	member *MemberOptions
}

// Clock is an engine's source of time. Any goroutine may call it.
type Clock interface {
	// Now is a monotonic time since some moment in the past.
	Now() time.Duration
	// WallMs is the host's wall clock in Unix milliseconds. If that clock jumps, the engine does not always follow at
	// once; see docs/operating/troubleshooting.md#a-clock-is-wrong.
	WallMs() uint64
}

// DefaultOptions returns the defaults of the specification, for the data directory dir.
func DefaultOptions(dir string) Options {
	return Options{
		DataDir:                 dir,
		SegmentMaxBytes:         64 << 20,
		JournalFileBytes:        64 << 20,
		JournalMinFiles:         2,
		JournalMaxFiles:         32,
		MemoryBytes:             384 << 20,
		TailBytes:               64 << 20,
		ScrubBytes:              wal.DefaultScrubBytes,
		PartitionDefaultCount:   4,
		DeliveryMaxAttempts:     5,
		DeliveryLease:           30 * time.Second,
		PollMaxWait:             5 * time.Second,
		DedupMaxIDs:             jobs.DefaultMaxIDs,
		CreditInitialCount:      256,
		MetadataSnapshotRecords: 8192,
		IOBackend:               "auto",
	}
}

// Bounds of the options.
const (
	MaxShardCount                = volume.MaxShards
	maxCommitInterval            = time.Millisecond // the longest that an inline write may block an event loop
	MinJournalFileBytes          = 2 << 20          // fits a round of many messages and the file's header
	maxJournalFileBytes          = 1 << 30
	minSimulatedJournalFileBytes = 128 << 10
	MinMemoryBytes               = 96 << 20 // fits the buffers for two rounds of 17 MiB and a segment read
	MinTailBytes                 = 1 << 20
	minWritebackLagBytes         = 64 << 20
	minScrubBytesPerSecond       = 64 << 10
	maxScrubBytesPerSecond       = 16 << 30
	minOpenFilesPerStore         = 64 // per store; a store uses this many files at once
	minSegmentMaxBytes           = 64 << 10
	maxSegmentMaxBytes           = 4<<30 - 17<<20 // offsets in the sparse index are 32 bits
	maxPartitionsPerTopic        = 65534          // 0xFFFF is protocol.AnyPartition
)

// MaxJournalBytes is how large a journal may become.
func (o *Options) MaxJournalBytes() int64 { return int64(o.JournalMaxFiles) * o.JournalFileBytes }

// DefaultSpaceReserveBytes is the default of Options.SpaceReserve. The reserve ensures that every acknowledged message
// can later be written to its segment.
const DefaultSpaceReserveBytes = 64 << 20

// SpaceReserveBytes returns SpaceReserve, or its default.
func (o *Options) SpaceReserveBytes() int64 { return cmp.Or(o.SpaceReserve, DefaultSpaceReserveBytes) }

// maxWritebackLagBytes is how much committed data may wait for its segments before the shard stops taking publishes.
func (o *Options) maxWritebackLagBytes() int64 { return max(minWritebackLagBytes, o.MemoryBytes/2) }

// MaxUnflushedBytes is how much busy topics may commit on the followers' disks while the leader's journal stalls.
func (o *Options) MaxUnflushedBytes() int64 { return o.MemoryBytes / 6 }

// Validate reports every option that is out of its bounds.
func (o *Options) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(o.MaxFeatureLevel == 0 || o.MaxFeatureLevel >= uint16(feature.Oldest),
		"the highest feature level is %d, but older data is always raised: use %d to %d, or 0 for the newest",
		o.MaxFeatureLevel, feature.Oldest, feature.Newest)
	check(o.DataDir != "", "data_dir is empty: name the directory that holds the broker's data")
	check(o.Shards >= 0 && o.Shards <= MaxShardCount,
		"shards is %d: use 1 to %d, or 0 for the default", o.Shards, MaxShardCount)
	check(o.SegmentMaxBytes >= minSegmentMaxBytes && o.SegmentMaxBytes <= maxSegmentMaxBytes,
		"segment_max_bytes is %d: use %d to %d", o.SegmentMaxBytes, minSegmentMaxBytes, maxSegmentMaxBytes)
	smallest := int64(MinJournalFileBytes)
	if o.Stepped {
		smallest = minSimulatedJournalFileBytes
	}
	check(o.JournalFileBytes >= smallest && o.JournalFileBytes <= maxJournalFileBytes && o.JournalFileBytes%4096 == 0,
		"journal_file_bytes is %d: use a multiple of 4096 from %d to %d", o.JournalFileBytes, smallest, maxJournalFileBytes)
	check(o.JournalMaxFiles >= 2 && o.JournalMaxFiles <= 1024, "journal_max_files is %d: use 2 to 1024", o.JournalMaxFiles)
	check(o.JournalMinFiles >= 2 && o.JournalMinFiles <= max(o.JournalMaxFiles, 2), "the initial journal file count is %d: use 2 to journal_max_files", o.JournalMinFiles)
	check(o.JournalQueueDepth >= 0 && o.JournalQueueDepth <= wal.MaxRoundsInFlight,
		"journal_queue_depth is %d: use 1 to %d, or 0 for the default", o.JournalQueueDepth, wal.MaxRoundsInFlight)
	check(o.CommitInterval >= 0 && o.CommitInterval <= maxCommitInterval,
		"commit_interval_us is %d: use 0 to %d", o.CommitInterval.Microseconds(), maxCommitInterval.Microseconds())
	check(o.MemoryBytes >= MinMemoryBytes, "memory_bytes is %d: use at least %d", o.MemoryBytes, MinMemoryBytes)
	check(o.MemoryBytes < MinMemoryBytes || (o.TailBytes >= MinTailBytes && o.TailBytes <= o.MemoryBytes/2),
		"tail_bytes is %d: use %d to half of memory_bytes (%d)", o.TailBytes, MinTailBytes, o.MemoryBytes)
	check(o.ScrubBytes == 0 || (o.ScrubBytes >= minScrubBytesPerSecond && o.ScrubBytes <= maxScrubBytesPerSecond),
		"scrub_bytes_per_second is %d: use %d to %d, or 0 to disable scrubbing", o.ScrubBytes, minScrubBytesPerSecond, int64(maxScrubBytesPerSecond))
	check(o.ScrubAfter >= 0 && o.ScrubEvery >= 0, "the scrub delay is %v and the interval %v: neither may be negative", o.ScrubAfter, o.ScrubEvery)
	check(o.MaxOpenFiles >= 0, "the open file limit is %d: allow at least %d", o.MaxOpenFiles, minOpenFilesPerStore)
	check(o.PartitionDefaultCount >= 1 && o.PartitionDefaultCount <= maxPartitionsPerTopic,
		"partition_default_count is %d: use 1 to %d", o.PartitionDefaultCount, maxPartitionsPerTopic)
	check(o.DeliveryMaxAttempts >= 1, "delivery_max_attempts is %d: use at least 1", o.DeliveryMaxAttempts)
	check(o.DeliveryLease > 0, "delivery_lease_ms is %v: use at least 1", o.DeliveryLease)
	check(o.DedupMaxIDs >= jobs.LowestMaxIDs && o.DedupMaxIDs <= jobs.HighestMaxIDs,
		"dedup_max_ids is %d: use %d to %d", o.DedupMaxIDs, jobs.LowestMaxIDs, jobs.HighestMaxIDs)
	check(o.PollMaxWait >= time.Millisecond, "poll_max_wait_ms is %v: use at least 1", o.PollMaxWait)
	check(o.CreditInitialCount >= 1 && o.CreditInitialCount <= 65535, "credit_initial_count is %d: use 1 to 65535", o.CreditInitialCount)
	check(o.RetentionEvery >= 0, "the retention check interval is %v: it must not be negative", o.RetentionEvery)
	check(o.DLQRetention == 0 || (o.DLQRetention >= coord.MinRetention && o.DLQRetention <= coord.MaxRetention),
		"dlq_retention_ms is %d: use %d to %d, or 0 to keep dead letters forever", o.DLQRetention.Milliseconds(),
		coord.MinRetention.Milliseconds(), coord.MaxRetention.Milliseconds())
	check(o.MetadataSnapshotRecords >= 1, "metadata_snapshot_records is %d: use at least 1", o.MetadataSnapshotRecords)
	switch o.IOBackend {
	case "auto", "uring", "pread":
	default:
		check(false, "io_backend is %q: use auto, uring or pread", o.IOBackend)
	}
	return errors.Join(errs...)
}

// ShardDir returns a shard's directory: the data directory for the first, and for the others a subdirectory, which can
// be a mount point.
func (o *Options) ShardDir(i int) string { return volume.Dir(o.DataDir, i) }
