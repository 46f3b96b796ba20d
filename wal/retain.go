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

// Retention takes two steps, since all nodes are to keep the same records. Expire finds out which ones at the beginning of a topic's
// partitions are beyond its limits; it is asked where the decision is made. Trim removes what was decided on, everywhere. Trim deals in
// whole files: a segment goes when none of its records is needed.

// trimmer takes expired segments out of their partitions and removes their files.
type trimmer struct {
	s *Store
	// firsts says with which record each partition is to begin. blocked says that a segment was in use and has to be tried again.
	firsts  map[StreamID]Sequence
	blocked bool
	// cuttings wait for checkpoints. Their files then go to doomed, and are removed one at a time.
	cuttings []*cutting
	doomed   []string
	removing bool
	// leftovers says that recovery found trimmed segments that were not removed.
	leftovers bool
}

// cutting is a segment that was taken out of its partition. Its files go when both slots of the checkpoint table say that the partition
// begins behind it: a start that finds the newer slot damaged goes back to the older one.
type cutting struct {
	paths  []string
	tables int
	// told: the table that is being written says so.
	told bool
}

// Trim removes the files of a partition whose records all come before first, in the background. Records before first may be read
// for as long as the file that they share with later ones is there. What can't go yet, as it is being read, or still to come, goes later.
func (s *Store) Trim(id StreamID, first Sequence) {
	if id.Kind != Messages {
		panic("wal: only partitions are trimmed")
	}
	if _, gone := s.dropped[id.Topic]; gone || first <= s.trims.firsts[id] {
		return
	}
	s.trims.firsts[id] = first
	s.kept.due = true
	if st := s.streams.get(id); st != nil && s.err == nil {
		if a := st.active; a != nil && first > a.base && st.wnext > a.base {
			st.rolls = true // as in look, where that is another node
		}
		s.trims.trim(st, first)
	}
}

// Raise has a partition go on with first where it ends before that, and reports whether it did. It comes between Open and the first Add, for
// one whose records up to there are known to be trimmed, and of which neither journal nor table was left to say so: their sequences must not
// be given out again. It is an error while records of before can't be written, for want of space.
func (s *Store) Raise(id StreamID, first Sequence) (raised bool, err error) {
	st := s.streams.get(id)
	if st == nil {
		st = newStream(s, id)
	}
	if st.next >= first || st.bad != nil {
		return false, nil
	}
	if st.head != len(st.runs) || st.inflight > 0 || slices.ContainsFunc(st.segs, func(seg *segment) bool { return seg.writes > 0 }) {
		return false, fmt.Errorf("%v cannot advance to record %d because the disk is too full to write earlier records: free some space and restart", id, first)
	}
	s.files.dirtySegs = slices.DeleteFunc(s.files.dirtySegs, func(seg *segment) bool { return seg.st == st })
	st.next = first
	s.trims.empty(st)
	s.table.rows = 0      // it was not counted yet
	s.sweep.wanted = true // a start that finds records from first on, and no table, would miss what comes before
	return true, nil
}

// empty takes all files out of a partition of which no record is needed, nor still to be written.
func (tr *trimmer) empty(st *stream) {
	if len(st.segs) > 0 {
		tr.cuttings = append(tr.cuttings, &cutting{paths: []string{filepath.Join(st.dir, format.CheckpointFile)}}) // without a table it would be looked for
	}
	for len(st.segs) > 0 {
		tr.cut(st)
	}
	st.mqc = 0
	st.active, st.off, st.cut, st.indexed, st.rolls = nil, 0, false, false, false
	st.index = format.IndexBuilder{}
	st.sealed, st.saved = format.Checkpoint{}, format.Checkpoint{}
	st.wnext = st.next
	st.readSeg, st.readOff, st.readNext = nil, 0, st.next
	tr.beginAt(st, st.next)
}

// step is called behind each sweep, and while something waits for space.
func (tr *trimmer) step() {
	tr.blocked = false
	if len(tr.firsts) > 0 {
		for _, st := range tr.s.order {
			if first := tr.firsts[st.id]; st.first < first {
				tr.trim(st, first)
			}
		}
	}
}

// trim takes the segments out of a partition that it needs no more.
func (tr *trimmer) trim(st *stream, first Sequence) {
	s := tr.s
	if st.dropped || st.restarting || st.frozen() || s.recovering || s.closing.started || len(st.segs) == 0 {
		return
	}
	if !st.anew && !tr.beginFits() {
		return
	}
	if oldest := st.segs[0].base; oldest > st.first && oldest <= first {
		tr.beginAt(st, oldest) // no checkpoint table was left to say so
	}
	for len(st.segs) > 1 && st.segs[1].base <= first && st.segs[0].base < st.saved.Base {
		if !st.segs[0].atRest() {
			tr.blocked = true
			return
		}
		tr.cut(st)
		tr.beginAt(st, st.segs[0].base)
	}
	if first < st.next || len(st.segs) != 1 {
		return
	}
	if s.sweep.phase != sweepIdle || s.table.unlisting || !st.settled() { // a sweep has a row for the file
		tr.blocked = true
		return
	}
	tr.empty(st)
}

