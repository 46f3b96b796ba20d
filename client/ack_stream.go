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

// maxMergedAcks is the most messages that merging puts in one ackRequest.
const maxMergedAcks = 1024

// ackRequest is an ACK or NACK that has no final response yet.
type ackRequest struct {
	m               *Message // nil for probeQuorum
	renewalSeq      uint64   // the sequence to renew; a run's own may advance before the response
	mergedCount     uint16   // how many messages after m are acknowledged with it
	op              protocol.Op
	reason          protocol.NackReason
	flags           uint16
	requestsInFrame uint16          // how many requests share its ACK_RANGES; 0 if it has a frame of its own
	release         bool            // a NACK that uses up no attempt
	retried         bool            // it was refused temporarily; counted in ackStream.retryingCount
	lastRefusal     *protocol.Error // the latest temporary refusal
	heldTicks       uint64          // ticks since the lease was renewed
	waiter          chan error
	details         *nackDetails // nil if there are none
}

func (a *ackRequest) sequence() uint64 { return cmp.Or(a.renewalSeq, a.m.Sequence) }

// count returns how many deliveries a ends.
func (a *ackRequest) count() int { return a.m.count() + int(a.mergedCount) }

// isContinuedBy reports whether m continues the sequences and delivery ids of a.
func (a *ackRequest) isContinuedBy(m *Message) bool {
	return m.Sequence == a.m.Sequence+uint64(a.count()) && m.leasedWith(a.m)
}

func (a *ackRequest) endsDelivery() bool { return a.m != nil && a.flags&protocol.AckFlagProgress == 0 }

func (a *ackRequest) isRenewal() bool { return a.m != nil && a.flags&protocol.AckFlagProgress != 0 }

// preventsRedelivery reports whether a is meant to prevent redelivery.
func (a *ackRequest) preventsRedelivery() bool {
	return a.endsDelivery() && (a.op == protocol.OpAck || a.reason == protocol.NackReject)
}

func (a *ackRequest) notify(err error) {
	if a.waiter != nil {
		a.waiter <- err // buffered
	}
}

func (a *ackRequest) requestOp() protocol.Op {
	if a.requestsInFrame > 0 {
		return protocol.OpAckRanges
	}
	return a.op
}

// ackStream sends a member's ACKs and NACKs, and tracks each until its final response. ACKs that nobody waits for are
// buffered until the connection's writer is free or another request must follow them. The member's lock guards it.
type ackStream struct {
	log                             *slog.Logger
	out                             *link.Outbox
	subID, topicID                  uint16
	supportsRanges, supportsDetails bool // the connection has FeatureDeliver and FeatureNackDetails
	supportsDetach                  bool // the connection has FeatureSettle

	bufferedParts []*assignedPartition        // the partitions with buffered ACKs
	runs          []protocol.AckRun           // scratch space for sendRanges
	inflight      container.Deque[ackRequest] // in the order sent
	retryQueue    []ackRequest                // refused temporarily; sent again at the next tick
	retryingCount int                         // messages refused temporarily and not yet settled
	lost          lostAcks
}

// send sends a request in a frame of its own and queues it for its response.
func (s *ackStream) send(a ackRequest) {
	s.flush()
	a.requestsInFrame = 0
	if a.count() > 1 && a.op == protocol.OpAck && a.flags == 0 {
		s.sendRanges([]ackRequest{a})
		return
	}
	s.writeFrame(&a)
	s.inflight.Push(a)
}

// bufferAck keeps the ACK of count messages from m on for the next flush. With merge, it may extend the last request.
func (s *ackStream) bufferAck(m *Message, count int, held uint64, merge bool) {
	acks := m.part.bufferedAcks
	if len(acks) == 0 {
		s.bufferedParts = append(s.bufferedParts, m.part)
	} else if last := &acks[len(acks)-1]; merge && last.isContinuedBy(m) && last.count()+count <= maxMergedAcks {
		last.mergedCount, last.heldTicks = last.mergedCount+uint16(count), max(last.heldTicks, held)
		return
	}
	m.part.bufferedAcks = append(acks, ackRequest{m: m, op: protocol.OpAck, mergedCount: uint16(count - m.count()),
		heldTicks: held})
}

