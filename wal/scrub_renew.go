package wal

import (
	"time"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// renewRounds lets a log move to a new file, and then both metadata snapshots or both table slots be replaced.
	renewRounds = 3
	renewEvery  = 5 * time.Second
)

// stateRewriter replaces damaged state files. Only recovery reads them, so the state in memory is intact. Each round
// asks for a snapshot and a checkpoint; the damaged file then goes by the usual rules, once those are durable.
type stateRewriter struct {
	s *Store
	// left counts the remaining rounds, by kind of snapshot. at is the time of the next one.
	left [format.SnapshotKinds]int
	at   time.Duration
}

func (r *stateRewriter) start(kind SnapshotKind) { r.left[kind] = renewRounds }

// replaceLog renews the state that a damaged file of the ledger or the metadata log belongs to.
func (r *stateRewriter) replaceLog(seg *segment, missing bool) {
	st := seg.st
	// Recovery always reads the newest file. Ending the ledger's renames it, which would fail if it is missing.
	if seg == st.active && (!missing || st.id.Kind != Ledger) {
		st.rollPending = true
	}
	if st.id.Kind == Ledger {
		r.start(SnapshotCursors)
	} else {
		r.start(SnapshotMetadata)
	}
}

func (r *stateRewriter) next() time.Duration {
	if r.left == [format.SnapshotKinds]int{} {
		return Never
	}
	return r.at
}

func (r *stateRewriter) step() {
	s := r.s
	if s.now < r.next() {
		return
	}
	r.at = s.now + renewEvery
	for kind, left := range r.left {
		if left == 0 {
			continue
		}
		r.left[kind]--
		s.RequestSweep() // which saves the deduplication snapshot
		if kind := SnapshotKind(kind); kind != SnapshotDedup && s.o.Renew != nil {
			s.o.Renew(kind)
		}
	}
}
