package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// maxIndexBytes bounds the indexes of full segments kept in memory; one of a 64 MiB segment takes 32 KiB.
	maxIndexBytes = 64 << 20
	// scanBytes is how much of a segment is read at once where its index must be made again.
	scanBytes = 1 << 20
	// maxIndexFile bounds an index file: one entry and one sum per block of the largest segment.
	maxIndexFile = format.IndexHeaderLen + (format.IndexEntryLen+8)*(1<<32/format.IndexBlock+1)
)

// openLoads goes on with the loads that waited for the writes to a segment, which have ended or wait for space.
func (st *stream) openLoads(seg *segment) {
	i := slices.IndexFunc(st.settling, func(l *indexLoad) bool { return l.seg == seg })
	if i < 0 {
		return
	}
	l := st.settling[i]
	st.settling = slices.Delete(st.settling, i, i+1)
	l.partial = seg.writes > 0
	l.open()
}

// indexLoad brings the index of a segment into memory.
type indexLoad struct {
	s   *Store
	seg *segment
	// active says that the segment was being written when the load began: the index is needed up to where the present
	// start went on.
	active bool
	// partial says that writes to the segment wait for space: the index is of what can be read until they have ended.
	partial bool
	end     int64
}

// finish lets those who wait go on.
func (l *indexLoad) finish(x *format.SegIndex, err error) {
	seg := l.seg
	waiters := seg.loading
	seg.loading = nil
	for _, then := range waiters {
		then(x, err)
	}
}

// open finds out how long the segment is.
func (l *indexLoad) open() {
	l.s.files.acquire(l.seg, func(err error) {
		if err != nil {
			l.finish(nil, l.openError(err))
			return
		}
		if st := l.seg.st; l.partial && l.seg == st.readSeg {
			l.end = st.readOff
			l.scan()
			return
		}
		if l.active {
			// Filled meanwhile or not: up to here it is as this start found it.
			l.end = l.seg.st.readFrom
			l.readFile()
			return
		}
		l.s.do(ring.Op{Kind: ring.Stat, FD: l.seg.fd}, func(op *ring.Op) {
			if op.Err != nil {
				l.release(nil, fmt.Errorf("%s: %w", l.path(), op.Err))
				return
			}
			if l.end = l.seg.end; l.end == 0 {
				l.end = op.Size
			}
			l.readFile()
		})
	})
}

func (l *indexLoad) path() string { return l.seg.st.path(l.seg) }

func (l *indexLoad) openError(err error) error {
	if !diskio.NotExist(err) || l.seg.st.dropped {
		return err
	}
	return &CorruptionError{Path: l.path(), Stream: l.seg.st.id, Sequence: l.seg.base, Cause: errNoFile}
}

// release ends the load.
func (l *indexLoad) release(x *format.SegIndex, err error) {
	l.s.files.release(l.seg)
	l.finish(x, err)
}

// readFile reads the index file. One that doesn't fit is made again from the segment, unless a newer build wrote it.
func (l *indexLoad) readFile() {
	s, st := l.s, l.seg.st
	path := st.indexPath(l.seg.base)
	s.readSmall(path, maxIndexFile, func(b []byte, err error) {
		var x *format.SegIndex
		if err == nil {
			x, err = format.DecodeIndex(b, st.id, l.seg.base)
		}
		switch {
		case errors.Is(err, ErrNoMemory):
			l.release(nil, err)
		case intactNewer(err):
			l.release(nil, st.fileError(path, err))
		case err != nil || x.Covered != l.end:
			if err != nil && !diskio.NotExist(err) {
				s.log.Warn("segment index is unusable; rebuilding it", logevent.IndexUnusable.Attr(), "err", st.fileError(path, err))
			}
			l.scan()
		default:
			l.done(x, false)
		}
	})
}

