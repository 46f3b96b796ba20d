package wal

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// fileCache owns the descriptors of a store's log files. It opens them on demand, keeps those with unflushed writes
// open, and closes idle ones.
type fileCache struct {
	s *Store
	// openCount counts the descriptors; idle lists the files that are flushed and have no user.
	openCount int
	idle      fileList
	// dirtyBytes counts the bytes written since their file's last flush. dirtySegs are the files that the next sweep
	// flushes.
	dirtyBytes int64
	dirtySegs  []*segment
	// fdWaiters holds the operations that wait for a descriptor. closesInFlight and flushesInFlight count the files
	// being closed, and being flushed early so that they can be closed.
	fdWaiters                       retryQueue
	closesInFlight, flushesInFlight int
}

// markFlushed records that the first upTo bytes of seg.writtenBytes are durable. Concurrent flushes may end in any
// order.
func (fc *fileCache) markFlushed(seg *segment, upTo int64) {
	if upTo > seg.flushedBytes {
		fc.dirtyBytes -= upTo - seg.flushedBytes
		seg.flushedBytes = upTo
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

// addUser adds a user to a file that is open.
func (fc *fileCache) addUser(seg *segment) {
	if seg.idle {
		fc.idle.remove(seg)
	}
	seg.users++
}

// acquire opens the segment's file if need be and calls then, possibly at once. Without an error the file stays open
// until release.
func (fc *fileCache) acquire(seg *segment, then func(error)) {
	if seg.fd >= 0 {
		fc.addUser(seg)
		then(nil)
		return
	}
	seg.openWaiters = append(seg.openWaiters, then)
	if seg.opening {
		return
	}
	seg.opening = true
	fc.openFile(seg)
}

// openFile opens a segment's file and wakes its waiters.
func (fc *fileCache) openFile(seg *segment) {
	if !fc.deferOpen(func() { fc.openFile(seg) }) {
		fc.openFileFor(seg, 0)
	}
}

func (fc *fileCache) openFileFor(seg *segment, flags ring.OpenFlags) {
	fc.s.submit(ring.Op{Kind: ring.Open, Path: seg.st.path(seg), Flags: flags}, func(op *ring.Op) {
		if diskio.NoFiles(op.Err) && fc.waitForDescriptor("open segment", op.Err, func() { fc.openFile(seg) }) {
			return
		}
		if flags == 0 && seg.hasSuccessor() && (errors.Is(op.Err, unix.EROFS) || errors.Is(op.Err, unix.EACCES)) {
			fc.openFileFor(seg, ring.ReadOnly)
			return
		}
		if op.Err == nil {
			fc.adoptFD(seg, op.FD)
			seg.users--
		}
		fc.wakeWaiters(seg, op.Err)
	})
}

// adoptFD takes over the descriptor of a segment, with one user.
func (fc *fileCache) adoptFD(seg *segment, fd int) {
	seg.fd = fd
	seg.users++
	fc.openCount++
	fc.closeExcessFiles()
}

// wakeWaiters passes the result of an open to the segment's waiters. On success each becomes a user of the file.
func (fc *fileCache) wakeWaiters(seg *segment, err error) {
	seg.opening = false
	waiters := seg.openWaiters
	seg.openWaiters = nil
	if err == nil {
		seg.users += len(waiters)
	}
	for _, then := range waiters {
		then(err)
	}
}

// release ends one use of the segment's file. A file with unflushed writes stays open, because closing it could lose an
// error from the kernel's writeback.
func (fc *fileCache) release(seg *segment) {
	seg.users--
	switch {
	case seg.users > 0 || seg.fd < 0:
	case seg.st.dropped:
		fc.closeFile(seg)
	case seg.dirtyBytes() == 0:
		fc.idle.push(seg)
		fc.closeExcessFiles()
	}
}

// closeExcessFiles closes files that nobody uses while there are too many. It stays an eighth below
// StoreOptions.FileLimit, at which opens wait and all idle files are closed at once.
func (fc *fileCache) closeExcessFiles() {
	maxOpen := fc.s.o.MaxOpenFiles
	if limit := fc.s.o.FileLimit; limit > 0 {
		maxOpen = min(maxOpen, limit-limit/8)
	}
	for fc.openCount > maxOpen && fc.idle.head != nil {
		seg := fc.idle.head
		fc.idle.remove(seg)
		fc.closeFile(seg)
	}
}

// closeFile closes the file of a segment that nobody uses and that isn't in the idle list.
func (fc *fileCache) closeFile(seg *segment) {
	fd := seg.fd
	seg.fd, seg.directReadBits, seg.verifiedSpans, seg.fingerprints = -1, nil, nil, nil
	fc.openCount--
	fc.dirtyBytes -= seg.dirtyBytes() // nonzero only if the stream was dropped
	seg.writtenBytes, seg.flushedBytes, seg.writtenBytesAtSweep = 0, 0, 0
	fc.closeFD(seg, fd)
	if seg.directFD >= 0 {
		fc.closeFD(seg, seg.directFD)
		seg.directFD = -1
		fc.openCount--
	}
}

func (fc *fileCache) closeFD(seg *segment, fd int) {
	fc.closesInFlight++
	fc.s.submit(ring.Op{Kind: ring.Close, FD: fd}, func(op *ring.Op) {
		fc.closesInFlight--
		if op.Err != nil {
			fc.s.log.Warn("closing a file failed", logevent.StorageCloseFailed.Attr(), "path", seg.st.path(seg), "err", op.Err)
		}
		fc.onDescriptorFreed()
	})
}

// adoptDirectFD takes over the second descriptor of a segment that is in use.
func (fc *fileCache) adoptDirectFD(seg *segment, op *ring.Op) {
	switch {
	case !op.Direct:
		seg.directUnsupported = true
		fc.closeFD(seg, op.FD)
	case seg.directFD >= 0: // a read and a writeback pass opened it at the same time
		fc.closeFD(seg, op.FD)
	default:
		seg.directFD = op.FD
		fc.openCount++
		fc.closeExcessFiles()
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

// waitForDescriptor frees what descriptors it can and queues retry. During recovery it returns false if none can be
// freed, so that a start does not wait for descriptors held elsewhere.
func (fc *fileCache) waitForDescriptor(what string, err error, retry func()) bool {
	freeing := fc.reclaimDescriptors()
	if fc.s.recovering && !freeing {
		return false
	}
	fc.fdWaiters.wait(fc.s, what, err, retry)
	return true
}

// atLimit reports whether another open file would exceed StoreOptions.FileLimit.
func (fc *fileCache) atLimit() bool { return fc.s.o.FileLimit > 0 && fc.openCount >= fc.s.o.FileLimit }

// deferOpen reports whether an open has to wait for other files to close; retry then runs when they have. If every open
// file is in use it returns false, because their users may be waiting for this open.
func (fc *fileCache) deferOpen(retry func()) bool {
	if !fc.atLimit() || !fc.reclaimDescriptors() {
		return false
	}
	fc.fdWaiters.enqueue(fc.s, retry)
	return true
}

// reclaimDescriptors closes the idle files, and flushes some dirty ones so that they can be closed too. It reports
// whether descriptors are about to be freed.
func (fc *fileCache) reclaimDescriptors() bool {
	fc.closeIdle()
	for _, seg := range fc.dirtySegs {
		if fc.closesInFlight+fc.flushesInFlight >= maxEarlyFlushes || fc.s.err != nil {
			break
		}
		if seg.canFlushEarly() {
			fc.flushEarly(seg)
		}
	}
	return fc.closesInFlight+fc.flushesInFlight > 0
}

// canFlushEarly reports whether the file has unflushed writes, no user, and no sweep that is about to flush it.
func (seg *segment) canFlushEarly() bool {
	return seg.fd >= 0 && seg.users == 0 && !seg.opening && seg.dirtyBytes() > 0 && seg.writtenBytesAtSweep == 0
}

// flushEarly flushes a file that nobody uses, ahead of its sweep, so that it can be closed.
func (fc *fileCache) flushEarly(seg *segment) {
	fc.addUser(seg)
	fc.flushesInFlight++
	upTo := seg.writtenBytes
	fc.s.submitAs(stat.WorkSweep, ring.Op{Kind: ring.Sync, FD: seg.fd}, func(op *ring.Op) {
		fc.flushesInFlight--
		switch {
		case op.Err == nil:
			fc.markFlushed(seg, upTo)
			fc.evictFromPageCache(seg)
		case !seg.st.dropped:
			fc.s.fail("flush segment", seg.st.path(seg), op.Err)
		}
		fc.release(seg)
		if len(fc.fdWaiters.retries) > 0 {
			fc.closeIdle()
		}
		fc.onDescriptorFreed()
	})
}

// onDescriptorFreed retries the waiting operations once the last close or early flush has completed.
func (fc *fileCache) onDescriptorFreed() {
	if fc.closesInFlight+fc.flushesInFlight == 0 && len(fc.fdWaiters.retries) > 0 {
		fc.fdWaiters.retryAll()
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

// evictFromPageCache drops a flushed file from the page cache, unless its partition was read recently. Recent records
// are served from the rounds in memory, so the pages would only grow the cache until the kernel has to reclaim some
// during a write. On a virtual machine that returns free memory to its host, a fresh page also costs twelve times as
// much as the write itself. The caller has acquired the file.
func (fc *fileCache) evictFromPageCache(seg *segment) {
	st := seg.st
	if !seg.inPageCache || fc.s.closing.started || st.id.Kind != Messages || (st.wasRead && fc.s.now-st.lastReadAt < keepCachedAfterRead) {
		return
	}
	seg.inPageCache = seg.dirtyBytes() > 0
	from := seg.evictedUpTo
	if st.sealedCheckpoint.Base == seg.base {
		seg.evictedUpTo = int64(st.sealedCheckpoint.Offset) &^ (ring.BlockSize - 1) // later bytes may be dirty again
	}
	evict := ring.Op{Kind: ring.Uncache, FD: seg.fd, Off: from}
	if seg == st.active {
		// An unfinished last block stays, or the next append would have to read it back.
		evict.Size = st.writeOffset&^(ring.BlockSize-1) - from
		if evict.Size <= 0 {
			return
		}
	}
	fc.addUser(seg)
	fc.s.submitAs(stat.WorkSweep, evict, func(*ring.Op) { fc.release(seg) })
}

// markDirty makes the next sweep flush a file. Until then it stays open, see release.
func (fc *fileCache) markDirty(seg *segment, n int) {
	if seg.idle {
		fc.idle.remove(seg)
	}
	seg.writtenBytes += int64(n)
	fc.dirtyBytes += int64(n)
	if !seg.inDirtyList {
		seg.inDirtyList = true
		fc.dirtySegs = append(fc.dirtySegs, seg)
	}
}
