package wal

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Retention takes two steps, so that all nodes keep the same records. The node that decides calls Expire to find the
// records beyond a topic's limits. Every node then calls Trim, which removes a segment once none of its records is
// needed.

// trimmer takes expired segments out of their partitions and removes their files.
type trimmer struct {
	s *Store
	// trimPoints holds each partition's requested first sequence. hasBlockedTrims is set if a trim met a segment in use
	// and must be retried.
	trimPoints      map[StreamID]Sequence
	hasBlockedTrims bool
	// awaitingCheckpoints holds trimmed segments until both table slots omit them. Their files then move to
	// pendingRemoval, and are removed one at a time.
	awaitingCheckpoints []*trimmedSegment
	pendingRemoval      []string
	removing            bool
	// hasUnremovedSegments says that recovery found trimmed segments that were not removed.
	hasUnremovedSegments bool
}

// trimmedSegment is a segment that was detached from its partition. Its files are removed only when both slots of the
// checkpoint table omit it, because recovery uses the older slot if the newer one is corrupt.
type trimmedSegment struct {
	paths                []string
	checkpointsSinceTrim int
	// trimInCurrentCheckpoint is set if the table being written reflects the trim.
	trimInCurrentCheckpoint bool
}

// Trim removes, in the background, a partition's segments whose records all precede first. Earlier records stay
// readable while they share a segment with later ones. Segments that are in use or not yet written are removed later.
func (s *Store) Trim(id StreamID, first Sequence) {
	if id.Kind != Messages {
		panic("wal: only partitions are trimmed")
	}
	if _, gone := s.droppedTopics[id.Topic]; gone || first <= s.trims.trimPoints[id] {
		return
	}
	s.trims.trimPoints[id] = first
	s.kept.mayHaveRemovable = true
	if st := s.streams.get(id); st != nil && s.err == nil {
		if a := st.active; a != nil && first > a.base && st.nextSequenceToWrite > a.base {
			st.rollPending = true // as in expiryTask.tryFindFirstKept, which may have run on another node
		}
		s.trims.trim(st, first)
	}
}

// Raise advances a partition that ends before first to first, and reports whether it did. Call it between Open and the
// first Add if the earlier records are known to be trimmed but neither the journal nor the table recorded that, so that
// their sequences are not assigned again. It fails while earlier records wait for disk space.
func (s *Store) Raise(id StreamID, first Sequence) (raised bool, err error) {
	st := s.streams.get(id)
	if st == nil {
		st = newStream(s, id)
	}
	if st.nextAddedSequence >= first || st.quarantineErr != nil {
		return false, nil
	}
	if st.firstUnwrittenRun != len(st.runs) || st.writesInFlight > 0 || slices.ContainsFunc(st.segs, func(seg *segment) bool { return seg.pendingWrites > 0 }) {
		return false, fmt.Errorf("%v cannot advance to record %d because the disk is too full to write earlier records: free some space and restart", id, first)
	}
	s.files.dirtySegs = slices.DeleteFunc(s.files.dirtySegs, func(seg *segment) bool { return seg.st == st })
	st.nextAddedSequence = first
	s.trims.detachAll(st)
	s.table.rowEstimate = 0 // forces a recount
	s.sweep.wanted = true   // without a table, recovery would see a gap before first
	return true, nil
}

// detachAll detaches every segment of a partition that has no record to keep or to write.
func (tr *trimmer) detachAll(st *stream) {
	if len(st.segs) > 0 {
		// Remove the partition's checkpoint file too, or recovery would look for a segment that is gone.
		tr.awaitingCheckpoints = append(tr.awaitingCheckpoints, &trimmedSegment{paths: []string{filepath.Join(st.dir, format.CheckpointFile)}})
	}
	for len(st.segs) > 0 {
		tr.detachOldest(st)
	}
	st.checkpointFileNext = 0
	st.active, st.writeOffset, st.needsTruncate, st.hasIndexFile, st.rollPending = nil, 0, false, false, false
	st.index = format.IndexBuilder{}
	st.sealedCheckpoint, st.durableCheckpoint = format.Checkpoint{}, format.Checkpoint{}
	st.nextSequenceToWrite = st.nextAddedSequence
	st.readableSeg, st.readableOff, st.readableNext = nil, 0, st.nextAddedSequence
	tr.setFirst(st, st.nextAddedSequence)
}