// done takes over the index of the segment up to l.end.
func (l *indexLoad) done(x *format.SegIndex, made bool) {
	s, seg := l.s, l.seg
	if l.partial {
		if seg.writes > 0 {
			seg.partial = x
		}
		l.release(x, nil)
		return
	}
	if l.active {
		if seg != seg.st.active {
			// It was filled meanwhile, and is a full one now.
			s.files.release(seg)
			waiters := seg.loading
			seg.loading = nil
			for _, then := range waiters {
				s.side.loadIndex(seg, then)
			}
			return
		}
		seg.st.index.Prepend(x)
		l.release(&seg.st.index.SegIndex, nil)
		return
	}
	seg.end = x.Covered
	s.side.keepIndex(seg, x)
	if made && s.err == nil && !slices.Contains(x.Sums, 0) {
		s.side.publishIndex(seg, x)
	}
	l.release(x, nil)
}

func (l *indexLoad) scan() {
	if st := l.seg.st; st.bad != nil && (st.reported || l.seg.foreign) {
		// Sums that are made now would be those of whatever is there, and what was found may have been good records of another place.
		l.release(nil, st.bad)
		return
	}
	c := &scanner{s: l.s, seg: l.seg, end: l.end, mends: true}
	c.run(func(err error) {
		if err != nil {
			l.release(nil, err)
			return
		}
		x := c.index.SegIndex
		for _, block := range c.mended {
			x.Sums[block] = 0 // it would prove what was only guessed
		}
		l.done(&x, true)
	})
}

// scanner reads a segment from its start, checks every record and makes the index.
type scanner struct {
	s   *Store
	seg *segment
	// end is how far to read.
	end   int64
	index format.IndexBuilder
	// off and next are the place and sequence of the next record.
	off  int64
	next Sequence
	size int64
	slab *ring.Slab
	then func(error)
	// record, if set, gets every record; its error ends the scan.
	record func(*Record) error
	lastMs uint64
	epoch  Epoch // the highest
	// mends: a record with one flipped bit quarantines the partition, and the scan goes on. mended are the blocks that had some.
	mends  bool
	mended []int
}

// run scans; the segment's file is open and stays so. Any error is about the record at c.off; what was read before it is
// good.
func (c *scanner) run(then func(error)) {
	c.then = then
	c.index.Start(c.seg.st.id, c.seg.base, 0)
	c.next = c.seg.base
	c.window()
}

func (c *scanner) finish(err error) {
	if c.slab != nil {
		c.slab.Release()
		c.slab = nil
	}
	if err == nil {
		c.index.Finish()
	}
	c.then(err)
}

func (c *scanner) corrupt(off int64, cause error) {
	var d *CorruptionError
	if errors.As(cause, &d) {
		cause = d.Cause
	}
	c.finish(&CorruptionError{Path: c.seg.st.path(c.seg), Offset: off, Stream: c.seg.st.id, Sequence: c.next, Cause: cause})
}

// window reads the next stretch.
func (c *scanner) window() {
	if c.off >= c.end && c.off > 0 {
		c.finish(nil)
		return
	}
	from := c.off &^ (ring.BlockSize - 1)
	// Whole blocks, so that what is passed over to the next one is in the sums, too.
	to := min(from+max(scanBytes, int64(format.BlockAlign(int(c.size)))+ring.BlockSize), c.end)
	if to < format.SegmentHeaderLen {
		c.corrupt(to, format.ErrHeaderShort)
		return
	}
	if c.slab != nil && int64(len(c.slab.Bytes())) < to-from {
		c.slab.Release()
		c.slab = nil
	}
	if c.slab == nil {
		if c.slab = c.s.o.Pool.Get(int(to - from)); c.slab == nil {
			c.finish(ErrNoMemory)
			return
		}
	}
	begun := c.s.probes
	c.s.do(ring.Op{Kind: ring.Read, FD: c.seg.fd, Off: from, Buf: c.slab.Bytes()[:to-from]}, func(op *ring.Op) {
		switch {
		case op.Err != nil:
			c.s.failedRead(c.seg, from, to, c.next, begun, op.Err, c.finish)
		case op.N < len(op.Buf):
			c.corrupt(from+int64(op.N), errors.New("the file is truncated"))
		default:
			c.seg.hasRead(from, to)
			c.parse(op.Buf, from)
		}
	})
}

