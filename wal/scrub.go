package wal

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A scrub reads full segments, one after the other and slowly, past the page cache, and compares their blocks with the sums
// beside their indexes: rot is found before somebody wants to read there, while other copies are still good. What it finds
// goes the way of what a reader finds. It gives way to everything else that the store does.

const (
	// DefaultScrubBytes is how many bytes a scrub reads in a second, DefaultScrubEvery how often it begins anew,
	// DefaultScrubAfter how long after the start it first does.
	DefaultScrubBytes = 8 << 20
	DefaultScrubEvery = 24 * time.Hour
	DefaultScrubAfter = 10 * time.Minute

	// scrubPiece is read at once, scrubPause is for how long the scrub gives way when the store has something else to do, and
	// scrubPatience for how long at most, lest a store that is never idle is never read.
	scrubPiece    = 1 << 20
	scrubPause    = 100 * time.Millisecond
	scrubPatience = 5 * time.Second
)

// ScrubStats counts what scrubs have done since the start.
type ScrubStats struct {
	// Bytes were read and are what was written. Damaged segments were found, Failed ones could not be read.
	Bytes, Damaged, Failed uint64
}

// scrubber is a store's scrub.
type scrubber struct {
	s      *Store
	stats  ScrubStats
	digest xxhash.Digest
	slab   *ring.Slab
	// at is when the scrub goes on or begins anew, since when it has given way to other work, 0: it doesn't.
	at, since time.Duration
	// begun is when this pass began, read what it has read; todo are the segments that it has before it.
	begun time.Duration
	read  uint64
	todo  []*segment
	// seg is being read, from off on, and compared with index.
	seg   *segment
	index *format.SegIndex
	off   int64
	fd    int
	busy  bool // an operation is at the disk
	// scheduled: at was set.
	scheduled bool
}

// Scrubbed returns what scrubs have done.
func (s *Store) Scrubbed() ScrubStats { return s.scrub.stats }

// step goes on where that is due.
func (c *scrubber) step() {
	s := c.s
	if !c.scheduled {
		c.scheduled, c.fd, c.at = true, -1, s.now+s.o.ScrubAfter
		if s.o.ScrubBytes < 0 {
			c.at = Never
		}
	}
	if c.busy || s.closing.started || s.recovering || s.now < c.at {
		return
	}
	if s.occupied() {
		if c.since == 0 {
			c.since = s.now
		}
		if s.now-c.since < scrubPatience {
			c.at = s.now + scrubPause
			return
		}
	}
	c.since = 0
	switch {
	case c.seg != nil && !c.readable(c.seg):
		c.endSegment()
	case c.seg != nil:
		c.readPiece()
	case c.slab == nil:
		c.begin()
	default:
		c.next()
	}
}

// occupied tells whether the store has something to do that clients wait for, or the journal.
func (s *Store) occupied() bool {
	return s.reads.active > 0 || s.reads.head != nil || s.writer.pass.active || s.sweep.phase != sweepIdle || s.deleting() || len(s.restarts.list) > 0 ||
		s.space.full || s.files.short.full
}

// closed tells whether a segment is full and on the disk, and its partition served.
func (seg *segment) closed() bool {
	st := seg.st
	return !st.dropped && st.bad == nil && seg != st.active && seg.dirty() == 0 && seg.writes == 0
}

// readable tells whether a segment that was closed still is one of its partition's.
func (c *scrubber) readable(seg *segment) bool {
	return seg.closed() && c.s.streams.get(seg.st.id) == seg.st && slices.Contains(seg.st.segs, seg)
}

// begin begins a pass.
func (c *scrubber) begin() {
	s := c.s
	for _, st := range s.order {
		if st.id.Kind != Messages {
			continue
		}
		for _, seg := range st.segs {
			if seg.closed() {
				c.todo = append(c.todo, seg)
			}
		}
	}
	c.begun, c.read = s.now, 0
	if len(c.todo) == 0 {
		c.at = s.now + s.o.ScrubEvery
		return
	}
	if c.slab = s.o.Pool.Get(scrubPiece); c.slab == nil {
		c.todo = nil
		c.at = s.now + s.o.ScrubAfter // memory is for others first
		return
	}
	c.at = s.now
}

