package client

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// ackRequest is an ACK or NACK that has no final response yet.
type ackRequest struct {
	m       *Message // nil for probeQuorum
	index   uint16   // the message of a run that a renewal is for
	op      protocol.Op
	reason  protocol.NackReason
	flags   uint16
	ranged  uint16          // how many requests share its ACK_RANGES; 0 if it has a frame of its own
	release bool            // a NACK that uses up no attempt
	retried bool            // it was refused temporarily; counted in member.retrying
	refusal *protocol.Error // the last one, if so
	held    uint64          // ticks since the lease was renewed
	waiter  chan error
	details *nackDetails // nil if there are none
}

// lostAck names the message of an ACK that may not be committed.
type lostAck struct {
	partition uint16
	sequence  uint64
}

// maxLost bounds member.lost to the largest window, which is the most that one connection can lose.
const maxLost = maxCreditCount

func (a *ackRequest) endsDelivery() bool { return a.m != nil && a.flags&protocol.AckFlagProgress == 0 }

func (a *ackRequest) renews() bool { return a.m != nil && a.flags&protocol.AckFlagProgress != 0 }

// final reports whether a is meant to prevent redelivery.
func (a *ackRequest) final() bool {
	return a.endsDelivery() && (a.op == protocol.OpAck || a.reason == protocol.NackReject)
}

// conclude acknowledges or refuses a message according to its handler's result.
func (mb *member) conclude(m *Message, err error) {
	if err == nil {
		_ = m.Ack() // it fails only if the delivery has ended, which the broker knows
		return
	}
	mb.log.Warn("message failed", "topic", m.Topic, "group", mb.group, "partition", m.Partition, "sequence", m.Sequence,
		"attempt", m.Attempt, "error", err)
	mb.fail(m, err)
}

func (a *ackRequest) notify(err error) {
	if a.waiter != nil {
		a.waiter <- err // buffered
	}
}

func (a *ackRequest) requestOp() protocol.Op {
	if a.ranged > 0 {
		return protocol.OpAckRanges
	}
	return a.op
}

// finish ends a's message for the application and tells the broker.
func (mb *member) finish(a ackRequest) error {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return mb.finishLocked(a)
}

