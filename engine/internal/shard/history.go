package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/wal"
)

// The committed rounds that a shard keeps for others, and what it tells them of its log.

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

// lowest returns the lowest index that is in memory; the next one to come if there is none.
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

// Rounds behind a cut are kept for pinFor for the follower that catches up to it, up to pinTimes as many as usually.
const (
	pinFor   = 10 * time.Second
	pinTimes = 3
)

// keep adds a committed round, with its reference, to those kept for followers.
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

// forget lets go of the oldest round that is kept.
func (r *replication) forget() {
	old := r.history.Front().r
	r.history.Pop()
	r.kept -= int64(old.Bytes())
	old.Release()
	r.oldest++
}

// makeRoom is called when there is no memory for a round: an eighth of what is kept for others goes at a time, pinned or not, as long
// as something else doesn't hold it as well. Who lacks it catches up in bulk.
func (r *replication) freeMemory() {
	written := wal.RoundNumber(r.s.store.written.Load())
	least := r.kept - r.keepBytes/8
	for r.history.Len() > 1 && r.kept > least && r.history.Front().r.Number <= written {
		r.forget()
	}
}

// pinned tells whether the oldest round that is kept is kept for a follower that catches up.
func (r *replication) pinned() bool {
	return r.oldest >= r.pin && r.kept < pinTimes*r.keepBytes && r.s.cfg.Now() < r.pinUntil
}

// bytesUpTo returns sealedBytes as it was behind the round at an index; of one no longer in memory, that behind the last
// one before those.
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

// lagOf returns how many bytes of rounds follow the one at an index: for those that are no longer in memory as many as those that are have on
// average.
func (r *replication) lagOf(i replica.Index) uint64 {
	lag := r.sealedBytes - r.bytesUpTo(i)
	if n := r.history.Len(); n > 0 && i > 0 && i < r.oldest { // of 0 nothing is known yet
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
