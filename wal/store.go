package wal

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// DefaultSegmentMaxBytes is the size in bytes at which a segment is full.
	DefaultSegmentMaxBytes = 64 << 20
	// DefaultWriteOutBytes and DefaultWriteOutEvery start a write-out: this much is pending, or this long. With many partitions it is
	// more, see StoreOptions.
	DefaultWriteOutBytes = 32 << 20
	DefaultWriteOutEvery = time.Second
	// DefaultMaxDirtyBytes bounds what is written to files and not yet flushed. Without a bound the kernel lets it grow
	// and then stalls every writer for seconds.
	DefaultMaxDirtyBytes = 256 << 20
	// DefaultSweepEvery is the longest time between sweeps while there is something to sweep.
	DefaultSweepEvery = 30 * time.Second
	// DefaultSliceFiles files are written or flushed, then there is a pause of DefaultSlicePause for the journal.
	DefaultSliceFiles = 64
	DefaultSlicePause = time.Millisecond
	// DefaultDirectBytes is how much must wait for one partition for its whole blocks to go past the page cache: large
	// direct writes were measured at twice the rate of buffered ones, those of 16 KiB at half.
	DefaultDirectBytes = 64 << 10
	// DefaultMaxOpenFiles bounds the descriptors that the store keeps open.
	DefaultMaxOpenFiles = 4096
	// DefaultLogRollBytes is when the ledger or the metadata log goes on in a new file after a snapshot.
	DefaultLogRollBytes = 4 << 20

	// syncParallel is how many flushes of files the store has at the device: with 4 096 partitions, where sweeps decide how
	// much can be published, 8 were measured to bring a tenth more than 4 without hurting commits.
	syncParallel = 8
	// closeParallel is how many at a shutdown, which has no commits to hurt: file systems flush what comes at the same time
	// together, so that many partitions take a fraction of the time.
	closeParallel = 16
	// maxWriters bounds the streams whose write-out is under way at once.
	maxWriters = 32
	// maxReads bounds the cold reads under way at once; others wait in order.
	maxReads = 16

	// writeBuffers of writeBufferBytes gather small pieces; they are the store's own for its whole life, so that
	// a full pool can't keep it from freeing memory.
	writeBuffers     = 4
	writeBufferBytes = 1 << 20
	// stepBytes is how much is copied to write buffers in one Step, or a little more: a MiB takes about as long as a commit.
	// Behind it the owner gets to let other threads have the processor.
	stepBytes = 1 << 20
	// While nobody is in a hurry about as much is written at once as was published in pieceTime, at least minPiece: each write costs
	// processor time, a large one holds up the commits of a disk that is slow. A pass is done when paceShare of its bytes have been
	// published behind them, so that it gains on the publishers a little. Between two pieces it looks again after paceStep at the earliest.
	minPiece  = 256 << 10
	pieceTime = 10 * time.Millisecond
	paceShare = 0.9
	paceStep  = 200 * time.Microsecond
	// streamBytes is how much should wait for each of many partitions at a write-out, and sweepFileBytes be written to each of many
	// files between two sweeps: a write and a flush cost about the same however little they are for.
	streamBytes    = 96 << 10
	sweepFileBytes = 512 << 10

	// keepCached is how long after a read of a partition's files what is written to them stays in the page cache.
	keepCached = time.Minute

	// statEvery is how often the free space is looked up.
	statEvery = time.Second
	// plentyBytes of free space need not be watched while nothing is written.
	plentyBytes = 4 << 30
	// statBytes written since are a reason to look it up at once: a second of publishing may take more than the reserve.
	statBytes = 16 << 20
)

