package wal

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// RunOptions lets a journal write the records of busy partitions only once, to files that become their segments.
type RunOptions = journal.RunOptions

// MaxRunFiles is how many descriptors a journal may use for run files.
const MaxRunFiles = journal.MaxRunFiles

// maxRunWindowWait limits how long writeback waits for the last round of a window, which may never commit. A window is
// a series of rounds that share run files.
const maxRunWindowWait = journal.WindowAge + journal.WindowAge/4

// runWindowPollInterval is how often writeback checks whether the journal has ended a window without another round.
const runWindowPollInterval = journal.WindowAge / 8

// runFileLinker turns the journal's finished run files into segments by hard links, so that their records need not be
// copied; see docs/internals/storage.md#run-files. All other records are written back as usual.
type runFileLinker struct {
	s *Store
	// window is the newest round's window of run files, or nil. lastPointBeforeWindow is the last round before it, and
	// windowSince is when the window began.
	window                *journal.Window
	lastPointBeforeWindow format.JournalPoint
	windowSince           time.Duration
	// lastWindowRound is an upper bound on the last round of the windows seen so far.
	lastWindowRound    RoundNumber
	onRunFilesReleased func(RoundNumber)
	// linkedBytes counts the records that were linked.
	linkedBytes uint64
}

// LinkedBytes returns how many bytes of records have reached their segments without being written a second time.
func (s *Store) LinkedBytes() uint64 { return s.links.linkedBytes }

// OnRunsReleased sets the callback that receives the round up to which both slots of the checkpoint table cover the
// journal; see Journal.ReleaseRunFiles.
func (s *Store) OnRunsReleased(f func(RoundNumber)) { s.links.onRunFilesReleased = f }

// onCheckpointDurable is called after a checkpoint, with the rounds that the two slots of the table cover.
func (l *runFileLinker) onCheckpointDurable(older, newer RoundNumber) {
	if mutant.Is("run-file-removed-after-one-slot") {
		older = newer
	}
	if l.lastWindowRound == 0 {
		return
	}
	if older < l.lastWindowRound && l.lastWindowRound <= newer && !l.s.closing.started {
		l.s.sweep.wanted = true // a second checkpoint makes the other slot cover the run files too
	}
	if l.onRunFilesReleased != nil {
		l.onRunFilesReleased(older)
	}
}

// observeRound is called for each round before the store takes it.
func (l *runFileLinker) observeRound(r *Round) {
	w := journal.WindowOf(r)
	if w != nil || l.window != nil {
		l.lastWindowRound = r.Number
	}
	if w == l.window {
		return
	}
	if l.window != nil {
		l.s.sweep.wanted = true // the journal removes its run files after two checkpoints
	}
	l.window, l.lastPointBeforeWindow, l.windowSince = w, l.s.lastAdded, l.s.now
}

// waitsForWindow reports whether writeback must stop at lastPointBeforeWindow, because later records are in incomplete
// run files.
func (l *runFileLinker) waitsForWindow() bool {
	s, w := l.s, l.window
	switch {
	case w == nil, w.Last() != 0 && s.lastAdded.Round >= w.Last(), s.writer.pass.upTo.Round > l.lastPointBeforeWindow.Round:
		return false
	case s.now >= l.windowSince+maxRunWindowWait, s.pausesDisabled, s.writer.journalFull, s.writer.publishersAwaitMemory, s.spaceWaiters.diskFull:
		return false
	}
	// Resets, purges and topic deletions rely on a sweep that covers every added round, so they end the wait.
	return mutant.Is("sweep-stops-at-window") || (len(s.resets.list) == 0 && s.purger.onPurged == nil &&
		!slices.ContainsFunc(s.drops.list, func(d *topicDeletion) bool { return d.phase <= dropSweeping }))
}

// markLinkable finds the run files that consist exactly of runs in this pass, and sets runsInLinkableFile in the first
// run of each.
func (l *runFileLinker) markLinkable(st *stream) {
	due := st.runs[st.firstUnwrittenRun : st.firstUnwrittenRun+st.runsLeftInPass]
	for len(due) > 0 {
		f, n, bytes := due[0].runFilePlace.File, 1, int64(len(due[0].data))
		for n < len(due) && f != nil && due[n].runFilePlace.File == f && due[n].first == due[n-1].last+1 {
			bytes += int64(len(due[n].data))
			n++
		}
		if f != nil && f.Linkable() && (bytes == f.Bytes || mutant.Is("uncommitted-runs-linked")) {
			due[0].runsInLinkableFile = n
			l.s.sweep.wanted = true // as in observeRound, for a window that no round follows
		}
		due = due[n:]
	}
}

// link gives the run file of the stream's next run the name of seg, and makes it the active file. If it cannot, it
// calls otherwise.
func (l *runFileLinker) link(st *stream, seg *segment, path string, otherwise func()) {
	s, wb := l.s, &l.s.writer
	f, runs := st.runs[st.firstUnwrittenRun].runFilePlace.File, st.runs[st.firstUnwrittenRun].runsInLinkableFile
	st.runs[st.firstUnwrittenRun].runsInLinkableFile = 0
	s.submitAs(stat.WorkSegmentRoll, ring.Op{Kind: ring.Link, Path: f.Path, Path2: path}, func(op *ring.Op) {
		if op.Err != nil {
			if !errors.Is(op.Err, fs.ErrExist) && !diskio.NotExist(op.Err) && !NoSpace(op.Err) {
				f.CannotLink()
				s.log.Info("run files cannot become segments here; large runs go through the journal",
					logevent.RunFileNotLinked.Attr(), "err", op.Err)
			}
			otherwise()
			return
		}
		wb.runFileOp(st, "open segment", ring.Op{Kind: ring.Open, Path: path}, func(op *ring.Op) {
			s.files.adoptFD(seg, op.FD)
			st.pinnedSegment = seg
			cut := ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path, Size: f.End}
			wb.runFileOp(st, "cut segment", cut, func(*ring.Op) {
				s.files.markDirty(seg, 1) // the new length must be flushed
				s.freeSpace.spend(int(f.End))
				wb.markUnsealed(st)
				st.linkedRunsLeft, st.linkedFile = runs, f
				wb.activateSegment(st, seg)
			})
		})
	})
}

var zeroPad [2 * ring.BlockSize]byte

// indexLinkedRun indexes and consumes the next run of a linked file, as writeback would, but without writing it. It
// returns false if the stream has to wait for the next step.
func (l *runFileLinker) indexLinkedRun(st *stream) bool {
	wb, f := &l.s.writer, st.linkedFile
	if wb.bytesCopiedThisStep >= maxCopyBytesPerStep {
		return false
	}
	if st.writeOffset == 0 {
		header := make([]byte, format.SegmentHeaderLen)
		format.PutSegmentHeader(header, &f.Header)
		st.index.Write(header)
		st.writeOffset, st.active.createdMs = format.SegmentHeaderLen, f.Header.CreatedMs
	}
	skipTo := func(off int64) {
		st.index.Write(zeroPad[:off-st.writeOffset])
		st.writeOffset = off
	}
	r := &st.runs[st.firstUnwrittenRun]
	skipTo(r.runFilePlace.Off)
	n := len(r.data)
	wb.beginRun(st, r)
	st.index.Write(r.data)
	wb.consumeRun(st, r, n)
	wb.bytesCopiedThisStep += n
	l.linkedBytes += uint64(n)
	st.linkedRunsLeft--
	if st.linkedRunsLeft == 0 {
		skipTo(f.End)
		st.linkedFile = nil
		l.s.log.Debug("a run file became a segment", logevent.RunFileLinked.Attr())
	}
	return true
}
