package ledger

import (
	"iter"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// An operator can end a message's wait for its retry, so that the message is retried or dead-lettered at once. This is
// called an "override". It is recorded as a FAIL that has no delay and repeats the message's current count of failures,
// so it uses no attempt. Releases before feature level 5 treat such a FAIL as a duplicate and ignore it.

// Overrides lets an operator list the failed messages of a cursor, and retry or reject them at once. Use it only after
// Book.Restore.
type Overrides struct {
	openSet              *openSet
	keyOrder             *keyChains // may be nil
	ensureEventQueue     func() *eventQueue
	cursorStartCommitted bool // if false, the open messages are about to be discarded
	hasFreshMessages     bool
}

// OverridesOf returns the Overrides for c. The result is valid until something other than its own methods changes c.
func OverridesOf(c *Cursor) Overrides {
	return Overrides{&c.openSet, c.keyOrder, c.ensureEventQueue, c.Recorded(), c.Next() <= c.Last()}
}

// Standing is a message's state as it concerns an operator who wants to retry or reject the message at once.
type Standing uint8

// The values of Standing.
const (
	// NotRetrying is a message that has never failed, is finished or is out of attempts.
	NotRetrying Standing = iota
	// AwaitsRetry is a message that has failed and waits for its next attempt, which may be due.
	AwaitsRetry
	// WithConsumer is a message under a lease.
	WithConsumer
	// OutcomePending is a message whose ACK or FAIL is not committed yet.
	OutcomePending
)

func overrideStandingOf(e *openMessage) Standing {
	switch {
	case e.state == leased:
		return WithConsumer
	case e.state == acking, e.state == failing:
		return OutcomePending
	case e.failedAttempts > 0 && e.state.awaitsDelivery():
		// This includes a failed message that is keyBlocked, which happens after Restore until its key has been read.
		// Such a message has been delivered before, so no earlier message of its key is open, and it is safe to retry
		// or reject.
		return AwaitsRetry
	default:
		return NotRetrying
	}
}

// Standing returns the state of the message seq, which says whether it can be passed to Retry or Reject.
func (o Overrides) Standing(seq Sequence) Standing {
	if e := o.openSet.openEntry(seq); e != nil && o.cursorStartCommitted {
		return overrideStandingOf(e)
	}
	return NotRetrying
}

// Failed yields the open messages that have failed, in order. The caller may call Retry or Reject during the iteration.
func (o Overrides) Failed() iter.Seq2[Sequence, Standing] {
	return func(yield func(Sequence, Standing) bool) {
		w := o.openSet
		for pos, end := w.head, w.ringEndPos(); pos != end && o.cursorStartCommitted; pos++ { // later ones never failed
			if e := w.ringEntry(pos); (e.failedAttempts > 0 || e.state == failing) &&
				!yield(e.seq, overrideStandingOf(e)) {
				return
			}
		}
	}
}

// BlocksOthers reports whether later messages wait for seq because of the group's order.
func (o Overrides) BlocksOthers(seq Sequence) bool {
	if o.openSet.opts.Ordered {
		return o.openSet.openCount > 1 || o.hasFreshMessages
	}
	return o.keyOrder != nil && o.keyOrder.blocksLaterMessages(seq)
}

// Retry ends a failed message's wait, so that it is retried at once. Standing must return AwaitsRetry for seq.
func (o Overrides) Retry(seq Sequence) { o.queueOverride(seq, o.openSet.openEntry(seq).failureReason) }

// Reject ends all attempts of a message, as if its consumer had rejected it. Standing must return AwaitsRetry or
// WithConsumer for seq. In the latter case the lease ends as a failed attempt.
func (o Overrides) Reject(seq Sequence) { o.queueOverride(seq, ReasonRejected) }

func (o Overrides) queueOverride(seq Sequence, reason Reason) {
	pos, _ := o.openSet.findOpen(seq)
	e := o.openSet.entryAt(pos)
	f := queuedFailure{seq: seq, failedAttempts: e.failedAttempts, reason: reason}
	if e.state == leased {
		f.failedAttempts = min(f.failedAttempts+1, maxFailedAttempts)
	}
	keepsDueTime := e.state != leased && reason == ReasonRejected
	o.openSet.setState(pos, failing)
	if keepsDueTime {
		e.deliveryID = pendingRejectionMarker
	} else {
		e.dueAt, e.deliveryID = 0, 0
	}
	q := o.ensureEventQueue()
	q.failures = append(q.failures, f)
}

// pendingRejectionMarker is a special value of openMessage.deliveryID. It marks a message that was waiting for its
// retry when an operator rejected it, until that rejection is committed. The rejection may never commit, so a snapshot
// that is taken meanwhile must still contain the retry's due time.
const pendingRejectionMarker = ^DeliveryID(0)

func (e *openMessage) awaitsRejection() bool {
	return e.state == failing && e.deliveryID == pendingRejectionMarker
}

// isOverrideOf reports whether f records an operator's request to retry or reject e at once. Unlike a new failure, such
// a request leaves the number of failed attempts unchanged.
func (f *Failure) isOverrideOf(e *openMessage) bool {
	return f.Failures == e.failedAttempts && f.DelayMs == 0 && (e.state == waiting || e.state == failing) &&
		!mutant.Is("override-forgotten")
}