// StoreOptions configures a Store. Zero values mean the defaults, where there are any.
type StoreOptions struct {
	// Dir is the data directory.
	Dir string
	// Journal is the number of the journal that the store stands behind.
	Journal int
	// SegmentMaxBytes is the size at which a segment is full, at most MaxSegmentBytes.
	SegmentMaxBytes int64
	// Pool provides the memory of cold reads and of the store's buffers.
	Pool *ring.Pool
	// Logger gets what an operator should know; nil means slog.Default().
	Logger *slog.Logger
	// Wall returns the wall-clock time in Unix milliseconds, for creation times and reports. It has no default.
	Wall func() uint64
	// Owns tells which partitions belong to this journal; nil means all.
	Owns func(topic, partition uint16) bool

	// WriteOutBytes pending are a reason to write them out, for many partitions up to WriteOutMost; 0 means no more than
	// WriteOutBytes.
	WriteOutBytes, WriteOutMost int64
	WriteOutEvery               time.Duration
	// MaxDirtyBytes may be written and not flushed; more where SweepMost allows it.
	MaxDirtyBytes int64
	// SweepMost bounds how much is written between two sweeps because they have many files to flush, see SweepBytes.
	SweepMost    int64
	SweepEvery   time.Duration
	SliceFiles   int
	SlicePause   time.Duration
	MaxOpenFiles int
	LogRollBytes int64
	// FileLimit bounds the open log files, including those with unflushed writes, which MaxOpenFiles does not close: at the limit they are
	// flushed early. Files that are being opened, read or written at that moment may exceed it. 0 means no limit.
	FileLimit int
	// MaxFileRanges bounds the descriptors of unreleased FileRanges; those of one segment share one. Lender makes them.
	// It may be nil if the disk's descriptors are the operating system's.
	MaxFileRanges int
	Lender        Lender
	// DirectBytes less than 0 means that nothing goes past the page cache. Reads do from four times as much on, where the records
	// are not in there.
	DirectBytes int64
	// ScrubBytes is how many bytes are read in a second to find damage; less than 0: none. A pass over all files
	// begins ScrubAfter after the start, and ScrubEvery after the last one began.
	ScrubBytes             int64
	ScrubAfter, ScrubEvery time.Duration
	// Budgets are shared with the other stores on the device, which must use the same clock. nil means its own.
	Budgets *throttle.Device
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
	if setDefault(&o.DirectBytes, DefaultDirectBytes); os.Getpagesize() > ring.BlockSize {
		o.DirectBytes = -1 // the two ways to a file would share pages
	}
	setDefault(&o.ScrubBytes, DefaultScrubBytes)
	setDefault((*int64)(&o.ScrubAfter), int64(DefaultScrubAfter))
	setDefault((*int64)(&o.ScrubEvery), int64(DefaultScrubEvery))
	if o.Budgets == nil {
		o.Budgets = &throttle.Device{}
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
	if o.SegmentMaxBytes < 2*format.SegmentHeaderLen || o.SegmentMaxBytes > MaxSegmentBytes {
		bad("segment size of %d bytes is not between %d and %d", o.SegmentMaxBytes, 2*format.SegmentHeaderLen, int64(MaxSegmentBytes))
	}
	if o.MaxOpenFiles < maxWriters+maxReads+syncParallel {
		bad("%d open files are too few, at least %d", o.MaxOpenFiles, maxWriters+maxReads+syncParallel)
	}
	if o.SliceFiles < 1 || o.SlicePause < 0 || o.WriteOutEvery < 0 || o.SweepEvery < 0 || o.WriteOutBytes < 0 ||
		o.FileLimit < 0 || o.MaxDirtyBytes < 0 || o.LogRollBytes < 0 || o.ScrubAfter < 0 || o.ScrubEvery < 0 {
		bad("a threshold is negative")
	}
	return o, errors.Join(errs...)
}

// Store keeps the files behind one journal: it writes committed rounds out to segments and logs, flushes and
// checkpoints them so that the journal can be trimmed, publishes snapshots and serves cold reads. All methods belong to
// the goroutine that owns its disk; completions arrive inside that disk's Poll.
//
// Three clocks run independently: a write-out moves committed rounds from memory to files, a sweep flushes the files
// that were written, and at the end of each sweep the checkpoint table says so. What is not in the table after a crash
// comes from the journal again.
//
//	Add ──► runs per stream ──► write-out ──► page cache ──► sweep ──► MMCK ──► OnDurable, the journal is trimmed
//	                               │                          │
//	                               └► OnWritten: readable     └► OnSweepStart: the dedup snapshot for this sweep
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

	// inflight counts operations at the disk.
	inflight int
	tasks    []*task

	streams streamTable
	order   []*stream
	dropped map[uint16]struct{}
	topics  map[uint16]struct{} // topics whose directory is known to exist

	// added is the last round taken, written the last whose records are all in files, durable up to where the journal
	// isn't needed any more.
	added, written format.JournalPoint
	durable        RoundNumber

	// slice counts the files handled since the last pause, which lasts until pauseUntil.
	slice      int
	pauseUntil time.Duration
	unpaced    bool // recovery and shutdown don't pause
	recovering bool // nothing is swept before the whole journal is known to be good
	// noMetadata: the metadata is quarantined, and what is committed of it is not taken. held: so the checkpoint table stays as
	// it is, with its row for the metadata, and the journal keeps what is above: once good files are back, a start goes on
	// from them as if nothing had happened. A node that gets another one's metadata doesn't wait for that, see GiveUpMetadata.
	noMetadata, held bool
	// replicated: the journal is one of a cluster.
	replicated bool
	// copies: others have what is stored here. probes counts the places that the disk didn't return, see failedRead.
	copies bool
	probes uint64

	// Resources that the tasks share. space holds what waits for disk space.
	files   fileCache
	side    sideFiles
	publish publisher
	free    freeSpace
	space   shortage

	// The tasks, which Step drives.
	writer   writeback
	links    linker
	sweep    sweep
	table    tableWriter
	snaps    snapshots
	reads    readQueue
	aging    expiryReads
	trims    trimmer
	drops    dropper
	purger   purger
	restarts restarter
	kept     *keeper
	scrub    scrubber

	reports []QuarantineReport // found by the recovery and not announced yet
	closing closeState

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
		streams: newStreamTable(), dropped: make(map[uint16]struct{}), topics: make(map[uint16]struct{}),
		space: shortage{what: "no space to write committed records to their segments; retrying",
			over: "segment writeback resumed", whatEvent: logevent.WritebackDiskFull, overEvent: logevent.WritebackResumed},
	}
	s.files = fileCache{s: s, short: shortage{what: "out of file descriptors; closing unused files and retrying: raise LimitNOFILE (ulimit -n)",
		over: "file descriptors are available again", whatEvent: logevent.StorageOutOfDescriptors, overEvent: logevent.StorageDescriptorsAvailable}}
	s.free = freeSpace{s: s, bytes: -1}
	s.links.s = s
	s.writer = writeback{s: s, threshold: o.WriteOutBytes}
	s.sweep = sweep{s: s, newDirs: make(map[string]struct{})}
	s.table = tableWriter{s: s, fd: -1}
	s.trims = trimmer{s: s, firsts: make(map[StreamID]Sequence)}
	s.side.s, s.side.keys.s, s.drops.s, s.purger.s, s.restarts.s = s, s, s, s, s
	s.scrub, s.kept = newScrubber(s), &keeper{s: s}
	for range writeBuffers {
		slab := o.Pool.Get(writeBufferBytes)
		if slab == nil {
			s.freeBuffers()
			return nil, fmt.Errorf("store: the buffer pool is too small for %d write buffers of %d bytes: %w",
				writeBuffers, writeBufferBytes, ErrNoMemory)
		}
		s.writer.all = append(s.writer.all, &writeBuffer{slab: slab})
	}
	s.writer.buffers = append(s.writer.buffers, s.writer.all...)
	if err := s.publish.init(s); err != nil {
		s.freeBuffers()
		return nil, err
	}
	return s, nil
}

