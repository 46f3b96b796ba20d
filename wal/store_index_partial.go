package wal

import (
	"errors"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Sweeps save the indexes of active segments. Bytes before the checkpoint are never written again, so after a crash
// that part of an index is still valid, and only its holes have to be scanned.

// saveIndexEveryBytes is how much an active segment must have grown for a sweep to save its index.
const saveIndexEveryBytes = 1 << 20

// saveActiveIndex writes a partial index of the stream's active segment, if that has grown enough. It is not flushed:
// a power cut may cost a scan of the segment.
func (sf *sideFiles) saveActiveIndex(st *stream) {
	seg, length := st.active, int64(st.sealedCheckpoint.Offset)
	if st.id.Kind != Messages || seg == nil || seg.base != st.sealedCheckpoint.Base || !st.isServed() {
		return
	}
	// The file that recovery found may know more than st.index does.
	if st.hasIndexFile || length < seg.savedIndexOffset+saveIndexEveryBytes {
		return
	}
	seg.savedIndexOffset = length
	write := sf.indexWrite(seg, st.index.Resized(length))
	write.unflushed = true
	write.work = stat.WorkSweep
	sf.s.atomicWrites.add(write)
}

// adoptIndexFile takes what is valid in the index file of the segment that recovery left active, before the file is
// removed. It scans nothing, since the start may be waiting. The caller keeps the segment's file open.
func (sf *sideFiles) adoptIndexFile(seg *segment, then func(error)) {
	sf.readRecoveredIndex(seg, func(x *format.SegIndex, err error) {
		if x != nil && seg.st.index.Partial() {
			seg.st.index.Prepend(x)
		}
		seg.st.hasIndexFile = false
		then(err)
	})
}

// readRecoveredIndex passes then an index of the part of seg that recovery found, which may be partial, or else nil.
// The caller keeps the segment's file open.
func (sf *sideFiles) readRecoveredIndex(seg *segment, then func(*format.SegIndex, error)) {
	st := seg.st
	if seg == st.active && !st.hasIndexFile {
		then(st.index.Resized(st.appendStartOffset), nil)
		return
	}
	sf.readIndexFile(seg, func(x *format.SegIndex, err error) {
		switch {
		case x == nil, x.Covered == st.appendStartOffset && !x.Partial():
			then(x, err)
		case st.durableCheckpoint.Next == 0: // without a checkpoint, any part may have been rewritten
			then(nil, nil)
		default:
			sf.checkLastSum(seg, x.Resized(st.appendStartOffset), then)
		}
	})
}

// checkLastSum passes x to then if its last known sum matches the segment, and otherwise nil. The segment's length
// cannot show whether a partial index was written for other records.
func (sf *sideFiles) checkLastSum(seg *segment, x *format.SegIndex, then func(*format.SegIndex, error)) {
	s, block := sf.s, len(x.Sums)-1
	for block >= 0 && x.Sums[block] == 0 {
		block--
	}
	if block < 0 {
		then(nil, nil)
		return
	}
	slab := s.o.Pool.Get(format.IndexBlock)
	if slab == nil {
		then(nil, ErrNoMemory)
		return
	}
	off := int64(block) * format.IndexBlock
	s.submit(ring.Op{Kind: ring.Read, FD: seg.fd, Off: off, Buf: slab.Bytes()[:format.IndexBlock]}, func(op *ring.Op) {
		if op.Err != nil || format.BlockSum(&s.reads.digest, seg.st.id, seg.base, off, op.Buf[:op.N]) != x.Sums[block] {
			x = nil
		}
		slab.Release()
		then(x, nil)
	})
}

// fillHoles completes a partial index from the segment, and installs it.
func (l *indexLoad) fillHoles(x *format.SegIndex) {
	hole, ok := x.FirstHole()
	if !ok {
		x.From = format.SegmentHeaderLen
		l.installIndex(x, true)
		return
	}
	if l.seg.st.quarantineErr != nil || (hole.Start.Offset == 0 && hole.EndOffset == x.Covered) {
		l.scan()
		return
	}
	c := &segmentScanner{s: l.s, seg: l.seg, start: hole.Start, endOffset: hole.EndOffset}
	c.run(func(err error) {
		switch {
		case errors.Is(err, ErrCorrupt): // only a whole scan can tell whether the index or the segment is wrong
			l.scan()
		case err != nil:
			l.releaseFileAndFinish(nil, err)
		default:
			x.Fill(hole, &c.index.SegIndex)
			l.fillHoles(x)
		}
	})
}
