package wal

import (
	"errors"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// segment is one log file of a stream.
type segment struct {
	st   *stream
	base Sequence
	// endOffset is the length of a full segment in bytes, where known; 0 otherwise.
	endOffset int64
	// measuredSize stands in for an unknown endOffset in statistics; see Unmeasured.
	measuredSize measuredSize
	// createdMs is the file's creation time in Unix milliseconds, or 0 if unknown. No record in an earlier file is
	// newer.
	createdMs uint64
	// latestDueMs is the latest due time among the delayed records seen so far, or 0; see recordAges.
	latestDueMs uint64

	fd      int // -1 while closed
	opening bool
	// directFD is a second descriptor for direct I/O, or -1. directUnsupported is set if the file system does not
	// support it.
	directFD          int
	directUnsupported bool
	openingDirect     bool // for a read
	// directReadBits has a bit for each directReadBytesPerBit read with direct I/O since the file was opened.
	directReadBits []uint64
	// fingerprints has one for each block, or 0, since the file was opened; see fingerprint.go.
	fingerprints []uint32
	// verifiedSpans holds the spans of records that were written or checked since the file was opened; see FileRange.
	// writingSpan is the span that is still being written, which it does not include yet.
	verifiedSpans verifiedSpans
	writingSpan   recordSpan
	users         int
	pendingWrites int // in flight, or waiting for space
	openWaiters   []func(error)
	// prev and next link the open files that nobody uses, in fileCache.idle.
	prev, next *segment
	idle       bool

	// writtenBytes counts the bytes written since the file was opened, and flushedBytes those known to be durable.
	// writtenBytesAtSweep is the value of writtenBytes when the current sweep began flushing, or 0. inDirtyList is set
	// while the segment is in fileCache.dirtySegs.
	writtenBytes, flushedBytes, writtenBytesAtSweep int64
	inDirtyList                                     bool
	// inPageCache is set if buffered writes have yet to be evicted. The bytes before evictedUpTo have been.
	inPageCache bool
	evictedUpTo int64

	failedReads failedReads // see Store.classifyReadError
	// blockSumFailed is set after a block checksum mismatch. The file may then hold valid records that belong
	// elsewhere.
	blockSumFailed bool

	index        *format.SegIndex // of a full segment, if it is in memory
	partialIndex *format.SegIndex // of the readable part, while its last writes wait for space
	indexWaiters []func(*format.SegIndex, error)
	keys         *keyIndex // nil unless the topic is indexed
	// savedIndexOffset is how far the last partial index of an active segment reaches.
	savedIndexOffset int64
	// times bounds the timestamps of a full segment, once a lookup has passed it. It outlives the index in memory.
	times       TimeBound
	timeWaiters []func(error) // see sideFiles.addTimes
}

func newSegment(st *stream, base Sequence) *segment {
	return &segment{st: st, base: base, fd: -1, directFD: -1}
}

// dirtyBytes returns how many bytes were written and are not known to be flushed.
func (seg *segment) dirtyBytes() int64 { return seg.writtenBytes - seg.flushedBytes }

// hasSuccessor reports whether the stream has a later segment, so that nothing more is appended to this one.
func (seg *segment) hasSuccessor() bool {
	n := len(seg.st.segs)
	return n > 0 && seg.base < seg.st.segs[n-1].base
}

// openDirect opens a second descriptor of the active file for direct writes. If the file system does not support them,
// all writes use the first descriptor.
func (wb *writeback) openDirect(st *stream) {
	st.busy = true
	seg := st.active
	wb.runFileOp(st, "open segment", ring.Op{Kind: ring.Open, Path: st.path(seg), Flags: ring.Direct}, func(op *ring.Op) {
		wb.s.files.adoptDirectFD(seg, op)
		wb.endFileOps(st)
	})
}

// runFileOp submits a file operation for a stream and calls then if it succeeds. It retries after a shortage of space
// or descriptors, but a deleted topic does not wait for space. Any other error fails the store.
func (wb *writeback) runFileOp(st *stream, what string, op ring.Op, then func(*ring.Op)) {
	s := wb.s
	if s.err != nil {
		return // the store failed while this retry was waiting
	}
	if op.Kind == ring.Open && s.files.deferOpen(func() { wb.runFileOp(st, what, op, then) }) {
		return
	}
	work := stat.WorkWriteback
	if st.active == nil {
		work = stat.WorkSegmentRoll
	}
	s.submitAs(work, op, func(done *ring.Op) {
		switch {
		case done.Err == nil:
			then(done)
		case st.dropped && (diskio.NotExist(done.Err) || NoSpace(done.Err)):
			wb.endFileOps(st)
		case s.retryOnShortage(what, done.Err, func() { wb.runFileOp(st, what, op, then) }):
		default:
			s.fail(what, op.Path, done.Err)
			wb.endFileOps(st)
		}
	})
}

// endFileOps resumes a stream's writeback after a series of file operations.
func (wb *writeback) endFileOps(st *stream) {
	st.busy = false
	wb.advance(st)
}

// openActive opens the stream's active file for writing.
func (wb *writeback) openActive(st *stream) {
	st.busy = true
	seg := st.active
	wb.s.files.acquire(seg, func(err error) {
		if err != nil {
			wb.openFailed(st, err)
			return
		}
		st.pinnedSegment = seg
		if !st.needsTruncate {
			wb.endFileOps(st)
			return
		}
		wb.truncateActive(st, func() { wb.endFileOps(st) })
	})
}

// unpinActive releases the stream's use of its active file.
func (wb *writeback) unpinActive(st *stream) {
	if seg := st.pinnedSegment; seg != nil {
		st.pinnedSegment = nil
		wb.s.files.release(seg)
	}
}

// truncateActive removes what the active file holds after the checkpoint, which a crash may have left incomplete. It
// first replaces the index file, which might not match the records written next.
func (wb *writeback) truncateActive(st *stream, then func()) {
	s := wb.s
	seg := st.active
	path := st.path(seg)
	s.files.markDirty(seg, 1)
	resize := func() {
		wb.runFileOp(st, "cut segment", ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path, Size: st.truncateAt}, func(*ring.Op) {
			wb.runFileOp(st, "cut segment", ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path, Size: st.writeOffset}, func(*ring.Op) {
				st.needsTruncate = false
				then()
			})
		})
	}
	if !st.hasIndexFile {
		resize()
		return
	}
	s.sideFiles.adoptIndexFile(seg, func(err error) {
		if isNewerFormat(err) {
			s.fail("replace index", st.indexPath(seg.base), err)
			wb.endFileOps(st)
			return
		}
		if err != nil {
			s.log.Warn("cannot load the index of the active segment", logevent.IndexUnusable.Attr(), "path", path, "err", err)
		}
		s.sideFiles.removeIndex(st, seg.base, func() {
			s.sideFiles.saveActiveIndex(st)
			resize()
		})
	})
}

