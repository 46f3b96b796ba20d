package wal

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// DefaultSegmentMaxBytes is the size in bytes at which a segment is full.
	DefaultSegmentMaxBytes = 64 << 20
	// DefaultWriteOutBytes and DefaultWriteOutEvery are the pending size and age that start a writeback pass. The size
	// grows with the number of partitions; see StoreOptions.
	DefaultWriteOutBytes = 32 << 20
	DefaultWriteOutEvery = time.Second
	// DefaultMaxDirtyBytes bounds what is written to files and not yet flushed. Without a bound the kernel lets it grow
	// and then stalls every writer for seconds.
	DefaultMaxDirtyBytes = 256 << 20
	// DefaultSweepEvery is the time from the start of one sweep to that of the next, unless the first takes longer or
	// there is nothing to sweep.
	DefaultSweepEvery = 30 * time.Second
	// After every DefaultSliceFiles files written or flushed, the store leaves the disk to the journal for
	// DefaultSlicePause. A pass over more files than that may also be deferred and spread; see deferral.
	DefaultSliceFiles = 64
	DefaultSlicePause = time.Millisecond
	// DefaultDirectBytes is how much a partition must have pending to be written with direct I/O. Large direct writes
	// were measured at twice the rate of buffered ones, and those of 16 KiB at half.
	DefaultDirectBytes = 64 << 10
	// DefaultMaxOpenFiles bounds the descriptors that the store keeps open.
	DefaultMaxOpenFiles = 4096
	// DefaultLogRollBytes is the size at which the ledger or the metadata log rolls to a new file after a snapshot.
	DefaultLogRollBytes = 4 << 20

	// maxSweepFlushes limits a sweep's concurrent flushes. With 4,096 partitions, where sweeps limit throughput, 8 were
	// measured to give a tenth more than 4 without slowing commits.
	maxSweepFlushes = 8
	// maxShutdownFlushes replaces maxSweepFlushes during a shutdown, when there are no commits to slow down. File
	// systems batch concurrent flushes, so many partitions close much faster.
	maxShutdownFlushes = 16
	// maxWritebackStreams bounds the streams whose writeback is under way at once.
	maxWritebackStreams = 32
	// maxConcurrentReads bounds the cold reads under way at once; others wait in order.
	maxConcurrentReads = 16

	// The store owns writeBufferCount buffers of writeBufferBytes for its whole life, so that an exhausted pool cannot
	// block the writeback that frees memory.
	writeBufferCount = 4
	writeBufferBytes = 1 << 20
	// maxCopyBytesPerStep is roughly the most that one Step copies to write buffers before the owner can yield the CPU.
	// Copying a MiB takes about as long as a commit.
	maxCopyBytesPerStep = 1 << 20
	// Unless writeback is urgent, it writes pieces of about what is published in publishTimePerPiece, and at least
	// minWritePieceBytes: each write costs CPU time, but a large one delays commits on a slow disk. A pass aims to
	// finish by the time passCatchUpFraction of its size has been published again, so that it slowly gains on the
	// publishers. minWaitBetweenPieces is the shortest estimated wait between two pieces.
	minWritePieceBytes   = 256 << 10
	publishTimePerPiece  = 10 * time.Millisecond
	passCatchUpFraction  = 0.9
	minWaitBetweenPieces = 200 * time.Microsecond
	// With many partitions, a pass aims for targetPassBytesPerStream for each stream, and a sweep for
	// targetSweepBytesPerFile for each file, because a small write or flush costs about as much as a larger one.
	targetPassBytesPerStream = 96 << 10
	targetSweepBytesPerFile  = 512 << 10
	// A sweep's flushes may be spread over a further quarter of the bytes between two sweeps, or minSweepSlackBytes.
	minSweepSlackBytes = 16 << 20

	// keepCachedAfterRead is how long after a read of a partition's files what is written to them stays in the page
	// cache.
	keepCachedAfterRead = time.Minute

	// freeSpaceCheckInterval is how often the free space is looked up.
	freeSpaceCheckInterval = time.Second
	// ampleFreeBytes is the free space above which an idle store does not wake up to check it.
	ampleFreeBytes = 4 << 30
	// freeSpaceCheckBytes of writes trigger an early check, because a second of publishing may exceed the disk reserve.
	freeSpaceCheckBytes = 16 << 20
)