// parse goes through the records in buf, which stands at from.
func (c *scanner) parse(buf []byte, from int64) {
	to := from + int64(len(buf))
	if c.off == 0 {
		h, err := format.DecodeSegmentHeader(buf, c.seg.st.id.Kind)
		if err == nil && (h.Stream != c.seg.st.id || h.Base != c.seg.base) {
			err = &CorruptionError{Cause: format.ErrMisplaced}
		}
		if err != nil {
			c.finish(c.seg.st.fileError(c.seg.st.path(c.seg), err))
			return
		}
		c.off = format.SegmentHeaderLen
	}
	var r Record
	for c.off < to {
		b := buf[c.off-from:]
		if len(b) >= 4 && binary.BigEndian.Uint32(b) == 0 {
			c.off = format.NextBlock(c.off)
			continue
		}
		n, err := DecodeRecord(b, &r)
		if errors.Is(err, ErrShort) && to < c.end {
			if len(b) >= 4 {
				c.size = int64(binary.BigEndian.Uint32(b)) + format.RecordLenBias
			}
			break
		}
		if err != nil && c.mends && format.MendRecord(b) {
			c.s.mended(c.seg, c.off, c.next, err)
			n = int(binary.BigEndian.Uint32(b)) + format.RecordLenBias
			for block := c.off / format.IndexBlock; block*format.IndexBlock < c.off+int64(n); block++ {
				c.mended = append(c.mended, int(block))
			}
			continue
		}
		if errors.Is(err, ErrShort) && len(b) >= format.RecordHeaderLen && !beginsRecord(b, c.next) {
			err = format.ErrRecordLen // not an incomplete write: intact records may follow
		}
		if err == nil && r.Sequence != c.next {
			err = fmt.Errorf("found sequence %d, expected %d", r.Sequence, c.next)
		}
		if err != nil {
			c.hash(buf, from)
			c.corrupt(c.off, err)
			return
		}
		if c.record != nil {
			if err := c.record(&r); err != nil {
				c.finish(err)
				return
			}
		}
		c.index.Mark(&r, c.off, n)
		c.lastMs, c.epoch = r.TimestampMs, max(c.epoch, r.LeaderEpoch)
		c.off += int64(n)
		c.next = r.Last() + 1
	}
	c.hash(buf, from)
	c.window()
}

// beginsRecord reports whether b, which has a whole header, looks like the start of the record seq.
func beginsRecord(b []byte, seq Sequence) bool {
	return claimedSize(b) > 0 && Sequence(binary.BigEndian.Uint64(b[16:])) == seq
}

// hash adds what is new in buf to the sums, up to the next record.
func (c *scanner) hash(buf []byte, from int64) {
	to := min(c.off, from+int64(len(buf)))
	if c.index.Off < to {
		c.index.Write(buf[c.index.Off-from : to-from])
	}
}

// readSmall reads a whole file of at most limit bytes. What then gets is valid until it returns.
func (s *Store) readSmall(path string, limit int64, then func([]byte, error)) {
	s.do(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly}, func(op *ring.Op) {
		if op.Err != nil {
			then(nil, op.Err)
			return
		}
		fd := op.FD
		end := func(b []byte, err error) {
			then(b, err)
			s.do(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
		}
		s.do(ring.Op{Kind: ring.Stat, FD: fd}, func(op *ring.Op) {
			size := op.Size
			if op.Err != nil || size > limit {
				end(nil, errors.Join(op.Err, tooLong(size, limit)))
				return
			}
			slab := s.o.Pool.Get(int(size))
			if slab == nil {
				end(nil, ErrNoMemory)
				return
			}
			s.do(ring.Op{Kind: ring.Read, FD: fd, Buf: slab.Bytes()[:size]}, func(op *ring.Op) {
				end(op.Buf[:op.N], op.Err)
				slab.Release()
			})
		})
	})
}

func tooLong(size, limit int64) error {
	if size <= limit {
		return nil
	}
	return fmt.Errorf("the file has %d bytes; the limit is %d", size, limit)
}