// beginAt has the checkpoint table say from now on with what a partition begins.
func (tr *trimmer) beginAt(st *stream, first Sequence) {
	if !st.anew && tr.s.table.rows > 0 {
		tr.s.table.rows++
	}
	st.first, st.anew = first, true
}

// beginFits tells whether the table has room for another row of that kind. On a full disk it can't grow.
func (tr *trimmer) beginFits() bool {
	s := tr.s
	t := &s.table
	switch {
	case 2*len(s.order) > format.MaxTableRows: // others may come
		if !t.full {
			t.full = true
			s.log.Warn("shard has too many partitions for retention; old segments are kept",
				logevent.RetentionPartitionLimit.Attr(), "partitions", len(s.order), "most", format.MaxTableRows/2)
		}
		return false
	case !s.space.full:
		return true
	}
	if t.counted != s.now || t.rows == 0 {
		t.counted, t.rows = s.now, len(s.order)
		for _, st := range s.order {
			if st.anew {
				t.rows++
			}
		}
	}
	return t.fits(t.rows + 1)
}

// atRest tells whether nothing is under way with a segment.
func (seg *segment) atRest() bool {
	return seg.users == 0 && seg.writes == 0 && seg.dirty() == 0 && !seg.queued && !seg.opening && !seg.openingDirect &&
		len(seg.loading) == 0 && seg.st.jobs == 0
}

// settled tells whether all records of a partition are in its files, and the checkpoint table says so.
func (st *stream) settled() bool {
	return st.head == len(st.runs) && !st.inPass && !st.busy && st.inflight == 0 && st.held == nil && !st.unsealed &&
		st.saved.Next == st.next && st.sealed == st.saved && st.segs[0].atRest()
}

// cut takes a partition's oldest segment out of it.
func (tr *trimmer) cut(st *stream) {
	seg := st.segs[0]
	tr.cuttings = append(tr.cuttings, &cutting{paths: append(st.sidePaths(seg.base), st.path(seg))})
	if seg.fd >= 0 {
		if seg.idle {
			tr.s.files.idle.remove(seg)
		}
		tr.s.files.closeFile(seg)
	}
	tr.s.side.forget(seg)
	st.segs = slices.Delete(st.segs, 0, 1)
}

// tellCuttings is called when a checkpoint table is made.
func (tr *trimmer) tellCuttings() {
	for _, c := range tr.cuttings {
		c.told = true
	}
}

// toldCuttings is called when that table is durable.
func (tr *trimmer) toldCuttings() {
	kept := tr.cuttings[:0]
	for _, c := range tr.cuttings {
		if c.told {
			c.told = false
			c.tables++
		}
		if c.tables < 2 {
			kept = append(kept, c)
			continue
		}
		tr.doomed = append(tr.doomed, c.paths...)
	}
	clear(tr.cuttings[len(kept):])
	tr.cuttings = kept
}

// forgetCuttings leaves the files of a partition to who removes all of them: others of the same names may follow.
func (tr *trimmer) forgetCuttings(dir string) {
	in := func(path string) bool { return filepath.Dir(path) == dir }
	tr.cuttings = slices.DeleteFunc(tr.cuttings, func(c *cutting) bool { return in(c.paths[0]) })
	tr.doomed = slices.DeleteFunc(tr.doomed, in)
}

// removeLeftovers dooms what a start has found of segments that were cut off and not removed before the process ended. It is called behind
// the first table of this start, when both slots know where the partitions begin.
func (tr *trimmer) removeLeftovers() {
	if !tr.leftovers || tr.s.recovering {
		return
	}
	tr.leftovers = false
	for _, st := range tr.s.order {
		if st.id.Kind != Messages || st.bad != nil || st.restarting || len(st.stale) == 0 {
			continue
		}
		st.stale = slices.DeleteFunc(st.stale, func(base Sequence) bool {
			if base >= st.first {
				return false
			}
			tr.doomed = append(append(tr.doomed, st.sidePaths(base)...), st.path(newSegment(st, base)))
			return true
		})
	}
}

// stepDoomed removes files, one at a time. What a shutdown leaves the next start finds.
func (tr *trimmer) stepDoomed() {
	s := tr.s
	if len(tr.doomed) == 0 || tr.removing || s.closing.started || s.paused() {
		return
	}
	path := tr.doomed[0]
	if tr.doomed = tr.doomed[1:]; len(tr.doomed) == 0 {
		tr.doomed = nil
	}
	s.slice++
	tr.removing = true
	s.do(ring.Op{Kind: ring.Remove, Path: path}, func(op *ring.Op) {
		tr.removing = false
		if op.Err != nil && !diskio.NotExist(op.Err) {
			s.log.Warn("cannot remove an expired file; retrying at the next start", logevent.FileRemoveFailed.Attr(), "path", path, "err", op.Err)
		}
		tr.stepDoomed()
	})
}
