package wal

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// sweepPhase is where a sweep stands.
type sweepPhase uint8

const (
	sweepIdle sweepPhase = iota
	// sweepWriting: everything up to the sweep's round is written out, and files end on block boundaries.
	sweepWriting
	// sweepFiles, sweepDirs: the files and then the directories that this changed are flushed.
	sweepFiles
	sweepDirs
	// sweepSnapshot: the dedup snapshot for the sweep's round isn't published yet.
	sweepSnapshot
	// sweepTable: the checkpoint table is being written.
	sweepTable
)

// sweep makes what was written durable and says so in the checkpoint table.
type sweep struct {
	s *Store
	// wanted asks for another sweep, which flushes newDirs too. began is when the last one began.
	wanted  bool
	newDirs map[string]struct{}
	began   time.Duration

	phase    sweepPhase
	upTo     format.JournalPoint
	partial  bool // it stopped at a window of run files, before rounds that were taken
	held     bool // it began while checkpoints were held, so it has no dedup snapshot and writes no table
	files    []*segment
	flushes  int // how many files there were
	dirs     []string
	inflight int
	rows     []sealedRow
}

// sealedRow is what a stream's checkpoint becomes when the table is durable.
type sealedRow struct {
	st *stream
	c  format.Checkpoint
}

// unswept tells whether there is something to sweep: the checkpoint table is behind what was taken, or, where it is
// held, files were written.
func (w *sweep) unswept() bool {
	s := w.s
	if s.held {
		return s.files.dirty > 0
	}
	return s.added.Round > s.durable
}

// hasWork tells whether a sweep has something to do.
func (w *sweep) hasWork() bool {
	return w.unswept() || len(w.s.trims.cuttings) > 0 || w.s.trims.blocked || w.s.trims.leftovers
}

func (w *sweep) due() bool {
	s := w.s
	return w.wanted && w.phase == sweepIdle && !s.recovering && (!s.links.waits() || s.links.before.Round > w.upTo.Round)
}

func (w *sweep) stepClock() {
	s := w.s
	if w.phase != sweepIdle || s.closing.started {
		return // StartClose has asked for the last one
	}
	if s.files.dirty >= w.maxDirty()/2 || w.hasWork() && s.now-w.began >= s.o.SweepEvery {
		w.wanted = true
	}
}

// SweepBytes returns how much should be published between two sweeps, by the number of files that the last one had to flush.
func (s *Store) SweepBytes() int64 { return min(int64(s.sweep.flushes)*sweepFileBytes, s.o.SweepMost) }

// maxDirty returns how much may be written to files and not be flushed.
func (w *sweep) maxDirty() int64 { return max(w.s.o.MaxDirtyBytes, 2*w.s.SweepBytes()) }

// begin is called at the start of the write-out that seals the files.
func (w *sweep) begin(upTo format.JournalPoint) {
	s := w.s
	w.wanted = false
	w.phase, w.upTo, w.partial = sweepWriting, upTo, upTo != s.added
	w.began, w.held = s.now, s.held
	if s.onSweepStart != nil && !s.closing.started && !w.held {
		s.onSweepStart(upTo.Round)
	}
}

// sync is called when everything up to the sweep's round is written. What later write-outs add belongs to the next
// sweep.
func (w *sweep) sync() {
	s := w.s
	w.phase = sweepFiles
	w.files = append(w.files[:0], s.files.dirtySegs...)
	w.flushes = len(w.files)
	for i, seg := range s.files.dirtySegs {
		seg.queued = false
		seg.sweeping = seg.written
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
	for _, st := range s.order {
		if st.sealed.Next > 0 {
			w.rows = append(w.rows, sealedRow{st, st.sealed})
		}
	}
	w.step()
}

// step keeps the present sweep going.
func (w *sweep) step() {
	if len(w.s.kept.links) > 0 {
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
		case sweepSnapshot:
			if w.held {
				w.skipTable()
				return
			}
			if !s.snaps.dedupReady(s, w.upTo.Round) {
				return
			}
			if s.replicated && w.tableRound() < w.upTo.Round {
				// A table of an earlier round would name a later one's point in the log.
				w.skipTable()
				return
			}
			if s.table.unlisting {
				return
			}
			w.phase = sweepTable
			s.table.write()
			return
		}
	}
}

// parallel returns how many flushes may be at the device at once.
func (w *sweep) parallel() int {
	if w.s.closing.started {
		return closeParallel
	}
	return syncParallel
}

