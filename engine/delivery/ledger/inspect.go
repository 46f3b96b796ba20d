package ledger

import (
	"iter"
	"time"
)

// Inspector reports on the open messages of a cursor, without changing their state. Use it only after Book.Restore.
type Inspector struct {
	openSet      *openSet
	keyOrder     *keyChains // may be nil
	delayedSpans *delayedSpans
}

// Inspect returns an inspector of c, which is valid until c changes.
func Inspect(c *Cursor) Inspector { return Inspector{&c.openSet, c.keyOrder, c.delayedSpans} }

// LeaseCount returns the number of messages under a lease. Unlike Cursor.InFlight it leaves out acknowledged ones.
func (x Inspector) LeaseCount() int { return int(x.openSet.countByState[leased]) }

// Leased yields the messages under a lease, in order.
func (x Inspector) Leased() iter.Seq[Sequence] {
	return func(yield func(Sequence) bool) {
		l := x.openSet.iterAllLeases()
		for pos, ok := l.next(); ok && yield(x.openSet.seqAt(pos)); {
			pos, ok = l.next()
		}
	}
}

// NextDue searches for the first open message, starting at the sequence from, whose delay or backoff has ended. Such a
// message is either leased, or waits only for a consumer or for an earlier message of its key. limit is the most
// messages that NextDue examines. If ok is false, seq is the sequence at which to continue the search.
func (x Inspector) NextDue(from Sequence, now time.Duration, limit int) (seq Sequence, ok bool) {
	w := x.openSet
	for pos, _ := w.find(from); pos < w.tail; pos++ {
		e := w.entryAt(pos)
		if e.state == done {
			continue
		}
		if limit--; limit < 0 {
			return e.seq, false
		}
		if e.state == leased || (e.state.awaitsDelivery() && w.clock.dueTime(e) <= now) {
			return e.seq, true
		}
	}
	return w.nextFresh, false
}

// FailedKeyHead returns the oldest message that has failed and blocks later messages of its key, or 0.
func (x Inspector) FailedKeyHead() Sequence {
	w := x.openSet
	if w.countByState[keyBlocked] == 0 {
		return 0
	}
	for pos, end := w.head, w.ringEndPos(); pos != end; pos++ {
		if e := w.ringEntry(pos); e.state != done && e.failedAttempts > 0 && x.keyOrder.blocksLaterMessages(e.seq) {
			return e.seq
		}
	}
	return 0
}

// SpanFrom returns the first span that ends at or after seq.
func (x Inspector) SpanFrom(seq Sequence) (Span, bool) {
	if at := x.delayedSpans.spanIndexAtOrAfter(seq); at < len(x.delayedSpans.spans) {
		return x.delayedSpans.spans[at].Span, true
	}
	return Span{}, false
}
