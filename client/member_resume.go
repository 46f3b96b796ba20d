package client

import (
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// resumeTicks is how long a call waits for the response to an ACK or NACK without a connection. Deliveries are kept
// that long too, or for their lease if that is longer.
const resumeTicks = 10

// resumption carries the started deliveries of a shared group over to the next leader or the restarted broker, so that
// no other member gets them, or later messages of their keys, while they are being processed. The member's lock guards
// it.
type resumption struct {
	acks   *ackStream
	credit *creditAccount
	send   func(ackRequest)
	end    func(m *Message, done bool)

	offered bool // the latest connection has protocol.FeatureResume
	// carried are the unfinished messages from earlier connections. They take slots, but no credit.
	carried map[*Message]struct{}
	parked  []ackRequest // ACKs and NACKs that wait for a connection
	expiry  *time.Timer  // nil unless deliveries wait for a connection
	pending int          // requests to resume that have no response yet
}

// followsLeader reports whether deliveries are kept after l has ended with cause. A worker's own lost connection has
// used an attempt, so it keeps them only if the broker has sent it away. That holds while it closes too, since its
// handlers may still run.
func (mb *member) followsLeader(l *link.Conn, cause error) bool {
	switch {
	case !mb.resume.offered || mb.slotShare == nil || mb.sub.memberID == 0 || mb.sub.leaveSent:
		return false
	case mb.hosting != nil: // the gateway of a standalone broker ends with it
		return l.Broker.Features.Has(protocol.FeatureTransfer) && !mb.sub.closing
	default:
		return link.IsRedirect(cause)
	}
}

// carryOver keeps the messages that the application has, and the ACKs without a response. A NACK in flight is not
// repeated, because it could use a second attempt.
func (mb *member) carryOver() {
	r := &mb.resume
	r.carried = map[*Message]struct{}{}
	for _, part := range mb.parts {
		for m := part.head; m != nil; m = m.next {
			m.renewalDue = false
			if !mb.dispatch.waits(m) {
				r.carried[m] = struct{}{}
			}
		}
	}
	mb.acks.flush()
	for i := range mb.acks.retry {
		if a := &mb.acks.retry[i]; a.detachesLease() {
			r.repeatLater(a)
		}
	}
	for i := range mb.acks.inflight.Len() {
		if a := mb.acks.inflight.At(i); (a.op == protocol.OpAck || a.detachesLease()) && a.endsDelivery() {
			r.repeatLater(a)
		}
	}
	if len(r.carried)+len(r.parked) == 0 {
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
func (r *resumption) repeatLater(a *ackRequest) {
	r.parked = append(r.parked, ackRequest{
		m: a.m, op: a.op, merged: a.merged, release: a.release, waiter: a.waiter, details: a.details,
	})
	a.waiter = nil
}

func (r *resumption) suspended() bool { return r.expiry != nil }

func (r *resumption) carries(m *Message) bool {
	if len(r.carried) == 0 {
		return false
	}
	_, ok := r.carried[m]
	return ok
}

// parks keeps a request for the next connection, if deliveries are waiting for one.
func (r *resumption) parks(a *ackRequest) bool {
	if !r.suspended() {
		return false
	}
	if a.final() {
		r.acks.lost.add(a.m, a.count()) // until it is confirmed
	}
	if a.endsDelivery() {
		r.parked = append(r.parked, *a)
	}
	return true
}

// abandon ends the deliveries that wait for a connection.
func (r *resumption) abandon() {
	if !r.suspended() {
		return
	}
	r.expiry.Stop()
	for m := range r.carried {
		m.cut = true
		r.end(m, false)
	}
	r.failWaiters()
	r.expiry, r.parked = nil, nil
}

// failWaiters ends the calls that wait for parked requests. The requests may still be sent.
func (r *resumption) failWaiters() {
	for i := range r.parked {
		r.parked[i].notify(ErrConnectionLost)
		r.parked[i].waiter = nil
	}
}

// resume asks for the leases after a rejoin, and sends the parked requests. A refusal ends a delivery like that of any
// renewal.
func (r *resumption) resume(tick uint64) {
	if !r.suspended() {
		return
	}
	r.expiry.Stop()
	parked := r.parked
	r.expiry, r.parked = nil, nil
	for m := range r.carried {
		m.renewed = tick
		r.request(m, m.Sequence)
	}
	for _, a := range parked {
		for i := range a.count() {
			r.request(a.m, a.m.Sequence+uint64(i))
		}
		r.send(a)
	}
}

func (r *resumption) request(m *Message, sequence uint64) {
	const flags = protocol.AckFlagProgress | protocol.AckFlagResume
	r.pending++
	r.send(ackRequest{m: m, renewed: sequence, op: protocol.OpAck, flags: flags})
}

// onResponse opens the credit window after the last response, which tells the leader that the member is back.
func (r *resumption) onResponse(a *ackRequest, refusal *protocol.Error) {
	if refusal != nil {
		r.end(a.m, false)
	}
	r.pending--
	if r.pending == 0 {
		r.credit.sendWindow()
		r.credit.fit()
	}
}