// syncFiles flushes the sweep's files and tells whether all are flushed.
func (w *sweep) syncFiles() bool {
	for len(w.files) > 0 && w.inflight < w.parallel() && !w.s.paused() {
		n := len(w.files) - 1
		seg := w.files[n]
		w.files[n] = nil
		w.files = w.files[:n]
		if seg.dirty() == 0 {
			seg.sweeping = 0
			continue // it was flushed early
		}
		w.s.slice++
		w.inflight++
		w.syncFile(seg)
	}
	return len(w.files) == 0 && w.inflight == 0
}

// syncFile flushes a file. After a failure it is never tried again: the kernel may have dropped what it could not write.
func (w *sweep) syncFile(seg *segment) {
	s := w.s
	s.files.acquire(seg, func(err error) {
		if err != nil {
			w.syncDone(seg, err)
			return
		}
		s.do(ring.Op{Kind: ring.Sync, FD: seg.fd}, func(op *ring.Op) {
			if op.Err == nil {
				// Writes that were still on their way when the flush began are not among these.
				s.files.flushedUpTo(seg, seg.sweeping)
			}
			seg.sweeping = 0
			err := op.Err
			if err == nil { // else the cache has the only good copy
				s.files.uncache(seg)
			}
			s.files.release(seg)
			w.syncDone(seg, err)
		})
	})
}

func (w *sweep) syncDone(seg *segment, err error) {
	w.inflight--
	if err != nil && !(seg.st.dropped && diskio.NotExist(err)) {
		w.s.fail("flush segment", seg.st.path(seg), err)
	}
	w.step()
}

// syncDirs flushes the directories in which the sweep's files were made, and tells whether all are flushed.
func (w *sweep) syncDirs() bool {
	s := w.s
	for len(w.dirs) > 0 && w.inflight < w.parallel() && !s.paused() {
		n := len(w.dirs) - 1
		dir := w.dirs[n]
		w.dirs = w.dirs[:n]
		s.slice++
		w.inflight++
		s.syncDir(dir, func(op *ring.Op) {
			w.inflight--
			// A topic that is dropped meanwhile has its directory no more.
			if op.Err != nil && !(diskio.NotExist(op.Err) && s.dropping(dir)) {
				s.fail("flush directory", dir, op.Err)
			}
			w.step()
		})
	}
	return len(w.dirs) == 0 && w.inflight == 0
}

// end is called when the table is durable.
func (w *sweep) end(point format.JournalPoint) {
	s := w.s
	w.phase = sweepIdle
	s.writer.hurry = false
	s.table.rebuilt = true
	rolled := w.rows[:0]
	for _, row := range w.rows {
		if row.c.Base != row.st.saved.Base {
			rolled = append(rolled, row)
		}
		row.st.saved = row.c
	}
	s.trims.step() // before anything is published: that keeps a partition's files from going
	s.trims.removeLeftovers()
	for _, row := range rolled {
		if row.st.saved.Base > row.st.first {
			s.side.publishCheckpoint(row.st)
		}
	}
	clear(w.rows)
	moved := point.Round > s.durable
	s.links.swept(s.durable, point.Round)
	s.durable = point.Round
	if !w.partial {
		s.purger.checkpoints++
	}
	s.drops.swept()
	s.restarts.swept()
	s.pruneLogs()
	if moved && s.onDurable != nil {
		s.onDurable(s.durable)
	}
	s.writer.step()
}

// skipTable ends a sweep without a checkpoint table: the journal keeps what the last one doesn't name.
func (w *sweep) skipTable() {
	w.phase = sweepIdle
	w.s.writer.hurry = false
	clear(w.rows)
	w.s.writer.step()
}

// resumeCheckpoints ends the hold for quarantined metadata. It requests a sweep, because those that began during the
// hold write no table.
func (w *sweep) resumeCheckpoints() {
	if w.s.held {
		w.s.held, w.wanted = false, true
	}
}

// tableRound returns the round that the sweep's table names: none that the dedup snapshot doesn't include.
func (w *sweep) tableRound() RoundNumber {
	s := w.s
	round := w.upTo.Round
	if s.onSweepStart != nil || s.snaps.dedup > 0 {
		round = min(round, RoundNumber(s.snaps.dedup))
	}
	return max(round, s.durable)
}

// sequence runs operations one after the other until fail says so, then done.
func (s *Store) sequence(steps []ring.Op, fail func(*ring.Op) bool, done func()) {
	if len(steps) == 0 {
		done()
		return
	}
	next := func(op *ring.Op) {
		if !fail(op) {
			s.sequence(steps[1:], fail, done)
		}
	}
	if steps[0].Kind == ring.SyncDir {
		s.syncDir(steps[0].Path, next)
		return
	}
	s.do(steps[0], next)
}

// syncDirLater makes the next sweep flush a directory.
func (w *sweep) syncDirLater(dir string) { w.newDirs[dir] = struct{}{} }
