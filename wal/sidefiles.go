package wal

import (
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// sideFiles owns the redundant files beside a partition's segments: an index and perhaps a key index for each, and the
// partition's checkpoint. They can all be rebuilt from the segments. A new kind of side file must handle these events:
//
//	a segment is sealed                     onSealed
//	a sweep begins to flush                 saveActiveIndex
//	the store shuts down                    onShutdown
//	recovery continues or rewrites a file   removeIndex
//	a segment is trimmed or found stale     forget, stream.sidePaths
//
// Deleting a topic and resetting a partition remove whatever is in its directory.
type sideFiles struct {
	s       *Store
	indexes indexCache
	keys    keyIndexer
}

// onSealed is called when the partition's active segment seg has received its last record.
func (sf *sideFiles) onSealed(seg *segment) {
	sf.keys.closeTable(seg.keys)
	b := &seg.st.index
	b.Finish()
	x, complete := b.SegIndex, b.Complete()
	b.SegIndex = format.SegIndex{}
	switch {
	case x.Covered != seg.endOffset || len(x.Sums) == 0:
	case complete:
		sf.keepIndex(seg, &x)
		sf.publishIndex(seg, &x)
	case seg.st.isServed() && slices.Max(x.Sums) != 0:
		x.From = x.Covered // the segment was continued after a restart, so its first reader fills the holes
		sf.publishIndex(seg, &x)
	}
}

// onShutdown writes a partition's checkpoint and the indexes of its active segment at a clean shutdown.
func (sf *sideFiles) onShutdown(st *stream) {
	if st.id.Kind != Messages || st.durableCheckpoint.Next == 0 {
		return
	}
	if st.active != nil {
		sf.keys.closeTable(st.active.keys)
		sf.keys.step()
	}
	sf.publishCheckpoint(st) // does nothing for a quarantined partition
	if st.active != nil && st.index.From == format.SegmentHeaderLen && st.index.Covered == int64(st.durableCheckpoint.Offset) {
		x := st.index.SegIndex
		if st.index.Off%format.IndexBlock != 0 {
			x.Sums = append(x.Sums, st.index.BlockSum())
		}
		sf.publishIndex(st.active, &x)
	}
}

// forget frees the memory of a segment that has left its partition.
func (sf *sideFiles) forget(seg *segment) {
	sf.indexes.drop(seg)
	sf.keys.forget(seg)
}

// sidePaths returns the files that are removed with the segment that begins at base.
func (st *stream) sidePaths(base Sequence) []string {
	paths := []string{st.indexPath(base), st.keyPath(base)}
	if st.hasTempFiles {
		paths = append(paths, st.indexPath(base)+format.TmpSuffix)
	}
	return paths
}

// removeIndex removes the index file of a segment that is about to be rewritten or extended. The removal is durable
// before the next checkpoint can name the segment.
func (sf *sideFiles) removeIndex(st *stream, base Sequence, then func()) {
	s := sf.s
	path := st.indexPath(base)
	s.submit(ring.Op{Kind: ring.Remove, Path: path}, func(op *ring.Op) {
		if op.Err != nil && !diskio.NotExist(op.Err) {
			s.fail("remove index", path, op.Err)
			s.writer.endFileOps(st)
			return
		}
		s.sweep.syncDirLater(st.dir)
		then()
	})
}

// publishCheckpoint updates the partition's own checkpoint file.
func (sf *sideFiles) publishCheckpoint(st *stream) {
	if st.id.Kind != Messages || st.checkpointFileNext == st.durableCheckpoint.Next || st.quarantineErr != nil {
		return
	}
	st.checkpointFileNext = st.durableCheckpoint.Next
	c := st.durableCheckpoint
	sf.s.atomicWrites.add(&atomicWrite{
		path: filepath.Join(st.dir, format.CheckpointFile), st: st, work: stat.WorkCheckpoint,
		build: func() [][]byte {
			b := make([]byte, format.CheckpointLen)
			format.PutCheckpoint(b, c)
			return [][]byte{b}
		},
	})
}

// publishIndex writes the index file of a segment.
func (sf *sideFiles) publishIndex(seg *segment, x *format.SegIndex) {
	sf.s.atomicWrites.add(sf.indexWrite(seg, x))
}

// indexWrite returns the write of a segment's index file, in the newest format.
func (sf *sideFiles) indexWrite(seg *segment, x *format.SegIndex) *atomicWrite {
	x.StoresTimes = true
	return &atomicWrite{
		path: seg.st.indexPath(seg.base), bestEffort: true, st: seg.st, work: stat.WorkSegmentRoll,
		build: func() [][]byte {
			b := make([]byte, format.IndexSize(x))
			format.PutIndex(b, seg.st.id, seg.base, x)
			return [][]byte{b}
		},
	}
}

// indexPath returns the path of the index file of one of the stream's segments.
func (st *stream) indexPath(base Sequence) string {
	if st.pathStem != "" {
		return st.pathStem + format.IndexSuffix
	}
	return filepath.Join(st.dir, format.SequenceName(base)+format.IndexSuffix)
}

// drop forgets the index of a segment.
func (c *indexCache) drop(seg *segment) {
	if i := slices.Index(c.segs, seg); i >= 0 {
		c.segs = slices.Delete(c.segs, i, i+1)
		c.bytes -= seg.index.Memory()
		seg.index = nil
	}
}

// indexCache bounds the memory of the indexes of closed segments. It evicts the oldest first.
type indexCache struct {
	segs  []*segment
	bytes int
}

// keepIndex keeps the index of a full segment in memory.
func (sf *sideFiles) keepIndex(seg *segment, x *format.SegIndex) {
	c := &sf.indexes
	if seg.index == nil {
		c.segs = append(c.segs, seg)
	} else {
		c.bytes -= seg.index.Memory()
	}
	seg.index = x
	c.bytes += x.Memory()
	for c.bytes > maxIndexBytes && len(c.segs) > 1 {
		old := c.segs[0]
		c.segs[0] = nil
		c.segs = c.segs[1:]
		c.bytes -= old.index.Memory()
		old.index = nil
	}
}

// loadIndex calls then, possibly at once, with a segment's index: cached, read from its file, or rebuilt from the
// segment. then must not keep it.
func (sf *sideFiles) loadIndex(seg *segment, then func(*format.SegIndex, error)) {
	st := seg.st
	switch {
	case seg == st.active && st.index.From == format.SegmentHeaderLen:
		then(&st.index.SegIndex, nil)
		return
	case seg != st.active && seg.index != nil:
		then(seg.index, nil)
		return
	case seg.partialIndex != nil:
		then(seg.partialIndex, nil)
		return
	}
	seg.indexWaiters = append(seg.indexWaiters, then)
	if len(seg.indexWaiters) > 1 {
		return
	}
	l := &indexLoad{s: sf.s, seg: seg, segmentWasActive: seg == st.active}
	if seg.pendingWrites > 0 && seg != st.active {
		// The segment was just closed and has writes in flight. Wait for them, unless a full disk may delay them.
		l.readablePartOnly = sf.s.spaceWaiters.diskFull
		if !l.readablePartOnly {
			st.waitingLoads = append(st.waitingLoads, l)
			return
		}
	}
	l.open()
}

// failLoads ends the loads that wait for writes of a store that has failed.
func (sf *sideFiles) failLoads() {
	fail := func(streams []*stream) {
		for _, st := range streams {
			loads := st.waitingLoads
			st.waitingLoads = nil
			for _, l := range loads {
				l.finish(nil, sf.s.err)
			}
		}
	}
	fail(sf.s.streamList)
	for _, d := range sf.s.drops.list {
		fail(d.streams)
	}
}
