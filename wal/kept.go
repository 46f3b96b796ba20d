package wal

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// keptFile is a segment, with its index, that is no longer part of its partition. It stays on disk until the partition
// has durable copies of its records again, because it may be the only copy; see Store.Replace.
type keptFile struct {
	id       StreamID
	pathStem string // the path without its suffix
	// first and last bound its sequences. last is 0 while it is unknown; lastSequenceScanBegun is set once a scan for
	// last has begun.
	first, last           Sequence
	lastSequenceScanBegun bool
	// setAside is set if the file was moved by SetAside, and may belong to an earlier topic with the same id.
	setAside bool
	// maybeUncommitted is set if the file was written by KeepPending, so its records may never have been committed.
	maybeUncommitted bool
}

const (
	keptPrefix    = "kept-"
	pendingPrefix = "pending-"
)

func (f *keptFile) prefix() string {
	if f.maybeUncommitted {
		return pendingPrefix
	}
	return keptPrefix
}

// holdsCommittedRecords reports whether the file is known to hold committed records of the current partition.
func (f *keptFile) holdsCommittedRecords() bool { return !f.setAside && !f.maybeUncommitted }

// name returns the file's name in its topic's directory, without the suffix.
func (f *keptFile) name(serial uint64) string {
	return fmt.Sprintf(f.prefix()+"%d-%020d-%d-%d", f.id.Partition, uint64(f.first), uint64(f.last), serial)
}

func (f *keptFile) paths() [2]string {
	return [2]string{f.pathStem + format.IndexSuffix, f.pathStem + format.SegmentSuffix}
}

// segmentFiles returns the segments among the sorted names of a partition's directory. The last one's end is unknown.
func segmentFiles(id StreamID, dir string, names []string) (files []*keptFile) {
	for _, name := range names {
		if base, ok := format.ParseLogName(Messages, name); ok {
			if n := len(files); n > 0 {
				files[n-1].last = base - 1
			}
			files = append(files, &keptFile{id: id, pathStem: filepath.Join(dir, format.SequenceName(base)), first: base})
		}
	}
	return files
}

// keptSegments tracks a store's kept files, and removes those that are replaced. Their names are its only persistent
// state.
type keptSegments struct {
	s             *Store
	files         []*keptFile
	highestSerial uint64 // the highest in any name
	// mayHaveRemovable is set if a checkpoint or a trim may have made kept files removable. busy is set while a file is
	// being scanned, linked or removed.
	mayHaveRemovable, busy bool
	// setAsideReclaimStarted is set once ReclaimSetAside has been called.
	setAsideReclaimStarted bool
	// pendingLinks are the remaining operations that give the segments of RaiseKeeping their kept names. No table is
	// written until they are done.
	pendingLinks []ring.Op
}

func (k *keptSegments) add(files ...*keptFile) {
	k.files, k.mayHaveRemovable = append(k.files, files...), true
}

// addIfKept adds a file of a topic's directory if its name is that of a kept file. Names must come in sorted order, so
// that a segment and its index are added only once.
func (k *keptSegments) addIfKept(topic uint16, name string) {
	pending := strings.HasPrefix(name, pendingPrefix)
	if !pending && !strings.HasPrefix(name, keptPrefix) {
		return
	}
	name = strings.TrimSuffix(name, filepath.Ext(name))
	f := &keptFile{
		id: StreamID{Kind: Messages, Topic: topic}, pathStem: filepath.Join(format.TopicDir(k.s.o.Dir, topic), name),
		maybeUncommitted: pending,
	}
	var serial uint64
	_, err := fmt.Sscanf(name, f.prefix()+"%d-%d-%d-%d", &f.id.Partition, &f.first, &f.last, &serial)
	if n := len(k.files); err != nil || f.name(serial) != name || (n > 0 && k.files[n-1].pathStem == f.pathStem) {
		return
	}
	k.highestSerial = max(k.highestSerial, serial)
	k.add(f)
}

