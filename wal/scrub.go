package wal

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// DefaultScrubBytes is the scrub's read rate in bytes per second. DefaultScrubEvery is the interval between passes,
	// and DefaultScrubAfter the delay before the first one.
	DefaultScrubBytes = 8 << 20
	DefaultScrubEvery = 24 * time.Hour
	DefaultScrubAfter = 10 * time.Minute

	// scrubReadBytes is the size of one read, unless a record is larger. Every read counts as at least
	// scrubMinChargeBytes against the rate.
	scrubReadBytes      = 1 << 20
	scrubMinChargeBytes = 64 << 10
	// The scrubber yields to the store's other work for scrubPause at a time, and for maxScrubPostponement at most.
	scrubPause           = 100 * time.Millisecond
	maxScrubPostponement = 5 * time.Second
	// gapCheckAfter is how long after the start the search for missing segments begins.
	gapCheckAfter = time.Second
)

// ScrubStats counts what scrubs have done since the start.
type ScrubStats struct {
	// Bytes counts the verified bytes, Damaged the corrupt or missing files, and Failed the files that could not be
	// read.
	Bytes, Damaged, Failed uint64
}

// scrubJob verifies one file, which the scrubber opens and reads for it.
type scrubJob interface {
	// current reports whether the store still relies on the file. Otherwise the job ends and its findings are ignored.
	current() bool
	// prepare calls then, possibly at once, with the file's path.
	prepare(then func(path string, err error))
	// nextRange returns the next range of a file of this size, or an empty one at the end. from is block-aligned.
	nextRange(size int64) (from, to int64)
	// verify checks that range, and returns how many of its bytes were not verified before.
	verify(b []byte, from int64) (int64, error)
	// onReadError classifies a failed read, which began when Store.readProbeCount was probes. It calls then with retry
	// set if the read should be repeated.
	onReadError(from, to int64, probes uint64, err error, then func(retry bool, err error))
	// onFailure acts on the error that ended the job, and returns what to report, or nil.
	onFailure(err error) error
}

// scrubber reads a store's files in the background, bypassing the page cache, to find damage while other copies are
// still intact. See docs/internals/recovery.md#finding-damage.
type scrubber struct {
	s        *Store
	stats    ScrubStats
	progress scrubProgress
	rewriter stateRewriter
	journal  *Journal // nil unless it is scrubbed too; another goroutine owns it

	// continueAt is when to continue, and nextPassAt when the next pass begins. yieldingSince is when the scrubber
	// began to yield, or 0.
	continueAt, nextPassAt, yieldingSince time.Duration
	scheduled                             bool
	// todo are the remaining jobs of a pass, if inPass, or else of the search for missing segments.
	todo          []scrubJob
	inPass        bool
	passStartedAt time.Duration
	passBytes     uint64

	// job is being read from fd, which is -1 while no file is open.
	job  scrubJob
	path string
	fd   int
	size int64
	slab *ring.Slab
	busy bool // an operation is in flight
}

func newScrubber(s *Store) scrubber {
	return scrubber{s: s, fd: -1, progress: scrubProgress{s: s}, rewriter: stateRewriter{s: s}}
}

// Scrubbed returns what scrubs have done.
func (s *Store) Scrubbed() ScrubStats { return s.scrub.stats }

// nextStepAt returns when step has something to do.
func (c *scrubber) nextStepAt() time.Duration {
	switch {
	case c.s.closing.started:
		return Never
	case c.busy:
		return c.rewriter.nextStepAt()
	}
	return min(c.continueAt, c.rewriter.nextStepAt())
}

func (c *scrubber) step() {
	s := c.s
	if s.closing.started || s.recovering {
		return
	}
	if !c.scheduled {
		c.schedule()
	}
	c.rewriter.step()
	if c.busy || s.now < c.continueAt || c.maybeYield() {
		return
	}
	switch {
	case !c.inPass && s.now >= c.nextPassAt:
		c.beginPass()
	case c.job == nil:
		c.beginJob()
	default:
		c.readPiece()
	}
}

