package wal

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// fileCache owns the descriptors of a store's log files. It opens them on demand, keeps those with unflushed writes open, and closes idle ones.
type fileCache struct {
	s *Store
	// open counts the descriptors; idle lists the files that are flushed and have no user.
	open int
	idle fileList
	// dirty counts the bytes written since their file's last flush. dirtySegs are the files that the next sweep flushes.
	dirty     int64
	dirtySegs []*segment
	// short holds what waits for a descriptor. closes and flushes count the files being closed, and being flushed early in order to be closed.
	short           shortage
	closes, flushes int
}

// flushedUpTo takes note that all is flushed that was written when written was upTo. Several flushes may be under way, and end in
// any order.
func (fc *fileCache) flushedUpTo(seg *segment, upTo int64) {
	if upTo > seg.flushed {
		fc.dirty -= upTo - seg.flushed
		seg.flushed = upTo
	}
}

// fileList is a list of segments, least recently used first.
type fileList struct{ head, tail *segment }

func (l *fileList) push(seg *segment) {
	seg.prev, seg.next = l.tail, nil
	if l.tail != nil {
		l.tail.next = seg
	} else {
		l.head = seg
	}
	l.tail = seg
	seg.idle = true
}

func (l *fileList) remove(seg *segment) {
	if seg.prev != nil {
		seg.prev.next = seg.next
	} else {
		l.head = seg.next
	}
	if seg.next != nil {
		seg.next.prev = seg.prev
	} else {
		l.tail = seg.prev
	}
	seg.prev, seg.next, seg.idle = nil, nil, false
}

// use adds a user to a file that is open.
func (fc *fileCache) use(seg *segment) {
	if seg.idle {
		fc.idle.remove(seg)
	}
	seg.users++
}

// acquire opens the segment's file if need be and calls then, possibly at once. Without an error the file stays open
// until release.
func (fc *fileCache) acquire(seg *segment, then func(error)) {
	if seg.fd >= 0 {
		fc.use(seg)
		then(nil)
		return
	}
	seg.waiters = append(seg.waiters, then)
	if seg.opening {
		return
	}
	seg.opening = true
	fc.openFile(seg)
}

// openFile opens a segment's file for those who wait for it.
func (fc *fileCache) openFile(seg *segment) {
	if !fc.deferOpen(func() { fc.openFile(seg) }) {
		fc.openFileFor(seg, 0)
	}
}

func (fc *fileCache) openFileFor(seg *segment, flags ring.OpenFlags) {
	fc.s.do(ring.Op{Kind: ring.Open, Path: seg.st.path(seg), Flags: flags}, func(op *ring.Op) {
		if diskio.NoFiles(op.Err) && fc.starve("open segment", op.Err, func() { fc.openFile(seg) }) {
			return
		}
		if flags == 0 && seg.followed() && (errors.Is(op.Err, unix.EROFS) || errors.Is(op.Err, unix.EACCES)) {
			fc.openFileFor(seg, ring.ReadOnly)
			return
		}
		if op.Err == nil {
			fc.opened(seg, op.FD)
			seg.users--
		}
		fc.wake(seg, op.Err)
	})
}

// opened takes over the descriptor of a segment, with one user.
func (fc *fileCache) opened(seg *segment, fd int) {
	seg.fd = fd
	seg.users++
	fc.open++
	fc.limitOpen()
}

// wake lets those who wait for the segment's file go on.
func (fc *fileCache) wake(seg *segment, err error) {
	seg.opening = false
	waiters := seg.waiters
	seg.waiters = nil
	if err == nil {
		seg.users += len(waiters)
	}
	for _, then := range waiters {
		then(err)
	}
}

// release ends one use of the segment's file. A file with writes that aren't flushed stays open: were it closed and
// opened again, an error of the kernel's own write-back could be lost.
func (fc *fileCache) release(seg *segment) {
	seg.users--
	switch {
	case seg.users > 0 || seg.fd < 0:
	case seg.st.dropped:
		fc.closeFile(seg)
	case seg.dirty() == 0:
		fc.idle.push(seg)
		fc.limitOpen()
	}
}

// limitOpen closes files that nobody uses while there are too many.
func (fc *fileCache) limitOpen() {
	for fc.open > fc.s.o.MaxOpenFiles && fc.idle.head != nil {
		seg := fc.idle.head
		fc.idle.remove(seg)
		fc.closeFile(seg)
	}
}

// closeFile closes the file of a segment that nobody uses and that isn't in the idle list.
func (fc *fileCache) closeFile(seg *segment) {
	fd := seg.fd
	seg.fd, seg.passed, seg.verified = -1, nil, nil
	fc.open--
	fc.dirty -= seg.dirty() // of a topic that is deleted
	seg.written, seg.flushed, seg.sweeping = 0, 0, 0
	fc.closeFD(seg, fd)
	if seg.direct >= 0 {
		fc.closeFD(seg, seg.direct)
		seg.direct = -1
		fc.open--
	}
}

func (fc *fileCache) closeFD(seg *segment, fd int) {
	fc.closes++
	fc.s.do(ring.Op{Kind: ring.Close, FD: fd}, func(op *ring.Op) {
		fc.closes--
		if op.Err != nil {
			fc.s.log.Warn("closing a file failed", logevent.StorageCloseFailed.Attr(), "path", seg.st.path(seg), "err", op.Err)
		}
		fc.freed()
	})
}