func (wb *writeback) openFailed(st *stream, err error) {
	if !st.dropped {
		wb.s.fail("open segment", st.path(st.active), err)
	}
	wb.endFileOps(st)
}

// rollToNewFile rolls the stream to a new file that begins at base. All writes to the previous file have been
// submitted.
func (wb *writeback) rollToNewFile(st *stream, base Sequence) {
	st.busy = true
	if old := st.active; st.id.Kind == Ledger && old != nil {
		// The old file is open and stays so across the renaming. Its new name must be durable before the next file
		// takes the old one, or the two could be mistaken for each other.
		from, to := st.path(old), filepath.Join(st.dir, format.LogName(st.id.Kind, old.base, false))
		wb.runFileOp(st, "rename ledger", ring.Op{Kind: ring.Rename, Path: from, Path2: to}, func(*ring.Op) {
			wb.runFileOp(st, "sync directory", ring.Op{Kind: ring.SyncDir, Path: st.dir}, func(*ring.Op) {
				st.removeFromStale(old.base) // the rename has replaced any stale file of that name
				wb.endFile(st)
				wb.createFile(st, base)
			})
		})
		return
	}
	wb.endFile(st)
	wb.makeStreamDir(st, func() { wb.createFile(st, base) })
}

// endFile ends the active file: nothing more is written to it.
func (wb *writeback) endFile(st *stream) {
	old := st.active
	if old == nil {
		return
	}
	st.active = nil
	old.keepVerified(old.writingSpan)
	wb.unpinActive(st)
	old.endOffset = st.writeOffset
	if st.id.Kind == Messages {
		wb.s.sideFiles.onSealed(old)
	}
}

