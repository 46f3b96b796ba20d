package journal

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Names in the journal's directory: run-<number>.mmr is a run file, and the empty file runs-removed-<round> says that
// the run files of rounds up to that one may be gone.
const (
	runPrefix           = "run-"
	runSuffix           = ".mmr"
	removalRecordPrefix = "runs-removed-"
)

func runFileName(number uint32) string { return fmt.Sprintf("%s%06d%s", runPrefix, number, runSuffix) }

// ParseRunFileName returns the number in a run file's name.
func ParseRunFileName(name string) (number uint32, ok bool) {
	n, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(name, runPrefix), runSuffix), 10, 32)
	return uint32(n), err == nil && runFileName(uint32(n)) == name
}

func removalRecordName(upTo format.RoundNumber) string {
	return fmt.Sprintf("%s%d", removalRecordPrefix, upTo)
}

// ParseRemovedName returns the round in the name of the file that records the removal of run files.
func ParseRemovedName(name string) (upTo format.RoundNumber, ok bool) {
	n, err := strconv.ParseUint(strings.TrimPrefix(name, removalRecordPrefix), 10, 64)
	return format.RoundNumber(n), err == nil && n > 0 && removalRecordName(format.RoundNumber(n)) == name
}

// RunFile holds the records that one busy partition received during one Window. It is laid out as a segment, so that it
// can become one through a hard link instead of a copy. Other goroutines may read its exported fields once the window
// has ended.
type RunFile struct {
	Path string
	// Header is the file's first block, End is where its last write ends, and Bytes is the length of all its records.
	Header     format.SegmentHeader
	End, Bytes int64

	number         uint32
	allocatedBytes int64 // allocated bytes; 0 for a file that recovery found
	fd             int   // -1 if it is not open
	window         *Window
}

// Linkable reports whether the file is finished, and large enough to become a segment. Any goroutine may call it.
func (f *RunFile) Linkable() bool { return f.window.Last() != 0 && f.Bytes >= f.window.minLinkBytes }

// CannotLink tells the journal that its run files cannot become segments, so that it makes no more. Any goroutine may
// call it.
func (f *RunFile) CannotLink() { f.window.linkingFailed.Store(true) }

// Window is a span of rounds whose run files are finished, and later removed, together.
type Window struct {
	lastRound     atomic.Uint64
	minLinkBytes  int64 // a file with fewer bytes of records is too small to become a segment
	linkingFailed *atomic.Bool
	files         []*RunFile
}

// Last returns the window's last round, or 0 while it has not ended. Any goroutine may call it.
func (w *Window) Last() format.RoundNumber { return format.RoundNumber(w.lastRound.Load()) }

// runFiles prepares and removes a journal's run files, one operation at a time.
type runFiles struct {
	opts *JournalOptions
	// spareFiles are ready for use. endedWindows wait for a checkpoint, oldest first.
	spareFiles   []*RunFile
	endedWindows []*Window
	// lastFileNumber is the highest run file number so far. removedUpTo is the round in the name of the removal record,
	// or 0.
	lastFileNumber uint32
	removedUpTo    format.RoundNumber
	// releasedUpTo is the round up to which run files are no longer needed.
	releasedUpTo format.RoundNumber
	// allocatedBytes is the space that is allocated, or about to be, to the run files that were created since this
	// start and have not been removed.
	allocatedBytes int64

	opInFlight bool
	// lastTaskFailed is set if the last task failed. The next one then waits until retryAt.
	lastTaskFailed bool
	retryAt        time.Duration
	// closing is set once JournalOptions.Discard may have stopped working.
	closing bool
}

// step starts the next task: removing the files of a released window, or bringing the number of spare files to want.
func (rf *runFiles) step(disk diskio.Disk, now time.Duration, want int) time.Duration {
	if rf.lastTaskFailed {
		rf.lastTaskFailed, rf.retryAt = false, now+growRetryDelay
	}
	covered := len(rf.endedWindows) > 0 && (rf.endedWindows[0].Last() <= rf.releasedUpTo || mutant.Is("run-file-removed-early"))
	switch {
	case rf.opInFlight:
	case len(rf.spareFiles) > want:
		rf.dropSpare(disk)
	case !covered && len(rf.spareFiles) == want:
	case now < rf.retryAt:
		return rf.retryAt
	case covered:
		rf.removeWindow(disk)
	default:
		rf.createSpare(disk)
	}
	return Never
}

// runInOrder submits ops in turn until one fails, and then calls done.
func (rf *runFiles) runInOrder(disk diskio.Disk, ops []ring.Op, done func(last *ring.Op)) {
	rf.opInFlight = true
	ops[0].Done = func(op *ring.Op) {
		if op.Err == nil && len(ops) > 1 {
			rf.runInOrder(disk, ops[1:], done)
			return
		}
		rf.opInFlight = false
		done(op)
	}
	disk.Submit(&ops[0])
}

func (rf *runFiles) fail(err error) {
	rf.lastTaskFailed = true
	rf.opts.Logger.Warn("cannot create or remove a run file; large runs go through the journal meanwhile",
		logevent.RunFileFailed.Attr(), "journal", rf.opts.ID, "error", err, "retry_in", growRetryDelay)
}