// step retries the outstanding trims. It runs after each sweep, and while the disk is full.
func (tr *trimmer) step() {
	tr.hasBlockedTrims = false
	if len(tr.trimPoints) > 0 {
		for _, st := range tr.s.streamList {
			if first := tr.trimPoints[st.id]; st.first < first {
				tr.trim(st, first)
			}
		}
	}
}

// retryBlocked retries a partition's trim, which a side file may have blocked. The end of the next sweep might find it
// blocked by another.
func (tr *trimmer) retryBlocked(st *stream) {
	if first := tr.trimPoints[st.id]; tr.hasBlockedTrims && st.first < first && tr.s.err == nil {
		tr.trim(st, first)
	}
}

// trim detaches the partition's segments that lie entirely before first.
func (tr *trimmer) trim(st *stream, first Sequence) {
	s := tr.s
	if st.dropped || st.resetting || st.trimBlocked() || s.recovering || s.closing.started || len(st.segs) == 0 {
		return
	}
	if !st.needsFirstSequenceRow && !tr.firstSequenceRowFits() {
		return
	}
	first = st.copies.limitTrim(st.segs[0].base, first)
	if oldest := st.segs[0].base; oldest > st.first && oldest <= first {
		tr.setFirst(st, oldest) // the first sequence was lost with the checkpoint table
	}
	for len(st.segs) > 1 && st.segs[1].base <= first && st.segs[0].base < st.durableCheckpoint.Base {
		if !st.segs[0].isQuiescent() {
			tr.hasBlockedTrims = true
			return
		}
		tr.detachOldest(st)
		tr.setFirst(st, st.segs[0].base)
	}
	if first < st.nextAddedSequence || len(st.segs) != 1 {
		return
	}
	// A table in progress may still have a row for the last segment. A sweep in an earlier phase is no obstacle, and
	// may itself be waiting for this segment's space.
	if s.sweep.phase == sweepTable || s.table.writingInterim || !st.fullyCheckpointed() {
		tr.hasBlockedTrims = true
		return
	}
	tr.detachAll(st)
}

// setFirst sets the partition's first sequence, which checkpoint tables record from now on.
func (tr *trimmer) setFirst(st *stream, first Sequence) {
	if !st.needsFirstSequenceRow && tr.s.table.rowEstimate > 0 {
		tr.s.table.rowEstimate++
	}
	st.first, st.needsFirstSequenceRow = first, true
}

// firstSequenceRowFits reports whether the table can take another row for a first sequence. It cannot grow on a full
// disk.
func (tr *trimmer) firstSequenceRowFits() bool {
	s := tr.s
	t := &s.table
	switch {
	case 2*len(s.streamList) > format.MaxTableRows: // every partition may come to need two rows
		if !t.warnedTooManyRows {
			t.warnedTooManyRows = true
			s.log.Warn("shard has too many partitions for retention; old segments are kept",
				logevent.RetentionPartitionLimit.Attr(), "partitions", len(s.streamList), "most", format.MaxTableRows/2)
		}
		return false
	case !s.spaceWaiters.diskFull:
		return true
	}
	if t.rowsCountedAt != s.now || t.rowEstimate == 0 {
		t.rowsCountedAt, t.rowEstimate = s.now, len(s.streamList)
		for _, st := range s.streamList {
			if st.needsFirstSequenceRow {
				t.rowEstimate++
			}
		}
	}
	return t.rowsFitSlot(t.rowEstimate + 1)
}

// isQuiescent reports whether the segment is flushed, unused, and has no operation in progress.
func (seg *segment) isQuiescent() bool {
	return seg.users == 0 && seg.pendingWrites == 0 && seg.dirtyBytes() == 0 && !seg.inDirtyList && !seg.opening && !seg.openingDirect &&
		len(seg.indexWaiters) == 0 && seg.st.sideFileJobs == 0
}