// StoreOptions configures a Store. Zero values mean the defaults, where there are any.
type StoreOptions struct {
	// Dir is the shard's directory.
	Dir string
	// Journal is the id of the store's journal.
	Journal int
	// SegmentMaxBytes is the size at which a segment is full, at most MaxSegmentBytes.
	SegmentMaxBytes int64
	// Pool provides the memory of cold reads and of the store's buffers.
	Pool *ring.Pool
	// Logger receives messages for the operator; nil means slog.Default().
	Logger *slog.Logger
	// Wall returns the wall-clock time in Unix milliseconds, for creation times and reports. It has no default.
	Wall func() uint64
	// Owns reports whether a partition belongs to this journal; nil means all.
	Owns func(topic, partition uint16) bool

	// WriteOutBytes is the pending size that starts a writeback pass. With many partitions it grows up to WriteOutMost,
	// unless that is 0.
	WriteOutBytes, WriteOutMost int64
	WriteOutEvery               time.Duration
	// MaxDirtyBytes limits the bytes written but not flushed. With many files SweepMost may raise it.
	MaxDirtyBytes int64
	// SweepMost caps Store.SweepBytes, which spaces sweeps further apart when they have many files to flush.
	SweepMost    int64
	SweepEvery   time.Duration
	SliceFiles   int
	SlicePause   time.Duration
	MaxOpenFiles int
	LogRollBytes int64
	// FileLimit bounds the open log files, including those with unflushed writes, which MaxOpenFiles does not close: at
	// the limit they are flushed early. Files that are being opened, read or written at that moment may exceed it. 0
	// means no limit.
	FileLimit int
	// MaxFileRanges bounds the descriptors of unreleased FileRanges; those of one segment share one. Lender makes them.
	// It may be nil if the disk's descriptors are the operating system's.
	MaxFileRanges int
	Lender        Lender
	// DirectBytes is the pending size from which a partition is written with direct I/O; negative disables direct I/O.
	// Reads use it from four times that size, if the records are not in the page cache.
	DirectBytes int64
	// ScrubBytes is the scrub's read rate in bytes per second; a negative value disables the scrub. A pass over all
	// files begins ScrubAfter after the start, and ScrubEvery after the last one began.
	ScrubBytes             int64
	ScrubAfter, ScrubEvery time.Duration
	// Budgets are shared with the other stores on the device, which must use the same clock. nil gives the store
	// budgets of its own.
	Budgets *throttle.Device
	// Work receives the counts and times of background work. It may be nil.
	Work *stat.BackgroundWork
	// PaceRemovals frees the space of large files in steps, while the disk has plenty. The disk must support
	// ring.Freeable and ring.Shrink.
	PaceRemovals bool
	// TinyTrash is for simulations. It paces the removal of files of a few blocks, and so needs a disk that can shrink
	// a file by one block.
	TinyTrash bool
	// FindGaps has the scrubber look for missing segments right after the start, before its first pass.
	FindGaps bool
	// ScrubJournal includes the journal's files in each pass.
	ScrubJournal bool
	// Renew, if set, is called a few times after the scrubber has found damage in the metadata or the ledger. The owner
	// should save a snapshot of that kind and append any record to its log. It must not block.
	Renew func(SnapshotKind)
	// Keys configures the index by key and message id.
	Keys KeyOptions
}

