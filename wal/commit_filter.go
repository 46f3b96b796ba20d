package wal

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// LogEnd is where a node's replicated log ends.
type LogEnd struct {
	// Last is its newest round, committed or not.
	Last LogPoint
	// Committed is the newest round that the node knows to be committed.
	Committed LogPoint
}

// commitFilter selects the committed rounds of a replicated log during recovery. The journal holds rounds in the order
// in which this node wrote them, including those that a later leader replaced.
type commitFilter struct {
	// apply receives each committed round, which it borrows.
	apply func(*Round) error
	// last is the end of the log. applied is the last round that was applied or that the checkpoint covers.
	last, applied LogPoint
	// highestCommitIndex is the highest commit index seen in any round.
	highestCommitIndex LogIndex
	// startUnknown lets the first round have any index, because no checkpoint says where the log continues.
	startUnknown bool
	// pending holds a reference to each round after applied, in order and without gaps.
	pending []*Round
}

var (
	errOverwritesCommitted = errors.New("it overwrites a committed round")
	errLogGap              = errors.New("rounds of the log are missing before it")
	errPredecessorEpoch    = errors.New("its predecessor's epoch does not match the previous round")
)

// resumeAt starts the filter after a committed point, such as the checkpoint.
func (g *commitFilter) resumeAt(at LogPoint) {
	g.last, g.applied, g.highestCommitIndex = at, at, at.Index
}

// addRound processes the journal's next round, which it borrows. A round with index i replaces the pending rounds from
// i on, which its leader did not have. Rounds up to the highest commit index seen are then applied: they are the same
// on all nodes.
func (g *commitFilter) addRound(r *Round) error {
	p, ok := r.Position()
	switch {
	case r.Start:
		if len(g.pending) > 0 {
			// Applying it would move the store past the pending rounds. It has no records, and a later round covers it.
			return nil
		}
		return g.apply(r)
	case !ok:
		return &CorruptionError{Round: r.Number, Cause: journal.ErrNoPosition}
	case p.Flags&CatchupRound != 0:
		g.startUnknown = false
		return g.addCatchupRound(r, &p)
	}
	if g.startUnknown {
		g.startUnknown = false
		g.resumeAt(LogPoint{Epoch: p.Prev, Index: p.Point.Index - 1}) // all earlier rounds were committed
	}
	if err := g.checkPosition(&p); err != nil {
		return &CorruptionError{Round: r.Number, Cause: fmt.Errorf("%v of the log: %w; commit index %d, last index %d",
			p.Point, err, g.highestCommitIndex, g.last.Index)}
	}
	g.dropPendingFrom(p.Point.Index)
	r.Retain()
	g.pending = append(g.pending, r)
	g.last = p.Point
	return g.applyCommitted(p.Commit)
}

// checkPosition verifies that a round overwrites nothing committed, leaves no gap and matches its predecessor's epoch.
func (g *commitFilter) checkPosition(p *LogPosition) error {
	before := g.applied
	switch i := p.Point.Index; {
	case i <= g.applied.Index, i <= g.highestCommitIndex:
		return errOverwritesCommitted
	case i > g.last.Index+1:
		return errLogGap
	case i > g.applied.Index+1:
		before = logPointOf(g.pending[i-g.applied.Index-2])
	}
	if p.Prev != before.Epoch {
		return errPredecessorEpoch
	}
	return nil
}

// applyCommitted raises the commit index and applies the pending rounds up to it.
func (g *commitFilter) applyCommitted(commit LogIndex) error {
	g.highestCommitIndex = max(g.highestCommitIndex, commit)
	n := 0
	var err error
	for err == nil && n < len(g.pending) && logPointOf(g.pending[n]).Index <= g.highestCommitIndex {
		r := g.pending[n]
		n++
		g.applied = logPointOf(r)
		err = g.apply(r)
		r.Release()
	}
	g.pending = append(g.pending[:0], g.pending[n:]...)
	return err
}

// addCatchupRound applies a catch-up round. When the node wrote it, it had discarded the pending rounds that it did not
// know to be committed, so they are dropped here too.
//
// The last round of a catch-up sets the log's position, even if that moves it back before committed rounds. The next
// leader resends the rounds in between, which brings the deduplication state up to date with the files. A checkpoint
// that covers the round records the same position.
func (g *commitFilter) addCatchupRound(r *Round, p *LogPosition) error {
	if p.Commit > g.last.Index {
		return &CorruptionError{Round: r.Number, Cause: fmt.Errorf("catch-up round: %w: commit index %d, last index %d",
			errLogGap, p.Commit, g.last.Index)}
	}
	if err := g.applyCommitted(p.Commit); err != nil {
		return err
	}
	g.dropPendingFrom(0)
	if p.Point.Index > 0 {
		g.applied, g.highestCommitIndex = p.Point, p.Point.Index
	}
	g.last = g.applied
	return g.apply(r)
}

// dropPendingFrom releases the pending rounds whose index is at least from.
func (g *commitFilter) dropPendingFrom(from LogIndex) {
	for n := len(g.pending); n > 0 && logPointOf(g.pending[n-1]).Index >= from; n-- {
		g.pending[n-1].Release()
		g.pending[n-1] = nil
		g.pending = g.pending[:n-1]
	}
}

// logPointOf returns a round's point in the replicated log, or the zero point if it has none.
func logPointOf(r *Round) LogPoint {
	p, _ := r.Log()
	return p
}