// fullyCheckpointed reports whether all the partition's records are in its files and covered by the table.
func (st *stream) fullyCheckpointed() bool {
	return st.firstUnwrittenRun == len(st.runs) && !st.inPass && !st.busy && st.writesInFlight == 0 && st.pinnedSegment == nil && !st.writtenSinceSweep &&
		st.durableCheckpoint.Next == st.nextAddedSequence && st.sealedCheckpoint == st.durableCheckpoint && st.segs[0].isQuiescent()
}

// detachOldest takes the oldest segment out of a partition and queues its files for removal.
func (tr *trimmer) detachOldest(st *stream) {
	seg := st.segs[0]
	tr.awaitingCheckpoints = append(tr.awaitingCheckpoints, &trimmedSegment{paths: append(st.sidePaths(seg.base), st.path(seg))})
	if seg.fd >= 0 {
		if seg.idle {
			tr.s.files.idle.remove(seg)
		}
		tr.s.files.closeFile(seg)
	}
	tr.s.sideFiles.forget(seg)
	st.segs = slices.Delete(st.segs, 0, 1)
}

// onCheckpointStarted notes which trims the checkpoint table being built reflects.
func (tr *trimmer) onCheckpointStarted() {
	for _, c := range tr.awaitingCheckpoints {
		c.trimInCurrentCheckpoint = true
	}
}

// onCheckpointDurable queues the files for removal that two durable tables have now omitted.
func (tr *trimmer) onCheckpointDurable() {
	kept := tr.awaitingCheckpoints[:0]
	for _, c := range tr.awaitingCheckpoints {
		if c.trimInCurrentCheckpoint {
			c.trimInCurrentCheckpoint = false
			c.checkpointsSinceTrim++
		}
		if c.checkpointsSinceTrim < 2 {
			kept = append(kept, c)
			continue
		}
		tr.pendingRemoval = append(tr.pendingRemoval, c.paths...)
	}
	clear(tr.awaitingCheckpoints[len(kept):])
	tr.awaitingCheckpoints = kept
}

// cancelRemovals forgets the queued removals in a directory that a reset will empty. New files may reuse the names.
func (tr *trimmer) cancelRemovals(dir string) {
	in := func(path string) bool { return filepath.Dir(path) == dir }
	tr.awaitingCheckpoints = slices.DeleteFunc(tr.awaitingCheckpoints, func(c *trimmedSegment) bool { return in(c.paths[0]) })
	tr.pendingRemoval = slices.DeleteFunc(tr.pendingRemoval, in)
}

// removeLeftovers queues the removal of trimmed segments that an earlier process left. It runs after this process's
// first table, when both slots have the partitions' first sequences.
func (tr *trimmer) removeLeftovers() {
	if !tr.hasUnremovedSegments || tr.s.recovering {
		return
	}
	tr.hasUnremovedSegments = false
	for _, st := range tr.s.streamList {
		if st.id.Kind != Messages || st.quarantineErr != nil || st.resetting || len(st.staleBases) == 0 {
			continue
		}
		st.staleBases = slices.DeleteFunc(st.staleBases, func(base Sequence) bool {
			if base >= st.first {
				return false
			}
			tr.pendingRemoval = append(append(tr.pendingRemoval, st.sidePaths(base)...), st.path(newSegment(st, base)))
			return true
		})
	}
}

// removeNext removes the queued files one at a time. The next start finds any that a shutdown leaves.
func (tr *trimmer) removeNext() {
	s := tr.s
	if len(tr.pendingRemoval) == 0 || tr.removing || s.closing.started || !s.trash.tryStartRemoval(len(tr.pendingRemoval)) {
		return
	}
	path := tr.pendingRemoval[0]
	tr.pendingRemoval = tr.pendingRemoval[1:]
	if len(tr.pendingRemoval) == 0 {
		tr.pendingRemoval = nil
	}
	s.filesSincePause++
	tr.removing = true
	s.trash.remove(path, func(op *ring.Op) {
		tr.removing = false
		if op.Err != nil && !diskio.NotExist(op.Err) {
			s.log.Warn("cannot remove an expired file; retrying at the next start", logevent.FileRemoveFailed.Attr(), "path", path, "err", op.Err)
		}
		tr.removeNext()
	})
}
