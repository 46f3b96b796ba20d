package wal

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// sweepPhase is the progress of a sweep.
type sweepPhase uint8

const (
	sweepIdle sweepPhase = iota
	// sweepWriting writes back everything up to the sweep's round, and pads the files to block boundaries.
	sweepWriting
	// sweepFiles flushes the written files, and sweepDirs then flushes the changed directories.
	sweepFiles
	sweepDirs
	// sweepSnapshot waits until the dedup snapshot for the sweep's round is durable.
	sweepSnapshot
	// sweepTable writes the checkpoint table.
	sweepTable
)

// sweep flushes the files that writeback has written, and then writes a checkpoint table.
type sweep struct {
	s *Store
	// wanted and scheduled ask for another sweep, which flushes newDirs too. Nobody waits for one that is only
	// scheduled, so it may be spread over time. lastStartedAt is when the last one began.
	wanted, scheduled bool
	newDirs           map[string]struct{}
	lastStartedAt     time.Duration

	phase                    sweepPhase
	upTo                     format.JournalPoint
	omitsAddedRounds         bool // it stopped at a window of run files, and so omits some added rounds
	beganWithCheckpointsHeld bool // it began while checkpoints were held, so it has no dedup snapshot and writes no table
	files                    []*segment
	fileCount                int // how many files there were
	dirs                     []string
	flushesInFlight          int
	rows                     []sealedRow
	wasWanted                bool // it was not only scheduled
	pace                     filePace
}

// sealedRow is what a stream's checkpoint becomes when the table is durable.
type sealedRow struct {
	st         *stream
	checkpoint format.Checkpoint
}

// isTrimmed reports whether a trim has detached the row's segment since the row was taken.
func (r sealedRow) isTrimmed() bool {
	return r.st.id.Kind == Messages && r.checkpoint.Base < r.st.first && r.checkpoint.Next <= r.st.first
}

// hasUnsweptData reports whether the checkpoint lags the added rounds or, while checkpoints are held, any file is
// dirty.
func (w *sweep) hasUnsweptData() bool {
	s := w.s
	if s.checkpointsHeld {
		return s.files.dirtyBytes > 0
	}
	return s.lastAdded.Round > s.checkpointedRound
}

// hasWork reports whether a sweep has something to do.
func (w *sweep) hasWork() bool {
	return w.hasUnsweptData() || len(w.s.trims.awaitingCheckpoints) > 0 || w.s.trims.hasBlockedTrims || w.s.trims.hasUnremovedSegments
}

func (w *sweep) due() bool {
	s := w.s
	if !(w.wanted || w.scheduled) || w.phase != sweepIdle || s.recovering {
		return false
	}
	return !s.links.waitsForWindow() || s.links.lastPointBeforeWindow.Round > w.upTo.Round
}

// isAwaited reports whether someone waits for the end of the current sweep or the next.
func (w *sweep) isAwaited() bool { return w.wanted || (w.wasWanted && w.phase != sweepIdle) }

func (w *sweep) requestIfDue() {
	s := w.s
	if w.phase != sweepIdle || s.closing.started {
		return // StartClose has asked for the last one
	}
	isOld := w.hasWork() && s.now-w.lastStartedAt >= s.o.SweepEvery
	if isOld || s.files.dirtyBytes >= w.maxDirtyBytes()/2 || s.deferral.shouldSweepEarly() {
		w.scheduled = true
	}
}

// SweepBytes returns how much should be published between two sweeps, by the number of files that the last one had to
// flush.
func (s *Store) SweepBytes() int64 {
	return min(int64(s.sweep.fileCount)*targetSweepBytesPerFile, s.o.SweepMost)
}

// maxDirtyBytes returns how much may be written to files and not be flushed.
func (w *sweep) maxDirtyBytes() int64 { return max(w.s.o.MaxDirtyBytes, 2*w.s.SweepBytes()) }

// begin is called at the start of the writeback pass that seals the files.
func (w *sweep) begin(upTo format.JournalPoint) {
	s := w.s
	w.wasWanted, w.wanted, w.scheduled = w.wanted, false, false
	w.phase, w.upTo, w.omitsAddedRounds = sweepWriting, upTo, upTo != s.lastAdded
	w.lastStartedAt, w.beganWithCheckpointsHeld = s.now, s.checkpointsHeld
	if s.onSweepStart != nil && !s.closing.started && !w.beganWithCheckpointsHeld {
		s.onSweepStart(upTo.Round)
	}
}

