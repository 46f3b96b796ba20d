package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/wal"
)

// historyRound is a committed round that stays in memory for lagging followers. Its fields have the same meaning as
// those of replicaRound.
type historyRound struct {
	round           *wal.Round
	cumulativeBytes int64
	sealedAt        time.Duration
}

// roundAt returns the round at an index, if it is in memory.
func (r *replication) roundAt(i replica.Index) *wal.Round {
	if n := r.history.Len(); n > 0 && i >= r.historyStartIndex && i < r.historyStartIndex+replica.Index(n) {
		return r.history.At(int(i - r.historyStartIndex)).round
	}
	if f := &r.shard.inFlightRounds; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.round
		}
	}
	return nil
}

// firstIndexInMemory returns the lowest index in memory, or the next index if there is none.
func (r *replication) firstIndexInMemory() replica.Index {
	switch {
	case r.history.Len() > 0:
		return r.historyStartIndex
	case r.shard.inFlightRounds.Len() > 0:
		return r.shard.inFlightRounds.Front().repl.point.Index
	}
	return r.log.Last().Index + 1
}

// pointBeforeMemory returns the log position just before the oldest round in memory.
func (r *replication) pointBeforeMemory() replica.Point {
	lowest := r.firstIndexInMemory()
	round := r.roundAt(lowest)
	if round == nil {
		return r.log.Last()
	}
	return replica.Point{Epoch: replica.Epoch(round.LogPrev()), Index: lowest - 1}
}

// The history is the recent committed rounds that stay in memory. The rounds that a follower needs after a catch-up are
// pinned there for historyPinDuration. The pin is ignored once the history has grown to pinnedHistoryFactor times its
// usual limit.
const (
	historyPinDuration  = 10 * time.Second
	pinnedHistoryFactor = 3
)

// assertNextInHistory checks that i is the index right after the newest round in r.history. A failed shard is exempt,
// because it may have skipped a round; see submitRound.
func (r *replication) assertNextInHistory(i replica.Index) {
	n := replica.Index(r.history.Len())
	if n > 0 && i != r.historyStartIndex+n && r.shard.failure.Load() == nil {
		invariant.Fail("shard.handover_in_order", "shard", r.shard.id, "index", i, "expected", r.historyStartIndex+n)
	}
}

// addToHistory adds a committed round to the history and takes over its reference.
func (r *replication) addToHistory(i replica.Index, round historyRound) {
	if r.history.Len() == 0 {
		r.historyStartIndex = i
	}
	r.history.Push(round)
	r.historyBytes += int64(round.round.MemoryBytes())
	for r.historyBytes > r.maxHistoryBytes && r.history.Len() > 1 && !r.oldestRoundIsPinned() {
		r.evictOldestRound()
	}
}

// evictOldestRound releases the oldest round of the history.
func (r *replication) evictOldestRound() {
	old := r.history.Front().round
	r.history.Pop()
	r.historyBytes -= int64(old.MemoryBytes())
	old.Release()
	r.historyStartIndex++
}

// shrinkHistory releases about an eighth of maxHistoryBytes from the history. It releases pinned rounds too, but no
// round that the store still holds. A follower that needs those rounds catches up in bulk.
func (r *replication) shrinkHistory() {
	written := wal.RoundNumber(r.shard.storeLoop.lastWrittenBackRound.Load())
	targetBytes := r.historyBytes - r.maxHistoryBytes/8
	for r.history.Len() > 1 && r.historyBytes > targetBytes && r.history.Front().round.Number <= written {
		r.evictOldestRound()
	}
}

// oldestRoundIsPinned reports whether a follower that is catching up needs the oldest round of the history.
func (r *replication) oldestRoundIsPinned() bool {
	return r.historyStartIndex >= r.historyPinnedFromIndex && r.historyBytes < pinnedHistoryFactor*r.maxHistoryBytes &&
		r.shard.cfg.Now() < r.historyPinnedUntil
}

// logBytesUpTo returns the value that sealedBytes had just after round i was sealed. For a round that is no longer in
// memory, it returns the value from just before the oldest round of the history.
func (r *replication) logBytesUpTo(i replica.Index) int64 {
	if f := &r.shard.inFlightRounds; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.cumulativeBytes
		}
	}
	n := r.history.Len()
	switch {
	case n == 0:
		return r.sealedBytes
	case i < r.historyStartIndex:
		return r.history.Front().cumulativeBytes - int64(r.history.Front().round.Bytes())
	}
	return r.history.At(min(int(i-r.historyStartIndex), n-1)).cumulativeBytes
}

// logBytesAfter returns the total size of the rounds after index i. The size of a round that is no longer in memory is
// estimated as the average size of the history's rounds.
func (r *replication) logBytesAfter(i replica.Index) uint64 {
	lag := r.sealedBytes - r.logBytesUpTo(i)
	if n := r.history.Len(); n > 0 && i > 0 && i < r.historyStartIndex { // i is 0 if the index is unknown
		kept := r.history.Back().cumulativeBytes - r.history.Front().cumulativeBytes +
			int64(r.history.Front().round.Bytes())
		lag += kept / int64(n) * int64(r.historyStartIndex-1-i)
	}
	return uint64(lag)
}

// commitPoint returns the newest round that is known to be committed.
func (r *replication) commitPoint() replica.Point {
	commit := r.log.Commit()
	e, _ := r.log.EpochAt(commit)
	return replica.Point{Epoch: e, Index: commit}
}
