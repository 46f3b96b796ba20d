package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/wal"
)

// historyRound is a committed round that stays in memory for lagging followers. Its fields are as in replicaRound.
type historyRound struct {
	round           *wal.Round
	cumulativeBytes int64
	sealedAt        time.Duration
}

// roundAt returns the round at an index, if it is in memory.
func (r *replication) roundAt(i replica.Index) *wal.Round {
	if n := r.history.Len(); n > 0 && i >= r.historyStart && i < r.historyStart+replica.Index(n) {
		return r.history.At(int(i - r.historyStart)).round
	}
	if f := &r.s.inFlightRounds; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.round
		}
	}
	return nil
}

// firstInMemory returns the lowest index in memory, or the next index if there is none.
func (r *replication) firstInMemory() replica.Index {
	switch {
	case r.history.Len() > 0:
		return r.historyStart
	case r.s.inFlightRounds.Len() > 0:
		return r.s.inFlightRounds.Front().repl.point.Index
	}
	return r.log.Last().Index + 1
}

// pointBeforeMemory returns the round before the lowest one in memory.
func (r *replication) pointBeforeMemory() replica.Point {
	lowest := r.firstInMemory()
	round := r.roundAt(lowest)
	if round == nil {
		return r.log.Last()
	}
	return replica.Point{Epoch: replica.Epoch(round.LogPrev()), Index: lowest - 1}
}

// The rounds after a cut stay in memory for historyPinDuration, unless the history reaches pinnedHistoryFactor times
// its usual limit.
const (
	historyPinDuration  = 10 * time.Second
	pinnedHistoryFactor = 3
)

// assertNextInHistory checks that the round at an index follows the last one that was handed over. A shard that has
// failed may lack a round of its log; see submitRound.
func (r *replication) assertNextInHistory(i replica.Index) {
	n := replica.Index(r.history.Len())
	if n > 0 && i != r.historyStart+n && r.s.failure.Load() == nil {
		invariant.Fail("shard.handover_in_order", "shard", r.s.id, "index", i, "expected", r.historyStart+n)
	}
}

// addToHistory adds a committed round to the history and takes over its reference.
func (r *replication) addToHistory(i replica.Index, round historyRound) {
	if r.history.Len() == 0 {
		r.historyStart = i
	}
	r.history.Push(round)
	r.historyBytes += int64(round.round.Bytes())
	for r.historyBytes > r.maxHistoryBytes && r.history.Len() > 1 && !r.oldestRoundIsPinned() {
		r.evictOldestRound()
	}
}

// evictOldestRound releases the oldest round of the history.
func (r *replication) evictOldestRound() {
	old := r.history.Front().round
	r.history.Pop()
	r.historyBytes -= int64(old.Bytes())
	old.Release()
	r.historyStart++
}

// freeMemory releases about an eighth of maxHistoryBytes from the history. It releases pinned rounds too, but no round
// that the store still holds. A follower that needs those rounds catches up in bulk.
func (r *replication) freeMemory() {
	written := wal.RoundNumber(r.s.store.lastWrittenRound.Load())
	targetBytes := r.historyBytes - r.maxHistoryBytes/8
	for r.history.Len() > 1 && r.historyBytes > targetBytes && r.history.Front().round.Number <= written {
		r.evictOldestRound()
	}
}

// oldestRoundIsPinned reports whether a follower that is catching up needs the oldest round of the history.
func (r *replication) oldestRoundIsPinned() bool {
	return r.historyStart >= r.historyPinnedFrom && r.historyBytes < pinnedHistoryFactor*r.maxHistoryBytes &&
		r.s.cfg.Now() < r.historyPinnedUntil
}

// bytesUpTo returns sealedBytes as of the round at an index. For a round that is no longer in memory, it returns the
// value just before the history.
func (r *replication) bytesUpTo(i replica.Index) int64 {
	if f := &r.s.inFlightRounds; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.cumulativeBytes
		}
	}
	n := r.history.Len()
	switch {
	case n == 0:
		return r.sealedBytes
	case i < r.historyStart:
		return r.history.Front().cumulativeBytes - int64(r.history.Front().round.Bytes())
	}
	return r.history.At(min(int(i-r.historyStart), n-1)).cumulativeBytes
}

// bytesAfter returns the size of the rounds after an index. Those no longer in memory count with the history's average
// size.
func (r *replication) bytesAfter(i replica.Index) uint64 {
	lag := r.sealedBytes - r.bytesUpTo(i)
	if n := r.history.Len(); n > 0 && i > 0 && i < r.historyStart { // 0 means unknown
		kept := r.history.Back().cumulativeBytes - r.history.Front().cumulativeBytes +
			int64(r.history.Front().round.Bytes())
		lag += kept / int64(n) * int64(r.historyStart-1-i)
	}
	return uint64(lag)
}

// commitPoint returns the newest round that is known to be committed.
func (r *replication) commitPoint() replica.Point {
	commit := r.log.Commit()
	e, _ := r.log.EpochAt(commit)
	return replica.Point{Epoch: e, Index: commit}
}
