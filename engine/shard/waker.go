package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// The coordinator and the store are woken at most maxWakeDelay after a round is handed to them. They are woken
	// earlier if wakeAfterHandedOverBytes have accumulated.
	maxWakeDelay             = 50 * time.Millisecond
	wakeAfterHandedOverBytes = 1 << 20
)

// waker batches the wake-ups of the coordinator and the store for the rounds that a shard has queued for them.
type waker struct {
	shard      int
	now        func() time.Duration
	coord      Coordinator
	storeInbox *mpsc.Queue[storeMessage]
	inline     *inlineTurns

	bytesSinceWake int           // handed to the coordinator and the store since both were last woken
	dueAt          time.Duration // the deadline for waking them, or 0 if there is none
}

// schedule wakes the coordinator and the store, now or later, for committed rounds that were just queued for them.
// bytes is the size of those rounds. If urgent is set, the coordinator is woken at once. Other wake-ups are batched
// until wakeAfterHandedOverBytes have been handed over or maxWakeDelay has passed.
func (w *waker) schedule(bytes int, urgent bool) {
	switch {
	case urgent && w.inline.running():
		w.inline.mustWakeCoordinator = true
	case urgent:
		w.coord.NudgeJournal(w.shard)
	}
	w.bytesSinceWake += bytes
	if w.bytesSinceWake >= wakeAfterHandedOverBytes {
		w.wake()
	} else if w.dueAt == 0 {
		w.dueAt = w.now() + maxWakeDelay
	}
}

// wakeIfDue calls wake if the deadline has arrived. It returns the deadline that remains, or wal.Never.
func (w *waker) wakeIfDue(now time.Duration) (next time.Duration) {
	if w.dueAt == 0 {
		return wal.Never
	}
	if now < w.dueAt {
		return w.dueAt
	}
	w.wake()
	return wal.Never
}

// wake wakes the coordinator and the store for the rounds that were queued without a wake-up.
func (w *waker) wake() {
	w.bytesSinceWake, w.dueAt = 0, 0
	w.coord.NudgeJournal(w.shard)
	w.storeInbox.Nudge()
}
