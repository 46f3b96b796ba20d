package client

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxRenewalsInFlight limits the lease renewals in flight. Together with maxAcksInFlight, it stays within the number of
// requests that a broker allows on one connection.
const maxRenewalsInFlight = 32 << 10

// renewalQueue yields lease renewals in the order in which they became due, with at most maxRenewalsInFlight in flight.
// The protocol renews one message per request, so a Message that stands for a stored batch needs several requests. The
// member's lock guards the queue.
type renewalQueue struct {
	due           container.Deque[*Message]
	nextSequence  uint64 // the next sequence to renew, if the first Message in due stands for several
	inflightCount int
}

// take returns the next renewal, if one may be sent now.
func (q *renewalQueue) take(tick uint64) (a ackRequest, ok bool) {
	for q.due.Len() > 0 && q.inflightCount < maxRenewalsInFlight {
		m := *q.due.Front()
		sequence := max(q.nextSequence, m.Sequence)
		q.nextSequence = sequence + 1
		if sequence > m.lastSequence() || !m.Active() {
			q.due.Take()
			q.nextSequence, m.inRenewalQueue, m.renewedTick = 0, false, tick
		} else if m.holdsLease(sequence) {
			return ackRequest{msg: m, renewalSeq: sequence, op: protocol.OpAck, flags: protocol.AckFlagProgress}, true
		}
	}
	return a, false
}

// renewLease renews the leases of m. If too many renewals are in flight, it queues them until responses arrive.
func (mb *member) renewLease(m *Message) {
	if !m.inRenewalQueue {
		m.inRenewalQueue = true
		mb.renewals.due.Push(m)
		mb.sendRenewals()
	}
}

func (mb *member) sendRenewals() {
	for a, ok := mb.renewals.take(mb.connectedTicks); ok; a, ok = mb.renewals.take(mb.connectedTicks) {
		mb.sendAck(a)
	}
}