// createSpare makes a spare file: new, allocated, flushed, and with a durable name.
func (rf *runFiles) createSpare(disk diskio.Disk) {
	rf.lastFileNumber++
	f := &RunFile{Path: filepath.Join(rf.opts.Dir, runFileName(rf.lastFileNumber)), number: rf.lastFileNumber}
	f.allocatedBytes = rf.opts.Runs.FileBytes
	rf.allocatedBytes += f.allocatedBytes
	create := ring.Op{Kind: ring.Open, Path: f.Path, Flags: ring.Create | ring.Exclusive | ring.Direct}
	rf.runInOrder(disk, []ring.Op{create}, func(op *ring.Op) {
		if op.Err != nil {
			rf.allocatedBytes -= f.allocatedBytes
			rf.fail(op.Err)
			return
		}
		f.fd = op.FD
		ops := []ring.Op{
			{Kind: ring.Allocate, FD: f.fd, Size: f.allocatedBytes},
			{Kind: ring.Sync, FD: f.fd},
			{Kind: ring.SyncDir, Path: rf.opts.Dir},
		}
		if mutant.Is("run-file-name-not-flushed") {
			ops = ops[:2]
		}
		rf.runInOrder(disk, ops, func(op *ring.Op) {
			if op.Err != nil {
				rf.fail(op.Err)
				rf.remove(disk, []*RunFile{f})
				return
			}
			rf.spareFiles = append(rf.spareFiles, f)
		})
	})
}

// takeSpare returns a spare file. There must be one.
func (rf *runFiles) takeSpare() *RunFile {
	f := rf.spareFiles[0]
	rf.spareFiles = slices.Delete(rf.spareFiles, 0, 1)
	return f
}

func (rf *runFiles) dropSpare(disk diskio.Disk) { rf.remove(disk, []*RunFile{rf.takeSpare()}) }

// removeWindow removes the oldest window's files. It durably records the removal first, or recovery would take the
// missing files for corruption.
func (rf *runFiles) removeWindow(disk diskio.Disk) {
	w := rf.endedWindows[0]
	if w.Last() > rf.releasedUpTo {
		invariant.Fail("journal.run_files_below_checkpoint", "journal", rf.opts.ID, "last_round", w.Last(),
			"checkpoint", rf.releasedUpTo)
	}
	flush := func() {
		rf.runInOrder(disk, []ring.Op{{Kind: ring.SyncDir, Path: rf.opts.Dir}}, func(op *ring.Op) {
			if op.Err != nil {
				rf.fail(op.Err)
				return
			}
			rf.endedWindows = slices.Delete(rf.endedWindows, 0, 1)
			rf.remove(disk, w.files)
		})
	}
	if w.Last() <= rf.removedUpTo || mutant.Is("run-removal-not-recorded") {
		flush()
		return
	}
	path := filepath.Join(rf.opts.Dir, removalRecordName(w.Last()))
	record := ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create}
	if rf.removedUpTo != 0 {
		record = ring.Op{Kind: ring.Rename, Path: filepath.Join(rf.opts.Dir, removalRecordName(rf.removedUpTo)), Path2: path}
	}
	rf.runInOrder(disk, []ring.Op{record}, func(op *ring.Op) {
		switch {
		case op.Err != nil:
			if diskio.NotExist(op.Err) {
				rf.removedUpTo = 0 // someone has deleted the record
			}
			rf.fail(op.Err)
		case op.Kind == ring.Open:
			rf.removedUpTo = w.Last()
			rf.runInOrder(disk, []ring.Op{{Kind: ring.Close, FD: op.FD}}, func(*ring.Op) { flush() })
		default:
			rf.removedUpTo = w.Last()
			flush()
		}
	})
}

// remove closes and unlinks files that no round needs. If it cannot unlink one, the next start finds that file again.
func (rf *runFiles) remove(disk diskio.Disk, files []*RunFile) {
	if len(files) == 0 {
		return
	}
	f := files[0]
	if fd := f.fd; fd >= 0 {
		f.fd = -1
		rf.runInOrder(disk, []ring.Op{{Kind: ring.Close, FD: fd}}, func(*ring.Op) { rf.remove(disk, files) })
		return
	}
	if rf.opts.Discard != nil && !rf.closing {
		rf.opts.Discard(f.Path)
		rf.allocatedBytes -= f.allocatedBytes
		rf.remove(disk, files[1:])
		return
	}
	rf.runInOrder(disk, []ring.Op{{Kind: ring.Remove, Path: f.Path}}, func(op *ring.Op) {
		if op.Err != nil && !diskio.NotExist(op.Err) {
			rf.fail(op.Err)
		}
		rf.allocatedBytes -= f.allocatedBytes
		rf.remove(disk, files[1:])
	})
}

// close removes the spare files and closes the others. All windows must have ended, and no task may be running.
func (rf *runFiles) close(w diskio.Waiter) error {
	io := diskio.NewBlocking(w)
	rf.closing = true
	rf.remove(w, rf.spareFiles)
	rf.spareFiles = nil
	err := io.WaitFor(func() bool { return !rf.opInFlight })
	for _, window := range rf.endedWindows {
		for _, f := range window.files {
			if f.fd >= 0 && err == nil {
				_, err = io.Run(ring.Op{Kind: ring.Close, FD: f.fd})
				f.fd = -1
			}
		}
	}
	return err
}