// withDefaults returns o with its zero values replaced, or every problem with it.
func (o StoreOptions) withDefaults() (StoreOptions, error) {
	if o.Lender == nil {
		o.Lender = osLender{}
	}
	setDefault(&o.SegmentMaxBytes, DefaultSegmentMaxBytes)
	setDefault(&o.WriteOutBytes, DefaultWriteOutBytes)
	setDefault((*int64)(&o.WriteOutEvery), int64(DefaultWriteOutEvery))
	setDefault(&o.MaxDirtyBytes, DefaultMaxDirtyBytes)
	setDefault((*int64)(&o.SweepEvery), int64(DefaultSweepEvery))
	setDefault(&o.SliceFiles, DefaultSliceFiles)
	setDefault((*int64)(&o.SlicePause), int64(DefaultSlicePause))
	setDefault(&o.MaxOpenFiles, DefaultMaxOpenFiles)
	setDefault(&o.LogRollBytes, DefaultLogRollBytes)
	setDefault(&o.DirectBytes, DefaultDirectBytes)
	if os.Getpagesize() > ring.BlockSize {
		o.DirectBytes = -1 // buffered and direct writes would share pages
	}
	setDefault(&o.ScrubBytes, DefaultScrubBytes)
	setDefault((*int64)(&o.ScrubAfter), int64(DefaultScrubAfter))
	setDefault((*int64)(&o.ScrubEvery), int64(DefaultScrubEvery))
	if o.Budgets == nil {
		o.Budgets = &throttle.Device{}
	}
	if o.Work == nil {
		o.Work = &stat.BackgroundWork{}
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Owns == nil {
		o.Owns = func(uint16, uint16) bool { return true }
	}
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf("store: "+format, args...)) }
	if o.Dir == "" {
		bad("no data directory given")
	}
	if o.Pool == nil {
		bad("no buffer pool given")
	}
	if o.Wall == nil {
		bad("no clock given")
	}
	if o.Journal < 0 || o.Journal > math.MaxUint16 {
		bad("journal %d is not between 0 and %d", o.Journal, math.MaxUint16)
	}
	if o.SegmentMaxBytes < 2*format.SegmentHeaderLen || o.SegmentMaxBytes > format.MaxSegmentBytes {
		bad("segment size of %d bytes is not between %d and %d", o.SegmentMaxBytes, 2*format.SegmentHeaderLen, int64(format.MaxSegmentBytes))
	}
	if o.MaxOpenFiles < maxWritebackStreams+maxConcurrentReads+maxSweepFlushes {
		bad("%d open files are too few, at least %d", o.MaxOpenFiles, maxWritebackStreams+maxConcurrentReads+maxSweepFlushes)
	}
	if o.SliceFiles < 1 || o.SlicePause < 0 || o.WriteOutEvery < 0 || o.SweepEvery < 0 || o.WriteOutBytes < 0 ||
		o.FileLimit < 0 || o.MaxDirtyBytes < 0 || o.LogRollBytes < 0 || o.ScrubAfter < 0 || o.ScrubEvery < 0 {
		bad("a threshold is negative")
	}
	return o, errors.Join(errs...)
}

// Store manages the files of one shard. It writes committed rounds back to segments and logs, flushes and checkpoints
// them so that the journal can be trimmed, saves snapshots and serves reads from disk. All methods must be called on
// the goroutine that owns its disk; completions arrive inside that disk's Poll.
//
// Three stages run independently. Writeback copies committed rounds from memory to files, a sweep flushes those files,
// and the checkpoint table then records how far they are durable. After a crash, everything beyond the table is
// replayed from the journal.
//
//	Add ──► runs per stream ──► writeback ──► page cache ──► sweep ──► table ──► OnDurable: trim the journal
//	                               │                          │
//	                               └► OnWritten: readable     └► OnSweepStart: save the dedup snapshot
//
// The owner calls Step after every Poll that completed something, after every other call, and at the time that Step
// returned.
type Store struct {
	o    StoreOptions
	disk Disk
	log  *slog.Logger
	now  time.Duration
	err  error

	journalDir string

	// opsInFlight counts operations at the disk.
	opsInFlight int
	spareTasks  []*diskTask
	work        workMeter

	streams       streamTable
	streamList    []*stream
	droppedTopics map[uint16]struct{}
	topicsWithDir map[uint16]struct{} // topics whose directory is known to exist

	// lastAdded is the last round passed to Add, and lastWritten the last whose records are all in files.
	// checkpointedRound is the last that a checkpoint covers, up to which the journal may be trimmed.
	lastAdded, lastWritten format.JournalPoint
	checkpointedRound      RoundNumber
	roundAtLastStep        RoundNumber // of lastAdded

	// filesSincePause counts the files written, flushed or removed since the last pause, which ends at pauseUntil.
	filesSincePause int
	pauseUntil      time.Duration
	pausesDisabled  bool // recovery and shutdown don't pause
	recovering      bool // no sweep runs until the whole journal has been verified
	// The paces of file work depend on rounds, and on journalSpace, the bytes that the journal can still take.
	// nextFileAt is when the first file that they held back in this Step may start.
	rounds       roundMeter
	journalSpace int64
	nextFileAt   time.Duration
	// metadataQuarantined is set while the metadata is quarantined; its records are then ignored. checkpointsHeld
	// freezes the checkpoint table meanwhile, so that it keeps its metadata row and the journal keeps the later
	// records. A start with restored files then loses nothing. A node that copies a peer's metadata ends the hold; see
	// GiveUpMetadata.
	metadataQuarantined, checkpointsHeld bool
	// replicated is set on a cluster node.
	replicated bool
	// hasPeers is set if other nodes have copies of the data. readProbeCount orders failed reads; see
	// classifyReadError.
	hasPeers       bool
	readProbeCount uint64

	// Resources that the tasks share. spaceWaiters holds the operations that wait for disk space.
	files        fileCache
	sideFiles    sideFiles
	atomicWrites atomicWriter
	freeSpace    freeSpace
	spaceWaiters retryQueue

	// The tasks, which Step drives.
	writer         writeback
	deferral       deferral
	links          runFileLinker
	sweep          sweep
	table          tableWriter
	snaps          snapshots
	reads          readQueue
	retentionReads expiryReads
	expiryWaits    expiryWaits
	trims          trimmer
	drops          topicDeleter
	trash          trash
	purger         purger
	resets         partitionResetter
	kept           *keptSegments
	scrub          scrubber

	unannouncedQuarantines []QuarantineReport // found by the recovery and not announced yet
	closing                closeState

	onWritten    func(RoundNumber)
	onDurable    func(RoundNumber)
	onSweepStart func(RoundNumber)
	onQuarantine func(QuarantineReport)
}