// writeFrame appends the frame for a.
func (s *ackStream) writeFrame(a *ackRequest) {
	m, sequence := a.m, a.sequence()
	deliveryID := m.deliveryIDOf(sequence)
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
	if s.supportsDetails {
		a.details.addTo(&nack)
	}
	if s.supportsDetach && a.detachesLease() {
		nack.Flags, nack.LeaseMs, nack.Token = protocol.NackFlagDetach, a.details.detach.leftMs, a.details.detach.token
	}
	c, _ := s.out.Reserve(nack.FrameLen())
	c.Buf = nack.AppendFrame(c.Buf)
	s.out.Commit(c)
}

// flush sends the buffered ACKs. Every other request calls it first, so none overtakes them.
func (s *ackStream) flush() {
	for _, part := range s.bufferedParts {
		slices.SortFunc(part.bufferedAcks, func(a, b ackRequest) int { return cmp.Compare(a.m.deliveryID, b.m.deliveryID) })
		for rest := part.bufferedAcks; len(rest) > 0; {
			rest = rest[s.sendRanges(rest):]
		}
		clear(part.bufferedAcks)
		part.bufferedAcks = part.bufferedAcks[:0]
	}
	s.bufferedParts = s.bufferedParts[:0]
}

// sendRanges sends as many leading ACKs of a partition as fit in one frame, and returns their number.
func (s *ackStream) sendRanges(acks []ackRequest) (n int) {
	first, runs := acks[0].m, s.runs[:0]
	for total := 0; n < len(acks); n++ {
		m, count := acks[n].m, acks[n].count()
		if total += count; total > protocol.MaxBatchCount || m.ownershipEpoch != first.ownershipEpoch {
			break
		}
		if n > 0 && acks[n-1].isContinuedBy(m) {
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
		a.requestsInFrame = uint16(n)
		s.inflight.Push(a)
	}
	return n
}

// applyResponse applies the broker's response to a request.
func (s *ackStream) applyResponse(a *ackRequest, refusal *protocol.Error) {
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
			s.retryingCount += a.count()
		}
		a.lastRefusal = refusal
		s.retryQueue = append(s.retryQueue, *a) // the credit account bounds it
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
		s.retryingCount -= a.count()
	}
	if a.reason == protocol.NackReject {
		a.m.part.pendingRejects--
	}
}

// unconfirmedError returns an error that says how many ACKs may not be committed and why, or nil if there are none.
func (s *ackStream) unconfirmedError() error {
	s.flush()
	n, cause := len(s.lost), ErrConnectionLost
	if s.inflight.Len() > 0 {
		cause = fmt.Errorf("timed out waiting for a response: %w", context.DeadlineExceeded)
	}
	count := func(a *ackRequest) {
		if a.preventsRedelivery() {
			n += s.lost.countAbsent(a.m, a.count())
		}
		if a.lastRefusal != nil {
			cause = a.lastRefusal
		}
	}
	for i := range s.inflight.Len() {
		count(s.inflight.At(i))
	}
	for i := range s.retryQueue {
		count(&s.retryQueue[i])
	}
	if n == 0 {
		return nil
	}
	return fmt.Errorf("the broker has not confirmed %d ACKs, whose messages may be delivered again: %w", n, cause)
}

// hasPending reports whether any request lacks its final response.
func (s *ackStream) hasPending() bool {
	return s.inflight.Len()+len(s.bufferedParts)+len(s.retryQueue) > 0
}

// disconnect fails the pending requests.
func (s *ackStream) disconnect() {
	for s.flush(); s.inflight.Len() > 0; {
		s.retryQueue = append(s.retryQueue, s.inflight.Take())
	}
	for _, a := range s.retryQueue {
		if a.preventsRedelivery() {
			s.lost.add(a.m, a.count())
		}
		a.notify(ErrConnectionLost)
	}
	s.retryQueue, s.retryingCount = nil, 0
}