// beginFlush takes the dirty files, new directories and checkpoint rows once everything up to the sweep's round is
// written. Later writes belong to the next sweep.
func (w *sweep) beginFlush() {
	s := w.s
	w.phase = sweepFiles
	w.files, w.fileCount = w.files[:0], len(s.files.dirtySegs)
	w.pace.begin(s, s.o.SweepEvery/2, min(max(s.SweepBytes()/4, minSweepSlackBytes), s.journalSpace/2))
	for i, seg := range s.files.dirtySegs {
		seg.inDirtyList = false
		if seg.dirtyBytes() > 0 {
			seg.writtenBytesAtSweep = seg.writtenBytes
			w.files = append(w.files, seg)
		}
		s.files.dirtySegs[i] = nil
	}
	s.files.dirtySegs = s.files.dirtySegs[:0]
	w.dirs = w.dirs[:0]
	for dir := range w.newDirs {
		w.dirs = append(w.dirs, dir)
	}
	slices.Sort(w.dirs)
	clear(w.newDirs)
	w.rows = w.rows[:0]
	for _, st := range s.streamList {
		if st.sealedCheckpoint.Next > 0 {
			w.rows = append(w.rows, sealedRow{st, st.sealedCheckpoint})
		}
		if st.sealedCheckpoint.Next > st.durableCheckpoint.Next {
			s.sideFiles.saveActiveIndex(st) // now, so that a kill just after the checkpoint finds it
		}
	}
	w.step()
}

// step advances the current sweep as far as it can.
func (w *sweep) step() {
	// A table would let the trimmer remove segments that do not have their kept names yet.
	if len(w.s.kept.pendingLinks) > 0 {
		return
	}
	s := w.s
	for s.err == nil {
		switch w.phase {
		case sweepIdle, sweepWriting, sweepTable:
			return
		case sweepFiles:
			if !w.syncFiles() {
				return
			}
			w.phase = sweepDirs
		case sweepDirs:
			if !w.syncDirs() {
				return
			}
			w.phase = sweepSnapshot
			s.work.count(stat.WorkSweep)
		case sweepSnapshot:
			if w.beganWithCheckpointsHeld {
				w.endWithoutCheckpoint()
				return
			}
			if !s.snaps.dedupAllowsCheckpoint(s, w.upTo.Round) {
				return
			}
			if s.replicated && w.tableRound() < w.upTo.Round {
				// The table would pair an earlier round number with a later round's position in the replicated log.
				w.endWithoutCheckpoint()
				return
			}
			if s.table.writingInterim {
				return
			}
			s.trims.onCopiesFlushed(w.upTo.Round)
			w.rows = slices.DeleteFunc(w.rows, sealedRow.isTrimmed)
			w.phase = sweepTable
			s.table.write()
			return
		}
	}
}

// maxParallelFlushes returns how many flushes may be at the device at once.
func (w *sweep) maxParallelFlushes() int {
	if w.s.closing.started {
		return maxShutdownFlushes
	}
	return maxSweepFlushes
}

// tryStartFlush reports whether the limits and the pace let the next file or directory be flushed now.
func (w *sweep) tryStartFlush() bool {
	return w.flushesInFlight < w.maxParallelFlushes() && !w.s.pauseIfDue() && w.pace.tryStart(w.s, len(w.files)+len(w.dirs))
}

// syncFiles flushes the sweep's files and reports whether all are flushed.
func (w *sweep) syncFiles() bool {
	for len(w.files) > 0 && w.tryStartFlush() {
		n := len(w.files) - 1
		seg := w.files[n]
		w.files[n] = nil
		w.files = w.files[:n]
		if seg.dirtyBytes() == 0 {
			seg.writtenBytesAtSweep = 0
			continue // it was flushed early
		}
		w.s.filesSincePause++
		w.flushesInFlight++
		w.syncFile(seg)
	}
	return len(w.files) == 0 && w.flushesInFlight == 0
}

// syncFile flushes a file. After a failure it is never tried again: the kernel may have dropped what it could not
// write.
func (w *sweep) syncFile(seg *segment) {
	s := w.s
	s.files.acquire(seg, func(err error) {
		if err != nil {
			w.syncDone(seg, err)
			return
		}
		s.submitAs(stat.WorkSweep, ring.Op{Kind: ring.Sync, FD: seg.fd}, func(op *ring.Op) {
			if op.Err == nil {
				// Writes submitted since the sweep began flushing stay dirty.
				s.files.markFlushed(seg, seg.writtenBytesAtSweep)
			}
			seg.writtenBytesAtSweep = 0
			err := op.Err
			if err == nil { // after a failed flush, the page cache has the only good copy
				s.files.evictFromPageCache(seg)
			}
			s.files.release(seg)
			w.syncDone(seg, err)
		})
	})
}