// runNextLinkOp runs the first of the operations that give segments their kept names, and calls next with the remaining
// ones. It retries while the disk is full. Any other failure stops the store before it can remove the originals.
func (k *keptSegments) runNextLinkOp(ops []ring.Op, next func([]ring.Op)) {
	s := k.s
	s.submit(ops[0], func(op *ring.Op) {
		switch {
		case op.Err == nil || diskio.NotExist(op.Err): // the segment has no index, or was trimmed meanwhile
			next(ops[1:])
		case op.Kind == ring.Link && diskio.NoLinks(op.Err):
			// The file system has no hard links, so rename instead. A crash before the next checkpoint then leaves the
			// partition quarantined, but loses no file.
			ops[0].Kind = ring.Rename
			next(ops)
		case op.Kind == ring.SyncDir && NoSpace(op.Err), // after a failed flush, a retry proves nothing
			!s.retryOnShortage("keep segment", op.Err, func() { next(ops) }):
			s.fail("keep segment", op.Path, op.Err)
		}
	})
}

// highestKnownLastSequence returns the highest last sequence of the kept segments that begin at first, or 0.
func (k *keptSegments) highestKnownLastSequence(id StreamID, first Sequence) (last Sequence) {
	for _, f := range k.files {
		if f.id == id && f.first == first && f.holdsCommittedRecords() {
			last = max(last, f.last)
		}
	}
	return last
}

// isBeforeTrimPoint reports whether all of a file's records precede its partition's trim point.
func (k *keptSegments) isBeforeTrimPoint(f *keptFile) bool {
	return f.last != 0 && f.last < k.s.trims.trimPoints[f.id]
}

// isReplaced reports whether each sequence from first to last is trimmed, or checkpointed in an intact partition.
func (k *keptSegments) isReplaced(id StreamID, first, last Sequence) bool {
	st, trimmedBefore := k.s.streams.get(id), k.s.trims.trimPoints[id]
	if st != nil {
		trimmedBefore = st.copies.limitTrim(first, trimmedBefore)
	}
	if first = max(first, trimmedBefore); first > last {
		return true
	}
	return st != nil && st.quarantineErr == nil && !st.resetting && st.first <= first && last < st.durableCheckpoint.Next
}

// step removes, one at a time, the files whose records are all trimmed or checkpointed again. It first scans a file
// whose last sequence is unknown.
func (k *keptSegments) step() {
	s := k.s
	if !k.mayHaveRemovable || s.recovering {
		return
	}
	k.files = slices.DeleteFunc(k.files, func(f *keptFile) bool {
		_, gone := s.droppedTopics[f.id.Topic]
		return gone
	})
	if k.busy || len(k.pendingLinks) > 0 {
		return
	}
	for i, f := range k.files {
		switch {
		case !k.isReplaced(f.id, f.first, max(f.first, f.last)):
		case f.last != 0:
			k.files = slices.Delete(k.files, i, i+1)
			paths := f.paths()
			k.remove(paths[:])
			return
		case !f.lastSequenceScanBegun:
			k.findLastSequence(f)
			return
		}
	}
	k.mayHaveRemovable = false
}

// remove deletes a kept segment and its index. It needs no flush, because a file that a crash brings back is removed
// again.
func (k *keptSegments) remove(paths []string) {
	k.busy = len(paths) > 0
	if !k.busy {
		return
	}
	k.s.trash.remove(paths[0], func(op *ring.Op) {
		if op.Err != nil && !diskio.NotExist(op.Err) {
			k.s.log.Warn("cannot remove a replaced segment; retrying at the next start",
				logevent.FileRemoveFailed.Attr(), "path", op.Path, "err", op.Err)
		}
		k.remove(paths[1:])
	})
}

// findLastSequence finds a file's last sequence. If damage stops the scan, the file is not removed.
func (k *keptSegments) findLastSequence(f *keptFile) {
	s, seg := k.s, f.segment()
	f.lastSequenceScanBegun, k.busy = true, true
	end := func(err error) {
		k.busy = false
		if err != nil {
			s.log.Warn("cannot tell whether a kept segment is replaced; remove it once this node is healthy",
				logevent.KeptSegmentStays.Attr(), "path", seg.st.path(seg), "err", err)
		}
	}
	s.files.acquire(seg, func(err error) {
		if err != nil {
			end(err)
			return
		}
		s.submit(ring.Op{Kind: ring.Stat, FD: seg.fd}, func(op *ring.Op) {
			c := &segmentScanner{s: s, seg: seg, endOffset: op.Size}
			scanned := func(err error) {
				s.files.release(seg)
				if err == nil {
					f.last = max(f.first+1, c.next) - 1
				}
				end(err)
			}
			if op.Err != nil || op.Size <= format.SegmentHeaderLen {
				scanned(op.Err)
				return
			}
			c.run(scanned)
		})
	})
}
