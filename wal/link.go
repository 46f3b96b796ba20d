package wal

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// RunOptions lets a journal write the records of busy partitions only once, to files that become their segments.
type RunOptions = journal.RunOptions

// MaxRunFiles is how many descriptors a journal may use for run files.
const MaxRunFiles = journal.MaxRunFiles

// windowWait is how long writeback waits for a window's last round. It may never commit.
const windowWait = journal.WindowAge + journal.WindowAge/4

// windowPoll is how often it looks whether the journal has ended a window without another round.
const windowPoll = journal.WindowAge / 8

// linker makes the journal's finished run files segments, so that their records need not be copied; see
// docs/internals/write-once.md. Whatever it leaves alone is written back as usual.
type linker struct {
	s *Store
	// window is that of the newest round, or nil. before is the last round outside it, and since is when it began.
	window *journal.Window
	before format.JournalPoint
	since  time.Duration
	// last is a round that no window taken so far ends after.
	last       RoundNumber
	onReleased func(RoundNumber)
	// bytes counts the records that were linked.
	bytes uint64
}

// LinkedBytes returns how many bytes of records have reached their segments without being written a second time.
func (s *Store) LinkedBytes() uint64 { return s.links.bytes }

// OnRunsReleased sets the function that hears up to which round both slots of the checkpoint table cover the journal;
// see Journal.ReleaseRunFiles.
func (s *Store) OnRunsReleased(f func(RoundNumber)) { s.links.onReleased = f }

// swept is called after a checkpoint, with the rounds that the two slots of the table cover.
func (l *linker) swept(older, newer RoundNumber) {
	if mutant.Is("run-file-removed-after-one-slot") {
		older = newer
	}
	if l.last == 0 {
		return
	}
	if older < l.last && l.last <= newer && !l.s.closing.started {
		l.s.sweep.wanted = true // for the other slot
	}
	if l.onReleased != nil {
		l.onReleased(older)
	}
}

// note is called for each round before the store takes it.
func (l *linker) note(r *Round) {
	w := journal.WindowOf(r)
	if w != nil || l.window != nil {
		l.last = r.Number
	}
	if w == l.window {
		return
	}
	if l.window != nil {
		l.s.sweep.wanted = true // the journal removes its run files after two checkpoints
	}
	l.window, l.before, l.since = w, l.s.added, l.s.now
}

// waits reports whether writeback stops at l.before, because later records lie in run files that are not complete.
func (l *linker) waits() bool {
	s, w := l.s, l.window
	switch {
	case w == nil, w.Last() != 0 && s.added.Round >= w.Last(), s.writer.pass.upTo.Round > l.before.Round:
		return false
	case s.now >= l.since+windowWait, s.unpaced, s.writer.hurry, s.writer.memoryWanted, s.space.full:
		return false
	}
	// These count on a sweep that covers every round taken.
	return mutant.Is("sweep-stops-at-window") || len(s.restarts.list) == 0 && s.purger.purged == nil &&
		!slices.ContainsFunc(s.drops.list, func(d *drop) bool { return d.phase <= dropSweeping })
}

// mark finds the run files that consist exactly of runs that are due, and sets link in the first run of each.
func (l *linker) mark(st *stream) {
	due := st.runs[st.head : st.head+st.due]
	for len(due) > 0 {
		f, n, bytes := due[0].place.File, 1, int64(len(due[0].data))
		for n < len(due) && f != nil && due[n].place.File == f && due[n].first == due[n-1].last+1 {
			bytes += int64(len(due[n].data))
			n++
		}
		if f != nil && f.Linkable() && (bytes == f.Bytes || mutant.Is("uncommitted-runs-linked")) {
			due[0].link = n
			l.s.sweep.wanted = true // as in note, for a window that no round follows
		}
		due = due[n:]
	}
}

// link gives the run file of the stream's next run the name of seg, and makes it the active file. If it cannot, it
// calls otherwise.
func (l *linker) link(st *stream, seg *segment, path string, otherwise func()) {
	s, wb := l.s, &l.s.writer
	f, runs := st.runs[st.head].place.File, st.runs[st.head].link
	st.runs[st.head].link = 0
	s.do(ring.Op{Kind: ring.Link, Path: f.Path, Path2: path}, func(op *ring.Op) {
		if op.Err != nil {
			if !errors.Is(op.Err, fs.ErrExist) && !diskio.NotExist(op.Err) && !NoSpace(op.Err) {
				f.CannotLink()
				s.log.Info("run files cannot become segments here; large runs go through the journal",
					logevent.RunFileNotLinked.Attr(), "err", op.Err)
			}
			otherwise()
			return
		}
		wb.chain(st, "open segment", ring.Op{Kind: ring.Open, Path: path}, func(op *ring.Op) {
			s.files.opened(seg, op.FD)
			st.held = seg
			cut := ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path, Size: f.End}
			wb.chain(st, "cut segment", cut, func(*ring.Op) {
				s.files.markDirty(seg, 1) // for its length
				s.free.spend(int(f.End))
				wb.markUnsealed(st)
				st.linked, st.linkedFile = runs, f
				wb.beginFile(st, seg)
			})
		})
	})
}

var zeroPad [2 * ring.BlockSize]byte

// index does for the next run of a linked file all that writeback does, except to write it. It returns false if the
// stream has to wait for the next step.
func (l *linker) index(st *stream) bool {
	wb, f := &l.s.writer, st.linkedFile
	if wb.copied >= stepBytes {
		return false
	}
	if st.off == 0 {
		header := make([]byte, format.SegmentHeaderLen)
		format.PutSegmentHeader(header, &f.Header)
		st.index.Write(header)
		st.off, st.active.createdMs = format.SegmentHeaderLen, f.Header.CreatedMs
	}
	skipTo := func(off int64) {
		st.index.Write(zeroPad[:off-st.off])
		st.off = off
	}
	r := &st.runs[st.head]
	skipTo(r.place.Off)
	n := len(r.data)
	wb.beginRun(st, r)
	wb.passRun(st, r, n)
	wb.copied += n
	l.bytes += uint64(n)
	if st.linked--; st.linked == 0 {
		skipTo(f.End)
		st.linkedFile = nil
		l.s.log.Debug("a run file became a segment", logevent.RunFileLinked.Attr())
	}
	return true
}
