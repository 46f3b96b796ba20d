package wal

import (
	"errors"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// segment is one log file of a stream.
type segment struct {
	st   *stream
	base Sequence
	// end is the length of a full segment in bytes, where known; 0 otherwise.
	end int64
	// measured stands in for an unknown end in statistics; see Unmeasured.
	measured measuredSize
	// createdMs is when the file was begun, in Unix milliseconds, where that is known: the records before it are no younger.
	createdMs uint64
	// dueMs is the latest due time among the delayed records seen so far, or 0; see recordAges.
	dueMs uint64

	fd      int // -1 while closed
	opening bool
	// direct is a second descriptor, for reads and writes past the page cache, or -1; noDirect says that there can't be one.
	direct        int
	noDirect      bool
	openingDirect bool // for a read
	// passed has a bit for each readGrain that was read past the page cache since the file was opened.
	passed []uint64
	// verified are the records that were written or checked since the file was opened, without the span still being written; see FileRange.
	verified verifiedSpans
	writing  span
	users    int
	writes   int // at the disk, or waiting for space
	waiters  []func(error)
	// prev and next link the open files that nobody uses, in fileCache.idle.
	prev, next *segment
	idle       bool

	// written counts the bytes written since the file was opened, flushed those of them that are known to be flushed. sweeping
	// is what written was when the present sweep began to flush, 0 without one. queued says that the segment is in
	// fileCache.dirtySegs.
	written, flushed, sweeping int64
	queued                     bool
	// buffered says that the page cache has what was written since the last flush; what lies before uncached it has lost.
	buffered bool
	uncached int64

	unread badPlaces // see Store.failedRead
	// foreign: a sum has failed, so what is there may be good records of another place.
	foreign bool

	index   *format.SegIndex // of a full segment, if it is in memory
	partial *format.SegIndex // of what can be read of one whose last writes wait for space
	loading []func(*format.SegIndex, error)
	keys    *keyIndex // nil unless the topic is indexed
}

func newSegment(st *stream, base Sequence) *segment {
	return &segment{st: st, base: base, fd: -1, direct: -1}
}

// dirty returns how many bytes were written and are not known to be flushed.
func (seg *segment) dirty() int64 { return seg.written - seg.flushed }

// followed tells whether the partition has a later segment: nothing is written to this one any more.
func (seg *segment) followed() bool {
	n := len(seg.st.segs)
	return n > 0 && seg.base < seg.st.segs[n-1].base
}

// openDirect opens the active file a second time, for writes past the page cache. Where the file system doesn't take them
// everything goes through the first descriptor.
func (wb *writeback) openDirect(st *stream) {
	st.busy = true
	seg := st.active
	wb.chain(st, "open segment", ring.Op{Kind: ring.Open, Path: st.path(seg), Flags: ring.Direct}, func(op *ring.Op) {
		wb.s.files.openedDirect(seg, op)
		wb.chained(st)
	})
}

// chain runs one operation for a stream and goes on with then unless it failed. Where space or a descriptor is missing it
// is tried again until there is some, but not for a deleted topic; any other failure stops the store.
func (wb *writeback) chain(st *stream, what string, op ring.Op, then func(*ring.Op)) {
	s := wb.s
	if s.err != nil {
		return // it was to be tried again, and something else has failed since
	}
	if op.Kind == ring.Open && s.files.deferOpen(func() { wb.chain(st, what, op, then) }) {
		return
	}
	s.do(op, func(done *ring.Op) {
		switch {
		case done.Err == nil:
			then(done)
		case st.dropped && (diskio.NotExist(done.Err) || NoSpace(done.Err)):
			wb.chained(st)
		case s.lacks(what, done.Err, func() { wb.chain(st, what, op, then) }):
		default:
			s.fail(what, op.Path, done.Err)
			wb.chained(st)
		}
	})
}

// chained ends a chain of operations for a stream; its write-out goes on.
func (wb *writeback) chained(st *stream) {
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
		st.held = seg
		if !st.cut {
			wb.chained(st)
			return
		}
		wb.cutActive(st, func() { wb.chained(st) })
	})
}

// letGo ends the stream's hold on its active file.
func (wb *writeback) letGo(st *stream) {
	if seg := st.held; seg != nil {
		st.held = nil
		wb.s.files.release(seg)
	}
}

// cutActive takes away what the active file, found at start, holds behind the checkpoint: it is of before a crash, and
// whether it is what was meant can't be known. The index file goes too, since the segment goes on otherwise.
func (wb *writeback) cutActive(st *stream, then func()) {
	s := wb.s
	seg := st.active
	path := st.path(seg)
	s.files.markDirty(seg, 1)
	resize := func() {
		wb.chain(st, "cut segment", ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path, Size: st.cutAt}, func(*ring.Op) {
			wb.chain(st, "cut segment", ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path, Size: st.off}, func(*ring.Op) {
				st.cut = false
				then()
			})
		})
	}
	if !st.indexed {
		resize()
		return
	}
	st.indexed = false
	s.side.loadIndex(seg, func(_ *format.SegIndex, err error) {
		if intactNewer(err) {
			s.fail("replace index", st.indexPath(seg.base), err)
			wb.chained(st)
			return
		}
		if err != nil {
			s.log.Warn("cannot load the index of the active segment", logevent.IndexUnusable.Attr(), "path", path, "err", err)
		}
		s.side.removeIndex(st, seg.base, resize)
	})
}