// freeBuffers gives the store's memory back. Nothing may be in flight.
func (s *Store) freeBuffers() {
	for _, w := range s.writer.all {
		w.slab.Release()
	}
	s.writer.all, s.writer.buffers, s.writer.buffer = nil, nil, nil
	s.publish.free()
	s.table.free()
	s.scrub.free()
}

// OnWritten sets the function that hears up to which round everything is in files and can be read from there.
func (s *Store) OnWritten(f func(RoundNumber)) { s.onWritten = f }

// OnDurable sets the function that hears up to which round the journal isn't needed any more.
func (s *Store) OnDurable(f func(RoundNumber)) { s.onDurable = f }

// OnSweepStart sets the function that hears which round a sweep is going to make durable. Each call must be answered by
// SaveSnapshot(SnapshotDedup) at that round or a later one: the sweep's checkpoint waits for it. Once StartClose was
// called nothing is waited for; in a cluster there is no checkpoint then, unless the snapshot includes all rounds.
func (s *Store) OnSweepStart(f func(RoundNumber)) { s.onSweepStart = f }

// OnQuarantine sets the function that hears of every partition that is quarantined from now on.
func (s *Store) OnQuarantine(f func(QuarantineReport)) { s.onQuarantine = f }

// Written returns the round up to which all records are in files and served by Read.
func (s *Store) Written() RoundNumber { return s.written.Round }

