package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// The rounds that a follower needs after a catch-up are pinned in the history for historyPinDuration. The pin is
// ignored once the history has grown to pinnedHistoryFactor times its usual limit.
const (
	historyPinDuration  = 10 * time.Second
	pinnedHistoryFactor = 3
)

// history is the part of a log that is in memory. It keeps the newest rounds that the store was given, so that a
// follower that was briefly away needs no catch-up. Its lookups also cover the rounds in flight, which come after
// those. It outlasts changes of role.
type history struct {
	now      func() time.Duration
	inFlight *container.Deque[pendingRound] // the shard owns these rounds

	stored     container.Deque[historyRound]
	startIndex replica.Index // index of the first round in stored, if any
	// memoryBytes is the memory of the rounds in stored, and maxBytes is its limit.
	memoryBytes, maxBytes int64
	// The rounds from pinnedFromIndex on stay until pinnedUntil, for a follower that catches up.
	pinnedFromIndex replica.Index
	pinnedUntil     time.Duration
	// sealedBytes is the total size of the rounds that have entered the log since the shard was opened.
	sealedBytes int64
}

// historyRound is a round in memory. Its fields have the same meaning as those of replicaRound.
type historyRound struct {
	round           *wal.Round
	cumulativeBytes int64
	sealedAt        time.Duration
}

func newHistory(s *Shard, maxBytes int64) history {
	return history{now: s.cfg.Now, inFlight: &s.inFlightRounds, maxBytes: maxBytes}
}

// lookUp returns the round at an index, or the zero value if it is not in memory.
func (h *history) lookUp(i replica.Index) historyRound {
	if n := h.inFlight.Len(); n > 0 {
		if first := h.inFlight.Front().repl.point.Index; i >= first && i < first+replica.Index(n) {
			e := &h.inFlight.At(int(i - first)).repl
			return historyRound{e.round, e.cumulativeBytes, e.sealedAt}
		}
	}
	if i >= h.startIndex && i < h.startIndex+replica.Index(h.stored.Len()) {
		return *h.stored.At(int(i - h.startIndex))
	}
	return historyRound{}
}

// roundAt returns the round at an index, or nil if it is not in memory.
func (h *history) roundAt(i replica.Index) *wal.Round { return h.lookUp(i).round }

// sealedAt returns when the round at an index was sealed, or 0 if it is not in memory.
func (h *history) sealedAt(i replica.Index) time.Duration { return h.lookUp(i).sealedAt }

// firstIndex returns the lowest index in memory, or false if there is none.
func (h *history) firstIndex() (replica.Index, bool) {
	switch {
	case h.stored.Len() > 0:
		return h.startIndex, true
	case h.inFlight.Len() > 0:
		return h.inFlight.Front().repl.point.Index, true
	}
	return 0, false
}

// lastStoredIndex returns the index of the newest round that the store was given since the shard was opened, or 0.
func (h *history) lastStoredIndex() replica.Index {
	if h.stored.Len() == 0 {
		return 0
	}
	return h.startIndex + replica.Index(h.stored.Len()) - 1
}

// lastIndexUpTo returns the index of the newest stored round whose number is at most the given one, or 0.
func (h *history) lastIndexUpTo(number wal.RoundNumber) replica.Index {
	for i := h.stored.Len() - 1; i >= 0; i-- {
		if h.stored.At(i).round.Number <= number {
			return h.startIndex + replica.Index(i)
		}
	}
	return 0
}

// add keeps a round that the store was given, and takes over a reference to it.
func (h *history) add(i replica.Index, round historyRound) {
	if h.stored.Len() == 0 {
		h.startIndex = i
	}
	h.stored.Push(round)
	h.memoryBytes += int64(round.round.MemoryBytes())
	h.evictExcess()
}

// evictExcess releases the oldest rounds beyond maxBytes, unless they are pinned.
func (h *history) evictExcess() {
	for h.memoryBytes > h.maxBytes && h.stored.Len() > 1 && !h.oldestIsPinned() {
		h.evictOldest()
	}
}

func (h *history) evictOldest() {
	old := h.stored.Pop().round
	h.memoryBytes -= int64(old.MemoryBytes())
	old.Release()
	h.startIndex++
}

// shrink releases about an eighth of maxBytes, even if the rounds are pinned. A follower that needs them catches up in
// bulk. It keeps the rounds after writtenBack, because the store still holds those.
func (h *history) shrink(writtenBack wal.RoundNumber) {
	targetBytes := h.memoryBytes - h.maxBytes/8
	for h.stored.Len() > 1 && h.memoryBytes > targetBytes && h.stored.Front().round.Number <= writtenBack {
		h.evictOldest()
	}
}

// release frees the stored rounds.
func (h *history) release() {
	for h.stored.Len() > 0 {
		h.evictOldest()
	}
}

// pin keeps the rounds from an index on for historyPinDuration. It replaces any earlier pin.
func (h *history) pin(from replica.Index) {
	h.pinnedFromIndex, h.pinnedUntil = from, h.now()+historyPinDuration
}

// dropPin ends the pin, and releases the rounds that only the pin has kept. It does nothing if there are none.
func (h *history) dropPin() {
	if h.memoryBytes > h.maxBytes {
		h.pinnedUntil = 0
		h.evictExcess()
	}
}

// extendPin is like pin, but rounds that are pinned already stay pinned.
func (h *history) extendPin(from replica.Index) {
	if h.hasPin(h.now()) {
		from = min(from, h.pinnedFromIndex)
	}
	h.pin(from)
}

// ensurePin pins the newest stored round, unless there is a pin whose rounds are all still in memory.
func (h *history) ensurePin() {
	if h.stored.Len() > 0 && (h.pinnedFromIndex < h.startIndex || !h.hasPin(h.now())) {
		h.pin(h.lastStoredIndex())
	}
}

func (h *history) hasPin(now time.Duration) bool { return now < h.pinnedUntil }

func (h *history) oldestIsPinned() bool {
	return h.startIndex >= h.pinnedFromIndex && h.memoryBytes < pinnedHistoryFactor*h.maxBytes && h.hasPin(h.now())
}

// logBytesUpTo returns the value that sealedBytes had just after round i was sealed. For a round that is no longer in
// memory, it returns the value from just before the oldest stored round.
func (h *history) logBytesUpTo(i replica.Index) int64 {
	switch found := h.lookUp(i); {
	case found.round != nil:
		return found.cumulativeBytes
	case h.stored.Len() == 0:
		return h.sealedBytes
	case i < h.startIndex:
		return h.stored.Front().cumulativeBytes - int64(h.stored.Front().round.Bytes())
	}
	return h.stored.Back().cumulativeBytes
}

// logBytesAfter returns the total size of the rounds after index i. The size of a round that is no longer in memory is
// estimated as the average size of the stored rounds.
func (h *history) logBytesAfter(i replica.Index) uint64 {
	before := h.logBytesUpTo(i)
	lag := h.sealedBytes - before
	if n := h.stored.Len(); n > 0 && i > 0 && i < h.startIndex { // i is 0 if the index is unknown
		kept := h.stored.Back().cumulativeBytes - before
		lag += kept / int64(n) * int64(h.startIndex-1-i)
	}
	return uint64(lag)
}
