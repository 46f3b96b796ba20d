package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// partition is the recovery of one partition's files.
type partition struct {
	o    *opener
	st   *stream
	then func(error)

	bases  []Sequence
	index  map[Sequence]struct{}
	hasMQC bool
	listed bool // the checkpoint table has a row
	anew   bool // it has one that says where the partition begins
	cp     format.Checkpoint
	// floor is where a scan may begin, from an MMQC or the older half of the table: everything before it was durable.
	floor format.Checkpoint
}

func (o *opener) newPartition(id StreamID) *partition {
	cp, listed := o.rows[id]
	p := &partition{o: o, st: newStream(o.s, id), cp: cp, listed: listed, floor: o.floors[id], index: map[Sequence]struct{}{}}
	if first, ok := o.begins[id]; ok {
		p.anew, p.st.anew = true, first > format.FirstSequence
		p.st.first, p.st.next, p.st.wnext = first, first, first
	}
	return p
}

// read finds out where the partition ends. then gets an error only where nothing may be opened at all.
func (p *partition) read(then func(error)) {
	p.then = func(err error) {
		if err == nil && p.st.report != "" && p.st.bad == nil {
			p.readReport(then)
			return
		}
		then(err)
	}
	p.o.s.do(ring.Op{Kind: ring.ReadDir, Path: p.st.dir}, func(op *ring.Op) {
		switch {
		case op.Err == nil && len(op.Names) == 0:
			p.empty()
		case op.Err == nil:
			p.list(op.Names)
			p.readMQC()
		case !diskio.NotExist(op.Err):
			p.then(op.Err)
		case !p.listed && p.floor.Next == 0:
			p.then(nil) // it begins with what the journal has
		default:
			if !p.listed {
				p.cp = p.floor
			}
			p.quarantine(&CorruptionError{Path: p.st.dir, Sequence: p.cp.Next - 1,
				Cause: errors.New("the directory is missing, but the checkpoint table lists the partition")})
		}
	})
}

// empty goes on with a directory that has nothing in it. It may have had a report (see restarter.removeOld), whose removal a process
// that was killed did not live to make durable: were it back after a power cut, what comes into the partition meanwhile would not
// be served.
func (p *partition) empty() {
	p.o.s.do(ring.Op{Kind: ring.SyncDir, Path: p.st.dir}, func(op *ring.Op) {
		if op.Err != nil {
			p.then(op.Err)
			return
		}
		p.list(nil)
		p.readMQC()
	})
}

// readReport quarantines a partition whose end is known for what an earlier start, or a read, has reported.
func (p *partition) readReport(then func(error)) {
	path := p.st.report
	p.st.contained.found = p.bases
	p.o.s.readSmall(path, maxReportBytes, func(b []byte, err error) {
		r := decodeReport(path, p.st.id, b)
		if err != nil {
			r.Cause = err.Error()
		}
		p.st.reported, p.st.endLost = true, p.st.endLost || !r.EndKnown
		p.o.s.quarantine(p.st, &CorruptionError{Path: path, Stream: p.st.id, Sequence: max(r.Sequence, format.FirstSequence),
			Cause: fmt.Errorf("the partition stays quarantined while this report exists: %s", r.Cause)})
		then(nil)
	})
}

// list sorts out the names in the partition's directory.
func (p *partition) list(names []string) {
	p.st.dirMade = p.listed
	if !p.listed {
		// A process that was killed made the directories; whether they would survive a power cut isn't known.
		delete(p.o.s.topics, p.st.id.Topic)
	}
	for _, name := range names {
		if base, ok := format.ParseLogName(Messages, name); ok {
			p.bases = append(p.bases, base)
		} else if digits, ok := strings.CutSuffix(name, format.IndexSuffix); ok {
			if base, ok := format.ParseLogName(Messages, digits+format.SegmentSuffix); ok {
				p.index[base] = struct{}{}
			}
		} else if strings.HasSuffix(name, format.KeyIndexSuffix) {
			p.st.keyFiles = true
		} else if name == format.CheckpointFile {
			p.hasMQC = true
		} else if isReport(name) {
			p.st.report = max(p.st.report, filepath.Join(p.st.dir, name))
		}
	}
	slices.Sort(p.bases)
	// What is of before the partition began anew wasn't removed in time.
	old, _ := slices.BinarySearch(p.bases, p.st.first)
	p.st.stale, p.bases = slices.Clone(p.bases[:old]), p.bases[old:]
}

// readMQC takes the newer of the two checkpoints.
func (p *partition) readMQC() {
	if !p.hasMQC {
		p.locate()
		return
	}
	path := filepath.Join(p.st.dir, format.CheckpointFile)
	p.o.s.readSmall(path, format.CheckpointLen, func(b []byte, err error) {
		var c format.Checkpoint
		if err == nil {
			c, err = format.DecodeCheckpoint(b)
		}
		var version *VersionError
		switch {
		case errors.As(err, &version) || errors.Is(err, ErrNoMemory):
			p.then(p.st.fileError(path, err))
			return
		case err != nil:
			p.o.s.log.Warn("partition checkpoint is unusable; ignoring it", logevent.PartitionCheckpointUnusable.Attr(), "err", p.st.fileError(path, err))
		default:
			p.take(c)
		}
		p.locate()
	})
}

