package journal

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Names in the journal's directory: run-<number>.mmr is a run file, and the empty file runs-removed-<round> says that
// the run files of rounds up to that one may be gone.
const (
	runPrefix     = "run-"
	runSuffix     = ".mmr"
	removedPrefix = "runs-removed-"
)

func runFileName(number uint32) string { return fmt.Sprintf("%s%06d%s", runPrefix, number, runSuffix) }

// ParseRunFileName returns the number in a run file's name.
func ParseRunFileName(name string) (number uint32, ok bool) {
	n, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(name, runPrefix), runSuffix), 10, 32)
	return uint32(n), err == nil && runFileName(uint32(n)) == name
}

func removedName(upTo format.RoundNumber) string { return fmt.Sprintf("%s%d", removedPrefix, upTo) }

// ParseRemovedName returns the round in the name of the file that records the removal of run files.
func ParseRemovedName(name string) (upTo format.RoundNumber, ok bool) {
	n, err := strconv.ParseUint(strings.TrimPrefix(name, removedPrefix), 10, 64)
	return format.RoundNumber(n), err == nil && n > 0 && removedName(format.RoundNumber(n)) == name
}

// RunFile holds one partition's records of one Window, laid out as a segment. Other goroutines may read its exported
// fields once the window has ended.
type RunFile struct {
	Path string
	// Header is the file's first block, End is where its last write ends, and Bytes is the length of all its records.
	Header     format.SegmentHeader
	End, Bytes int64

	number uint32
	size   int64 // as allocated; 0 for a file of an earlier start
	fd     int   // -1 if it is not open
	window *Window
}

// Linkable reports whether the file is finished, and large enough for a segment. Any goroutine may call it.
func (f *RunFile) Linkable() bool { return f.window.Last() != 0 && f.Bytes >= f.window.least }

// CannotLink tells the journal that its run files cannot become segments, so that it makes no more. Any goroutine may
// call it.
func (f *RunFile) CannotLink() { f.window.noLinks.Store(true) }

// Window is a span of rounds whose run files are finished, and later removed, together.
type Window struct {
	last    atomic.Uint64
	least   int64 // RunOptions.BusyBytes
	noLinks *atomic.Bool
	files   []*RunFile
}

// Last returns the window's last round, or 0 while it has not ended. Any goroutine may call it.
func (w *Window) Last() format.RoundNumber { return format.RoundNumber(w.last.Load()) }

// runFiles prepares and removes a journal's run files, one operation at a time.
type runFiles struct {
	opts *JournalOptions
	// spare files are ready for use. ended windows wait for a checkpoint, oldest first.
	spare []*RunFile
	ended []*Window
	// number is the highest that a file has had, removed the round in the name of the removal record, or 0.
	number  uint32
	removed format.RoundNumber
	// released is the round up to which no run is needed.
	released format.RoundNumber
	// bytes are allocated, or about to be, for files of this start that are not removed yet.
	bytes int64

	busy bool
	// failed: the last task did. The next one waits until retry.
	failed bool
	retry  time.Duration
}

// step starts the next task: removing a window that is released, or getting to want spare files.
func (rf *runFiles) step(disk diskio.Disk, now time.Duration, want int) time.Duration {
	if rf.failed {
		rf.failed, rf.retry = false, now+growRetry
	}
	covered := len(rf.ended) > 0 && (rf.ended[0].Last() <= rf.released || mutant.Is("run-file-removed-early"))
	switch {
	case rf.busy:
	case len(rf.spare) > want:
		rf.dropSpare(disk)
	case !covered && len(rf.spare) == want:
	case now < rf.retry:
		return rf.retry
	case covered:
		rf.removeWindow(disk)
	default:
		rf.prepare(disk)
	}
	return Never
}

// run submits ops in turn until one fails, and then calls done.
func (rf *runFiles) run(disk diskio.Disk, ops []ring.Op, done func(last *ring.Op)) {
	rf.busy = true
	ops[0].Done = func(op *ring.Op) {
		if op.Err == nil && len(ops) > 1 {
			rf.run(disk, ops[1:], done)
			return
		}
		rf.busy = false
		done(op)
	}
	disk.Submit(&ops[0])
}

func (rf *runFiles) fail(err error) {
	rf.failed = true
	rf.opts.Logger.Warn("cannot create or remove a run file; large runs go through the journal meanwhile",
		logevent.RunFileFailed.Attr(), "journal", rf.opts.ID, "error", err, "retry_in", growRetry)
}

