package wal

import (
	"errors"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Besides adding records, a catch-up moves the ledger and the metadata log to a snapshot (Install) and resets
// partitions (Skip, Reset). A power cut at any point leaves recoverable files: a snapshot takes effect when it is
// renamed into place, and a partition's files are removed only once the checkpoint table omits them.

// Install saves a snapshot received from another node during a catch-up.
//
// A metadata or cursor snapshot replaces all records up to position. If the local log ends earlier, it continues at
// position+1 in a new file; if it reaches further or has a newer snapshot, it is unchanged. Quarantined metadata is
// served again from the next start. For the deduplication snapshot, position is the RoundNumber of the last round added
// on this node, as in SaveSnapshot.
//
// The store keeps data. done, which may be nil, runs once the snapshot is durable and the log accepts position+1,
// possibly at once. It never runs after a failure; see Err. Install panics on a standalone broker.
func (s *Store) Install(kind SnapshotKind, position uint64, epoch Epoch, data []byte, done func()) {
	if !s.replicated {
		panic("wal: Install in the store of a node on its own")
	}
	if done == nil {
		done = func() {}
	}
	id, isLog := logStreamForSnapshot(kind)
	if newest := s.snaps.newestPosition(id.Kind); isLog && newest > 0 && newest >= position {
		done()
		return
	}
	s.saveSnapshot(kind, position, epoch, data, func() {
		if isLog {
			s.resumeAfterSnapshot(id, position)
		}
		done()
	})
}

// GiveUpMetadata resumes the checkpoints that quarantined metadata has suspended, for a node that will Install a peer's
// metadata. The journal can then be trimmed and partitions reset; otherwise a catch-up larger than the journal could
// never finish. A start before the Install finds the metadata still quarantined, but without its records in the
// journal. It does nothing if the metadata is not quarantined.
func (s *Store) GiveUpMetadata() { s.sweep.resumeCheckpoints() }

// resumeAfterSnapshot lets a log continue after an installed snapshot.
func (s *Store) resumeAfterSnapshot(id StreamID, position uint64) {
	if id.Kind == Metadata {
		s.metadataQuarantined = false
		s.sweep.resumeCheckpoints()
	}
	st := s.streams.get(id)
	if st == nil {
		st = newStream(s, id)
		st.dirMade = true
	}
	st.skipPastSnapshot(position)
}

// skipPastSnapshot makes a log that ends before position continue at position+1, in a new file.
func (st *stream) skipPastSnapshot(position uint64) {
	if next := Sequence(position) + 1; st.nextAddedSequence < next {
		st.nextAddedSequence, st.rollPending = next, true
	}
}

// logStreamForSnapshot returns the log that a snapshot of this kind replaces.
func logStreamForSnapshot(k SnapshotKind) (id StreamID, ok bool) {
	switch k {
	case SnapshotMetadata:
		return StreamID{Kind: Metadata}, true
	case SnapshotCursors:
		return StreamID{Kind: Ledger}, true
	default:
		return StreamID{}, false
	}
}

// newestPosition returns the position of the newest snapshot of a log; 0 where there is none.
func (n *snapshots) newestPosition(kind StreamKind) uint64 {
	switch {
	case kind == Ledger:
		return n.cursorsPosition
	case kind == Metadata && len(n.metadata) > 0:
		return n.metadata[len(n.metadata)-1].Position
	default:
		return 0
	}
}

// partitionResetter empties partitions for Skip and Reset.
type partitionResetter struct {
	s    *Store
	list []*partitionReset
	// replacements wait to link their files, which then go to Store.kept.
	replacements []*partitionReplacement
}

// resetPhase is the progress of a partitionReset.
type resetPhase uint8

const (
	// resetWaiting waits until no file of the partition is being created or written.
	resetWaiting resetPhase = iota
	// resetSweeping waits for a checkpoint table that omits the old files and records the new first sequence.
	resetSweeping
	// resetRemoving removes the old files.
	resetRemoving
	resetDone
)

// partitionReset is a Store.Reset in progress.
type partitionReset struct {
	id    StreamID
	first Sequence
	phase resetPhase
	// old is the previous stream, or nil. st replaces it.
	old, st *stream
	done    func()
}

// Skip makes a partition continue at next, for a catch-up from a node that no longer has the earlier records. The
// existing segments are no longer served, and are kept as by Replace. An intact partition that has reached next is
// unchanged.
//
// done, which may be nil, runs once the change is durable and the partition accepts records, possibly at once. That
// takes a sweep, which concurrent requests share, and records added meanwhile are discarded. done never runs after a
// failure or StartClose. After a crash the partition is either unchanged or begins at next.
func (s *Store) Skip(id StreamID, next Sequence, done func()) {
	st := s.streams.get(id)
	if (st != nil && st.quarantineErr == nil && st.nextAddedSequence >= next) || (st == nil && next <= format.FirstSequence) {
		if done != nil {
			done()
		}
		return
	}
	s.Replace(id, next, done)
}

// Reset empties a partition and makes it begin at first, usually 1. It removes its files and clears any quarantine; a
// repair uses Replace instead. It otherwise behaves like Skip, except that a crash may also leave a prefix of the old
// partition.
func (s *Store) Reset(id StreamID, first Sequence, done func()) {
	if id.Kind != Messages || first == 0 {
		panic("wal: only a partition can be restarted, at a sequence of at least 1")
	}
	if _, gone := s.droppedTopics[id.Topic]; gone || s.err != nil {
		if done != nil && s.err == nil {
			done()
		}
		return
	}
	r := &partitionReset{id: id, first: first, old: s.streams.get(id), done: done}
	if r.old != nil {
		r.old.resetting = true
	}
	s.resets.list = append(s.resets.list, r)
	s.resets.step()
}

// step advances the replacements and resets in progress.
func (rs *partitionResetter) step() {
	s := rs.s
	if s.err == nil && !s.closing.started {
		rs.replacements = slices.DeleteFunc(rs.replacements, (*partitionReplacement).start)
		s.kept.step()
	}
	// Also during a shutdown, whose sweep waits for them.
	if k := s.kept; len(k.pendingLinks) > 0 && !k.busy && s.err == nil {
		k.runPendingLinks(k.pendingLinks)
	}
	// A file on its way to the trash still has a name that the new files may reuse.
	for i := 0; i < len(rs.list) && s.err == nil && !s.closing.started && s.trash.moves == 0; i++ {
		// Wait for any table in progress: it may not cover all rounds with records of the old files.
		if r := rs.list[i]; r.phase == resetWaiting && r.idle() && s.sweep.phase == sweepIdle && !s.table.writingInterim {
			rs.detachOldStream(r)
		}
	}
	kept := rs.list[:0]
	for _, r := range rs.list {
		if r.phase != resetDone {
			kept = append(kept, r)
		}
	}
	clear(rs.list[len(kept):])
	rs.list = kept
}

// idle reports whether the old files have no operation in progress other than reads, which need not be waited for.
func (r *partitionReset) idle() bool {
	old := r.old
	return old == nil || old.dropped || (!old.inPass && !old.busy && old.sideFileJobs == 0 && old.writesInFlight == 0)
}

// detachOldStream takes the old files out of the store and asks for a table without them.
func (rs *partitionResetter) detachOldStream(r *partitionReset) {
	s := rs.s
	if r.old != nil && r.old.dropped {
		// The topic was deleted meanwhile, or another reset replaced the stream.
		r.old = s.streams.get(r.id)
		if r.old == nil {
			rs.finish(r)
			return
		}
		r.old.resetting = true
		if !r.idle() {
			return
		}
	}
	s.trims.cancelRemovals(format.StreamDir(s.o.Dir, s.o.Journal, r.id))
	dirMade := false
	if old := r.old; old != nil {
		dirMade = old.dirMade
		old.dropped = true
		s.writer.discardPendingRuns(old)
		s.removeStream(old)
		s.files.closeStream(old)
	}
	st := newStream(s, r.id)
	st.first, st.nextAddedSequence, st.nextSequenceToWrite, st.dirMade = r.first, r.first, r.first, dirMade
	st.needsFirstSequenceRow, st.resetting = true, true
	r.st, r.phase = st, resetSweeping
	s.sweep.wanted = true
}

// removeStream takes a stream out of the store's lists. Its files are closed with their last user.
func (s *Store) removeStream(st *stream) {
	s.streams.remove(st.id)
	for i, x := range s.streamList {
		if x == st {
			s.streamList = append(s.streamList[:i], s.streamList[i+1:]...)
			return
		}
	}
}

// onCheckpointDurable removes the old files of the resets that a sweep's table completes. A sweep that began after the
// detachOldStream covers every round with old records, except rounds added since.
func (rs *partitionResetter) onCheckpointDurable() {
	rs.s.kept.mayHaveRemovable = true
	for _, r := range rs.list {
		switch {
		case r.phase != resetSweeping:
		case r.st.lastSkippedRound > rs.s.checkpointedRound:
			rs.s.sweep.wanted = true // recovery would replay the discarded records
		default:
			r.phase = resetRemoving
			rs.removeOld(r)
		}
	}
	rs.step()
}

// awaitsCheckpoint reports whether a reset waits for a sweep's table. No interim table may be written then.
func (rs *partitionResetter) awaitsCheckpoint() bool {
	return slices.ContainsFunc(rs.list, func(r *partitionReset) bool { return r.phase == resetSweeping })
}

// removeOld empties the partition's directory. The checkpoint file goes first, because it would point recovery at the
// old segments. Reports go last, so that a quarantined partition is not served while old files remain.
func (rs *partitionResetter) removeOld(r *partitionReset) {
	s := rs.s
	dir := r.st.dir
	s.submit(ring.Op{Kind: ring.ReadDir, Path: dir}, func(op *ring.Op) {
		if diskio.NotExist(op.Err) {
			rs.finish(r)
			return
		}
		if diskio.NoFiles(op.Err) && s.files.waitForDescriptor("list partition", op.Err, func() { rs.removeOld(r) }) {
			return
		}
		if op.Err != nil {
			s.fail("list partition", dir, op.Err)
			return
		}
		var steps, reports []ring.Op
		for _, name := range op.Names {
			remove := ring.Op{Kind: ring.Remove, Path: filepath.Join(dir, name)}
			switch {
			case isReport(name):
				reports = append(reports, remove)
			case name == format.CheckpointFile:
				steps = append([]ring.Op{remove, {Kind: ring.SyncDir, Path: dir}}, steps...)
			default:
				steps = append(steps, remove)
			}
		}
		flush := ring.Op{Kind: ring.SyncDir, Path: dir}
		steps = append(steps, flush)
		if len(reports) > 0 {
			steps = append(append(steps, reports...), flush)
		}
		rs.removeInOrder(r, steps)
	})
}

// removeInOrder runs removals, and the directory flushes that make them durable, and then finishes the reset.
func (rs *partitionResetter) removeInOrder(r *partitionReset, steps []ring.Op) {
	if len(steps) == 0 {
		rs.finish(r)
		return
	}
	rest := func() { rs.removeInOrder(r, steps[1:]) }
	if steps[0].Kind == ring.Remove {
		rs.s.trash.remove(steps[0].Path, func(op *ring.Op) {
			if !rs.failOnRemovalError(op) {
				rest()
			}
		})
		return
	}
	var flushes []ring.Op
	for _, dir := range rs.s.trash.dirsOfRemovals(steps[0].Path) {
		flushes = append(flushes, ring.Op{Kind: ring.SyncDir, Path: dir})
	}
	rs.s.submitInOrder(stat.WorkRemoval, flushes, rs.failOnRemovalError, rest)
}

// failOnRemovalError fails the store if a step of removeInOrder has ended with a serious error, and reports whether so.
func (rs *partitionResetter) failOnRemovalError(op *ring.Op) bool {
	switch {
	case op.Err == nil, diskio.NotExist(op.Err): // a deleted topic's directory has another name
		return false
	case errors.Is(op.Err, unix.ENOTEMPTY):
		rs.s.log.Warn("leaving an unknown directory inside a partition", logevent.UnknownDirectory.Attr(),
			"path", op.Path)
		return false
	default:
		rs.s.fail("remove a partition's files", op.Path, op.Err)
		return true
	}
}

// finish completes a reset and calls its callback.
func (rs *partitionResetter) finish(r *partitionReset) {
	r.phase = resetDone
	if r.st != nil {
		r.st.resetting, r.st.needsFirstSequenceRow = false, r.first > format.FirstSequence
	}
	if r.done != nil {
		r.done()
	}
	rs.step()
}
