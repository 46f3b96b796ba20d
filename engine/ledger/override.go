package ledger

import (
	"iter"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// An operator can end a message's wait for its retry, so that it is retried or dead-lettered at once. The record of
// such an "override" is a FAIL without a delay that repeats the message's count of failures, so it uses no attempt.
// Releases before feature level 5 take that for a duplicate and ignore it.

// Overrides finds and overrides the retries of a cursor in a restored book.
type Overrides struct {
	openSet  *openSet
	keyOrder *keyChains // may be nil
	events   func() *eventQueue
	recorded bool // if not, the open messages are about to be discarded
	hasFresh bool
}

// OverridesOf returns the overrides of c. They are valid until c changes in another way.
func OverridesOf(c *Cursor) Overrides {
	return Overrides{&c.openSet, c.keyOrder, c.pendingEvents, c.Recorded(), c.Next() <= c.Last()}
}

// Standing says whether a message can be overridden.
type Standing uint8

// The standings.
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

func standingOf(e *entry) Standing {
	switch {
	case e.state == leased:
		return WithConsumer
	case e.state == acking, e.state == failing:
		return OutcomePending
	case e.failedAttempts > 0 && e.state.awaitsDelivery():
		// It may be keyBlocked until its key is read. Having been delivered, it is the oldest of its key all the same.
		return AwaitsRetry
	default:
		return NotRetrying
	}
}

// Standing returns the standing of one message.
func (o Overrides) Standing(seq Sequence) Standing {
	if e := o.openSet.openEntry(seq); e != nil && o.recorded {
		return standingOf(e)
	}
	return NotRetrying
}

// Failed yields the open messages that have failed, in order. The caller may override them meanwhile.
func (o Overrides) Failed() iter.Seq2[Sequence, Standing] {
	return func(yield func(Sequence, Standing) bool) {
		w := o.openSet
		for pos, end := w.head, w.ringEnd(); pos != end && o.recorded; pos++ { // runs have no failures
			if e := w.ringEntry(pos); (e.failedAttempts > 0 || e.state == failing) && !yield(e.seq, standingOf(e)) {
				return
			}
		}
	}
}

// BlocksOthers reports whether later messages wait for seq because of the group's order.
func (o Overrides) BlocksOthers(seq Sequence) bool {
	if o.openSet.opts.Ordered {
		return o.openSet.openCount > 1 || o.hasFresh
	}
	return o.keyOrder != nil && o.keyOrder.blocksOthers(seq)
}

// Retry queues the override that makes a message due. Its standing must be AwaitsRetry.
func (o Overrides) Retry(seq Sequence) { o.queue(seq, o.openSet.openEntry(seq).failureReason) }

// Reject queues the override that exhausts a message. Its standing must be AwaitsRetry or WithConsumer. In the latter
// case the lease ends as a failed attempt.
func (o Overrides) Reject(seq Sequence) { o.queue(seq, ReasonRejected) }

func (o Overrides) queue(seq Sequence, reason Reason) {
	pos, _ := o.openSet.findOpen(seq)
	e := o.openSet.at(pos)
	f := failure{seq: seq, failedAttempts: e.failedAttempts, reason: reason}
	if e.state == leased {
		f.failedAttempts = min(f.failedAttempts+1, maxFailedAttempts)
	}
	keepsDueTime := e.state != leased && reason == ReasonRejected
	o.openSet.setState(pos, failing)
	if keepsDueTime {
		e.delivery = pendingRejection
	} else {
		e.dueAt, e.delivery = 0, 0
	}
	q := o.events()
	q.fails = append(q.fails, f)
}

// pendingRejection stands in for the delivery of a message that waited for its retry, until its rejection commits. A
// snapshot can outlive a rejection that never commits, so it must still have the retry's due time.
const pendingRejection = ^DeliveryID(0)

func (e *entry) awaitsRejection() bool { return e.state == failing && e.delivery == pendingRejection }

// overrides reports whether f is an override of e.
func (f *Failure) overrides(e *entry) bool {
	return f.Failures == e.failedAttempts && f.DelayMs == 0 && (e.state == waiting || e.state == failing) &&
		!mutant.Is("override-forgotten")
}