// openedDirect takes over the second descriptor of a segment that is in use.
func (fc *fileCache) openedDirect(seg *segment, op *ring.Op) {
	switch {
	case !op.Direct:
		seg.noDirect = true
		fc.closeFD(seg, op.FD)
	case seg.direct >= 0: // a read and a write-out wanted it at the same time
		fc.closeFD(seg, op.FD)
	default:
		seg.direct = op.FD
		fc.open++
		fc.limitOpen()
	}
}

// closeIdle closes every file that nobody uses.
func (fc *fileCache) closeIdle() {
	for fc.idle.head != nil {
		seg := fc.idle.head
		fc.idle.remove(seg)
		fc.closeFile(seg)
	}
}

// starve lets retry run when there may be descriptors again, and sees to it. It returns false where that is hopeless:
// a recovery isn't held up for descriptors that others have.
func (fc *fileCache) starve(what string, err error, retry func()) bool {
	freeing := fc.reclaim()
	if fc.s.recovering && !freeing {
		return false
	}
	fc.short.wait(fc.s, what, err, retry)
	return true
}

// atLimit reports whether another open file would exceed StoreOptions.FileLimit.
func (fc *fileCache) atLimit() bool { return fc.s.o.FileLimit > 0 && fc.open >= fc.s.o.FileLimit }

// deferOpen reports whether an open has to wait for other files to close; retry then runs when they have. If every open file is in use it
// returns false, because their users may be waiting for this open.
func (fc *fileCache) deferOpen(retry func()) bool {
	if !fc.atLimit() || !fc.reclaim() {
		return false
	}
	fc.short.enqueue(fc.s, retry)
	return true
}

// reclaim closes the files that nobody uses. Where there are none it flushes some of those that were written, which
// keeps them open otherwise. It returns whether descriptors are on their way.
func (fc *fileCache) reclaim() bool {
	fc.closeIdle()
	for _, seg := range fc.dirtySegs {
		if fc.closes+fc.flushes >= earlyFlushes || fc.s.err != nil {
			break
		}
		if seg.fd >= 0 && seg.users == 0 && !seg.opening && seg.dirty() > 0 && seg.sweeping == 0 {
			fc.flushEarly(seg)
		}
	}
	return fc.closes+fc.flushes > 0
}

// flushEarly flushes a file that nobody uses, ahead of its sweep, and closes it.
func (fc *fileCache) flushEarly(seg *segment) {
	fc.use(seg)
	fc.flushes++
	upTo := seg.written
	fc.s.do(ring.Op{Kind: ring.Sync, FD: seg.fd}, func(op *ring.Op) {
		fc.flushes--
		switch {
		case op.Err == nil:
			fc.flushedUpTo(seg, upTo)
			fc.uncache(seg)
		case !seg.st.dropped:
			fc.s.fail("flush segment", seg.st.path(seg), op.Err)
		}
		fc.release(seg)
		if len(fc.short.list) > 0 {
			fc.closeIdle()
		}
		fc.freed()
	})
}

// freed is called when a file was closed, or flushed early: what waits for a descriptor goes on behind the last one.
func (fc *fileCache) freed() {
	if fc.closes+fc.flushes == 0 && len(fc.short.list) > 0 {
		fc.short.run()
	}
}

// closeStream closes the files of a stream; those in use close with their last user.
func (fc *fileCache) closeStream(st *stream) {
	for _, seg := range st.segs {
		if seg.fd >= 0 && seg.users == 0 && !seg.opening {
			if seg.idle {
				fc.idle.remove(seg)
			}
			fc.closeFile(seg)
		}
	}
}

// uncache takes a file that was flushed out of the page cache, unless somebody reads behind what is in memory: what is read
// soon is read from memory, and what isn't would grow the cache until the kernel has to search it for pages to free, in the
// middle of somebody's write. On a virtual machine that returns free memory to its host, a page that is not used again but
// taken anew costs twelve times the write itself. The file is in use.
func (fc *fileCache) uncache(seg *segment) {
	st := seg.st
	if !seg.buffered || fc.s.closing.started || st.id.Kind != Messages || st.wasRead && fc.s.now-st.readAt < keepCached {
		return
	}
	seg.buffered = seg.dirty() > 0
	from := seg.uncached
	if st.sealed.Base == seg.base {
		seg.uncached = int64(st.sealed.Offset) &^ (ring.BlockSize - 1) // what lies behind may have been written since
	}
	fc.use(seg)
	fc.s.do(ring.Op{Kind: ring.Uncache, FD: seg.fd, Off: from}, func(*ring.Op) { fc.release(seg) })
}

// markDirty makes the next sweep flush a file. Until then it stays open, see release.
func (fc *fileCache) markDirty(seg *segment, n int) {
	if seg.idle {
		fc.idle.remove(seg)
	}
	seg.written += int64(n)
	fc.dirty += int64(n)
	if !seg.queued {
		seg.queued = true
		fc.dirtySegs = append(fc.dirtySegs, seg)
	}
}