// take uses an MMQC: where it is newer than the table it counts, and without a table it says where to begin the scan.
func (p *partition) take(c format.Checkpoint) {
	i, _ := slices.BinarySearch(p.bases, c.Next)
	if i > 0 {
		c.Base = p.bases[i-1]
	}
	switch {
	case c.Next <= p.st.first, p.anew && !p.listed && p.st.first == format.FirstSequence, p.scans() && len(p.bases) > 0 && c.Next <= p.bases[0]:
		p.st.staleMQC = true // of before the partition began anew, or was trimmed
	case p.scans() && c.Next > p.floor.Next:
		p.floor = c
	case p.scans():
	case c.Next > p.cp.Next:
		p.cp, p.listed = c, true
	default:
		p.st.mqc = c.Next
	}
}

// locate opens the segment that the checkpoint names.
func (p *partition) locate() {
	switch {
	case !p.listed && len(p.bases) == 0 && p.floor.Next == 0:
		p.then(nil)
		return
	case !p.listed && p.scans():
		p.scanAll()
		return
	case !p.listed:
		p.st.stale = append(p.st.stale, p.bases...) // the journal has all of it, or it is of before
		p.then(nil)
		return
	}
	i, ok := slices.BinarySearch(p.bases, p.cp.Base)
	if !ok {
		p.quarantine(&CorruptionError{
			Path: filepath.Join(p.st.dir, format.LogName(Messages, p.cp.Base, true)), Sequence: p.cp.Base, Cause: errNoFile,
		})
		return
	}
	p.st.stale = append(p.st.stale, p.bases[i+1:]...)
	for _, base := range p.bases[:i+1] {
		p.st.segs = append(p.st.segs, newSegment(p.st, base))
	}
	seg := p.st.segs[i]
	p.openSegment(seg, func(size int64, err error) {
		if err == nil && size < int64(p.cp.Offset) {
			err = &CorruptionError{Path: p.st.path(seg), Offset: size, Sequence: p.cp.Next - 1, Cause: fmt.Errorf(
				"the checkpoint at offset %d is beyond the end of the segment", p.cp.Offset)}
		}
		if err != nil {
			p.refuse(err)
			return
		}
		p.resume(seg, size)
	})
}

// openSegment opens a segment's file, which stays open, and checks its header.
func (p *partition) openSegment(seg *segment, then func(size int64, err error)) {
	s := p.o.s
	s.files.acquire(seg, func(err error) {
		if err != nil {
			then(0, err)
			return
		}
		s.do(ring.Op{Kind: ring.Stat, FD: seg.fd}, func(op *ring.Op) {
			size, err := op.Size, op.Err
			slab := s.o.Pool.Get(format.SegmentHeaderLen)
			if slab == nil {
				err = ErrNoMemory
			}
			if err != nil {
				s.files.release(seg)
				then(0, err)
				return
			}
			s.do(ring.Op{Kind: ring.Read, FD: seg.fd, Buf: slab.Bytes()[:format.SegmentHeaderLen]}, func(op *ring.Op) {
				err := op.Err
				if err == nil {
					err = checkHeader(seg, op.Buf[:op.N])
				}
				slab.Release()
				s.files.release(seg)
				then(size, err)
			})
		})
	})
}

// checkHeader checks that a file begins as its name says.
func checkHeader(seg *segment, b []byte) error {
	h, err := format.DecodeSegmentHeader(b, seg.st.id.Kind)
	if err == nil && (h.Stream != seg.st.id || h.Base != seg.base) {
		err = &CorruptionError{Sequence: seg.base, Cause: format.ErrMisplaced}
	}
	if err != nil {
		return seg.st.fileError(seg.st.path(seg), err)
	}
	seg.createdMs = h.CreatedMs
	return nil
}

// resume lets the partition go on behind its checkpoint.
func (p *partition) resume(seg *segment, size int64) {
	st := p.st
	off := int64(p.cp.Offset)
	st.active, st.off, st.wnext, st.next, st.lastMs = seg, off, p.cp.Next, p.cp.Next, p.cp.LastMs
	st.cut, st.cutAt = size != off, off
	_, st.indexed = p.index[seg.base]
	st.cut = st.cut || st.indexed
	st.index.Start(st.id, seg.base, off)
	st.sealed, st.saved = p.cp, p.cp
	st.readSeg, st.readOff, st.readNext, st.readFrom = seg, off, p.cp.Next, off
	p.then(nil)
}

// refuse ends the whole recovery for an error that isn't corruption, otherwise it quarantines the partition.
func (p *partition) refuse(err error) {
	if !errors.Is(err, ErrCorrupt) {
		p.then(err)
		return
	}
	p.quarantine(err)
}