// next opens the next segment, or ends the pass.
func (c *scrubber) next() {
	s := c.s
	for len(c.todo) > 0 && !c.readable(c.todo[0]) {
		c.todo = c.todo[1:]
	}
	if len(c.todo) == 0 {
		s.log.Info("scrub finished", logevent.ScrubFinished.Attr(), "bytes", c.read, "took", s.now-c.begun)
		c.end()
		return
	}
	seg := c.todo[0]
	c.todo = c.todo[1:]
	c.busy = true
	s.side.loadIndex(seg, func(x *format.SegIndex, err error) {
		if err != nil {
			c.busy = false
			c.failed(seg, err)
			return
		}
		s.do(ring.Op{Kind: ring.Open, Path: seg.st.path(seg), Flags: ring.Direct}, func(op *ring.Op) {
			c.busy = false
			switch {
			case op.Err == nil:
				// The cache may let go of the index, of which nothing changes any more.
				c.seg, c.index, c.off, c.fd, c.at = seg, x, 0, op.FD, s.now
			case diskio.NotExist(op.Err):
				c.failed(seg, &CorruptionError{Path: seg.st.path(seg), Stream: seg.st.id, Sequence: seg.base, Cause: errNoFile})
			default:
				c.failed(seg, op.Err)
			}
		})
	})
}

// readPiece reads the next piece of the segment.
func (c *scrubber) readPiece() {
	s := c.s
	seg, off := c.seg, c.off
	want := min(c.index.Covered-off, scrubPiece)
	if want <= 0 {
		c.endSegment()
		return
	}
	buf := c.slab.Bytes()[:(want+ring.BlockSize-1)&^(ring.BlockSize-1)]
	c.busy = true
	begun := s.probes
	s.do(ring.Op{Kind: ring.Read, FD: c.fd, Off: off, Buf: buf}, func(op *ring.Op) {
		if op.Err != nil {
			s.failedRead(seg, off, off+want, seg.base, begun, op.Err, func(err error) {
				c.busy = false
				if _, again := seg.unread[off]; again && !errors.Is(err, ErrCorrupt) {
					c.at = s.now + scrubPatience // it is read again, which decides
					return
				}
				c.failed(seg, err)
			})
			return
		}
		c.busy = false
		seg.hasRead(off, off+want)
		if !c.readable(seg) {
			c.endSegment()
			return
		}
		if err := c.compare(seg, off, want, buf[:min(int64(op.N), want)]); err != nil {
			c.failed(seg, err)
			return
		}
		c.off += want
		c.read += uint64(want)
		c.stats.Bytes += uint64(want)
		c.at = s.now + time.Duration(want)*time.Second/time.Duration(s.o.ScrubBytes)
	})
}

// compare compares a piece of a segment, which begins with a block, with the sums.
func (c *scrubber) compare(seg *segment, off, want int64, b []byte) error {
	corrupt := func(at int64, err error) error {
		bad := &CorruptionError{Path: seg.st.path(seg), Offset: at, Stream: seg.st.id, Cause: err}
		for _, e := range c.index.Entries { // where readers of the place would begin
			if int64(e.Offset) <= at {
				bad.Sequence = e.Sequence
			}
		}
		return bad
	}
	if int64(len(b)) < want {
		return corrupt(off+int64(len(b)), fmt.Errorf("the segment is truncated: %d bytes are missing", want-int64(len(b))))
	}
	for len(b) > 0 {
		n := min(len(b), format.IndexBlock)
		if sum := c.index.Sum(off, off+int64(n)); sum != 0 {
			if got := format.BlockSum(&c.digest, seg.st.id, seg.base, off, b[:n]); got != sum {
				return corrupt(off, fmt.Errorf("a 64 KiB block of the segment fails its checksum: %w", &format.ChecksumError{Want: sum, Got: got}))
			}
		}
		b = b[n:]
		off += int64(n)
	}
	return nil
}

// failed notes a segment that is damaged or can't be read, and goes on with the next one.
func (c *scrubber) failed(seg *segment, err error) {
	switch {
	case seg.st.dropped || !slices.Contains(seg.st.segs, seg): // its file is gone
	case errors.Is(err, ErrCorrupt):
		c.stats.Damaged++
		seg.foreign = true
		c.s.log.Error("scrub found a corrupt segment", logevent.ScrubFoundCorruption.Attr(), "stream", seg.st.id, "err", err)
		c.s.quarantine(seg.st, err)
	default:
		c.stats.Failed++
		c.s.log.Warn("scrub cannot read a segment", logevent.ScrubReadFailed.Attr(), "path", seg.st.path(seg), "err", err)
	}
	c.endSegment()
}

// endSegment is done with the segment; the next one comes after a piece's time.
func (c *scrubber) endSegment() {
	if c.fd >= 0 {
		fd := c.fd
		c.fd = -1
		c.s.do(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
	}
	c.seg, c.index = nil, nil
	c.at = c.s.now + time.Duration(scrubPiece)*time.Second/time.Duration(c.s.o.ScrubBytes)
}

// end gives back what the scrub holds. Nothing of it is at the disk.
func (c *scrubber) end() {
	if c.seg != nil {
		c.endSegment()
	}
	c.free()
	c.todo = nil
	c.at = max(c.begun+c.s.o.ScrubEvery, c.s.now+scrubPause)
}

// free gives the memory back. Nothing is at the disk.
func (c *scrubber) free() {
	if c.slab != nil {
		c.slab.Release()
		c.slab = nil
	}
}