// newStore returns a store without streams; Open fills it.
func newStore(o StoreOptions, disk Disk) (*Store, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Store{
		o: o, disk: disk, log: o.Logger, journalDir: format.JournalPath(o.Dir, o.Journal),
		streams: newStreamTable(), droppedTopics: make(map[uint16]struct{}), topicsWithDir: make(map[uint16]struct{}),
		spaceWaiters: retryQueue{beginMessage: "no space to write committed records to their segments; retrying",
			endMessage: "segment writeback resumed", beginEvent: logevent.WritebackDiskFull, endEvent: logevent.WritebackResumed},
	}
	s.files = fileCache{s: s, fdWaiters: retryQueue{beginMessage: "out of file descriptors; closing unused files and retrying: raise LimitNOFILE (ulimit -n)",
		endMessage: "file descriptors are available again", beginEvent: logevent.StorageOutOfDescriptors, endEvent: logevent.StorageDescriptorsAvailable}}
	s.freeSpace = freeSpace{s: s, bytes: -1}
	s.work.totals = o.Work
	s.links.s, s.deferral.s = s, s
	s.journalSpace = math.MaxInt64
	s.trash = newTrash(s)
	s.writer = writeback{s: s, passThresholdBytes: o.WriteOutBytes}
	s.sweep = sweep{s: s, newDirs: make(map[string]struct{})}
	s.table = tableWriter{s: s, fd: -1}
	s.trims = trimmer{s: s, trimPoints: make(map[StreamID]Sequence)}
	s.sideFiles.s, s.sideFiles.keys.s, s.drops.s, s.purger.s, s.resets.s = s, s, s, s, s
	s.scrub, s.kept = newScrubber(s), &keptSegments{s: s}
	for range writeBufferCount {
		slab := o.Pool.Get(writeBufferBytes)
		if slab == nil {
			s.freeBuffers()
			return nil, fmt.Errorf("store: the buffer pool is too small for %d write buffers of %d bytes: %w",
				writeBufferCount, writeBufferBytes, ErrNoMemory)
		}
		s.writer.allBuffers = append(s.writer.allBuffers, &writeBuffer{slab: slab})
	}
	s.writer.freeBuffers = append(s.writer.freeBuffers, s.writer.allBuffers...)
	if err := s.atomicWrites.init(s); err != nil {
		s.freeBuffers()
		return nil, err
	}
	return s, nil
}

// freeBuffers returns the store's buffers to the pool. Nothing may be in flight.
func (s *Store) freeBuffers() {
	for _, w := range s.writer.allBuffers {
		w.slab.Release()
	}
	s.writer.allBuffers, s.writer.freeBuffers, s.writer.buffer = nil, nil, nil
	s.atomicWrites.free()
	s.table.free()
	s.scrub.free()
}

// OnWritten sets the callback that receives the round up to which all records can be read from files.
func (s *Store) OnWritten(f func(RoundNumber)) { s.onWritten = f }

// OnDurable sets the callback that receives the round up to which the journal may be trimmed.
func (s *Store) OnDurable(f func(RoundNumber)) { s.onDurable = f }

// OnSweepStart sets the callback that receives the round that a sweep will make durable. The sweep's checkpoint waits
// for a SaveSnapshot(SnapshotDedup) at that round or a later one. After StartClose it waits for no new snapshot; a
// cluster node then writes no checkpoint unless the last snapshot covers all rounds.
func (s *Store) OnSweepStart(f func(RoundNumber)) { s.onSweepStart = f }

