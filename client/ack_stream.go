package client

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxMerged is the most messages that merging puts in one ackRequest.
const maxMerged = 1024

// ackRequest is an ACK or NACK that has no final response yet.
type ackRequest struct {
	m       *Message // nil for probeQuorum
	renewed uint64   // for a renewal, its sequence: a run may lose its first messages before the response
	merged  uint16   // how many messages after m are acknowledged with it
	op      protocol.Op
	reason  protocol.NackReason
	flags   uint16
	ranged  uint16          // how many requests share its ACK_RANGES; 0 if it has a frame of its own
	release bool            // a NACK that uses up no attempt
	retried bool            // it was refused temporarily; counted in ackStream.retrying
	refusal *protocol.Error // the last one, if so
	held    uint64          // ticks since the lease was renewed
	waiter  chan error
	details *nackDetails // nil if there are none
}

func (a *ackRequest) sequence() uint64 { return cmp.Or(a.renewed, a.m.Sequence) }

// count returns how many deliveries a ends.
func (a *ackRequest) count() int { return a.m.count() + int(a.merged) }

// precedes reports whether m continues the sequences and delivery ids of a.
func (a *ackRequest) precedes(m *Message) bool {
	return m.Sequence == a.m.Sequence+uint64(a.count()) && m.leasedWith(a.m)
}

func (a *ackRequest) endsDelivery() bool { return a.m != nil && a.flags&protocol.AckFlagProgress == 0 }

func (a *ackRequest) renews() bool { return a.m != nil && a.flags&protocol.AckFlagProgress != 0 }