func (c *scrubber) schedule() {
	s := c.s
	c.scheduled, c.nextPassAt = true, s.o.ScrubAfter
	switch c.continueAt = c.nextPassAt; {
	case s.o.ScrubBytes < 0:
		c.continueAt, c.todo = Never, nil
	case len(c.todo) > 0:
		c.continueAt = min(c.continueAt, s.now+gapCheckAfter)
	}
}

// maybeYield postpones the scrubber while the store has other work, for up to maxScrubPostponement, and reports whether
// it did.
func (c *scrubber) maybeYield() bool {
	if s := c.s; s.hasForegroundWork() {
		if c.yieldingSince == 0 {
			c.yieldingSince = s.now
		}
		if s.now-c.yieldingSince < maxScrubPostponement {
			c.continueAt = s.now + scrubPause
			return true
		}
	}
	c.yieldingSince = 0
	return false
}

// hasForegroundWork reports whether the store has work that clients or the journal wait for.
func (s *Store) hasForegroundWork() bool {
	return s.reads.activeCount > 0 || s.reads.head != nil || s.writer.pass.active || s.sweep.phase != sweepIdle ||
		s.isDeletingFiles() || len(s.resets.list) > 0 || s.spaceWaiters.diskFull || s.files.fdWaiters.diskFull
}

// beginPass lists the jobs of a pass. The state files come first, also in a resumed pass: they are small, and the next
// start depends on them.
func (c *scrubber) beginPass() {
	s := c.s
	// Abandon the search for missing segments if it is still running, because the pass makes the same checks.
	c.endJob()
	c.busy = true
	c.progress.load(func(from scrubPosition) {
		c.busy, c.inPass, c.passStartedAt, c.passBytes, c.todo = false, true, s.now, 0, stateJobs(s)
		c.todo = append(c.todo, journalJobs(s, c.journal)...)
		streams := slices.Clone(s.streamList)
		slices.SortFunc(streams, func(a, b *stream) int { return compareStreams(a.id, b.id) })
		var segments []scrubJob
		for _, st := range streams {
			for _, seg := range st.segs {
				if st.id.Kind != Messages {
					c.todo = append(c.todo, &logScrub{s: s, seg: seg})
				} else if off, due := from.resumeOffset(seg); due {
					segments = append(segments, &logScrub{s: s, seg: seg, bytesRead: off})
				}
			}
		}
		c.todo = append(c.todo, segments...)
	})
}

// endPass is called after the last job of a pass or of the search for missing segments.
func (c *scrubber) endPass() {
	s := c.s
	if c.inPass {
		s.log.Info("scrub finished", logevent.ScrubFinished.Attr(), "bytes", c.passBytes, "took", s.now-c.passStartedAt)
		c.progress.finish()
		c.nextPassAt = max(c.passStartedAt+s.o.ScrubEvery, s.now+scrubPause)
	}
	c.inPass, c.todo, c.continueAt = false, nil, c.nextPassAt
}

// beginJob opens the next file and reads its first piece.
func (c *scrubber) beginJob() {
	for c.job == nil || !c.job.current() {
		c.job = nil
		if len(c.todo) == 0 {
			c.endPass()
			return
		}
		c.job, c.todo[0] = c.todo[0], nil
		c.todo = c.todo[1:]
	}
	c.busy = true
	c.job.prepare(func(path string, err error) {
		c.path = path
		if c.endJobOnError(err) {
			return
		}
		c.s.submit(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly | ring.Direct}, func(op *ring.Op) {
			if c.endJobOnError(op.Err) {
				return
			}
			c.fd = op.FD
			c.s.submit(ring.Op{Kind: ring.Stat, FD: c.fd}, func(op *ring.Op) {
				if !c.endJobOnError(op.Err) {
					c.busy, c.size = false, op.Size
					c.readPiece()
				}
			})
		})
	})
}

