package client

import (
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// ackOrNack acknowledges m if its handler returned nil. Otherwise it logs err and sends a NACK.
func (mb *member) ackOrNack(m *Message, err error) {
	if err == nil {
		_ = m.Ack() // it fails only if the delivery has ended, which the broker knows
		return
	}
	mb.log.Warn("message failed", "partition", m.Partition, "sequence", m.Sequence,
		"attempt", m.Attempt, "error", err)
	mb.nackWithError(m, err)
}

// finishMessage sends an ACK or NACK and ends the message's delivery. mb is nil for a message from package mortartest.
func (mb *member) finishMessage(a ackRequest) error {
	if mb == nil {
		return a.msg.reportTestAck(a.waiter)
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return mb.finishLocked(a)
}

func (mb *member) finishLocked(a ackRequest) error {
	m := a.msg
	if m.ended.Load() || mb.sub.leaveSent { // after LEAVE, unacknowledged messages go to another member
		if a.op == protocol.OpAck {
			mb.acks.lostAcks.addIfDisconnected(m)
		}
		return ErrDeliveryEnded
	}
	if a.op == protocol.OpAck && a.waiter == nil {
		mb.ackWithoutWaiting(m)
	} else {
		mb.sendAck(a)
	}
	mb.endDelivery(m)
	mb.tryConfirmRevoke(m.assignedPartition)
	return nil
}

// sendAck sends an ACK or NACK in a frame of its own and queues it for its response.
func (mb *member) sendAck(a ackRequest) {
	if mb.leaderlessMode.interceptAck(&a) || mb.resumption.tryPark(&a) {
		return
	}
	if mb.sub.leaveSent {
		a.notifyWaiter(ErrConnectionLost) // like the requests in flight when the connection closes
		return
	}
	if a.isRenewal() {
		mb.renewals.inflightCount++
	}
	mb.acks.send(a)
}

// releaseMessage gives m back to the consumer group without using up an attempt.
func (mb *member) releaseMessage(m *Message) {
	mb.sendAck(ackRequest{msg: m, op: protocol.OpNack, isRelease: true})
	mb.endDelivery(m)
	mb.gateway.startReleasing()
}

func (mb *member) onAckResponse(op protocol.Op, refusal *protocol.Error) error {
	if mb.acks.inflight.Len() == 0 || mb.acks.inflight.Front().requestOp() != op {
		return fmt.Errorf("client: unexpected response to %v: no such request is in flight", op)
	}
	for range max(mb.acks.inflight.Front().frameRequestCount, 1) {
		a := mb.acks.inflight.Take()
		mb.acks.applyResponse(&a, refusal)
		if a.flags&protocol.AckFlagResume != 0 {
			mb.resumption.onResponse(&a, refusal)
		} else if a.msg != nil && refusal != nil && refusal.Code == protocol.CodeUnknownDelivery {
			mb.onDeliveryExpired(&a)
		}
		if a.isRenewal() {
			mb.renewals.inflightCount--
			mb.sendRenewals()
		}
	}
	if mb.sub.closing && mb.acks.inflight.Len() == 0 {
		mb.changed.Broadcast()
	}
	mb.credit.returnWithheldCredit()
	return nil
}

// errUnknownDeliveryInRange is the result for every message of an ACK_RANGES if the broker had already ended the
// delivery of any one of them.
var errUnknownDeliveryInRange = &Error{Code: protocol.CodeUnknownDelivery, RequestOp: protocol.OpAckRanges}

// canBufferAcks reports whether ACKs may be buffered and sent in an ACK_RANGES frame.
func (mb *member) canBufferAcks() bool {
	return !mb.acks.isLeaderless && !mb.resumption.awaitsConnection() && !mb.sub.leaveSent
}

// ackWithoutWaiting acknowledges m for a caller that does not wait for the response.
func (mb *member) ackWithoutWaiting(m *Message) {
	if !mb.canBufferAcks() {
		mb.sendAck(ackRequest{msg: m, op: protocol.OpAck})
		return
	}
	mb.acks.bufferAck(m, m.count(), mb.credit.hasWideWindow())
	// Send the ACK promptly at paceSingleMessage, and also if m is the partition's only unfinished message, because an
	// ordered group may be waiting for it. Otherwise the ACK is sent when its credit is returned.
	if mb.credit.choosePace(m.assignedPartition, m.count()) == paceSingleMessage ||
		(m.extraMessageCount == 0 && m.assignedPartition.unfinishedHead == m.assignedPartition.unfinishedTail) {
		mb.sub.outbox.RequestFill()
	}
}

// onAckRangesResponse handles the OK of an ACK_RANGES.
func (mb *member) onAckRangesResponse(result []byte) error {
	var r protocol.AckRangesResult
	if err := r.Decode(result); err != nil {
		return err
	}
	if r.Unknown > 0 {
		return mb.onAckResponse(protocol.OpAckRanges, errUnknownDeliveryInRange)
	}
	return mb.onAckResponse(protocol.OpAckRanges, nil)
}
