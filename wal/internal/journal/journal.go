package journal

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// DefaultFileBytes is the size of a journal file.
	DefaultFileBytes = 64 << 20
	// DefaultMinFiles is how many files a new journal has, and DefaultMaxFiles how many it may grow to.
	DefaultMinFiles = 2
	DefaultMaxFiles = 8
	// DefaultMaxRoundBytes is the default of JournalOptions.MaxRoundBytes.
	DefaultMaxRoundBytes = 1 << 20
	// DefaultMaxInFlight is how many rounds are at the device at once. In measurements, a second one gained 10% in
	// throughput with 1 KiB messages and nothing with 100 B, and increased latency at low rates.
	DefaultMaxInFlight = 1
	// DefaultInlineRoundBytes is the default of JournalOptions.InlineRoundBytes.
	DefaultInlineRoundBytes = 64 << 10
	// DefaultZeroBytesPerSec limits how fast new files are filled with zeros, since that competes with commits.
	DefaultZeroBytesPerSec = 100 << 20

	// MaxJournalFiles and MaxRoundsInFlight bound the options.
	MaxJournalFiles   = 1024
	MaxRoundsInFlight = 64

	// maxRoundLen bounds a round in bytes. It holds one record of the largest size and all headers.
	maxRoundLen = 17 << 20
	// ledgerReserveDivisor reserves the last quarter of the journal for ledger and metadata records.
	ledgerReserveDivisor = 4
	// startReserveDivisor reserves the last 128th, and at least a block, for START rounds and rounds that hold only a
	// log position. A node can then start and be elected even if its journal cannot grow.
	startReserveDivisor = 128
)

// Never is what a state machine's Step returns if it needs no timer: only a completion or a call can give it work.
const Never = time.Duration(math.MaxInt64)

// ErrRecordTooLarge means that a record's key or value exceeds the format's limits, or that records which must share a
// round exceed the largest possible round.
var ErrRecordTooLarge = errors.New("record is larger than the format allows")

// JournalOptions configures a journal. Zero values mean the defaults.
type JournalOptions struct {
	// Dir is the journal's directory, created with its parents where it is missing.
	Dir string
	// ID is the journal's number, from 0; every round carries it.
	ID int
	// FileBytes is the size in bytes of new files, a multiple of ring.BlockSize. Existing files keep theirs.
	FileBytes int64
	// MinFiles files are created at first. The journal grows on demand to MaxFiles, and beyond that only for a record
	// that would otherwise never fit.
	MinFiles, MaxFiles int
	// MaxRoundBytes bounds a round in bytes, and must be a multiple of ring.BlockSize. A larger record, AppendAll list
	// or replicated payload gets an oversized round of its own.
	MaxRoundBytes int
	// MaxInFlight is how many rounds may be at the device at once.
	MaxInFlight int
	// InlineRoundBytes is the largest write that is done synchronously, inside the disk's next Poll or Wait, if no
	// earlier round is in flight (see ring.Op.Inline). A negative value disables inline writes.
	InlineRoundBytes int
	// ZeroBytesPerSec limits how fast files that are added in the background are filled with zeros.
	ZeroBytesPerSec int64
	// Stamped makes the journal a replicated log: every round ends with its position, see Stamp and AppendPayload.
	Stamped bool
	// Runs configures run files, which the owner must also allow; see AllowRunFiles.
	Runs RunOptions
	// Discard, if set, removes the run files that are no longer needed, in place of the journal. It must not block.
	// The next start finds any that it leaves.
	Discard func(path string)
	// Pool provides the rounds' memory.
	Pool *ring.Pool
	// Logger receives events for the operator. nil means slog.Default().
	Logger *slog.Logger
	// Random generates the files' keys and each start's nonce; nil means crypto/rand. The simulator sets it.
	Random func() uint64
}