func (wb *writeback) openFailed(st *stream, err error) {
	if !st.dropped {
		wb.s.fail("open segment", st.path(st.active), err)
	}
	wb.chained(st)
}

// startFile begins a new file of the stream with the record base. What the file before still needs was written.
func (wb *writeback) startFile(st *stream, base Sequence) {
	st.busy = true
	if old := st.active; st.id.Kind == Ledger && old != nil {
		// The old file is open and stays so across the renaming. Its new name must be durable before the next file takes
		// the old one, or the two could be mistaken for each other.
		from, to := st.path(old), filepath.Join(st.dir, format.LogName(st.id.Kind, old.base, false))
		wb.chain(st, "rename ledger", ring.Op{Kind: ring.Rename, Path: from, Path2: to}, func(*ring.Op) {
			wb.chain(st, "sync directory", ring.Op{Kind: ring.SyncDir, Path: st.dir}, func(*ring.Op) {
				st.takeStale(old.base) // it has taken that one's place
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
	old.keepVerified(old.writing)
	wb.letGo(st)
	old.end = st.off
	if st.id.Kind == Messages {
		wb.s.side.sealed(old)
	}
}

// makeStreamDir makes the directory of a stream. It never recreates a data directory that was removed or moved away.
func (wb *writeback) makeStreamDir(st *stream, then func()) {
	s := wb.s
	if st.dirMade {
		then()
		return
	}
	wb.chain(st, "make directory", ring.Op{Kind: ring.Mkdir, Path: st.dir, Path2: s.o.Dir}, func(*ring.Op) {
		st.dirMade = true
		if st.id.Kind == Messages {
			s.sweep.syncDirLater(filepath.Dir(st.dir))
			if _, known := s.topics[st.id.Topic]; !known {
				s.topics[st.id.Topic] = struct{}{}
				s.sweep.syncDirLater(filepath.Join(s.o.Dir, format.TopicsDir))
			}
		}
		then()
	})
}

// createFile makes the next file of a stream. A file of that name is left alone, unless it is one that a start found
// behind the checkpoint.
func (wb *writeback) createFile(st *stream, base Sequence) {
	seg := newSegment(st, base)
	path := filepath.Join(st.dir, format.LogName(st.id.Kind, base, true))
	if st.due > 0 && st.runs[st.head].link > 0 {
		wb.s.links.link(st, seg, path, func() { wb.createFile(st, base) })
		return
	}
	flags := ring.Create | ring.Exclusive
	if st.id.Kind != Ledger && st.takeStale(base) || st.staleActive { // the newest ledger file has no base in its name
		st.staleActive = false
		flags = ring.Create
	}
	if flags&ring.Exclusive == 0 && st.id.Kind == Messages {
		// Its index, if there is one, is of what the file was.
		wb.s.side.removeIndex(st, base, func() { wb.replaceStale(st, seg, path) })
		return
	}
	wb.openNew(st, seg, path, flags)
}

// replaceStale makes a segment in the place of a stale one. That is unlinked and not truncated, because it may also
// be a run file that the journal still needs.
func (wb *writeback) replaceStale(st *stream, seg *segment, path string) {
	if mutant.Is("stale-segment-truncated") {
		wb.openNew(st, seg, path, ring.Create)
		return
	}
	wb.s.do(ring.Op{Kind: ring.Remove, Path: path}, func(op *ring.Op) {
		switch {
		case op.Err == nil || diskio.NotExist(op.Err):
			wb.openNew(st, seg, path, ring.Create|ring.Exclusive)
		case !wb.s.lacks("remove stale segment", op.Err, func() { wb.replaceStale(st, seg, path) }):
			wb.s.fail("remove stale segment", path, op.Err)
			wb.chained(st)
		}
	})
}

func (wb *writeback) openNew(st *stream, seg *segment, path string, flags ring.OpenFlags) {
	wb.chain(st, "create segment", ring.Op{Kind: ring.Open, Path: path, Flags: flags}, func(op *ring.Op) {
		wb.s.files.opened(seg, op.FD)
		st.held = seg
		begin := func(*ring.Op) { wb.beginFile(st, seg) }
		if flags&ring.Exclusive != 0 {
			begin(op)
			return
		}
		wb.chain(st, "cut segment", ring.Op{Kind: ring.Truncate, FD: seg.fd, Path: path}, begin)
	})
}

// beginFile makes seg, whose file is open and held, the stream's active file.
func (wb *writeback) beginFile(st *stream, seg *segment) {
	if st.linked == 0 || !mutant.Is("linked-name-not-flushed") {
		wb.s.sweep.syncDirLater(st.dir)
	}
	st.segs = append(st.segs, seg)
	st.active, st.off = seg, 0
	st.index.Start(st.id, seg.base, 0)
	wb.chained(st)
}

// takeStale tells whether the file of this base is stale, and takes it out of the list.
func (st *stream) takeStale(base Sequence) bool {
	for i, b := range st.stale {
		if b == base {
			st.stale = append(st.stale[:i], st.stale[i+1:]...)
			return true
		}
	}
	return false
}

// fileError adds the path and the stream to what a decoder found.
func (st *stream) fileError(path string, err error) error {
	err = format.WithPath(path, err) // a copy
	var c *CorruptionError
	if errors.As(err, &c) && c.Stream.Kind == 0 {
		c.Stream = st.id
	}
	return err
}