var errTruncated = errors.New("the file is truncated")

func (c *scrubber) readPiece() {
	s := c.s
	from, to := c.job.nextRange(c.size)
	if from >= to || !c.job.current() {
		c.endJob()
		return
	}
	c.slab = s.allocReadBuffer(roundUpToBlock(to - from))
	if c.slab == nil {
		c.continueAt = s.now + maxScrubPostponement
		return
	}
	c.busy = true
	probes := s.readProbeCount
	s.submit(ring.Op{Kind: ring.Read, FD: c.fd, Off: from, Buf: c.slab.Bytes()[:roundUpToBlock(to-from)]}, func(op *ring.Op) {
		defer c.free()
		c.pace(to - from)
		switch {
		case op.Err != nil:
			c.job.onReadError(from, to, probes, op.Err, func(retry bool, err error) {
				if retry {
					c.busy, c.continueAt = false, s.now+maxScrubPostponement
					return
				}
				c.endJobOnError(err)
			})
		case int64(op.N) < to-from:
			c.endJobOnError(&CorruptionError{Offset: from + int64(op.N), Cause: errTruncated})
		default:
			c.verify(op.Buf[:to-from], from)
		}
	})
}

func (c *scrubber) verify(b []byte, from int64) {
	n, err := c.job.verify(b, from)
	if c.endJobOnError(err) {
		return
	}
	c.busy = false
	c.passBytes += uint64(n)
	c.stats.Bytes += uint64(n)
	if from, to := c.job.nextRange(c.size); from >= to {
		c.endJob()
	}
}

// pace delays the next step for a read of n bytes.
func (c *scrubber) pace(n int64) {
	c.continueAt = max(c.continueAt, c.s.o.Budgets.Scrub.Spend(c.s.now, max(n, scrubMinChargeBytes), c.s.o.ScrubBytes))
}

// endJobOnError ends the job if there is an error, and reports whether it did.
func (c *scrubber) endJobOnError(err error) bool {
	if err == nil {
		return false
	}
	job := c.job
	c.busy = false
	c.endJob()
	c.pace(0)
	if !job.current() {
		return true
	}
	var version *VersionError
	switch {
	case diskio.NotExist(err):
		err = &CorruptionError{Cause: errNoFile}
	case errors.As(err, &version) && !version.Intact:
		err = &CorruptionError{Cause: errors.New("the file's header is damaged")}
	}
	if errors.Is(err, ErrCorrupt) {
		err = format.WithPath(c.path, err)
	}
	c.report(job.onFailure(err))
	return true
}

func (c *scrubber) report(err error) {
	var corrupt *CorruptionError
	switch log := c.s.log; {
	case err == nil:
	case !errors.As(err, &corrupt):
		c.stats.Failed++
		log.Warn("scrub cannot read a file", logevent.ScrubReadFailed.Attr(), "path", c.path, "err", err)
	case corrupt.Stream.Kind == Messages:
		c.stats.Damaged++
		log.Error("scrub found a corrupt segment", logevent.ScrubFoundCorruption.Attr(),
			"stream", corrupt.Stream, "err", err)
	default:
		c.stats.Damaged++
		log.Error("scrub found a corrupt state file; rewriting it from memory, check the disk",
			logevent.ScrubFoundCorruption.Attr(), "err", err)
	}
}

func (c *scrubber) endJob() {
	c.closeFile()
	c.job = nil
}

// closeFile closes the job's file. No read of it is in flight, but the job may still be waiting for its index.
func (c *scrubber) closeFile() {
	if c.fd >= 0 {
		c.s.submit(ring.Op{Kind: ring.Close, FD: c.fd}, func(*ring.Op) {})
	}
	c.fd = -1
}

// free releases the buffer. No read is in flight.
func (c *scrubber) free() {
	if c.slab != nil {
		c.slab.Release()
		c.slab = nil
	}
}
