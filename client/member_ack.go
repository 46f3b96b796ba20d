package client

import (
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// conclude acknowledges or refuses a message according to its handler's result.
func (mb *member) conclude(m *Message, err error) {
	if err == nil {
		_ = m.Ack() // it fails only if the delivery has ended, which the broker knows
		return
	}
	mb.log.Warn("message failed", "partition", m.Partition, "sequence", m.Sequence,
		"attempt", m.Attempt, "error", err)
	mb.fail(m, err)
}

// finish ends a's message for the application and tells the broker.
func (mb *member) finish(a ackRequest) error {
	if mb == nil {
		return a.m.recordAck(a.waiter)
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return mb.finishLocked(a)
}

func (mb *member) finishLocked(a ackRequest) error {
	m := a.m
	if m.ended.Load() || mb.sub.leaveSent { // after LEAVE, unacknowledged messages go to another member
		if a.op == protocol.OpAck {
			mb.acks.lost.addLate(m)
		}
		return ErrDeliveryEnded
	}
	if a.reason == protocol.NackReject {
		m.part.rejects++
	}
	if a.op == protocol.OpAck && a.waiter == nil {
		mb.ack(m)
	} else {
		mb.sendAck(a)
	}
	mb.end(m, a.final() || mb.opts.Broadcast)
	mb.settleRevoke(m.part)
	return nil
}

// sendAck sends an ACK or NACK in a frame of its own and queues it for its response.
func (mb *member) sendAck(a ackRequest) {
	if mb.detachment.takes(&a) || mb.resume.parks(&a) {
		return
	}
	if mb.sub.leaveSent {
		a.notify(ErrConnectionLost) // like the requests in flight when the connection closes
		return
	}
	if a.renews() {
		mb.renewals.inflight++
	}
	a.held = mb.tick - a.m.renewed
	mb.acks.send(a)
}

func (mb *member) release(m *Message) {
	mb.sendAck(ackRequest{m: m, op: protocol.OpNack, release: true})
	mb.end(m, false)
	mb.hosting.startReturning()
}

func (mb *member) onAckResponse(op protocol.Op, refusal *protocol.Error) error {
	if mb.acks.inflight.Len() == 0 || mb.acks.inflight.Front().requestOp() != op {
		return fmt.Errorf("client: unexpected response to %v: no such request is in flight", op)
	}
	for range max(mb.acks.inflight.Front().ranged, 1) {
		a := mb.acks.inflight.Take()
		mb.acks.settle(&a, refusal)
		if a.flags&protocol.AckFlagResume != 0 {
			mb.resume.onResponse(&a, refusal)
		} else if a.m != nil && refusal != nil && refusal.Code == protocol.CodeUnknownDelivery {
			mb.onExpired(&a)
		}
		if a.renews() {
			mb.renewals.inflight--
			mb.sendRenewals()
		}
	}
	if mb.sub.closing && mb.acks.inflight.Len() == 0 {
		mb.changed.Broadcast()
	}
	mb.credit.resume()
	return nil
}

// errSomeUnknown is the outcome for every message of an ACK_RANGES of which any was not in flight.
var errSomeUnknown = &Error{Code: protocol.CodeUnknownDelivery, RequestOp: protocol.OpAckRanges}

// gathers reports whether the ACK of m may join a range. The response to a range does not say which delivery had ended,
// which leaseTerms.learn needs, so a message that was held for more than a tick gets its own ACK.
func (mb *member) gathers(m *Message) bool {
	return mb.acks.ranges && mb.tick-m.renewed <= 1 && !mb.resume.suspended()
}

// ack acknowledges m with nobody waiting for the response.
func (mb *member) ack(m *Message) {
	if !mb.gathers(m) || mb.sub.leaveSent {
		mb.sendAck(ackRequest{m: m, op: protocol.OpAck})
		return
	}
	mb.acks.gather(m, m.count(), mb.tick-m.renewed, mb.credit.wide())
	// Other ACKs leave with their credit. That of a partition's last message may be what an ordered group waits for.
	if mb.credit.pace(m.part, m.count()) == paceMessage || m.more == 0 && m.part.head == m.part.tail {
		mb.sub.out.RequestFill()
	}
}

// onRangesResponse handles the OK of an ACK_RANGES.
func (mb *member) onRangesResponse(result []byte) error {
	var r protocol.AckRangesResult
	if err := r.Decode(result); err != nil {
		return err
	}
	if r.Unknown > 0 {
		return mb.onAckResponse(protocol.OpAckRanges, errSomeUnknown)
	}
	return mb.onAckResponse(protocol.OpAckRanges, nil)
}