// quarantine leaves the partition's files as they are. Records of the journal go to new files, which take the place of those that an
// earlier start has made for them and did not live to put into the table.
func (p *partition) quarantine(err error) {
	var c *CorruptionError
	if errors.As(err, &c) && (c.Stream.Kind == 0 || c.Sequence == 0) {
		d := *c
		d.Stream = p.st.id
		if d.Sequence == 0 {
			d.Sequence = p.cp.Base
		}
		err = &d
	}
	st := p.st
	st.endLost, st.contained.found = !p.listed, p.bases
	st.active, st.off, st.cut = nil, 0, false
	st.next, st.lastMs = max(p.cp.Next, st.first), p.cp.LastMs
	st.wnext = st.next
	for _, base := range p.bases {
		if base >= st.next && !slices.Contains(st.stale, base) {
			st.stale = append(st.stale, base)
		}
	}
	st.segs = slices.DeleteFunc(st.segs, func(seg *segment) bool { return seg.base >= st.next })
	if p.cp.Base > 0 {
		st.sealed, st.saved = p.cp, p.cp
	}
	p.o.s.quarantine(st, err)
	p.then(nil)
}

// scanAll reads a partition without a row in the table from its start, or from the segment that an MMQC names. Where it
// ends before its last file, the files behind are stale: the journal has to go on there.
func (p *partition) scanAll() {
	first, _ := slices.BinarySearch(p.bases, p.floor.Base)
	if p.floor.Next > 0 && (first == len(p.bases) || p.bases[first] != p.floor.Base) {
		p.cp = p.floor
		p.quarantine(&CorruptionError{Path: p.st.dir, Sequence: p.floor.Next - 1, Cause: errNoFile})
		return
	}
	for _, base := range p.bases {
		p.st.segs = append(p.st.segs, newSegment(p.st, base))
	}
	p.o.s.log.Warn("partition has no checkpoint; scanning its segments", logevent.PartitionScanned.Attr(), "stream", p.st.id, "segments", len(p.bases))
	p.scan(first, nil)
}

// scan reads the i-th segment. previous has read the one before, unless the scan begins here.
func (p *partition) scan(i int, previous *scanner) {
	seg := p.st.segs[i]
	p.openSegment(seg, func(size int64, err error) {
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				p.then(err)
				return
			}
			p.end(i, &scanner{next: seg.base}, previous, err)
			return
		}
		s := p.o.s
		s.files.acquire(seg, func(err error) {
			if err != nil {
				p.then(err)
				return
			}
			c := &scanner{s: s, seg: seg, end: size}
			c.run(func(err error) {
				s.files.release(seg)
				p.o.newest = max(p.o.newest, c.epoch)
				switch {
				case err != nil && !errors.Is(err, ErrCorrupt):
					p.then(err)
				case err == nil && i+1 < len(p.st.segs) && p.st.segs[i+1].base == c.next:
					seg.end = size
					p.scan(i+1, c)
				default:
					p.end(i, c, previous, err)
				}
			})
		})
	})
}

// end ends the scan of a partition in its i-th segment, which c has read as far as it goes.
func (p *partition) end(i int, c, previous *scanner, err error) {
	st := p.st
	if c.next < p.floor.Next && !p.emptiedAtDamage(c, err) {
		if err == nil {
			err = &CorruptionError{Path: st.path(st.segs[i]), Offset: c.off, Sequence: c.next, Cause: fmt.Errorf(
				"the segment ends before checkpointed sequence %d", p.floor.Next)}
		}
		p.cp = p.floor
		p.quarantine(err)
		return
	}
	for _, seg := range st.segs[i+1:] {
		st.stale = append(st.stale, seg.base)
	}
	if err == nil && i+1 < len(st.segs) {
		err = &CorruptionError{Path: st.path(st.segs[i]), Offset: c.off, Stream: st.id, Sequence: c.next,
			Cause: fmt.Errorf("the segment ends here, the next one begins with sequence %d", st.segs[i+1].base)}
	}
	torn := i+1 == len(st.segs) && incompleteWrite(err)
	if c.next == st.segs[i].base {
		// A file without a whole record is given up. The partition ends in the one before, which the checkpoint names.
		st.stale = append(st.stale, st.segs[i].base)
		i, c = i-1, previous
	}
	st.segs = st.segs[:i+1]
	st.next, st.wnext = st.first, st.first
	if c != nil {
		p.resumeAfter(c)
	}
	p.o.s.distrust(st)
	p.o.scanned = append(p.o.scanned, scannedStream{st: st, next: st.next, err: err, torn: torn})
	p.then(nil)
}

// resumeAfter lets the partition continue after the last record that c has read.
func (p *partition) resumeAfter(c *scanner) {
	st, seg := p.st, c.seg
	seg.end = 0
	st.active, st.wnext, st.next, st.lastMs = seg, c.next, c.next, c.lastMs
	st.off = c.off + int64(format.PadLen(c.off))
	st.cut, st.cutAt = true, c.off
	_, st.indexed = p.index[seg.base]
	st.index.Start(st.id, seg.base, st.off)
	st.readSeg, st.readOff, st.readNext, st.readFrom = seg, c.off, c.next, st.off
	st.sealed = format.Checkpoint{Next: c.next, Base: seg.base, Offset: uint32(st.off), LastMs: c.lastMs}
}