// withDefaults returns o with defaults in place of its zero values, and an error that lists all invalid options.
func (o JournalOptions) withDefaults() (JournalOptions, error) {
	o.FileBytes = cmp.Or(o.FileBytes, DefaultFileBytes)
	o.MinFiles = cmp.Or(o.MinFiles, DefaultMinFiles)
	o.MaxFiles = cmp.Or(o.MaxFiles, max(DefaultMaxFiles, o.MinFiles))
	o.MaxRoundBytes = cmp.Or(o.MaxRoundBytes, DefaultMaxRoundBytes)
	o.MaxInFlight = cmp.Or(o.MaxInFlight, DefaultMaxInFlight)
	o.InlineRoundBytes = cmp.Or(o.InlineRoundBytes, DefaultInlineRoundBytes)
	o.ZeroBytesPerSec = cmp.Or(o.ZeroBytesPerSec, DefaultZeroBytesPerSec)
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Random == nil {
		o.Random = systemRandom
	}
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf("journal: "+format, args...)) }
	if o.Dir == "" {
		bad("no directory given")
	}
	if o.Pool == nil {
		bad("no buffer pool given")
	}
	if o.ID < 0 || o.ID > math.MaxUint16 {
		bad("id %d is not between 0 and %d", o.ID, math.MaxUint16)
	}
	if o.MaxRoundBytes < ring.BlockSize || o.MaxRoundBytes > maxRoundLen || o.MaxRoundBytes%ring.BlockSize != 0 {
		bad("round size of %d bytes is not a multiple of %d up to %d", o.MaxRoundBytes, ring.BlockSize, maxRoundLen)
	}
	if o.FileBytes < int64(o.MaxRoundBytes)+FileHeaderLen || o.FileBytes%ring.BlockSize != 0 || o.FileBytes > maxFileBytes {
		bad("file size of %d bytes is not a multiple of %d between %d (one round) and %d",
			o.FileBytes, ring.BlockSize, o.MaxRoundBytes+FileHeaderLen, int64(maxFileBytes))
	}
	if o.MinFiles < 2 || o.MaxFiles < o.MinFiles || o.MaxFiles > MaxJournalFiles {
		bad("%d to %d files: at least 2 are needed (one is written while the other is trimmed), at most %d",
			o.MinFiles, o.MaxFiles, MaxJournalFiles)
	}
	if n := o.Runs.FileBytes; n < 0 || n > format.MaxSegmentBytes || n%ring.BlockSize != 0 {
		bad("run file size of %d bytes is not a multiple of %d up to %d",
			n, ring.BlockSize, int64(format.MaxSegmentBytes))
	}
	if o.MaxInFlight < 1 || o.MaxInFlight > MaxRoundsInFlight {
		bad("%d rounds in flight is not between 1 and %d", o.MaxInFlight, MaxRoundsInFlight)
	}
	return o, errors.Join(errs...)
}

// Journal is a shard's commit log: what is appended to it is durable once its round is flushed. All methods must be
// called on the goroutine that owns the journal and its disk; completions arrive inside that disk's Poll.
//
// A caller appends records to the unsealed ("gathering") round until it wants them durable or gets ErrRoundFull. It
// then seals the round, and can fill the next one while the first is being written. The OnFlushed callback is called
// exactly once for every sealed round, in order.
type Journal struct {
	opts      JournalOptions
	disk      diskio.Disk
	roundPool roundPool

	// epoch and nonce identify this start in every round that it writes.
	epoch             format.Epoch
	nonce             uint64
	nextRound         format.RoundNumber
	lastRoundChecksum uint64
	flushedRound      format.RoundNumber
	committedRound    format.RoundNumber
	trimmedUpTo       format.RoundNumber
	onFlushed         func(*Round, error)

	// gatheringRound is the unsealed round, or nil. Unless it is oversized, its buffer is part of arena, a slab that is
	// used up to arenaOff. lastRoundBytes is the size of the previous round in the arena, and the estimate for the next
	// one.
	gatheringRound *Round
	arena          *ring.Slab
	arenaOff       int
	lastRoundBytes int

	// positionReserveBytes is the space that every round keeps for its log position: positionEntryLen, or 0 on a
	// standalone broker.
	positionReserveBytes int

	// unflushed holds the sealed rounds that are not durable yet, oldest first. The last unsubmittedRounds of them have
	// not been submitted. queuedWriteFirstRound is the first round of the last queued write, which later rounds may
	// join.
	unflushed             container.Deque[*Round]
	unflushedBytes        int
	unsubmittedRounds     int
	queuedWriteFirstRound *Round
	// See Couple, SetBacklog, SetClock and ReportWritesTo.
	holdingWrites   bool
	maxBacklogBytes int64
	now             func() time.Duration
	oldestWrite     *stat.OldestWrite
	// roundFailed is set once a round could not be made durable. No later round is reported durable.
	roundFailed bool
	err         error

	// currentFile is the file being written, at writeOffset. fullFiles holds the earlier files, oldest first, and
	// freeFiles those available for writing, in order of use.
	currentFile          *File
	writeOffset          int64
	fullFiles, freeFiles []*File
	freeBytes            int64
	capacityBytes        int64
	// largestRefusedRoundBytes is the size of the largest round refused for lack of space. refusedRoundNeedsFile resets
	// it if trimming would free enough.
	largestRefusedRoundBytes int64

	// lastFileNumber is the highest file number in use.
	lastFileNumber uint32
	// newestFile heads the linked list of all files, which Scrubs reads from other goroutines.
	newestFile atomic.Pointer[File]

	mark     markWriter
	grower   grower
	splitter splitter
}

