package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// A ledger record that nobody waits for joins the next round that somebody waits for, so that a message and the ACK of
// the previous one share a flush. The ACK's confirmation and the next delivery then also share a socket write.
//
// Only deliveries, skips and ACK_RANGES may wait. A client that blocks on a confirmation sends ACK instead. But the
// protocol does not enforce that, so an ACK_RANGES waits only as long as its consumer has nothing else to do, or as
// blocking would cost it little; see ledgerWait.ackDeadline.

const (
	// maxLedgerWait is the longest that an event waits before its record gets a round of its own.
	maxLedgerWait = 20 * time.Millisecond
	// noWait is the deadline of an event that somebody waits for.
	noWait time.Duration = 0
	// maxCaughtUpLeases is the most leases that a consumer holds while it keeps up with its messages.
	maxCaughtUpLeases = 4
	// After a flush of many ACKs, the next ones may wait restPerAckedMessage for each of those messages. Below 2.5
	// million messages a second, each wait collects fewer ACKs than the previous one, so the wait shrinks to nothing.
	restPerAckedMessage = 400 * time.Nanosecond
	// Fewer messages than minRestMessages are not worth a timer. More than maxRestMessages save little.
	minRestMessages = 2500
	maxRestMessages = 20_000
)

// ledgerWait decides until when the events of one journal's ledger may wait for a round. Its times are on the lease
// clock.
type ledgerWait struct {
	publishes publishCadence
	// queuedUntil is the earliest deadline of the events that are not in a record yet, or wal.Never.
	queuedUntil time.Duration
	// heldUntil has the deadlines of the newest proposed records, which the journal may be holding. They ascend, because
	// a record cannot commit before an earlier one.
	heldUntil container.Deque[time.Duration]
	// ackedCount counts the messages of ACK_RANGES since the last publish or requested flush. restUntil is the end of
	// the wait that such a flush has earned; see restPerAckedMessage.
	ackedCount int
	restUntil  time.Duration
}

// ackRangesSender describes the consumer of an ACK_RANGES at the end of the turn that received it.
type ackRangesSender struct {
	// blocks is set if the consumer is known to wait for the response.
	blocks bool
	// sharesConnection is set if its connection also publishes or reads. Responses keep their order, so the responses
	// to those requests would wait too.
	sharesConnection bool
	// caughtUp is set if it has credit for the next message, and hardly any others to work on.
	caughtUp bool
}

// mayAwaitResponse reports whether the time of the commit may matter to the consumer.
func (s ackRangesSender) mayAwaitResponse() bool { return s.blocks || s.sharesConnection }

// ackDeadline returns until when an ACK_RANGES may wait.
func (w *ledgerWait) ackDeadline(s ackRangesSender, now time.Duration) time.Duration {
	switch {
	case s.blocks:
		return noWait
	case s.sharesConnection:
		return w.publishes.imminentBy(now)
	case s.caughtUp && w.publishes.isSteady(now):
		return w.publishes.lastAt + maxLedgerWait
	}
	return max(w.publishes.imminentBy(now), w.restUntil)
}

// limitQueued makes the queued events wait no longer than until the deadline.
func (w *ledgerWait) limitQueued(deadline time.Duration) {
	w.queuedUntil = min(w.queuedUntil, deadline)
}

// end ends the wait of the held records, if there are any.
func (w *ledgerWait) end() { w.limitHeld(noWait) }

func (w *ledgerWait) limitHeld(deadline time.Duration) {
	for i := w.heldUntil.Len() - 1; i >= 0 && *w.heldUntil.At(i) > deadline; i-- {
		*w.heldUntil.At(i) = deadline
	}
}

// deadline returns the earliest deadline of all events, or wal.Never.
func (w *ledgerWait) deadline() time.Duration {
	if w.heldUntil.Len() == 0 {
		return w.queuedUntil
	}
	return min(w.queuedUntil, *w.heldUntil.Front())
}