// OnQuarantine sets the callback for partitions that are quarantined from now on.
func (s *Store) OnQuarantine(f func(QuarantineReport)) { s.onQuarantine = f }

// Written returns the round up to which all records are in files and served by Read.
func (s *Store) Written() RoundNumber { return s.lastWritten.Round }

// Durable returns the round up to which the journal may be trimmed.
func (s *Store) Durable() RoundNumber { return s.checkpointedRound }

// PendingBytes returns the bytes of committed records that wait in memory to be written to files. The engine slows its
// producers down when there are too many.
func (s *Store) PendingBytes() int64 { return s.writer.pendingBytes }

// FreeBytes returns the file system's free space as of about a second ago, less what the store has written since, or -1
// if it is not yet known. The trash of all the device's stores counts as free. It returns 0 while a write waits for
// space, since the cause may be a quota.
func (s *Store) FreeBytes() int64 {
	if s.spaceWaiters.diskFull {
		return 0
	}
	return s.freeSpace.bytes + s.freeSpace.trashBytes
}

// RequestSweep starts a new sweep as soon as possible, after any that is in progress. Neither is spread over time.
func (s *Store) RequestSweep() { s.sweep.wanted = true }

// ScheduleSweep is RequestSweep for a sweep that nobody waits for. It may be spread over time.
func (s *Store) ScheduleSweep() { s.sweep.scheduled = true }

// SetJournalSpace tells the store how many bytes of messages the journal can take before it must be trimmed. Work that
// is spread over time ends before they are used.
func (s *Store) SetJournalSpace(bytes int64) { s.journalSpace = max(bytes, 0) }

// Hurry disables the pacing of writeback until the next sweep ends. Call it when the journal is full.
func (s *Store) Hurry() { s.writer.journalFull = true }

// Hurries reports whether Hurry is in effect.
func (s *Store) Hurries() bool { return s.writer.journalFull }

// FreeMemory starts a writeback pass, or finishes the current one, at full speed. Call it when publishers wait for the
// memory of pending rounds.
func (s *Store) FreeMemory() { s.writer.publishersAwaitMemory = s.writer.pendingBytes > 0 }

// Err returns the error that stopped the store, a *FailedError, or nil. Reads go on after it.
func (s *Store) Err() error { return s.err }

// Bounds returns the first and last committed sequence of a stream; ok is false if it never had records. For a
// partition that a trim or reset has emptied, last is first-1.
func (s *Store) Bounds(id StreamID) (first, last Sequence, ok bool) {
	st := s.streams.get(id)
	if st == nil || st.nextAddedSequence <= format.FirstSequence {
		return 0, 0, false
	}
	return st.oldestSequence(), st.nextAddedSequence - 1, true
}

// fail stops the store at its first error. No later checkpoint is written, so the journal keeps whatever the files may
// have lost.
func (s *Store) fail(op, path string, err error) {
	if s.err != nil {
		return
	}
	s.err = &format.FailedError{Op: op, Path: path, Err: err}
	s.log.Error("storage operation failed; committed records remain in the journal, restart to recover", logevent.StorageOperationFailed.Attr(),
		"op", op, "path", path, "err", err)
}

// Step starts the work that is due at now, which comes from the owner's monotonic clock. It returns the latest time at
// which it must be called again, or Never.
func (s *Store) Step(now time.Duration) (next time.Duration) {
	s.now = now
	if s.lastAdded.Round != s.roundAtLastStep {
		s.roundAtLastStep = s.lastAdded.Round
		s.o.Budgets.Commits.Note(now)
		s.trash.pace.onCommit(now)
	}
	s.writer.bytesCopiedThisStep, s.nextFileAt = 0, Never
	s.rounds.step(now)
	s.files.fdWaiters.step(s)
	if s.err == nil && !s.closing.gaveUpOnFullDisk {
		s.spaceWaiters.step(s)
		if s.trims.hasBlockedTrims && s.spaceWaiters.diskFull {
			s.trims.step() // a sweep may be unable to finish until files are removed
		}
		s.freeSpace.step()
		s.sweep.requestIfDue()
		s.writer.resumeWaiting()
		s.writer.step()
		s.sweep.step()
		s.drops.step()
		s.resets.step()
		s.purger.step()
		s.trims.removeNext()
		if len(s.kept.pendingLinks) == 0 {
			s.table.writeInterim()
		}
		s.atomicWrites.step()
	} else {
		s.sideFiles.failLoads()
	}
	s.trash.step()
	s.expiryWaits.step(s)
	s.stepReads()
	s.sideFiles.keys.step()
	if s.err == nil {
		s.scrub.step()
	}
	s.stepClose()
	s.work.step(now)
	return s.nextStepAt()
}

