package wal

import (
	"time"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// rewriteRepeats is how often a rewrite is repeated: once to move a log to a new file, and twice more to replace
	// both metadata snapshots or both table slots. These repetitions are unrelated to the journal's rounds.
	rewriteRepeats = 3
	rewriteEvery   = 5 * time.Second
)

// stateRewriter replaces damaged state files. Only recovery reads them, so the state in memory is intact. Each
// repetition requests a snapshot and a checkpoint. Once those are durable, the damaged file is overwritten or removed
// as obsolete.
type stateRewriter struct {
	s *Store
	// repeatsLeft counts the remaining repetitions, by kind of snapshot. nextRewriteAt is the time of the next one.
	repeatsLeft   [format.SnapshotKinds]int
	nextRewriteAt time.Duration
}

func (r *stateRewriter) start(kind SnapshotKind) { r.repeatsLeft[kind] = rewriteRepeats }

// replaceLog requests new snapshots that make a damaged file of the ledger or the metadata log obsolete.
func (r *stateRewriter) replaceLog(seg *segment, missing bool) {
	st := seg.st
	// Recovery always reads the newest file, so roll to a new one. A missing ledger file cannot be rolled, because that
	// renames it.
	if seg == st.active && (!missing || st.id.Kind != Ledger) {
		st.rollPending = true
	}
	if st.id.Kind == Ledger {
		r.start(SnapshotCursors)
	} else {
		r.start(SnapshotMetadata)
	}
}

func (r *stateRewriter) nextStepAt() time.Duration {
	if r.repeatsLeft == [format.SnapshotKinds]int{} {
		return Never
	}
	return r.nextRewriteAt
}

func (r *stateRewriter) step() {
	s := r.s
	if s.now < r.nextStepAt() {
		return
	}
	r.nextRewriteAt = s.now + rewriteEvery
	for kind, left := range r.repeatsLeft {
		if left == 0 {
			continue
		}
		r.repeatsLeft[kind]--
		s.RequestSweep() // which saves the deduplication snapshot
		if kind := SnapshotKind(kind); kind != SnapshotDedup && s.o.Renew != nil {
			s.o.Renew(kind)
		}
	}
}