// makeStreamDir makes the directory of a stream. It never recreates a data directory that was removed or moved away.
func (wb *writeback) makeStreamDir(st *stream, then func()) {
	s := wb.s
	if st.dirMade {
		then()
		return
	}
	wb.runFileOp(st, "make directory", ring.Op{Kind: ring.Mkdir, Path: st.dir, Path2: s.o.Dir}, func(*ring.Op) {
		st.dirMade = true
		if st.id.Kind == Messages {
			s.sweep.syncDirLater(filepath.Dir(st.dir))
			if _, known := s.topicsWithDir[st.id.Topic]; !known {
				s.topicsWithDir[st.id.Topic] = struct{}{}
				s.sweep.syncDirLater(filepath.Join(s.o.Dir, format.TopicsDir))
			}
		}
		then()
	})
}

// createFile creates the stream's next file. It overwrites an existing file only if recovery marked it as stale.
func (wb *writeback) createFile(st *stream, base Sequence) {
	seg := newSegment(st, base)
	path := filepath.Join(st.dir, format.LogName(st.id.Kind, base, true))
	if st.runsLeftInPass > 0 && st.runs[st.firstUnwrittenRun].runsInLinkableFile > 0 {
		wb.s.links.link(st, seg, path, func() { wb.createFile(st, base) })
		return
	}
	flags := ring.Create | ring.Exclusive
	if (st.id.Kind != Ledger && st.removeFromStale(base)) || st.activeLedgerIsStale { // the newest ledger file has no base in its name
		st.activeLedgerIsStale = false
		flags = ring.Create
	}
	if flags&ring.Exclusive == 0 && st.id.Kind == Messages {
		// Any index file describes the stale segment.
		wb.s.sideFiles.removeIndex(st, base, func() { wb.replaceStaleSegment(st, seg, path) })
		return
	}
	wb.openNew(st, seg, path, flags)
}

// replaceStaleSegment creates a segment in place of a stale one. The stale file is unlinked and not truncated, because
// it may also be a run file that the journal still needs.
func (wb *writeback) replaceStaleSegment(st *stream, seg *segment, path string) {
	if mutant.Is("stale-segment-truncated") {
		wb.openNew(st, seg, path, ring.Create)
		return
	}
	wb.s.submit(ring.Op{Kind: ring.Remove, Path: path}, func(op *ring.Op) {
		switch {
		case op.Err == nil || diskio.NotExist(op.Err):
			wb.openNew(st, seg, path, ring.Create|ring.Exclusive)
		case !wb.s.retryOnShortage("remove stale segment", op.Err, func() { wb.replaceStaleSegment(st, seg, path) }):
			wb.s.fail("remove stale segment", path, op.Err)
			wb.endFileOps(st)
		}
	})
}

func (wb *writeback) openNew(st *stream, seg *segment, path string, flags ring.OpenFlags) {
	wb.runFileOp(st, "create segment", ring.Op{Kind: ring.Open, Path: path, Flags: flags}, func(op *ring.Op) {
		wb.s.files.adoptFD(seg, op.FD)
		st.pinnedSegment = seg
		begin := func(*ring.Op) { wb.activateSegment(st, seg) }
		if flags&ring.Exclusive != 0 {
			begin(op)
			return
		}
		wb.runFileOp(st, "cut segment", ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path}, begin)
	})
}

// activateSegment makes seg, whose file is open and held, the stream's active file.
func (wb *writeback) activateSegment(st *stream, seg *segment) {
	if st.linkedRunsLeft == 0 || !mutant.Is("linked-name-not-flushed") {
		wb.s.sweep.syncDirLater(st.dir)
	}
	if st.id.Kind == Messages {
		wb.s.work.count(stat.WorkSegmentRoll)
	}
	st.segs = append(st.segs, seg)
	st.active, st.writeOffset = seg, 0
	st.index.Start(st.id, seg.base, 0)
	wb.endFileOps(st)
}

// removeFromStale removes base from the stale files, and reports whether it was among them.
func (st *stream) removeFromStale(base Sequence) bool {
	for i, b := range st.staleBases {
		if b == base {
			st.staleBases = append(st.staleBases[:i], st.staleBases[i+1:]...)
			return true
		}
	}
	return false
}

// fileError adds the path and the stream to a decoder's error.
func (st *stream) fileError(path string, err error) error {
	err = format.WithPath(path, err) // a copy
	var c *CorruptionError
	if errors.As(err, &c) && c.Stream.Kind == 0 {
		c.Stream = st.id
	}
	return err
}