// prepare makes a spare file: new, allocated, flushed, and with a durable name.
func (rf *runFiles) prepare(disk diskio.Disk) {
	rf.number++
	f := &RunFile{Path: filepath.Join(rf.opts.Dir, runFileName(rf.number)), number: rf.number}
	f.size = rf.opts.Runs.FileBytes
	rf.bytes += f.size
	create := ring.Op{Kind: ring.Open, Path: f.Path, Flags: ring.Create | ring.Exclusive | ring.Direct}
	rf.run(disk, []ring.Op{create}, func(op *ring.Op) {
		if op.Err != nil {
			rf.bytes -= f.size
			rf.fail(op.Err)
			return
		}
		f.fd = op.FD
		ops := []ring.Op{
			{Kind: ring.Allocate, FD: f.fd, Size: f.size},
			{Kind: ring.Sync, FD: f.fd},
			{Kind: ring.SyncDir, Path: rf.opts.Dir},
		}
		if mutant.Is("run-file-name-not-flushed") {
			ops = ops[:2]
		}
		rf.run(disk, ops, func(op *ring.Op) {
			if op.Err != nil {
				rf.fail(op.Err)
				rf.remove(disk, []*RunFile{f})
				return
			}
			rf.spare = append(rf.spare, f)
		})
	})
}

// take returns a spare file. There must be one.
func (rf *runFiles) take() *RunFile {
	f := rf.spare[0]
	rf.spare = slices.Delete(rf.spare, 0, 1)
	return f
}

func (rf *runFiles) dropSpare(disk diskio.Disk) { rf.remove(disk, []*RunFile{rf.take()}) }

// removeWindow durably records that the oldest window's files go, and then removes them.
func (rf *runFiles) removeWindow(disk diskio.Disk) {
	w := rf.ended[0]
	flush := func() {
		rf.run(disk, []ring.Op{{Kind: ring.SyncDir, Path: rf.opts.Dir}}, func(op *ring.Op) {
			if op.Err != nil {
				rf.fail(op.Err)
				return
			}
			rf.ended = slices.Delete(rf.ended, 0, 1)
			rf.remove(disk, w.files)
		})
	}
	if w.Last() <= rf.removed || mutant.Is("run-removal-not-recorded") {
		flush()
		return
	}
	path := filepath.Join(rf.opts.Dir, removedName(w.Last()))
	record := ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create}
	if rf.removed != 0 {
		record = ring.Op{Kind: ring.Rename, Path: filepath.Join(rf.opts.Dir, removedName(rf.removed)), Path2: path}
	}
	rf.run(disk, []ring.Op{record}, func(op *ring.Op) {
		switch {
		case op.Err != nil:
			if diskio.NotExist(op.Err) {
				rf.removed = 0 // someone has deleted the record
			}
			rf.fail(op.Err)
		case op.Kind == ring.Open:
			rf.removed = w.Last()
			rf.run(disk, []ring.Op{{Kind: ring.Close, FD: op.FD}}, func(*ring.Op) { flush() })
		default:
			rf.removed = w.Last()
			flush()
		}
	})
}

// remove closes and unlinks files that no round needs. The next start finds what it cannot remove.
func (rf *runFiles) remove(disk diskio.Disk, files []*RunFile) {
	if len(files) == 0 {
		return
	}
	f := files[0]
	if fd := f.fd; fd >= 0 {
		f.fd = -1
		rf.run(disk, []ring.Op{{Kind: ring.Close, FD: fd}}, func(*ring.Op) { rf.remove(disk, files) })
		return
	}
	rf.run(disk, []ring.Op{{Kind: ring.Remove, Path: f.Path}}, func(op *ring.Op) {
		if op.Err != nil && !diskio.NotExist(op.Err) {
			rf.fail(op.Err)
		}
		rf.bytes -= f.size
		rf.remove(disk, files[1:])
	})
}

// close removes the spare files and closes the others. All windows must have ended, and no task may be running.
func (rf *runFiles) close(w diskio.Waiter) error {
	io := diskio.NewBlocking(w)
	rf.remove(w, rf.spare)
	rf.spare = nil
	err := io.WaitFor(func() bool { return !rf.busy })
	for _, window := range rf.ended {
		for _, f := range window.files {
			if f.fd >= 0 && err == nil {
				_, err = io.Run(ring.Op{Kind: ring.Close, FD: f.fd})
				f.fd = -1
			}
		}
	}
	return err
}