// final reports whether a is meant to prevent redelivery.
func (a *ackRequest) final() bool {
	return a.endsDelivery() && (a.op == protocol.OpAck || a.reason == protocol.NackReject)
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

// ackStream sends a member's ACKs and NACKs, and tracks each until its final response. ACKs that nobody waits for are
// gathered until the connection's writer is free or another request must follow them. The member's lock guards it.
type ackStream struct {
	log             *slog.Logger
	out             *link.Outbox
	subID, topicID  uint16
	ranges, details bool // the connection has protocol.FeatureDeliver and protocol.FeatureNackDetails
	detaches        bool // it has protocol.FeatureSettle

	parts    []*assigned                 // those with gathered ACKs
	runs     []protocol.AckRun           // reused
	inflight container.Deque[ackRequest] // in the order sent
	retry    []ackRequest                // refused temporarily; sent again at the next tick
	retrying int                         // messages refused temporarily and not yet settled
	lost     lostAcks
}

// send sends a request in a frame of its own and queues it for its response.
func (s *ackStream) send(a ackRequest) {
	s.flush()
	a.ranged = 0
	if a.count() > 1 && a.op == protocol.OpAck && a.flags == 0 {
		s.sendRanges([]ackRequest{a})
		return
	}
	s.write(&a)
	s.inflight.Push(a)
}

// gather keeps the ACK of count messages from m on for the next flush. With merge, it may extend the last request.
func (s *ackStream) gather(m *Message, count int, held uint64, merge bool) {
	acks := m.part.acks
	if len(acks) == 0 {
		s.parts = append(s.parts, m.part)
	} else if last := &acks[len(acks)-1]; merge && last.precedes(m) && last.count()+count <= maxMerged {
		last.merged, last.held = last.merged+uint16(count), max(last.held, held)
		return
	}
	m.part.acks = append(acks, ackRequest{m: m, op: protocol.OpAck, merged: uint16(count - m.count()), held: held})
}

// write appends the frame for a.
func (s *ackStream) write(a *ackRequest) {
	m, sequence := a.m, a.sequence()
	deliveryID := m.deliveryOf(sequence)
	if a.op == protocol.OpAck {
		c, _ := s.out.Reserve(protocol.AckFrameLen)
		ack := protocol.Ack{SubscriptionID: s.subID, TopicID: s.topicID, Partition: m.part.id, Sequence: sequence,
			DeliveryID: deliveryID, OwnershipEpoch: m.ownershipEpoch, Flags: a.flags}
		c.Buf = ack.AppendFrame(c.Buf)
		s.out.Commit(c)
		return
	}
	nack := protocol.Nack{SubscriptionID: s.subID, TopicID: s.topicID, Partition: m.part.id,
		Sequence: sequence, DeliveryID: deliveryID, OwnershipEpoch: m.ownershipEpoch, Reason: a.reason}
	if a.release {
		nack.Flags = protocol.NackFlagRelease
	}
	if s.details {
		a.details.addTo(&nack)
	}
	if s.detaches && a.detachesLease() {
		nack.Flags, nack.LeaseMs, nack.Token = protocol.NackFlagDetach, a.details.detach.leftMs, a.details.detach.token
	}
	c, _ := s.out.Reserve(nack.FrameLen())
	c.Buf = nack.AppendFrame(c.Buf)
	s.out.Commit(c)
}

// flush sends the gathered ACKs. Every other request calls it first, so none overtakes them.
func (s *ackStream) flush() {
	for _, part := range s.parts {
		slices.SortFunc(part.acks, func(a, b ackRequest) int { return cmp.Compare(a.m.deliveryID, b.m.deliveryID) })
		for rest := part.acks; len(rest) > 0; {
			rest = rest[s.sendRanges(rest):]
		}
		clear(part.acks)
		part.acks = part.acks[:0]
	}
	s.parts = s.parts[:0]
}

// sendRanges sends as many leading ACKs of a partition as fit in one frame, and returns their number.
func (s *ackStream) sendRanges(acks []ackRequest) (n int) {
	first, runs := acks[0].m, s.runs[:0]
	for total := 0; n < len(acks); n++ {
		m, count := acks[n].m, acks[n].count()
		if total += count; total > protocol.MaxBatchCount || m.ownershipEpoch != first.ownershipEpoch {
			break
		}
		if n > 0 && acks[n-1].precedes(m) {
			runs[len(runs)-1].Count += uint32(count)
		} else if len(runs) < protocol.MaxAckRuns {
			runs = append(runs, protocol.AckRun{Sequence: m.Sequence, Count: uint32(count), DeliveryID: m.deliveryID})
		} else {
			break
		}
	}
	s.runs = runs
	// A range is used even for one message: it tells the broker that nobody waits for the response.
	frame := protocol.AckRanges{SubscriptionID: s.subID, TopicID: uint32(s.topicID), Partition: first.part.id,
		OwnershipEpoch: first.ownershipEpoch, Runs: runs}
	c, _ := s.out.Reserve(frame.FrameLen())
	c.Buf = frame.AppendFrame(c.Buf)
	s.out.Commit(c)
	for _, a := range acks[:n] {
		a.ranged = uint16(n)
		s.inflight.Push(a)
	}
	return n
}

// settle applies the broker's response to a request.
func (s *ackStream) settle(a *ackRequest, refusal *protocol.Error) {
	if len(s.lost) > 0 && a.endsDelivery() && (refusal == nil || refusal.Code == protocol.CodeDLQUnavailable) {
		for i := range a.count() {
			delete(s.lost, lostAck{a.m.part.id, a.m.Sequence + uint64(i)})
		}
	}
	switch {
	case a.m == nil: // from probeQuorum; onResponse has handled a refusal
	case refusal == nil:
		delete(a.m.part.expiredAfter, a.m.Sequence)
		a.notify(nil)
	case refusal.Code == protocol.CodeDLQUnavailable:
		// The decision to dead-letter the message is committed. The broker keeps trying to write the dead letter.
		s.log.Warn("dead-letter write failed; the broker will retry",
			"partition", a.m.Partition, "sequence", a.m.Sequence, "error", refusal)
		a.notify(refusal)
	case refusal.Code.Retriable() && a.flags&protocol.AckFlagProgress == 0:
		if !a.retried {
			a.retried = true
			s.retrying += a.count()
		}
		a.refusal = refusal
		s.retry = append(s.retry, *a) // the credit account bounds it
		return
	default:
		s.log.Debug("delivery not ended", "partition", a.m.Partition, "sequence", a.m.Sequence, "error", refusal)
		if a.retried { // a cluster that has lost its majority may still commit what it refuses
			const text = "an earlier attempt got a temporary error and may still have been committed"
			a.notify(fmt.Errorf("%s: %w", text, refusal))
		} else {
			a.notify(refusal)
		}
	}
	if a.retried {
		s.retrying -= a.count()
	}
	if a.reason == protocol.NackReject {
		a.m.part.rejects--
	}
}

// unconfirmed reports how many ACKs may not be committed, and why.
func (s *ackStream) unconfirmed() error {
	s.flush()
	n, cause := len(s.lost), ErrConnectionLost
	if s.inflight.Len() > 0 {
		cause = fmt.Errorf("timed out waiting for a response: %w", context.DeadlineExceeded)
	}
	count := func(a *ackRequest) {
		if a.final() {
			n += s.lost.missing(a.m, a.count())
		}
		if a.refusal != nil {
			cause = a.refusal
		}
	}
	for i := range s.inflight.Len() {
		count(s.inflight.At(i))
	}
	for i := range s.retry {
		count(&s.retry[i])
	}
	if n == 0 {
		return nil
	}
	return fmt.Errorf("the broker has not confirmed %d ACKs, whose messages may be delivered again: %w", n, cause)
}

// pending reports whether any request lacks its final response.
func (s *ackStream) pending() bool { return s.inflight.Len()+len(s.parts)+len(s.retry) > 0 }

// disconnect fails the pending requests.
func (s *ackStream) disconnect() {
	for s.flush(); s.inflight.Len() > 0; {
		s.retry = append(s.retry, s.inflight.Take())
	}
	for _, a := range s.retry {
		if a.final() {
			s.lost.add(a.m, a.count())
		}
		a.notify(ErrConnectionLost)
	}
	s.retry, s.retrying = nil, 0
}