// Durable returns the round up to which the journal isn't needed any more.
func (s *Store) Durable() RoundNumber { return s.durable }

// PendingBytes returns the bytes of committed records that wait in memory to be written to files. The engine slows its
// producers down where they are too many.
func (s *Store) PendingBytes() int64 { return s.writer.pending }

// FreeBytes returns the space in bytes left on the file system, as of about a second ago less what was written to segments
// since: 0 while something waits for space, whatever the file system says (a quota may be what it has run into); -1 before
// it is known.
func (s *Store) FreeBytes() int64 {
	if s.space.full {
		return 0
	}
	return s.free.bytes
}

// Sweeping tells whether a sweep is under way.
func (s *Store) Sweeping() bool { return s.sweep.phase != sweepIdle }

// RequestSweep asks for a sweep as soon as possible; one that is under way doesn't count.
func (s *Store) RequestSweep() { s.sweep.wanted = true }

// Hurry has write-outs go as fast as they can until a sweep has ended: the journal is full.
func (s *Store) Hurry() { s.writer.hurry = true }

// Hurries tells whether they do.
func (s *Store) Hurries() bool { return s.writer.hurry }

// FreeMemory has the write-out that is under way go as fast as it can, or one begin so: publishers wait for the memory of its rounds.
func (s *Store) FreeMemory() { s.writer.memoryWanted = s.writer.pending > 0 }

// Err returns the error that stopped the store, a *FailedError, or nil. Reads go on after it.
func (s *Store) Err() error { return s.err }

// Bounds returns the first and last sequence of a stream's committed records known to the store. ok is false where the
// stream has none. Of a partition that began anew and has none since, last is the one before first.
func (s *Store) Bounds(id StreamID) (first, last Sequence, ok bool) {
	st := s.streams.get(id)
	if st == nil || st.next <= format.FirstSequence {
		return 0, 0, false
	}
	return st.oldest(), st.next - 1, true
}

// fail makes the first error sticky: nothing more is written, so the journal keeps what the files may have lost.
func (s *Store) fail(op, path string, err error) {
	if s.err != nil {
		return
	}
	s.err = &FailedError{Op: op, Path: path, Err: err}
	s.log.Error("storage operation failed; committed records remain in the journal, restart to recover", logevent.StorageOperationFailed.Attr(),
		"op", op, "path", path, "err", err)
}

