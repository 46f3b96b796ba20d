package ledger

import (
	"cmp"
	"slices"
	"time"
)

// retryQueues orders a cursor's waiting and deferred messages by due time. A message that stops waiting may leave a
// stale item in a heap, which pruneAndPeek and dropStaleItems discard.
type retryQueues struct {
	openSet     *openSet
	*retryHeaps // call ensureHeaps before adding to them
}

// retryHeaps is the state of a cursor that has had waiting or deferred messages.
type retryHeaps struct {
	waitingHeap           retryHeap // messages to deliver: retries and other available ones
	suspectOrSetAsideHeap retryHeap // suspect messages, and those passed to Cursor.SetAside
	deferredHeap          retryHeap // deferred messages, which wait by real time
	lastDeliveredSuspect  Sequence  // the suspect message that was delivered last
	// retryReviewHeap holds the times at which the delivery loop checks failed messages; see Options.Review.
	retryReviewHeap retryHeap
}

// ensureHeaps returns heaps that belong to this cursor alone.
func (r *retryQueues) ensureHeaps() *retryHeaps {
	if r.retryHeaps == &r.openSet.noRetries {
		r.retryHeaps = new(retryHeaps)
	}
	return r.retryHeaps
}

// waitingOrDeferredCount returns the number of waiting and deferred messages.
func (r *retryQueues) waitingOrDeferredCount() int {
	return int(r.openSet.countByState[waiting] + r.openSet.countByState[deferred])
}

func (r *retryQueues) reset() {
	r.waitingHeap, r.suspectOrSetAsideHeap, r.deferredHeap, r.retryReviewHeap = nil, nil, nil, nil
}

// nextDueMessage returns the next waiting or deferred message to deliver. It returns nil if there is none, or if that
// message is not due yet.
func (r *retryQueues) nextDueMessage(now time.Duration) *openMessage {
	if e := r.nextEntryToOffer(); e != nil && r.openSet.clock.dueTime(e) <= now {
		return e
	}
	return nil
}

// nextEntryToOffer returns the entry to offer next, due or not, or nil. In an ordered group only the oldest open
// message qualifies.
func (r *retryQueues) nextEntryToOffer() *openMessage {
	w := r.openSet
	if r.waitingOrDeferredCount() == 0 {
		return nil
	}
	if w.opts.Ordered {
		if e := w.entryAt(w.head); e.state.awaitsDueTime() && !(w.opts.deliversSuspectsSeparately() && w.opts.isSuspect(e)) {
			return e
		}
		return nil
	}
	e, l := r.earliestWaitingMessage(), r.pruneAndPeek(&r.deferredHeap)
	if e == nil || (l != nil && (retryItem{w.clock.dueTime(l), l.seq}).Before(retryItem{e.dueAt, e.seq})) {
		return l
	}
	return e
}

// earliestWaitingMessage returns the waiting message that is due first, or nil. As a side effect, it moves any suspect
// messages at the front of waitingHeap to suspectOrSetAsideHeap. It returns a suspect message only if the cursor does
// not deliver those separately, and no other one is in flight.
func (r *retryQueues) earliestWaitingMessage() *openMessage {
	e := r.pruneAndPeek(&r.waitingHeap)
	for ; e != nil && r.openSet.opts.isSuspect(e); e = r.pruneAndPeek(&r.waitingHeap) {
		r.suspectOrSetAsideHeap.Push(r.waitingHeap[0])
		r.waitingHeap.Pop()
	}
	if len(r.suspectOrSetAsideHeap) > 0 && !r.openSet.opts.deliversSuspectsSeparately() && !r.suspectInFlight() {
		if s := r.pruneAndPeek(&r.suspectOrSetAsideHeap); s != nil &&
			(e == nil || r.suspectOrSetAsideHeap[0].Before(r.waitingHeap[0])) {
			return s
		}
	}
	return e
}

// pruneAndPeek returns the message of the first valid item in h, or nil. It first discards the stale items at the front
// of h, whose messages no longer wait in that heap or have a different due time.
func (r *retryQueues) pruneAndPeek(h *retryHeap) *openMessage {
	for len(*h) > 0 {
		e := r.openSet.openEntry((*h)[0].seq)
		if e != nil && e.state.awaitsDueTime() && e.dueAt == (*h)[0].dueAt &&
			(e.state == deferred) == (h == &r.deferredHeap) {
			return e
		}
		h.Pop()
	}
	return nil
}

