package client

import (
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// resumeTimeoutTicks is how long AckSync and similar calls wait for their response while there is no connection.
// Deliveries that are to be resumed are kept equally long, or for the length of their lease if that is longer.
const resumeTimeoutTicks = 10

// leaseResumption keeps the leases of a shared group's started messages across a change of leader or a broker restart.
// Otherwise another member could get those messages, or later ones of their keys, while they are being processed. The
// member's lock guards it.
type leaseResumption struct {
	acks        *ackStream
	credit      *creditAccount
	send        func(ackRequest)
	endDelivery func(*Message)

	// carriedOver holds the unfinished messages from earlier connections. They occupy slots, but do not count against
	// the new connection's credit.
	carriedOver        map[*Message]struct{}
	parkedAcks         []ackRequest // ACKs and NACKs that wait for a connection
	expiryTimer        *time.Timer  // nil unless deliveries wait for a connection
	pendingResumeCount int          // requests to resume that have no response yet
}

// shouldResume reports whether to keep the started deliveries after connection l has ended with cause.
//
// An ordinary member keeps them only if the leader has changed, because the broker counts any other lost connection as
// a failed attempt. It does so even while closing, since its handlers may still be running. A gateway's lost connection
// uses no attempt, so a gateway in a cluster keeps them whatever the cause, unless it is closing.
func (mb *member) shouldResume(l *link.Conn, cause error) bool {
	switch {
	case mb.slotAccount == nil || mb.sub.memberID == 0 || mb.sub.leaveSent:
		return false
	case mb.gateway != nil:
		// Only a cluster has FeatureTransfer. The gateway of a standalone broker ends together with the broker.
		return l.BrokerInfo.Features.Has(protocol.FeatureTransfer) && !mb.sub.closing
	default:
		return link.IsLeaderChange(cause)
	}
}

// carryOverDeliveries keeps, for the next connection, the messages that the application has started and the ACKs that
// have no response. An ordinary NACK in flight is not repeated, because that could use up a second attempt.
func (mb *member) carryOverDeliveries() {
	r := &mb.resumption
	r.carriedOver = map[*Message]struct{}{}
	for _, part := range mb.partitionsByID {
		for m := part.unfinishedHead; m != nil; m = m.next {
			m.inRenewalQueue = false
			if !mb.dispatcher.isUnseenByApplication(m) {
				r.carriedOver[m] = struct{}{}
			}
		}
	}
	mb.acks.sendBuffered()
	for i := range mb.acks.retryQueue {
		if a := &mb.acks.retryQueue[i]; a.detachesLease() {
			r.repeatLater(a)
		}
	}
	for i := range mb.acks.inflight.Len() {
		if a := mb.acks.inflight.At(i); (a.op == protocol.OpAck || a.detachesLease()) && a.endsDelivery() {
			r.repeatLater(a)
		}
	}
	if len(r.carriedOver)+len(r.parkedAcks) == 0 {
		return
	}
	var timer *time.Timer
	var waited uint64 // in ticks
	timer = newLockingTimer(&mb.mu, func() {
		waited += resumeTimeoutTicks
		switch {
		case r.expiryTimer != timer:
		case waited >= mb.leaseTerms.lengthTicks:
			r.abandon()
		default:
			r.failWaiters()
			timer.Reset(resumeTimeoutTicks * mb.client.cfg.TickInterval)
		}
	})
	r.expiryTimer = timer
	timer.Reset(resumeTimeoutTicks * mb.client.cfg.TickInterval)
}

// repeatLater keeps a copy of a request of the lost connection, to be sent on the next one. The copy takes over the
// channel on which the caller waits.
func (r *leaseResumption) repeatLater(a *ackRequest) {
	r.parkedAcks = append(r.parkedAcks, ackRequest{
		msg: a.msg, op: a.op, mergedCount: a.mergedCount, isRelease: a.isRelease, waiter: a.waiter, details: a.details,
	})
	a.waiter = nil
}

func (r *leaseResumption) awaitsConnection() bool { return r.expiryTimer != nil }

func (r *leaseResumption) isCarriedOver(m *Message) bool {
	if len(r.carriedOver) == 0 {
		return false
	}
	_, ok := r.carriedOver[m]
	return ok
}

// tryPark keeps a request for the next connection, and returns true, if deliveries are waiting to be resumed. A renewal
// is dropped instead of kept.
func (r *leaseResumption) tryPark(a *ackRequest) bool {
	if !r.awaitsConnection() {
		return false
	}
	if a.preventsRedelivery() {
		r.acks.lostAcks.add(a.msg, a.messageCount()) // it counts as lost until the broker confirms it
	}
	if a.endsDelivery() {
		r.parkedAcks = append(r.parkedAcks, *a)
	}
	return true
}

// abandon ends the deliveries that wait for a connection.
func (r *leaseResumption) abandon() {
	if !r.awaitsConnection() {
		return
	}
	r.expiryTimer.Stop()
	for m := range r.carriedOver {
		m.connectionLost = true
		r.endDelivery(m)
	}
	r.failWaiters()
	r.expiryTimer, r.parkedAcks = nil, nil
}

// failWaiters returns ErrConnectionLost to the callers that wait for a request in parkedAcks. The requests may still be
// sent later.
func (r *leaseResumption) failWaiters() {
	for i := range r.parkedAcks {
		r.parkedAcks[i].notifyWaiter(ErrConnectionLost)
		r.parkedAcks[i].waiter = nil
	}
}

// resumeLeases runs after a rejoin. It asks the broker to resume the leases of the carried-over messages, and sends the
// ACKs and NACKs that waited for a connection. If the broker refuses a lease, that delivery ends.
func (r *leaseResumption) resumeLeases(tick uint64) {
	if !r.awaitsConnection() {
		return
	}
	r.expiryTimer.Stop()
	parked := r.parkedAcks
	r.expiryTimer, r.parkedAcks = nil, nil
	for m := range r.carriedOver {
		m.renewedTick = tick
		r.requestLease(m, m.Sequence)
	}
	for _, a := range parked {
		for i := range a.messageCount() {
			r.requestLease(a.msg, a.msg.Sequence+uint64(i))
		}
		r.send(a)
	}
}

func (r *leaseResumption) requestLease(m *Message, sequence uint64) {
	const flags = protocol.AckFlagProgress | protocol.AckFlagResume
	r.pendingResumeCount++
	r.send(ackRequest{msg: m, renewalSeq: sequence, op: protocol.OpAck, flags: flags})
}

// onResponse handles the response to a request to resume a lease. After the last response it sets the credit window,
// which tells the leader that the member has finished resuming.
func (r *leaseResumption) onResponse(a *ackRequest, refusal *protocol.Error) {
	if refusal != nil {
		r.endDelivery(a.msg)
	}
	r.pendingResumeCount--
	if r.pendingResumeCount == 0 {
		r.credit.sendWindow()
		r.credit.fitWindowToSlots()
	}
}
