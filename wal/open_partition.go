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

// partitionRecovery finds the end of one partition's files.
type partitionRecovery struct {
	recovery *recoverer
	st       *stream
	then     func(error)

	bases               []Sequence
	indexedBases        map[Sequence]struct{}
	hasCheckpointFile   bool
	hasCheckpoint       bool // the checkpoint table has a row
	hasFirstSequenceRow bool // the table records the partition's first sequence
	checkpoint          format.Checkpoint
	// lowerBound is where a scan may begin, because everything before it was durable. It comes from the partition's
	// checkpoint file or from recoverer.lowerBounds.
	lowerBound format.Checkpoint
}

func (o *recoverer) newPartition(id StreamID) *partitionRecovery {
	cp, listed := o.checkpointRows[id]
	p := &partitionRecovery{recovery: o, st: newStream(o.s, id), checkpoint: cp, hasCheckpoint: listed, lowerBound: o.lowerBounds[id], indexedBases: map[Sequence]struct{}{}}
	if first, ok := o.firstSequences[id]; ok {
		p.hasFirstSequenceRow, p.st.needsFirstSequenceRow = true, first > format.FirstSequence
		p.st.first, p.st.nextAddedSequence, p.st.nextSequenceToWrite = first, first, first
	}
	return p
}

// read finds the partition's end and calls then. Corruption quarantines the partition; an error passed to then fails
// the whole recovery.
func (p *partitionRecovery) read(then func(error)) {
	p.then = func(err error) {
		if err == nil && p.st.reportPath != "" && p.st.quarantineErr == nil {
			p.readReport(then)
			return
		}
		then(err)
	}
	p.recovery.s.submit(ring.Op{Kind: ring.ReadDir, Path: p.st.dir}, func(op *ring.Op) {
		switch {
		case op.Err == nil && len(op.Names) == 0:
			p.syncEmptyDir()
		case op.Err == nil:
			p.classifyFiles(op.Names)
			p.readCheckpointFile()
		case !diskio.NotExist(op.Err):
			p.then(op.Err)
		case !p.hasCheckpoint && p.lowerBound.Next == 0:
			p.then(nil) // the journal has all its records
		default:
			if !p.hasCheckpoint {
				p.checkpoint = p.lowerBound
			}
			p.quarantine(&CorruptionError{Path: p.st.dir, Sequence: p.checkpoint.Next - 1,
				Cause: errors.New("the directory is missing, but the checkpoint table lists the partition")})
		}
	})
}

// syncEmptyDir flushes an empty partition directory and continues. A killed process may have removed a quarantine
// report without flushing (see partitionResetter.removeOld). If a power cut brought it back, the records written
// meanwhile would be quarantined.
func (p *partitionRecovery) syncEmptyDir() {
	p.recovery.s.submit(ring.Op{Kind: ring.SyncDir, Path: p.st.dir}, func(op *ring.Op) {
		if op.Err != nil {
			p.then(op.Err)
			return
		}
		p.classifyFiles(nil)
		p.readCheckpointFile()
	})
}

// readReport quarantines a partition that recovered without error but still has a quarantine report.
func (p *partitionRecovery) readReport(then func(error)) {
	path := p.st.reportPath
	p.st.repair.foundSegmentBases = p.bases
	p.recovery.s.readSmallFile(path, maxReportBytes, func(b []byte, err error) {
		r := decodeReport(path, p.st.id, b)
		if err != nil {
			r.Cause = err.Error()
		}
		p.st.quarantinedEarlier, p.st.endLost = true, p.st.endLost || !r.EndKnown
		p.recovery.s.quarantine(p.st, &CorruptionError{Path: path, Stream: p.st.id, Sequence: max(r.Sequence, format.FirstSequence),
			Cause: fmt.Errorf("the partition stays quarantined while this report exists: %s", r.Cause)})
		then(nil)
	})
}