// fail records the first I/O error, after which the journal refuses all writes.
func (j *Journal) fail(op, path string, err error) {
	if j.err != nil {
		return
	}
	j.err = &format.FailedError{Op: op, Path: path, Err: err}
	j.opts.Logger.Error("journal write failed; refusing writes until restart", logevent.JournalFailed.Attr(), "journal", j.opts.ID, "error", j.err)
}

// Err returns the sticky error, a *FailedError, or nil.
func (j *Journal) Err() error { return j.err }

// SetDisk switches the journal to another disk. Recovery runs on a disk that can block, and the shard then moves the
// journal to its own. No operation may be in flight.
func (j *Journal) SetDisk(d diskio.Disk) { j.disk = d }

// OnFlushed sets the callback for sealed rounds. It runs inside the disk's Poll, in round order. err is nil if the
// round and all earlier ones are durable. Otherwise it is the journal's sticky error, which all later rounds get too. f
// receives a reference and must Release the round. It may call the journal's methods.
func (j *Journal) OnFlushed(f func(r *Round, err error)) { j.onFlushed = f }

// Epoch returns the epoch that this start opened.
func (j *Journal) Epoch() format.Epoch { return j.epoch }

// Flushed returns the number of the newest durable round.
func (j *Journal) Flushed() format.RoundNumber { return j.flushedRound }

// SetCommitted records that the rounds up to n are committed. Later rounds carry that number in their headers. It never
// decreases, and is capped at the newest durable round.
func (j *Journal) SetCommitted(n format.RoundNumber) {
	j.committedRound = max(j.committedRound, min(n, j.flushedRound))
}

// NextRound returns the number that the gathering round will get.
func (j *Journal) NextRound() format.RoundNumber { return j.nextRound }

// InFlight returns how many rounds are at the device or wait for it.
func (j *Journal) InFlight() int { return j.unflushed.Len() }

// UnflushedBytes returns the total size of the rounds that InFlight counts.
func (j *Journal) UnflushedBytes() int64 { return int64(j.unflushedBytes) }

// Gathered returns Round.Records and the number of bytes, including headers, of the gathering round.
func (j *Journal) Gathered() (records, bytes int) {
	if j.gatheringRound == nil {
		return 0, 0
	}
	return j.gatheringRound.recordCount, j.gatheringRound.encodedBytes
}

// GatheredRecords returns the encoded records of the first entry of stream s in the gathering round, or nil. They are
// valid until the round is sealed, discarded or appended to, since an append may move it to other memory.
func (j *Journal) GatheredRecords(s format.StreamID) []byte {
	if j.gatheringRound == nil {
		return nil
	}
	for i := range j.gatheringRound.Entries {
		if e := &j.gatheringRound.Entries[i]; e.Stream == s {
			return j.gatheringRound.Data(e)
		}
	}
	return nil
}

// GatheredMessages reports whether the gathering round has any records of a partition.
func (j *Journal) GatheredMessages() bool {
	return j.gatheringRound != nil && slices.ContainsFunc(j.gatheringRound.Entries, func(e format.Entry) bool { return e.Stream.Kind == format.Messages })
}

// CanSeal reports whether Seal would succeed: a round is gathering, the journal is not Busy, and no write has failed.
func (j *Journal) CanSeal() bool {
	return j.gatheringRound != nil && !j.Busy() && j.err == nil
}

// Idle reports whether the journal has no disk operation outstanding.
func (j *Journal) Idle() bool {
	return j.unflushed.Len() == 0 && !j.mark.writeInFlight && !j.grower.busy() && !j.splitter.files.opInFlight
}

// RunFileBytes returns the bytes that are allocated to run files, which Usage does not count.
func (j *Journal) RunFileBytes() int64 { return j.splitter.files.allocatedBytes }

// Usage returns the bytes in use and the total capacity of the journal's files. Trimmed files count as free, and the
// current file counts as used up to the write offset.
func (j *Journal) Usage() (used, capacity int64) {
	return j.capacityBytes - j.freeBytes - (j.currentFile.Size - j.writeOffset), j.capacityBytes
}
