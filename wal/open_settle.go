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

// settle ends the recovery once the journal is known to be good.
func (o *opener) settle(found *journal.Recovery) error {
	s := o.s
	o.cutTornEnds()
	if err := o.checkLogs(); err != nil {
		return err
	}
	o.forgetTopics()
	readToEnd := map[*stream]bool{} // their stale files have no records
	for i := range o.scanned {
		c := &o.scanned[i]
		readToEnd[c.st] = c.err == nil
		if c.err != nil && c.st.next == c.next && !c.st.dropped {
			// Nothing in the journal takes the place of what can't be read.
			c.st.abandonActive()
			c.st.endLost = true
			s.quarantine(c.st, c.err)
		}
	}
	o.keepEndsUnknown()
	for _, st := range slices.Clone(s.order) {
		if err := o.unaccounted(st, 0); err != nil && st.id.Kind == Messages && !readToEnd[st] {
			st.stale = nil
			s.quarantine(st, err)
		}
	}
	if err := o.spill(); err != nil {
		return err
	}
	if err := o.cutScanned(); err != nil {
		return err
	}
	if err := o.removeStale(); err != nil {
		return err
	}
	for topic := range o.deleted {
		o.rec.LastTopic = max(o.rec.LastTopic, topic)
	}
	for _, st := range s.order {
		if st.id.Kind == Messages && (st.next > 1 || st.bad != nil) {
			o.rec.LastTopic = max(o.rec.LastTopic, st.id.Topic)
		}
		if st.next <= 1 {
			continue
		}
		o.rec.FirstSequences[st.id] = st.oldest()
		o.rec.LastSequences[st.id] = st.next - 1
		if st.id.Kind == Messages {
			o.rec.LastTimes[st.id] = max(o.rec.LastTimes[st.id], st.lastMs)
		}
	}
	if err := o.lookUpSpace(); err != nil {
		return err
	}
	o.rec.Dropped = slices.Sorted(maps.Keys(s.dropped))
	o.rec.Unwritten, o.unwritten = o.unwritten, nil
	o.announce()
	o.rec.Torn, o.rec.Suspect = found.Torn, found.Suspect
	if o.o.Replicated {
		o.rec.Pending, o.rec.Log = o.gate.pending, LogEnd{Last: o.gate.last, Committed: o.gate.handed}
		o.rec.Committed = o.given
		o.gate.pending = nil
	}
	if found.RunFiles {
		s.links.last = found.Last
	}
	if s.o.FindGaps {
		s.scrub.todo = gapJobs(s, !o.scan)
	}
	s.recovering, s.unpaced = false, false
	// What was found by scanning gets its checkpoints at once: a further start could take it for what the journal has.
	s.sweep.wanted = o.rec.Bytes > 0 || len(s.drops.list) > 0 || len(o.floors) > 0 || o.scan && s.files.dirty > 0 ||
		found.Suspect != nil // the windows may be ahead of what is left of the journal
	return nil
}

// cutScanned ends the files of streams that had no checkpoint on the block boundary that their next one will name.
func (o *opener) cutScanned() error {
	s := o.s
	for _, st := range s.order {
		if !st.cut || st.saved.Next > 0 || st.active == nil {
			continue
		}
		done := false
		s.files.acquire(st.active, func(err error) {
			if err != nil {
				s.fail("open segment", st.path(st.active), err)
				return
			}
			s.writer.cutActive(st, func() {
				s.files.release(st.active)
				done = true
			})
		})
		if err := o.io.WaitFor(func() bool { return done || s.inflight == 0 }); err != nil {
			return err
		}
		if !done {
			// Later would be too late: the file goes on from here.
			return cmp.Or(s.err, fmt.Errorf("truncate %s: free some disk space and restart: %w", st.path(st.active), syscall.ENOSPC))
		}
	}
	return s.err
}

// removeStale removes the files that no checkpoint knew. All they held was in the journal and is in other files by now; of a
// partition that is quarantined, what wasn't stays, and is made anew only when there is a record that begins it.
// It is durable before the next checkpoint, which would know them.
func (o *opener) removeStale() error {
	for _, st := range o.s.order {
		var paths []string
		if st.staleMQC {
			paths = append(paths, filepath.Join(st.dir, format.CheckpointFile))
		}
		if st.staleActive {
			paths = append(paths, filepath.Join(st.dir, format.LedgerActive))
		}
		var kept []Sequence
		for _, base := range st.stale {
			if st.bad != nil && (base < st.resumed || base >= st.next) {
				kept = append(kept, base)
				continue
			}
			if st.bad == nil && base < st.first { // the older half of the table may name it still, see cutting
				kept = append(kept, base)
				o.s.trims.leftovers = true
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
		st.stale, st.staleActive, st.staleMQC = kept, false, false
		if _, err := o.io.Run(ring.Op{Kind: ring.SyncDir, Path: st.dir}); err != nil {
			return err
		}
	}
	return nil
}