func (mb *member) finishLocked(a ackRequest) error {
	m := a.m
	if m.ended.Load() || mb.leaveSent { // after LEAVE, unacknowledged messages go to another member
		if a.op == protocol.OpAck {
			mb.noteLateAck(m)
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

// noteLateAck counts an ACK as lost if the message's connection broke before it.
func (mb *member) noteLateAck(m *Message) {
	if m.cut {
		m.cut = false
		mb.noteLostAck(m)
	}
}

// notLost returns how many of m's messages have no ACK in member.lost, not even one of an earlier delivery.
func (mb *member) notLost(m *Message) (n int) {
	for i := range m.count() {
		if _, lost := mb.lost[lostAck{m.part.id, m.Sequence + uint64(i)}]; !lost {
			n++
		}
	}
	return n
}

// noteLostAck records an ACK that may not be committed. If it is not, the message is redelivered and gets another.
func (mb *member) noteLostAck(m *Message) {
	for name := range mb.lost {
		if len(mb.lost)+m.count() <= maxLost {
			break
		}
		delete(mb.lost, name)
	}
	for i := range m.count() {
		mb.lost[lostAck{m.part.id, m.Sequence + uint64(i)}] = struct{}{}
	}
}

// sendAck sends an ACK or NACK in a frame of its own and queues it for its response.
func (mb *member) sendAck(a ackRequest) {
	if mb.detachment.takes(&a) {
		return
	}
	if mb.leaveSent {
		a.notify(ErrConnectionLost) // like the requests in flight when the connection closes
		return
	}
	mb.flushAcks()
	m := a.m
	a.held, a.ranged = mb.tick-m.renewed, 0
	if m.more > 0 && a.op == protocol.OpAck && a.flags == 0 {
		mb.writeRanges(m, append(mb.acks.runs[:0], m.ackRun()))
		a.ranged = 1
		mb.inflight.Push(a)
		return
	}
	if a.renews() {
		mb.renewals.inflight++
	}
	mb.writeAck(&a)
	mb.inflight.Push(a)
}

// writeAck appends the frame for a.
func (mb *member) writeAck(a *ackRequest) {
	m, i := a.m, uint64(a.index)
	sequence, deliveryID := m.Sequence+i, m.deliveryID+i
	if a.op == protocol.OpAck {
		c, _ := mb.out.Reserve(protocol.AckFrameLen)
		ack := protocol.Ack{SubscriptionID: mb.subID, TopicID: mb.topic.ID, Partition: m.part.id, Sequence: sequence,
			DeliveryID: deliveryID, OwnershipEpoch: m.ownershipEpoch, Flags: a.flags}
		c.Buf = ack.AppendFrame(c.Buf)
		mb.out.Commit(c)
		return
	}
	nack := protocol.Nack{SubscriptionID: mb.subID, TopicID: mb.topic.ID, Partition: m.part.id,
		Sequence: sequence, DeliveryID: deliveryID, OwnershipEpoch: m.ownershipEpoch, Reason: a.reason}
	if a.release {
		nack.Flags = protocol.NackFlagRelease
	}
	if mb.acks.details {
		a.details.addTo(&nack)
	}
	c, _ := mb.out.Reserve(nack.FrameLen())
	c.Buf = nack.AppendFrame(c.Buf)
	mb.out.Commit(c)
}

func (mb *member) progress(m *Message) error {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if m.ended.Load() {
		return ErrDeliveryEnded
	}
	m.startedAt = mb.tick
	mb.renewals.add(m)
	return nil
}

func (mb *member) release(m *Message) {
	mb.sendAck(ackRequest{m: m, op: protocol.OpNack, release: true})
	mb.end(m, false)
}

func (mb *member) onAckResponse(op protocol.Op, refusal *protocol.Error) error {
	if mb.inflight.Len() == 0 || mb.inflight.Front().requestOp() != op {
		return fmt.Errorf("client: unexpected response to %v: no such request is in flight", op)
	}
	for range max(mb.inflight.Front().ranged, 1) {
		mb.settleAck(mb.inflight.Take(), refusal)
	}
	mb.credit.resume()
	return nil
}

// settleAck applies the broker's response to one message.
func (mb *member) settleAck(a ackRequest, refusal *protocol.Error) {
	if len(mb.lost) > 0 && a.endsDelivery() && (refusal == nil || refusal.Code == protocol.CodeDLQUnavailable) {
		for i := range a.m.count() {
			delete(mb.lost, lostAck{a.m.part.id, a.m.Sequence + uint64(i)})
		}
	}
	switch {
	case a.m == nil: // from probeQuorum; onResponse has handled a refusal
	case refusal == nil:
		delete(a.m.part.expiredAfter, a.m.Sequence)
		a.notify(nil)
	case refusal.Code == protocol.CodeDLQUnavailable:
		// The decision to dead-letter the message is committed. The broker keeps trying to write the dead letter.
		mb.log.Warn("dead-letter write failed; the broker will retry", "topic", mb.topic.Name,
			"partition", a.m.Partition, "sequence", a.m.Sequence, "error", refusal)
		a.notify(refusal)
	case refusal.Code.Retriable() && a.flags&protocol.AckFlagProgress == 0:
		if !a.retried {
			a.retried = true
			mb.retrying += a.m.count()
		}
		a.refusal = refusal
		mb.retry = append(mb.retry, a) // the credit account bounds it
		return
	default:
		mb.log.Debug("delivery not ended", "topic", mb.topic.Name, "partition", a.m.Partition,
			"sequence", a.m.Sequence, "error", refusal)
		if a.retried { // a cluster that has lost its majority may still commit what it refuses
			const text = "an earlier attempt got a temporary error and may still have been committed"
			a.notify(fmt.Errorf("%s: %w", text, refusal))
		} else {
			a.notify(refusal)
		}
		if refusal.Code == protocol.CodeUnknownDelivery {
			mb.onExpired(&a)
		}
	}
	if a.renews() {
		mb.renewals.onResponse()
	}
	if a.retried {
		mb.retrying -= a.m.count()
	}
	if a.reason == protocol.NackReject {
		a.m.part.rejects--
	}
	if mb.closing && mb.inflight.Len() == 0 {
		mb.changed.Broadcast()
	}
}

// ackGatherer collects ACKs until the connection's writer is free or another request must follow them.
type ackGatherer struct {
	enabled bool              // the connection has protocol.FeatureDeliver
	details bool              // and protocol.FeatureNackDetails
	parts   []*assigned       // those with gathered ACKs
	runs    []protocol.AckRun // reused
}

// errSomeUnknown is the outcome for every message of an ACK_RANGES of which any was not in flight.
var errSomeUnknown = &Error{Code: protocol.CodeUnknownDelivery, RequestOp: protocol.OpAckRanges}

// gathers reports whether the ACK of m may join a range. The response to a range does not say which delivery had ended,
// which learnLease needs to know, so a message that was held for more than a tick gets its own ACK.
func (mb *member) gathers(m *Message) bool { return mb.acks.enabled && mb.tick-m.renewed <= 1 }

// ack acknowledges m with nobody waiting for the response.
func (mb *member) ack(m *Message) {
	if !mb.gathers(m) || mb.leaveSent {
		mb.sendAck(ackRequest{m: m, op: protocol.OpAck})
		return
	}
	if len(m.part.acks) == 0 {
		mb.acks.parts = append(mb.acks.parts, m.part)
	}
	// The ACK of a run, or one that spares the leader, leaves with its credit.
	if n := len(m.part.acks); (n == 0 || m.part.acks[n-1].more > 0) && m.more == 0 && !mb.sparesLeader() {
		mb.out.RequestFill()
	}
	m.part.acks = append(m.part.acks, m)
}

// fill is the outbox's fill function.
func (mb *member) fill() {
	mb.flushAcks()
	if mb.credit.due {
		mb.credit.flush()
	}
}

// flushAcks sends the gathered ACKs. Every other request calls it first, so none overtakes them.
func (mb *member) flushAcks() {
	parts := mb.acks.parts
	if len(parts) == 0 {
		return
	}
	mb.acks.parts = parts[:0]
	for _, part := range parts {
		slices.SortFunc(part.acks, func(a, b *Message) int { return cmp.Compare(a.deliveryID, b.deliveryID) })
		for rest := part.acks; len(rest) > 0; {
			rest = rest[mb.sendRanges(rest):]
		}
		clear(part.acks)
		part.acks = part.acks[:0]
	}
}

// sendRanges acknowledges as many leading messages of a partition as one frame can, and returns their number.
func (mb *member) sendRanges(messages []*Message) (n int) {
	first, runs := messages[0], mb.acks.runs[:0]
	for total := 0; n < len(messages); n++ {
		m := messages[n]
		if total += m.count(); total > protocol.MaxBatchCount || m.ownershipEpoch != first.ownershipEpoch {
			break
		}
		if n > 0 && m.follows(messages[n-1]) {
			runs[len(runs)-1].Count += uint32(m.count())
		} else if len(runs) < protocol.MaxAckRuns {
			runs = append(runs, m.ackRun())
		} else {
			break
		}
	}
	mb.acks.runs = runs
	mb.writeRanges(first, runs) // also for one message: it tells the broker that nobody waits for the response
	for _, m := range messages[:n] {
		mb.inflight.Push(ackRequest{m: m, op: protocol.OpAck, ranged: uint16(n), held: mb.tick - m.renewed})
	}
	return n
}

// follows reports whether m continues the sequences and delivery ids of previous.
func (m *Message) follows(previous *Message) bool {
	n := uint64(previous.count())
	return m.Sequence == previous.Sequence+n && m.deliveryID == previous.deliveryID+n
}

func (m *Message) ackRun() protocol.AckRun {
	return protocol.AckRun{Sequence: m.Sequence, Count: uint32(m.count()), DeliveryID: m.deliveryID}
}

// writeRanges appends an ACK_RANGES for first's partition and ownership epoch.
func (mb *member) writeRanges(first *Message, runs []protocol.AckRun) {
	frame := protocol.AckRanges{SubscriptionID: mb.subID, TopicID: uint32(mb.topic.ID), Partition: first.part.id,
		OwnershipEpoch: first.ownershipEpoch, Runs: runs}
	c, _ := mb.out.Reserve(frame.FrameLen())
	c.Buf = frame.AppendFrame(c.Buf)
	mb.out.Commit(c)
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
