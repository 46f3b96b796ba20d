package client

import (
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// resumeTicks is how long a call waits for the response to an ACK or NACK without a connection. Deliveries are kept
// that long too, or for their lease if that is longer.
const resumeTicks = 10

// leaseResumption carries the started deliveries of a shared group over to the next leader or the restarted broker, so
// that no other member gets them, or later messages of their keys, while they are being processed. The member's lock
// guards it.
type leaseResumption struct {
	acks        *ackStream
	credit      *creditAccount
	send        func(ackRequest)
	endDelivery func(m *Message, done bool)

	supported bool // the latest connection has protocol.FeatureResume
	// carriedOver are the unfinished messages from earlier connections. They take slots, but no credit.
	carriedOver    map[*Message]struct{}
	parkedAcks     []ackRequest // ACKs and NACKs that wait for a connection
	expiry         *time.Timer  // nil unless deliveries wait for a connection
	pendingResumes int          // requests to resume that have no response yet
}

// shouldResume reports whether to keep the started deliveries after l has ended with cause. Except at a gateway, a lost
// connection has already used an attempt, so they are kept only after a redirect. That also applies while the member
// closes, since its handlers may still run.
func (mb *member) shouldResume(l *link.Conn, cause error) bool {
	switch {
	case !mb.resume.supported || mb.slotShare == nil || mb.sub.memberID == 0 || mb.sub.leaveSent:
		return false
	case mb.gateway != nil: // the gateway of a standalone broker ends with it
		return l.Broker.Features.Has(protocol.FeatureTransfer) && !mb.sub.closing
	default:
		return link.IsRedirect(cause)
	}
}

// carryOverDeliveries keeps the messages that the application has, and the ACKs without a response. A NACK in flight is
// not repeated, because it could use a second attempt.
func (mb *member) carryOverDeliveries() {
	r := &mb.resume
	r.carriedOver = map[*Message]struct{}{}
	for _, part := range mb.parts {
		for m := part.head; m != nil; m = m.next {
			m.renewalDue = false
			if !mb.dispatch.isWaiting(m) {
				r.carriedOver[m] = struct{}{}
			}
		}
	}
	mb.acks.flush()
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
	timer = lockedTimer(&mb.mu, func() {
		waited += resumeTicks
		switch {
		case r.expiry != timer:
		case waited >= mb.lease.length:
			r.abandon()
		default:
			r.failWaiters()
			timer.Reset(resumeTicks * mb.client.cfg.Tick)
		}
	})
	r.expiry = timer
	timer.Reset(resumeTicks * mb.client.cfg.Tick)
}

// repeatLater takes over a request of the lost connection, with its waiter.
func (r *leaseResumption) repeatLater(a *ackRequest) {
	r.parkedAcks = append(r.parkedAcks, ackRequest{
		m: a.m, op: a.op, mergedCount: a.mergedCount, release: a.release, waiter: a.waiter, details: a.details,
	})
	a.waiter = nil
}

func (r *leaseResumption) awaitsConnection() bool { return r.expiry != nil }

func (r *leaseResumption) isCarriedOver(m *Message) bool {
	if len(r.carriedOver) == 0 {
		return false
	}
	_, ok := r.carriedOver[m]
	return ok
}

// tryPark keeps a request for the next connection if deliveries are waiting for one, and reports whether they are.
// Renewals are dropped meanwhile.
func (r *leaseResumption) tryPark(a *ackRequest) bool {
	if !r.awaitsConnection() {
		return false
	}
	if a.preventsRedelivery() {
		r.acks.lost.add(a.m, a.count()) // until it is confirmed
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
	r.expiry.Stop()
	for m := range r.carriedOver {
		m.connectionLost = true
		r.endDelivery(m, false)
	}
	r.failWaiters()
	r.expiry, r.parkedAcks = nil, nil
}

// failWaiters ends the calls that wait for parked requests. The requests may still be sent.
func (r *leaseResumption) failWaiters() {
	for i := range r.parkedAcks {
		r.parkedAcks[i].notify(ErrConnectionLost)
		r.parkedAcks[i].waiter = nil
	}
}

// resumeLeases asks for the leases after a rejoin, and sends the parked requests. A refusal ends a delivery like that
// of any renewal.
func (r *leaseResumption) resumeLeases(tick uint64) {
	if !r.awaitsConnection() {
		return
	}
	r.expiry.Stop()
	parked := r.parkedAcks
	r.expiry, r.parkedAcks = nil, nil
	for m := range r.carriedOver {
		m.renewedAt = tick
		r.requestLease(m, m.Sequence)
	}
	for _, a := range parked {
		for i := range a.count() {
			r.requestLease(a.m, a.m.Sequence+uint64(i))
		}
		r.send(a)
	}
}

func (r *leaseResumption) requestLease(m *Message, sequence uint64) {
	const flags = protocol.AckFlagProgress | protocol.AckFlagResume
	r.pendingResumes++
	r.send(ackRequest{m: m, renewalSeq: sequence, op: protocol.OpAck, flags: flags})
}

// onResponse opens the credit window after the last response, which tells the leader that the member is back.
func (r *leaseResumption) onResponse(a *ackRequest, refusal *protocol.Error) {
	if refusal != nil {
		r.endDelivery(a.m, false)
	}
	r.pendingResumes--
	if r.pendingResumes == 0 {
		r.credit.sendWindow()
		r.credit.fitWindowToSlots()
	}
}