// classifyFiles sorts the names in the partition's directory into segments, side files and reports.
func (p *partitionRecovery) classifyFiles(names []string) {
	p.st.dirMade = p.hasCheckpoint
	if !p.hasCheckpoint {
		// No checkpoint covers the directories, so they may not be durable. Have them flushed again.
		delete(p.recovery.s.topicsWithDir, p.st.id.Topic)
	}
	for _, name := range names {
		if base, ok := format.ParseLogName(Messages, name); ok {
			p.bases = append(p.bases, base)
		} else if digits, ok := strings.CutSuffix(name, format.IndexSuffix); ok {
			if base, ok := format.ParseLogName(Messages, digits+format.SegmentSuffix); ok {
				p.indexedBases[base] = struct{}{}
			}
		} else if strings.HasSuffix(name, format.KeyIndexSuffix) {
			p.st.hasKeyFiles = true
		} else if strings.HasSuffix(name, format.IndexSuffix+format.TmpSuffix) {
			p.st.hasTempFiles = true
		} else if name == format.CheckpointFile {
			p.hasCheckpointFile = true
		} else if isReport(name) {
			p.st.reportPath = max(p.st.reportPath, filepath.Join(p.st.dir, name))
		}
	}
	slices.Sort(p.bases)
	// Segments before the first sequence are left over from a trim or reset.
	old, _ := slices.BinarySearch(p.bases, p.st.first)
	p.st.staleBases, p.bases = slices.Clone(p.bases[:old]), p.bases[old:]
}

// readCheckpointFile reads the partition's own checkpoint file, if any, and continues with findEnd.
func (p *partitionRecovery) readCheckpointFile() {
	if !p.hasCheckpointFile {
		p.findEnd()
		return
	}
	path := filepath.Join(p.st.dir, format.CheckpointFile)
	p.recovery.s.readSmallFile(path, format.CheckpointLen, func(b []byte, err error) {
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
			p.recovery.s.log.Warn("partition checkpoint is unusable; ignoring it", logevent.PartitionCheckpointUnusable.Attr(), "err", p.st.fileError(path, err))
		default:
			p.useCheckpointFile(c)
		}
		p.findEnd()
	})
}

// useCheckpointFile applies the partition's own checkpoint. It overrides an older row of the table, and gives a scan
// its starting point.
func (p *partitionRecovery) useCheckpointFile(c format.Checkpoint) {
	i, _ := slices.BinarySearch(p.bases, c.Next)
	if i > 0 {
		c.Base = p.bases[i-1]
	}
	switch {
	case c.Next <= p.st.first, p.hasFirstSequenceRow && !p.hasCheckpoint && p.st.first == format.FirstSequence, p.needsScan() && len(p.bases) > 0 && c.Next <= p.bases[0]:
		p.st.staleCheckpointFile = true // it predates a reset or trim
	case p.needsScan() && c.Next > p.lowerBound.Next:
		p.lowerBound = c
	case p.needsScan():
	case c.Next > p.checkpoint.Next:
		p.checkpoint, p.hasCheckpoint = c, true
	default:
		p.st.checkpointFileNext = c.Next
	}
}

// findEnd positions the partition at its checkpoint, after checking that segment's header and length. Without a
// checkpoint it scans the segments, or leaves them to be rewritten from the journal.
func (p *partitionRecovery) findEnd() {
	switch {
	case !p.hasCheckpoint && len(p.bases) == 0 && p.lowerBound.Next == 0:
		p.then(nil)
		return
	case !p.hasCheckpoint && p.needsScan():
		p.scanAll()
		return
	case !p.hasCheckpoint:
		p.st.staleBases = append(p.st.staleBases, p.bases...) // they are in the journal, or predate a reset
		p.then(nil)
		return
	}
	i, ok := slices.BinarySearch(p.bases, p.checkpoint.Base)
	if !ok {
		p.quarantine(&CorruptionError{
			Path: filepath.Join(p.st.dir, format.LogName(Messages, p.checkpoint.Base, true)), Sequence: p.checkpoint.Base, Cause: errNoFile,
		})
		return
	}
	p.st.staleBases = append(p.st.staleBases, p.bases[i+1:]...)
	for _, base := range p.bases[:i+1] {
		p.st.segs = append(p.st.segs, newSegment(p.st, base))
	}
	seg := p.st.segs[i]
	p.openSegment(seg, func(size int64, err error) {
		// The checkpoint was written after these bytes were flushed, so a crash cannot explain a shorter file.
		if err == nil && size < int64(p.checkpoint.Offset) {
			err = &CorruptionError{Path: p.st.path(seg), Offset: size, Sequence: p.checkpoint.Next - 1, Cause: fmt.Errorf(
				"the checkpoint at offset %d is beyond the end of the segment", p.checkpoint.Offset)}
		}
		if err != nil {
			p.failOrQuarantine(err)
			return
		}
		p.resumeAtCheckpoint(seg, size)
	})
}