// onHeld notes that queued events have gone into a record that the journal holds.
func (w *ledgerWait) onHeld() {
	w.limitHeld(w.queuedUntil)
	w.heldUntil.Push(w.queuedUntil)
}

// onFlushRequested notes that the journal was told to write every proposed record.
func (w *ledgerWait) onFlushRequested(now time.Duration) {
	w.forgetCommitted(0)
	if w.ackedCount >= minRestMessages {
		w.restUntil = now + time.Duration(min(w.ackedCount, maxRestMessages))*restPerAckedMessage
	}
	w.ackedCount = 0
}

// forgetCommitted keeps only the deadlines of the newest records, of which uncommitted remain.
func (w *ledgerWait) forgetCommitted(uncommitted int) {
	for w.heldUntil.Len() > uncommitted {
		w.heldUntil.Pop()
	}
}

// onPublishCommitted notes that a round with messages has committed.
func (w *ledgerWait) onPublishCommitted(now time.Duration) {
	w.publishes.note(now)
	w.ackedCount = 0
}

// mixedTrafficClient is an optional interface of a Client. Mixed reports whether the connection also publishes or
// reads.
type mixedTrafficClient interface{ Mixed() bool }

// describeSender describes the consumer that is owed the response a, to an ACK_RANGES.
func describeSender(a *pendingResponse) ackRangesSender {
	con := a.con
	mixed, ok := a.client.(mixedTrafficClient)
	holdsUpResponse := con.responseOrder.precedesAwaited(a.requestID)
	con.mu.Lock()
	defer con.mu.Unlock()
	hasCredit := con.credit.availableMessages > 0 && con.credit.availableBytes > 0 && len(con.creditWaiters) == 0
	return ackRangesSender{
		// A pulling consumer needs the response to its next PULL, which follows this one.
		blocks:           holdsUpResponse || con.sub == nil || !con.sub.PushesWithoutPull,
		sharesConnection: ok && mixed.Mixed(),
		caughtUp:         hasCredit && con.heldLeaseCount.Load() <= maxCaughtUpLeases,
	}
}

// responseOrder finds the ACK_RANGES that hold up a response for which their consumer may be waiting. Responses keep
// their order, and the requests may belong to different loops. Any loop may use it.
//
// Each side writes its own field before it reads the other, so at least one of two concurrent loops sees the other.
type responseOrder struct {
	// journals has a bit for each journal that may be holding an ACK_RANGES of the consumer.
	journals atomic.Uint64
	// lastAwaitedRequest is a recent request whose response the consumer may be waiting for.
	lastAwaitedRequest atomic.Uint64
}

func journalBit(journal int) uint64 { return 1 << (journal % 64) }

// noteAckRanges notes that a journal may hold an ACK_RANGES. Call precedesAwaited after it.
func (o *responseOrder) noteAckRanges(journal int) { o.journals.Or(journalBit(journal)) }

// precedesAwaited reports whether a request after req is awaited.
func (o *responseOrder) precedesAwaited(req uint64) bool { return req < o.lastAwaitedRequest.Load() }

// noteAwaited notes that the consumer may be waiting for the response to req, and returns the journals that may be
// holding earlier ACK_RANGES.
func (o *responseOrder) noteAwaited(req uint64) (journals uint64) {
	o.lastAwaitedRequest.Store(req)
	return o.journals.Swap(0)
}

// endAckWaits ends the wait of the ACK_RANGES that the consumer has sent before the request req, which loop d handles.
func (con *consumer) endAckWaits(d *Loop, req uint64) {
	journals := con.responseOrder.noteAwaited(req)
	if journals == 0 {
		return
	}
	for _, other := range d.service.loops {
		switch {
		case journals&journalBit(other.journal) == 0:
		case other == d:
			d.ledger.endWait()
		default:
			other.inbox.Push(event{kind: evEndLedgerWait})
		}
	}
}
