package client

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxRenewalsInFlight leaves room for maxAcksInFlight within the requests that a broker allows a connection.
const maxRenewalsInFlight = 32 << 10

// renewalQueue sends lease renewals in the order in which they became due, as fast as the broker responds. The protocol
// renews one message per request, so a run takes many. The member's lock guards it.
type renewalQueue struct {
	mb       *member
	due      container.Deque[*Message]
	next     int // index of the next message of the first one
	inflight int
}

// add renews the leases of m, now or when earlier renewals have their responses.
func (q *renewalQueue) add(m *Message) {
	if !m.renewalDue {
		m.renewalDue = true
		q.due.Push(m)
		q.send()
	}
}

func (q *renewalQueue) send() {
	for q.due.Len() > 0 && q.inflight < maxRenewalsInFlight {
		m := *q.due.Front()
		if m.Active() && !m.hasLapsed(q.next) {
			q.mb.sendAck(ackRequest{m: m, index: uint16(q.next), op: protocol.OpAck, flags: protocol.AckFlagProgress})
		}
		if q.next++; q.next == m.count() || !m.Active() {
			q.due.Take()
			q.next, m.renewalDue, m.renewed = 0, false, q.mb.tick
		}
	}
}

// onResponse makes room for another renewal.
func (q *renewalQueue) onResponse() {
	q.inflight--
	q.send()
}
