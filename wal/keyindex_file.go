package wal

import (
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Key index files are never flushed, and recovery does not look at them. Checksums detect writes that a crash has torn.
// Each run also has an anchor, a fingerprint of its last record, which detects an index that was written for other
// records.

var errKeyIndexMismatch = errors.New("the key index was written for other records")

// isResourceShortage reports whether an error is a shortage of memory or descriptors, which says nothing about a file.
func isResourceShortage(err error) bool { return errors.Is(err, ErrNoMemory) || diskio.NoFiles(err) }

// readAt reads up to n bytes of a file. They are valid until then returns.
func (x *keyIndexer) readAt(fd int, off int64, n int, then func([]byte, error)) {
	if n == 0 {
		then(nil, nil)
		return
	}
	slab := x.s.allocReadBuffer(n)
	if slab == nil {
		then(nil, ErrNoMemory)
		return
	}
	x.s.submit(ring.Op{Kind: ring.Read, FD: fd, Off: off, Buf: slab.Bytes()[:n]}, func(op *ring.Op) {
		defer slab.Release()
		if op.Err != nil {
			then(nil, op.Err)
			return
		}
		then(op.Buf[:op.N], nil)
	})
}

func (x *keyIndexer) closeFile(fd int) {
	x.s.submit(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
}

// scheduleRebuild logs that k's file is unusable from k.firstUnindexed on, and queues k for backfill. The next write
// replaces that part of the file.
func (x *keyIndexer) scheduleRebuild(k *keyIndex, cause error) {
	x.rebuilds.Add(1)
	x.s.log.Warn("key index is unusable; rebuilding it", logevent.KeyIndexUnusable.Attr(),
		"path", k.seg.st.keyPath(k.seg.base), "from_sequence", k.firstUnindexed, "err", cause)
	x.queueBackfill(k)
}

// load reads the run headers of k's file and keeps those that are intact. After an error k is still not loaded.
func (x *keyIndexer) load(k *keyIndex, then func(error)) {
	x.s.submit(ring.Op{Kind: ring.Open, Path: k.seg.st.keyPath(k.seg.base), Flags: ring.ReadOnly}, func(op *ring.Op) {
		if diskio.NotExist(op.Err) {
			x.adoptRuns(k, nil, nil, then)
			return
		} else if op.Err != nil {
			x.adoptRuns(k, nil, op.Err, then)
			return
		}
		fd := op.FD
		end := func(runs []format.KeyRun, err error) {
			x.closeFile(fd)
			x.adoptRuns(k, runs, err, then)
		}
		x.s.submit(ring.Op{Kind: ring.Stat, FD: fd}, func(op *ring.Op) {
			if op.Err != nil {
				end(nil, op.Err)
				return
			}
			x.readRunHeaders(fd, op.Size, format.KeyChainStart(k.seg.st.id, k.seg.base), nil, end)
		})
	})
}

// readRunHeaders appends the runs after previous, up to the end of the file or the first error.
func (x *keyIndexer) readRunHeaders(fd int, size int64, previous format.KeyRun, runs []format.KeyRun, then func([]format.KeyRun, error)) {
	if previous.End() == size {
		then(runs, nil)
		return
	}
	x.readAt(fd, previous.End(), format.KeyRunHeaderLen, func(b []byte, err error) {
		var r format.KeyRun
		if err == nil {
			r, err = format.DecodeKeyRun(b, previous.End())
		}
		if err == nil {
			err = r.CheckAfter(&previous, size)
		}
		if err != nil {
			then(runs, err)
			return
		}
		x.readRunHeaders(fd, size, r, append(runs, r), then)
	})
}

// adoptRuns gives k the runs if the last one's anchor matches the segment. fault is why the rest of the file could not
// be read, if any.
func (x *keyIndexer) adoptRuns(k *keyIndex, runs []format.KeyRun, fault error, then func(error)) {
	finish := func(runs []format.KeyRun, fault error) {
		if k.isCurrent() && !k.loaded {
			k.loaded, k.runs = true, runs
			k.firstUnindexed = k.lastRun().Next
			if fault != nil {
				x.scheduleRebuild(k, fault)
			}
		}
		then(nil)
	}
	if isResourceShortage(fault) {
		then(fault)
		return
	}
	if len(runs) == 0 {
		finish(nil, fault)
		return
	}
	// Read the last indexed record. The segment may have been truncated and rewritten since the run was written.
	last := runs[len(runs)-1]
	x.readRecords(k.seg.st, last.Next-1, 1, func(c *Chunk, err error) {
		switch {
		case err != nil:
			then(err)
		case c == nil || c.Last()+1 != last.Next || last.Next > k.nextSegmentBase() || format.KeyAnchor(c.Bytes()) != last.Anchor:
			finish(nil, errKeyIndexMismatch)
		default:
			finish(runs, fault)
		}
	})
}

// writeNextClosedTable appends a closed table of the first index in writeQueue to its file.
func (x *keyIndexer) writeNextClosedTable() {
	s, k := x.s, x.writeQueue[0]
	if !k.isCurrent() {
		x.reset(k)
	}
	if k.closedTableCount == 0 {
		k.inWriteQueue, x.writeQueue[0] = false, nil
		x.writeQueue = x.writeQueue[1:]
		if len(x.writeQueue) == 0 {
			x.freeUnservedTables()
		}
		return
	}
	t, last := k.tables[0], k.lastRun()
	r := last.Follow(t)
	size := int(r.End() - r.Offset)
	var slab *ring.Slab
	if room := s.o.Keys.Room; !s.spaceWaiters.diskFull && (room == nil || room() >= int64(size)) {
		slab = s.allocReadBuffer(size)
	}
	if slab == nil {
		x.writeAt = s.now + keyIndexRetryDelay
		return
	}
	r.Put(slab.Bytes(), t)
	s.freeSpace.spend(size)
	x.busy = true
	k.seg.st.sideFileJobs++ // keeps the partition's files from being removed meanwhile
	x.writeFile(k.seg.st.keyPath(k.seg.base), r.Offset, slab.Bytes()[:size], func(err error) {
		slab.Release()
		k.seg.st.sideFileJobs--
		x.busy = false
		if err != nil {
			x.postponeWrite(k, err)
			return
		}
		x.writeFailed = false
		x.writtenBytes.Add(uint64(size))
		if k.isCurrent() {
			k.runs, k.tables, k.closedTableCount = append(k.runs, r), slices.Delete(k.tables, 0, 1), k.closedTableCount-1
			x.memoryBytes.Add(-int64(t.Memory()))
		}
	})
}

// postponeWrite keeps k's tables in memory and lets the other indexes go first.
func (x *keyIndexer) postponeWrite(k *keyIndex, err error) {
	x.writeQueue, x.writeAt = append(x.writeQueue[1:], k), x.s.now+keyIndexRetryDelay
	if isResourceShortage(err) || !k.isCurrent() {
		return
	}
	if !x.writeFailed {
		x.s.log.Warn("cannot write a key index; retrying", logevent.KeyIndexWriteFailed.Attr(), "path", k.seg.st.keyPath(k.seg.base), "err", err)
	}
	x.writeFailed, x.writeAt = true, x.s.now+keyIndexFaultDelay
}

// writeFile replaces everything from off on with b.
func (x *keyIndexer) writeFile(path string, off int64, b []byte, then func(error)) {
	x.s.submit(ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create}, func(op *ring.Op) {
		if op.Err != nil {
			then(op.Err)
			return
		}
		fd := op.FD
		end := func(op *ring.Op) {
			err := op.Err
			x.s.submit(ring.Op{Kind: ring.Close, FD: fd}, func(op *ring.Op) { then(errors.Join(err, op.Err)) })
		}
		x.s.submit(ring.Op{Kind: ring.Truncate, FD: fd, Size: off}, func(op *ring.Op) {
			if op.Err != nil {
				end(op)
				return
			}
			x.s.submit(ring.Op{Kind: ring.Write, FD: fd, Off: off, Buf: b}, end)
		})
	})
}

// removeNextIndexFile deletes one file of a topic that is no longer indexed.
func (x *keyIndexer) removeNextIndexFile() {
	seg := x.removalQueue[0]
	x.removalQueue[0], x.removalQueue = nil, x.removalQueue[1:]
	if seg.keys != nil || !seg.st.isServed() {
		return // the topic is indexed again, or the partition is deleted, being reset or quarantined
	}
	x.busy = true
	seg.st.sideFileJobs++
	x.s.submit(ring.Op{Kind: ring.Remove, Path: seg.st.keyPath(seg.base)}, func(op *ring.Op) {
		x.busy = false
		seg.st.sideFileJobs--
		if op.Err != nil && !diskio.NotExist(op.Err) {
			x.s.log.Warn("cannot remove a key index; retrying at the next start", logevent.FileRemoveFailed.Attr(), "path", op.Path, "err", op.Err)
		}
	})
}