// Step starts whatever is due at now, a monotonic time of the owner's. It returns the time at which it wants to be called
// again at the latest, or Never.
func (s *Store) Step(now time.Duration) (next time.Duration) {
	s.now = now
	s.writer.copied = 0
	s.files.short.step(s)
	if s.err == nil && !s.closing.givenUp {
		s.space.step(s)
		if s.trims.blocked && s.space.full {
			s.trims.step() // no sweep may end before something has gone
		}
		s.free.step()
		s.sweep.stepClock()
		s.writer.resumeWaiting()
		s.writer.step()
		s.sweep.step()
		s.drops.step()
		s.restarts.step()
		s.purger.step()
		s.trims.stepDoomed()
		if len(s.kept.links) == 0 {
			s.table.unlist()
		}
		s.publish.step()
	} else {
		s.side.failLoads()
	}
	s.stepReads()
	s.side.keys.step()
	if s.err == nil {
		s.scrub.step()
	}
	s.stepClose()
	return s.nextStep()
}

func (s *Store) nextStep() time.Duration {
	next := s.files.short.next()
	if s.err != nil {
		return max(next, s.now)
	}
	at := func(t time.Duration) { next = min(next, t) }
	if s.sweep.due() && !s.writer.pass.active && !s.closing.givenUp {
		return s.now // wanted by what came behind the passes in this step
	}
	if len(s.writer.waiting) > 0 && s.writer.hasBuffer() {
		if s.writer.copied >= stepBytes || s.writer.hurried() {
			return s.now
		}
		at(s.writer.pass.pace.next(s.now, s.writer.taken))
	}
	if s.pauseUntil > s.now && (s.writer.pass.active || s.sweep.phase != sweepIdle || s.deleting()) {
		at(s.pauseUntil)
	}
	// What is due already waits for something at the disk: a pass for its writes, a sweep for the pass before it.
	waits := s.links.waits()
	if waits {
		at(min(s.links.since+windowWait, s.now+windowPoll))
	} else if s.writer.pending > 0 && !s.writer.pass.active && s.files.dirty < s.sweep.maxDirty() {
		at(s.writer.oldest + s.o.WriteOutEvery)
	}
	if !waits && s.sweep.hasWork() && !s.writer.pass.active && s.sweep.phase == sweepIdle && !s.closing.started {
		at(s.sweep.began + s.o.SweepEvery)
	}
	at(s.space.next())
	at(s.side.keys.next())
	at(s.scrub.next())
	if !s.free.busy && !s.closing.started && (s.free.bytes < plentyBytes || s.writer.pending > 0) {
		at(s.free.at)
	}
	if s.closing.published && len(s.publish.queue) > 0 {
		at(s.closing.since + closeRedundant)
	}
	return max(next, s.now)
}

// paused tells whether a slice of work is used up and its pause not over.
func (s *Store) paused() bool {
	if s.unpaced {
		return false
	}
	if s.slice >= s.o.SliceFiles {
		s.slice = 0
		s.pauseUntil = s.now + s.o.SlicePause
	}
	return s.now < s.pauseUntil
}

// task is one operation with what follows it.
type task struct {
	op   ring.Op
	s    *Store
	then func(*ring.Op)
}

// do submits a copy of op; then runs with the completed one, which is valid until it returns. For everything that is not
// per record.
func (s *Store) do(op ring.Op, then func(*ring.Op)) {
	var t *task
	if n := len(s.tasks); n > 0 {
		t = s.tasks[n-1]
		s.tasks = s.tasks[:n-1]
		done := t.op.Done
		t.op = op
		t.op.Done = done
	} else {
		t = &task{op: op, s: s}
		t.op.Done = t.done
	}
	t.then = then
	s.inflight++
	s.disk.Submit(&t.op)
}

func (t *task) done(op *ring.Op) {
	s, then := t.s, t.then
	t.then = nil
	s.inflight--
	then(op)
	op.Buf, op.Names = nil, nil
	s.tasks = append(s.tasks, t)
}

func setDefault[T int | int64](v *T, def T) {
	if *v == 0 {
		*v = def
	}
}
