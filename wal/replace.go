package wal

import (
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// Replace is Reset for a partition whose replacement has yet to arrive. Its segments stay, as kept-* in the topic's
// directory. Each is removed when the partition has checkpointed its records again, when Trim covers them, or with the
// topic. No records of the partition may be added until done runs.
func (s *Store) Replace(id StreamID, first Sequence, done func()) {
	st := s.streams.get(id)
	if st == nil || mutant.Is("discard-before-repair") {
		s.Reset(id, first, done)
		return
	}
	r := &partitionReplacement{s: s, st: st, first: first, round: s.lastAdded.Round, done: done}
	s.resets.replacements = append(s.resets.replacements, r)
	s.resets.step()
}

// partitionReplacement gives a partition's segments a second name and then resets it. Hard links take no space, and
// leave the partition whole if a crash comes before the reset.
type partitionReplacement struct {
	s     *Store
	st    *stream
	first Sequence
	round RoundNumber // the newest that may have records of the partition
	done  func()

	indexRequested bool // the active segment's index was requested
	files          []*keptFile
}

// start begins linking once the files hold all of the partition's records, and reports whether it did.
func (r *partitionReplacement) start() bool {
	s, st := r.s, r.st
	needed := !st.dropped && s.trims.trimPoints[st.id] < st.nextAddedSequence
	// Wait for a checkpoint, so that the kept files also hold the records that are only in the journal so far.
	if needed && st.durableCheckpoint.Next < st.nextAddedSequence && st.first < st.nextAddedSequence && s.checkpointedRound < r.round {
		s.sweep.wanted = s.sweep.wanted || s.sweep.phase == sweepIdle
		return false
	}
	if needed && st.quarantineErr != nil && !r.indexRequested {
		r.indexRequested = true
		s.sideFiles.onShutdown(st) // ReadKept needs the block checksums
	}
	if needed && st.sideFileJobs > 0 {
		return false
	}
	s.listDir(st.dir, func(names []string, err error) {
		if err != nil {
			s.fail("list partition", st.dir, err)
			return
		}
		r.runLinkOps(r.planLinkOps(names))
	})
	return true
}

// planLinkOps chooses the segments to keep and returns the operations that link them.
func (r *partitionReplacement) planLinkOps(names []string) (links []ring.Op) {
	st, k := r.st, r.s.kept
	k.highestSerial++
	for _, f := range segmentFiles(st.id, st.dir, names) {
		switch {
		case f.last != 0:
		case f.first < st.nextAddedSequence && !st.endLost:
			f.last = st.nextAddedSequence - 1
		default:
			f.last = k.highestKnownLastSequence(st.id, f.first) // from a replacement that a crash interrupted
		}
		if k.isBeforeTrimPoint(f) {
			continue
		}
		from := f.paths()
		f.pathStem = filepath.Join(filepath.Dir(st.dir), f.name(k.highestSerial))
		for i, to := range f.paths() {
			links = append(links, ring.Op{Kind: ring.Link, Path: from[i], Path2: to})
		}
		r.files = append(r.files, f)
	}
	return links
}

// runLinkOps runs the operations in order.
func (r *partitionReplacement) runLinkOps(ops []ring.Op) {
	s := r.s
	switch {
	case s.err != nil || s.closing.started:
		return
	case len(r.files) == 0 || r.st.dropped:
		s.Reset(r.st.id, r.first, r.done)
		return
	case len(ops) == 0:
		s.syncDir(stat.NoWork, filepath.Dir(r.st.dir), r.onLinksDurable)
		return
	}
	s.kept.runNextLinkOp(ops, r.runLinkOps)
}

// onLinksDurable resets the partition once the new names are durable.
func (r *partitionReplacement) onLinksDurable(flush *ring.Op) {
	s := r.s
	if flush.Err != nil && !r.st.dropped {
		s.fail("flush directory", flush.Path, flush.Err)
		return
	}
	s.log.Info("keeping a partition's segments until their replacement is durable", logevent.SegmentsKept.Attr(),
		"stream", r.st.id, "dir", flush.Path, "segments", len(r.files))
	s.Reset(r.st.id, r.first, func() {
		// Add the files only now. Before the reset, the old partition would count as their replacement.
		s.kept.add(r.files...)
		if r.done != nil {
			r.done()
		}
	})
}

// listDir passes then the sorted names in a directory, or none if it does not exist. It retries while descriptors are
// short.
func (s *Store) listDir(dir string, then func([]string, error)) {
	s.submit(ring.Op{Kind: ring.ReadDir, Path: dir}, func(op *ring.Op) {
		switch {
		case diskio.NotExist(op.Err):
			then(nil, nil)
		case diskio.NoFiles(op.Err) && s.files.waitForDescriptor("list directory", op.Err, func() { s.listDir(dir, then) }):
		default:
			then(slices.Clone(op.Names), op.Err)
		}
	})
}