func (s *Store) nextStepAt() time.Duration {
	next := s.files.fdWaiters.nextStepAt()
	if s.err != nil {
		return max(next, s.now)
	}
	at := func(t time.Duration) { next = min(next, t) }
	if s.sweep.due() && !s.writer.pass.active && !s.closing.gaveUpOnFullDisk {
		return s.now // requested after writeback ran in this step
	}
	if len(s.writer.waitingStreams) > 0 && s.writer.hasBuffer() {
		if s.writer.bytesCopiedThisStep >= maxCopyBytesPerStep || s.writer.isUrgent() {
			return s.now
		}
		if !s.deferral.spreadsPass {
			at(s.writer.pass.pace.nextWriteAt(s.now, s.writer.totalAddedBytes))
		}
	}
	if s.pauseUntil > s.now && (s.writer.pass.active || s.sweep.phase != sweepIdle || s.isDeletingFiles()) {
		at(s.pauseUntil)
	}
	at(s.nextFileAt)
	// Set no timer for work that waits for I/O: a pass for its writes, or a sweep for the previous pass.
	waits := s.links.waitsForWindow()
	if waits {
		at(min(s.links.windowSince+maxRunWindowWait, s.now+runWindowPollInterval))
	} else if s.writer.pendingBytes > 0 && !s.writer.pass.active && s.files.dirtyBytes < s.sweep.maxDirtyBytes() {
		at(s.writer.nextPassCheckAt())
	}
	if !waits && s.sweep.hasWork() && !s.writer.pass.active && s.sweep.phase == sweepIdle && !s.closing.started {
		at(s.sweep.lastStartedAt + s.o.SweepEvery)
	}
	at(s.spaceWaiters.nextStepAt())
	at(s.sideFiles.keys.nextStepAt())
	at(s.trash.nextStepAt())
	at(s.expiryWaits.nextStepAt())
	at(s.scrub.nextStepAt())
	if !s.freeSpace.busy && !s.closing.started && (s.freeSpace.bytes < ampleFreeBytes || s.writer.pendingBytes > 0) {
		at(s.freeSpace.nextLookupAt)
	}
	if s.closing.recordsDurable && len(s.atomicWrites.queue) > 0 {
		at(s.closing.startedAt + closeSideFilesTimeout)
	}
	return max(next, s.now)
}

// pauseIfDue starts a pause after every SliceFiles files, and reports whether one is in progress.
func (s *Store) pauseIfDue() bool {
	if s.pausesDisabled {
		return false
	}
	if s.filesSincePause >= s.o.SliceFiles {
		s.filesSincePause = 0
		s.pauseUntil = s.now + s.o.SlicePause
	}
	return s.now < s.pauseUntil
}

// diskTask is a disk operation with its callback.
type diskTask struct {
	op   ring.Op
	s    *Store
	work stat.Work
	then func(*ring.Op)
}

// submit starts a copy of op and calls then with the result, which is valid until then returns. It is not meant for
// work done for each record.
func (s *Store) submit(op ring.Op, then func(*ring.Op)) { s.submitAs(stat.NoWork, op, then) }

// submitAs is submit for an operation whose time counts as background work.
func (s *Store) submitAs(work stat.Work, op ring.Op, then func(*ring.Op)) {
	var t *diskTask
	if n := len(s.spareTasks); n > 0 {
		t = s.spareTasks[n-1]
		s.spareTasks = s.spareTasks[:n-1]
		done := t.op.Done
		t.op = op
		t.op.Done = done
	} else {
		t = &diskTask{op: op, s: s}
		t.op.Done = t.done
	}
	t.work, t.then = work, then
	s.work.begin(work)
	s.opsInFlight++
	s.disk.Submit(&t.op)
}

func (t *diskTask) done(op *ring.Op) {
	s, then := t.s, t.then
	t.then = nil
	s.work.end(t.work)
	s.opsInFlight--
	then(op)
	op.Buf, op.Names = nil, nil
	s.spareTasks = append(s.spareTasks, t)
}

func setDefault[T int | int64](v *T, def T) {
	if *v == 0 {
		*v = def
	}
}
