package wal

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// finishRecovery runs after the journal has been replayed and accepted. It quarantines what the replay did not repair,
// writes the replayed records back, removes stale files and fills in the Recovery.
func (o *recoverer) finishRecovery(found *journal.Recovery) error {
	s := o.s
	o.cutTornEnds()
	if err := o.checkLogs(); err != nil {
		return err
	}
	o.result.DedupVerified = o.hasTable && o.result.DedupLost == nil
	o.resumeDeletions()
	readToEnd := map[*stream]bool{} // streams scanned without error; their stale files have no records
	for i := range o.scannedStreams {
		c := &o.scannedStreams[i]
		readToEnd[c.st] = c.err == nil
		if c.err != nil && c.st.nextAddedSequence == c.next && !c.st.dropped {
			// The scan stopped at damage, and the journal did not supply the records from there on.
			c.st.abandonActive()
			c.st.endLost = true
			s.quarantine(c.st, c.err)
		}
	}
	o.keepEndsUnknown()
	for _, st := range slices.Clone(s.streamList) {
		if err := o.checkUnaccountedFiles(st, 0); err != nil && st.id.Kind == Messages && !readToEnd[st] {
			st.staleBases = nil
			s.quarantine(st, err)
		}
	}
	if err := o.writeBackReplayed(); err != nil {
		return err
	}
	if err := o.truncateScanned(); err != nil {
		return err
	}
	if err := o.removeStaleFiles(); err != nil {
		return err
	}
	for topic := range o.deletedTopics {
		o.result.LastTopic = max(o.result.LastTopic, topic)
	}
	for _, st := range s.streamList {
		if st.id.Kind == Messages && (st.nextAddedSequence > 1 || st.quarantineErr != nil) {
			o.result.LastTopic = max(o.result.LastTopic, st.id.Topic)
		}
		if st.nextAddedSequence <= 1 {
			continue
		}
		o.result.FirstSequences[st.id] = st.oldestSequence()
		o.result.LastSequences[st.id] = st.nextAddedSequence - 1
		if st.id.Kind == Messages {
			o.result.LastTimes[st.id] = max(o.result.LastTimes[st.id], st.lastTimestampMs)
			if st.quarantineErr == nil && len(st.segs) > 0 && st.segs[0].base > st.first {
				o.result.FirstStored[st.id] = st.segs[0].base
			}
		}
	}
	if err := o.measureFreeSpace(); err != nil {
		return err
	}
	o.result.Dropped = slices.Sorted(maps.Keys(s.droppedTopics))
	o.result.Unwritten, o.unwrittenRounds = o.unwrittenRounds, nil
	o.announceQuarantines()
	o.result.Torn, o.result.Suspect = found.Torn, found.Suspect
	if o.o.Replicated {
		o.result.Pending, o.result.Log = o.filter.pending, LogEnd{Last: o.filter.last, Committed: o.filter.applied}
		o.result.Committed = o.lastApplied
		o.filter.pending = nil
	}
	if found.RunFiles {
		s.links.lastWindowRound = found.Last
	}
	if s.o.FindGaps {
		s.scrub.todo = gapJobs(s, !o.mustScanFiles)
	}
	s.recovering, s.pausesDisabled = false, false
	// Checkpoint scanned files at once, or another start might assume that the journal has their records.
	s.sweep.wanted = o.result.Bytes > 0 || len(s.drops.list) > 0 || len(o.lowerBounds) > 0 || (o.mustScanFiles && s.files.dirtyBytes > 0) ||
		found.Suspect != nil // the deduplication snapshot may be ahead of the shortened journal
	return nil
}

// truncateScanned truncates the active file of each scanned stream after its last record, and pads it to the block
// boundary that its first checkpoint will name.
func (o *recoverer) truncateScanned() error {
	s := o.s
	for _, st := range s.streamList {
		if !st.needsTruncate || st.durableCheckpoint.Next > 0 || st.active == nil {
			continue
		}
		done := false
		s.files.acquire(st.active, func(err error) {
			if err != nil {
				s.fail("open segment", st.path(st.active), err)
				return
			}
			s.writer.truncateActive(st, func() {
				s.files.release(st.active)
				done = true
			})
		})
		if err := o.io.WaitFor(func() bool { return done || s.opsInFlight == 0 }); err != nil {
			return err
		}
		if !done {
			// The truncation is waiting for disk space. It cannot be deferred, because appends continue here.
			return cmp.Or(s.err, fmt.Errorf("truncate %s: free some disk space and restart: %w", st.path(st.active), syscall.ENOSPC))
		}
	}
	return s.err
}

// removeStaleFiles removes the files that no checkpoint lists, whose records have been replayed from the journal. A
// quarantined partition keeps those that the replay did not cover, until a new segment needs the same name. The
// removals are flushed before the next checkpoint, which would make the files look valid.
func (o *recoverer) removeStaleFiles() error {
	for _, st := range o.s.streamList {
		var paths []string
		if st.staleCheckpointFile {
			paths = append(paths, filepath.Join(st.dir, format.CheckpointFile))
		}
		if st.activeLedgerIsStale {
			paths = append(paths, filepath.Join(st.dir, format.LedgerActive))
		}
		var kept []Sequence
		for _, base := range st.staleBases {
			if st.quarantineErr != nil && (base < st.sequenceAfterGap || base >= st.nextAddedSequence) {
				kept = append(kept, base)
				continue
			}
			if st.quarantineErr == nil && base < st.first { // the older slot may still list it; see trimmedSegment
				kept = append(kept, base)
				o.s.trims.hasUnremovedSegments = true
				continue
			}
			paths = append(paths, filepath.Join(st.dir, format.LogName(st.id.Kind, base, false)))
			if st.id.Kind == Messages {
				paths = append(paths, st.sidePaths(base)...)
			}
		}
		if len(paths) == 0 {
			continue
		}
		for _, path := range paths {
			if _, err := o.io.Run(ring.Op{Kind: ring.Remove, Path: path}); err != nil && !diskio.NotExist(err) {
				return err
			}
		}
		st.staleBases, st.activeLedgerIsStale, st.staleCheckpointFile = kept, false, false
		if _, err := o.io.Run(ring.Op{Kind: ring.SyncDir, Path: st.dir}); err != nil {
			return err
		}
	}
	return nil
}