// openSegment opens a segment's file, which stays open, and checks its header.
func (p *partitionRecovery) openSegment(seg *segment, then func(size int64, err error)) {
	s := p.recovery.s
	s.files.acquire(seg, func(err error) {
		if err != nil {
			then(0, err)
			return
		}
		s.submit(ring.Op{Kind: ring.Stat, FD: seg.fd}, func(op *ring.Op) {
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
			s.submit(ring.Op{Kind: ring.Read, FD: seg.fd, Buf: slab.Bytes()[:format.SegmentHeaderLen]}, func(op *ring.Op) {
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

// checkHeader verifies that a file's header matches its stream and base sequence, and sets seg.createdMs.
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

// resumeAtCheckpoint positions the partition at its checkpoint. Any bytes after it are truncated before the next write.
func (p *partitionRecovery) resumeAtCheckpoint(seg *segment, size int64) {
	st := p.st
	off := int64(p.checkpoint.Offset)
	st.active, st.writeOffset, st.nextSequenceToWrite, st.nextAddedSequence, st.lastTimestampMs = seg, off, p.checkpoint.Next, p.checkpoint.Next, p.checkpoint.LastMs
	st.needsTruncate, st.truncateAt = size != off, off
	_, st.hasIndexFile = p.indexedBases[seg.base]
	st.needsTruncate = st.needsTruncate || st.hasIndexFile
	st.index.Start(st.id, seg.base, off)
	st.sealedCheckpoint, st.durableCheckpoint = p.checkpoint, p.checkpoint
	st.readableSeg, st.readableOff, st.readableNext, st.appendStartOffset = seg, off, p.checkpoint.Next, off
	p.then(nil)
}

// failOrQuarantine quarantines the partition for corruption, and fails the recovery for any other error.
func (p *partitionRecovery) failOrQuarantine(err error) {
	if !errors.Is(err, ErrCorrupt) {
		p.then(err)
		return
	}
	p.quarantine(err)
}

// quarantine stops serving the partition and leaves its checkpointed files untouched. Replayed records go to new files,
// which replace any that an earlier start created for them but did not checkpoint.
func (p *partitionRecovery) quarantine(err error) {
	var c *CorruptionError
	if errors.As(err, &c) && (c.Stream.Kind == 0 || c.Sequence == 0) {
		d := *c
		d.Stream = p.st.id
		if d.Sequence == 0 {
			d.Sequence = p.checkpoint.Base
		}
		err = &d
	}
	st := p.st
	st.endLost, st.repair.foundSegmentBases = !p.hasCheckpoint, p.bases
	st.active, st.writeOffset, st.needsTruncate = nil, 0, false
	st.nextAddedSequence, st.lastTimestampMs = max(p.checkpoint.Next, st.first), p.checkpoint.LastMs
	st.nextSequenceToWrite = st.nextAddedSequence
	for _, base := range p.bases {
		if base >= st.nextAddedSequence && !slices.Contains(st.staleBases, base) {
			st.staleBases = append(st.staleBases, base)
		}
	}
	st.segs = slices.DeleteFunc(st.segs, func(seg *segment) bool { return seg.base >= st.nextAddedSequence })
	if p.checkpoint.Base > 0 {
		st.sealedCheckpoint, st.durableCheckpoint = p.checkpoint, p.checkpoint
	}
	p.recovery.s.quarantine(st, err)
	p.then(nil)
}

// scanAll scans a partition that has no row in the table, from its start or from the segment of lowerBound. If the scan
// ends before the last file, the later files are stale and the journal must continue from there.
func (p *partitionRecovery) scanAll() {
	first, _ := slices.BinarySearch(p.bases, p.lowerBound.Base)
	if p.lowerBound.Next > 0 && (first == len(p.bases) || p.bases[first] != p.lowerBound.Base) {
		p.checkpoint = p.lowerBound
		p.quarantine(&CorruptionError{Path: p.st.dir, Sequence: p.lowerBound.Next - 1, Cause: errNoFile})
		return
	}
	for _, base := range p.bases {
		p.st.segs = append(p.st.segs, newSegment(p.st, base))
	}
	p.recovery.s.log.Warn("partition has no checkpoint; scanning its segments", logevent.PartitionScanned.Attr(), "stream", p.st.id, "segments", len(p.bases))
	p.scan(first, nil)
}

// scan reads the i-th segment. previous has read the one before, unless the scan begins here.
func (p *partitionRecovery) scan(i int, previous *segmentScanner) {
	seg := p.st.segs[i]
	p.openSegment(seg, func(size int64, err error) {
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				p.then(err)
				return
			}
			p.finishScan(i, &segmentScanner{next: seg.base}, previous, err)
			return
		}
		s := p.recovery.s
		s.files.acquire(seg, func(err error) {
			if err != nil {
				p.then(err)
				return
			}
			c := &segmentScanner{s: s, seg: seg, endOffset: size}
			c.run(func(err error) {
				s.files.release(seg)
				p.recovery.highestEpoch = max(p.recovery.highestEpoch, c.epoch)
				switch {
				case err != nil && !errors.Is(err, ErrCorrupt):
					p.then(err)
				case err == nil && i+1 < len(p.st.segs) && p.st.segs[i+1].base == c.next:
					seg.endOffset = size
					p.scan(i+1, c)
				default:
					p.finishScan(i, c, previous, err)
				}
			})
		})
	})
}

// finishScan handles the end of a scan in the i-th segment. c is that segment's scanner, and err why it stopped.
// finishRecovery decides later whether err quarantines the partition.
func (p *partitionRecovery) finishScan(i int, c, previous *segmentScanner, err error) {
	st := p.st
	// Records below the lower bound were durable, so their absence is corruption and never a torn write.
	if c.next < p.lowerBound.Next && !p.emptiedAtDamage(c, err) {
		if err == nil {
			err = &CorruptionError{Path: st.path(st.segs[i]), Offset: c.off, Sequence: c.next, Cause: fmt.Errorf(
				"the segment ends before checkpointed sequence %d", p.lowerBound.Next)}
		}
		p.checkpoint = p.lowerBound
		p.quarantine(err)
		return
	}
	for _, seg := range st.segs[i+1:] {
		st.staleBases = append(st.staleBases, seg.base)
	}
	if err == nil && i+1 < len(st.segs) {
		err = &CorruptionError{Path: st.path(st.segs[i]), Offset: c.off, Stream: st.id, Sequence: c.next,
			Cause: fmt.Errorf("the segment ends here, the next one begins with sequence %d", st.segs[i+1].base)}
	}
	// Only an incomplete write at the end of the newest file counts as torn; see cutTornEnds.
	torn := i+1 == len(st.segs) && incompleteWrite(err)
	if c.next == st.segs[i].base {
		// A file without a complete record is discarded. The next checkpoint will name the previous file.
		st.staleBases = append(st.staleBases, st.segs[i].base)
		i, c = i-1, previous
	}
	st.segs = st.segs[:i+1]
	st.nextAddedSequence, st.nextSequenceToWrite = st.first, st.first
	if c != nil {
		p.resumeAfter(c)
	}
	p.recovery.s.flushAtNextSweep(st)
	p.recovery.scannedStreams = append(p.recovery.scannedStreams, scannedStream{st: st, next: st.nextAddedSequence, err: err, hasTornTail: torn})
	p.then(nil)
}

// resumeAfter lets the partition continue after the last record that c has read.
func (p *partitionRecovery) resumeAfter(c *segmentScanner) {
	st, seg := p.st, c.seg
	seg.endOffset = 0
	st.active, st.nextSequenceToWrite, st.nextAddedSequence, st.lastTimestampMs = seg, c.next, c.next, c.lastTimestampMs
	st.writeOffset = c.off + int64(format.PadLen(c.off))
	st.needsTruncate, st.truncateAt = true, c.off
	_, st.hasIndexFile = p.indexedBases[seg.base]
	st.index.Start(st.id, seg.base, st.writeOffset)
	st.readableSeg, st.readableOff, st.readableNext, st.appendStartOffset = seg, c.off, c.next, st.writeOffset
	st.sealedCheckpoint = format.Checkpoint{Next: c.next, Base: seg.base, Offset: uint32(st.writeOffset), LastMs: c.lastTimestampMs}
}