// enqueue makes the entry at pos wait for its next attempt. Its due time must be set.
func (r *retryQueues) enqueue(pos uint64) { r.enqueueInState(pos, waiting) }

// enqueueInState puts the message at pos into state s, which is waiting or deferred, and adds it to the matching heap.
// Once about half of the heaps' items are stale, it removes those, which bounds the size of the heaps.
func (r *retryQueues) enqueueInState(pos uint64, s messageState) {
	r.openSet.setState(pos, s)
	e := r.openSet.entryAt(pos)
	h := &r.ensureHeaps().waitingHeap
	if s == deferred {
		h = &r.deferredHeap
	}
	if e.failedAttempts > 0 && r.openSet.opts.Review {
		r.scheduleRetryReview(e.seq)
	}
	h.Push(retryItem{e.dueAt, e.seq})
	if len(r.waitingHeap)+len(r.suspectOrSetAsideHeap)+len(r.deferredHeap) >=
		2*r.waitingOrDeferredCount()+leaseBlockSize {
		r.dropStaleItems(&r.waitingHeap)
		r.dropStaleItems(&r.suspectOrSetAsideHeap)
		r.dropStaleItems(&r.deferredHeap)
	}
}

// dropStaleItems removes stale and duplicate items from h. It leaves h sorted, which is a valid heap.
func (r *retryQueues) dropStaleItems(h *retryHeap) {
	slices.SortFunc(*h, func(a, b retryItem) int { return cmp.Or(cmp.Compare(a.dueAt, b.dueAt), cmp.Compare(a.seq, b.seq)) })
	*h = slices.DeleteFunc(slices.Compact(*h), func(x retryItem) bool {
		e := r.openSet.openEntry(x.seq)
		return e == nil || !e.state.awaitsDueTime() || e.dueAt != x.dueAt
	})
}

// dequeue removes a waiting message, which Peek has just returned, from its heap and returns its position.
func (r *retryQueues) dequeue(seq Sequence) uint64 {
	pos, ok := r.openSet.findOpen(seq)
	if !ok || !r.openSet.entryAt(pos).state.awaitsDueTime() {
		panic("ledger: Take of a message that Peek did not return") // a bug in the caller; no client can cause it
	}
	for _, h := range [3]*retryHeap{&r.waitingHeap, &r.suspectOrSetAsideHeap, &r.deferredHeap} {
		if len(*h) > 0 && (*h)[0].seq == seq {
			h.Pop()
		}
	}
	return pos
}

// enqueueDueNow queues a waiting message for immediate delivery. It is for a message that Apply has just opened. Before
// Restore it does nothing, because Restore rebuilds the heaps.
func (r *retryQueues) enqueueDueNow(seq Sequence) {
	if r.openSet.clock.replayFinished {
		r.ensureHeaps().waitingHeap.Push(retryItem{0, seq})
	}
}

// nextDeadlines returns the cursor's two timer deadlines. wake is the time of the next retry, or of the next review of
// a failed message (see Options.Review). delay is when the next deferred message is due, in real time. Only future
// times count: a heap whose first message is already due is ignored. Each result is the constant never if there is no
// such deadline.
func (r *retryQueues) nextDeadlines(now time.Duration) (wake, delay time.Duration) {
	wake, delay = never, never
	var nextRetry, nextDeferred *openMessage
	switch e := r.nextEntryToOffer(); {
	case !r.openSet.opts.Ordered && e != nil:
		nextRetry, nextDeferred = r.earliestWaitingMessage(), r.pruneAndPeek(&r.deferredHeap)
	case e != nil && e.state == deferred:
		nextDeferred = e
	default:
		nextRetry = e
	}
	if nextRetry != nil && nextRetry.dueAt > now {
		wake = nextRetry.dueAt
	}
	if e := r.firstSuspect(); e != nil && e.dueAt > now {
		wake = min(wake, e.dueAt)
	}
	if at := r.firstRetryReview().dueAt; at > now {
		wake = min(wake, at)
	}
	if nextDeferred != nil && r.openSet.clock.dueTime(nextDeferred) > now {
		delay = nextDeferred.dueAt
	}
	return wake, delay
}