func (w *sweep) syncDone(seg *segment, err error) {
	w.flushesInFlight--
	if err != nil && !(seg.st.dropped && diskio.NotExist(err)) {
		w.s.fail("flush segment", seg.st.path(seg), err)
	}
	w.step()
}

// syncDirs flushes the directories in which the sweep's files were made, and reports whether all are flushed.
func (w *sweep) syncDirs() bool {
	s := w.s
	for len(w.dirs) > 0 && w.tryStartFlush() {
		n := len(w.dirs) - 1
		dir := w.dirs[n]
		w.dirs = w.dirs[:n]
		s.filesSincePause++
		w.flushesInFlight++
		s.syncDir(stat.WorkSweep, dir, func(op *ring.Op) {
			w.flushesInFlight--
			// The directory of a topic that was deleted meanwhile has been renamed.
			if op.Err != nil && !(diskio.NotExist(op.Err) && s.inDeletedTopic(dir)) {
				s.fail("flush directory", dir, op.Err)
			}
			w.step()
		})
	}
	return len(w.dirs) == 0 && w.flushesInFlight == 0
}

// end is called when the table is durable.
func (w *sweep) end(point format.JournalPoint) {
	s := w.s
	w.phase = sweepIdle
	s.writer.journalFull = false
	s.table.listsAllFiles = true
	rolled := w.rows[:0]
	for _, row := range w.rows {
		if row.checkpoint.Base != row.st.durableCheckpoint.Base {
			rolled = append(rolled, row)
		}
		row.st.durableCheckpoint = row.checkpoint
	}
	s.trims.step() // first, because writing a side file would block the partition's trim
	s.trims.removeLeftovers()
	for _, row := range rolled {
		if row.st.durableCheckpoint.Base > row.st.first {
			s.sideFiles.publishCheckpoint(row.st)
		}
	}
	clear(w.rows)
	moved := point.Round > s.checkpointedRound
	s.links.onCheckpointDurable(s.checkpointedRound, point.Round)
	s.checkpointedRound = point.Round
	if !w.omitsAddedRounds {
		s.purger.fullCheckpointCount++
	}
	s.drops.onCheckpointDurable()
	s.resets.onCheckpointDurable()
	s.pruneLogs()
	if moved && s.onDurable != nil {
		s.onDurable(s.checkpointedRound)
	}
	s.writer.step()
}

// endWithoutCheckpoint ends a sweep without a checkpoint table. The journal keeps the rounds after the previous table.
func (w *sweep) endWithoutCheckpoint() {
	w.phase = sweepIdle
	w.s.writer.journalFull = false
	clear(w.rows)
	w.s.writer.step()
}

// resumeCheckpoints ends the hold for quarantined metadata. It requests a sweep, because those that began during the
// hold write no table.
func (w *sweep) resumeCheckpoints() {
	if w.s.checkpointsHeld {
		w.s.checkpointsHeld, w.wanted = false, true
	}
}

// tableRound returns the round for the sweep's table. It never passes the deduplication snapshot, because the journal
// must keep the rounds after that.
func (w *sweep) tableRound() RoundNumber {
	s := w.s
	round := w.upTo.Round
	if s.onSweepStart != nil || s.snaps.dedupPosition > 0 {
		round = min(round, RoundNumber(s.snaps.dedupPosition))
	}
	return max(round, s.checkpointedRound)
}

// submitInOrder runs steps one after the other and then calls done. It passes every result to stop, and ends without
// done if that returns true.
func (s *Store) submitInOrder(work stat.Work, steps []ring.Op, stop func(*ring.Op) bool, done func()) {
	if len(steps) == 0 {
		done()
		return
	}
	next := func(op *ring.Op) {
		if !stop(op) {
			s.submitInOrder(work, steps[1:], stop, done)
		}
	}
	if steps[0].Kind == ring.SyncDir {
		s.syncDir(work, steps[0].Path, next)
		return
	}
	s.submitAs(work, steps[0], next)
}

// syncDirLater makes the next sweep flush a directory.
func (w *sweep) syncDirLater(dir string) { w.newDirs[dir] = struct{}{} }
