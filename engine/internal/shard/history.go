package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/wal"
)

// keptRound is a committed round that is kept for followers; upTo and sealed are as in replicaRound.
type keptRound struct {
	r      *wal.Round
	upTo   int64
	sealed time.Duration
}

// round returns the round at an index, if it is in memory.
func (r *replication) round(i replica.Index) *wal.Round {
	if n := r.history.Len(); n > 0 && i >= r.oldest && i < r.oldest+replica.Index(n) {
		return r.history.At(int(i - r.oldest)).r
	}
	if f := &r.s.inFlight; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.r
		}
	}
	return nil
}

// lowest returns the lowest index in memory, or the next index if there is none.
func (r *replication) lowest() replica.Index {
	switch {
	case r.history.Len() > 0:
		return r.oldest
	case r.s.inFlight.Len() > 0:
		return r.s.inFlight.Front().repl.point.Index
	}
	return r.log.Last().Index + 1
}

// base returns the round before the lowest one in memory.
func (r *replication) base() replica.Point {
	lowest := r.lowest()
	round := r.round(lowest)
	if round == nil {
		return r.log.Last()
	}
	return replica.Point{Epoch: replica.Epoch(round.LogPrev()), Index: lowest - 1}
}

// The rounds after a cut are kept for pinFor, even if the history grows to pinTimes its usual size.
const (
	pinFor   = 10 * time.Second
	pinTimes = 3
)

// keep adds a committed round to the history and takes over its reference.
func (r *replication) keep(i replica.Index, round keptRound) {
	if r.history.Len() == 0 {
		r.oldest = i
	}
	r.history.Push(round)
	r.kept += int64(round.r.Bytes())
	for r.kept > r.keepBytes && r.history.Len() > 1 && !r.pinned() {
		r.forget()
	}
}

// forget releases the oldest round of the history.
func (r *replication) forget() {
	old := r.history.Front().r
	r.history.Pop()
	r.kept -= int64(old.Bytes())
	old.Release()
	r.oldest++
}

// freeMemory releases an eighth of the history, pinned or not, but no round that the store still holds. A follower that
// needs those rounds catches up in bulk.
func (r *replication) freeMemory() {
	written := wal.RoundNumber(r.s.store.written.Load())
	least := r.kept - r.keepBytes/8
	for r.history.Len() > 1 && r.kept > least && r.history.Front().r.Number <= written {
		r.forget()
	}
}

// pinned reports whether a follower that is catching up needs the oldest round of the history.
func (r *replication) pinned() bool {
	return r.oldest >= r.pin && r.kept < pinTimes*r.keepBytes && r.s.cfg.Now() < r.pinUntil
}

// bytesUpTo returns sealedBytes as of the round at an index. For a round that is no longer in memory, it returns the
// value just before the history.
func (r *replication) bytesUpTo(i replica.Index) int64 {
	if f := &r.s.inFlight; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.upTo
		}
	}
	n := r.history.Len()
	switch {
	case n == 0:
		return r.sealedBytes
	case i < r.oldest:
		return r.history.Front().upTo - int64(r.history.Front().r.Bytes())
	}
	return r.history.At(min(int(i-r.oldest), n-1)).upTo
}

// lagOf returns the size of the rounds after an index. Those no longer in memory count with the history's average size.
func (r *replication) lagOf(i replica.Index) uint64 {
	lag := r.sealedBytes - r.bytesUpTo(i)
	if n := r.history.Len(); n > 0 && i > 0 && i < r.oldest { // 0 means unknown
		kept := r.history.Back().upTo - r.history.Front().upTo + int64(r.history.Front().r.Bytes())
		lag += kept / int64(n) * int64(r.oldest-1-i)
	}
	return uint64(lag)
}

// committed returns the newest round that is known to be committed.
func (r *replication) committed() replica.Point {
	commit := r.log.Commit()
	e, _ := r.log.EpochAt(commit)
	return replica.Point{Epoch: e, Index: commit}
}
