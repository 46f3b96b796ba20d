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

// maxMergedAcks limits how many consecutive messages bufferAck combines into one ackRequest.
const maxMergedAcks = 1024

// ackRequest is an ACK or NACK that has no final response yet.
type ackRequest struct {
	msg *Message // nil for the request of sendQuorumCheckAck
	// renewalSeq is the sequence whose lease is renewed, or 0. msg.Sequence cannot serve, because msg may stand for
	// several messages, and its Sequence rises when the first of them are split off.
	renewalSeq            uint64
	mergedCount           uint16 // how many following messages this request also acknowledges
	op                    protocol.Op
	reason                protocol.NackReason
	flags                 uint16
	frameRequestCount     uint16          // how many requests share its ACK_RANGES frame; 0 for a plain ACK or NACK
	isRelease             bool            // a NACK that uses up no attempt
	wasRefusedTemporarily bool            // it was refused temporarily; counted in ackStream.retryingMessageCount
	lastRefusal           *protocol.Error // the latest temporary refusal
	waiter                chan error
	details               *nackDetails // nil if there are none
}

func (a *ackRequest) sequence() uint64 { return cmp.Or(a.renewalSeq, a.msg.Sequence) }

// messageCount returns how many deliveries a ends.
func (a *ackRequest) messageCount() int { return a.msg.count() + int(a.mergedCount) }

// isContinuedBy reports whether m directly follows a's last message, both in sequence and in delivery id.
func (a *ackRequest) isContinuedBy(m *Message) bool {
	return m.Sequence == a.msg.Sequence+uint64(a.messageCount()) && m.leasedWith(a.msg)
}

func (a *ackRequest) endsDelivery() bool {
	return a.msg != nil && a.flags&protocol.AckFlagProgress == 0
}

func (a *ackRequest) isRenewal() bool { return a.msg != nil && a.flags&protocol.AckFlagProgress != 0 }

// preventsRedelivery reports whether a is meant to prevent redelivery.
func (a *ackRequest) preventsRedelivery() bool {
	return a.endsDelivery() && (a.op == protocol.OpAck || a.reason == protocol.NackReject)
}

func (a *ackRequest) notifyWaiter(err error) {
	if a.waiter != nil {
		a.waiter <- err // buffered
	}
}

func (a *ackRequest) requestOp() protocol.Op {
	if a.frameRequestCount > 0 {
		return protocol.OpAckRanges
	}
	return a.op
}

// ackStream sends a member's ACKs and NACKs, and tracks each until its final response. An ACK whose caller does not
// wait for the response is buffered, until the connection's writer is free or another request is sent. The member's
// lock guards the stream.
type ackStream struct {
	log            *slog.Logger
	outbox         *link.Outbox
	subID, topicID uint16
	// isLeaderless is set from the start of the leaderless mode until the member has joined again. No writer runs
	// meanwhile, so nothing may be buffered.
	isLeaderless bool

	partitionsWithAcks   []*assignedPartition        // the partitions with buffered ACKs
	rangeScratch         []protocol.AckRun           // scratch space for sendRanges
	inflight             container.Deque[ackRequest] // in the order sent
	retryQueue           []ackRequest                // refused temporarily; sent again at the next tick
	retryingMessageCount int                         // pending messages whose request was refused temporarily
	lostAcks             lostAcks
}

// send sends a request in a frame of its own and queues it for its response.
func (s *ackStream) send(a ackRequest) {
	s.sendBuffered()
	a.frameRequestCount = 0
	if a.messageCount() > 1 && a.op == protocol.OpAck && a.flags == 0 {
		s.sendRanges([]ackRequest{a})
		return
	}
	s.writeFrame(&a)
	s.inflight.Push(a)
}

// bufferAck buffers the ACK of count messages, beginning with m, until sendBuffered is called. If merge is set, the
// partition's last buffered request is extended where possible.
func (s *ackStream) bufferAck(m *Message, count int, merge bool) {
	acks := m.assignedPartition.bufferedAcks
	if len(acks) == 0 {
		s.partitionsWithAcks = append(s.partitionsWithAcks, m.assignedPartition)
	} else if last := &acks[len(acks)-1]; merge && last.isContinuedBy(m) &&
		last.messageCount()+count <= maxMergedAcks {
		last.mergedCount += uint16(count)
		return
	}
	m.assignedPartition.bufferedAcks = append(acks, ackRequest{
		msg: m, op: protocol.OpAck, mergedCount: uint16(count - m.count()),
	})
}

// writeFrame appends the frame for a.
func (s *ackStream) writeFrame(a *ackRequest) {
	m, sequence := a.msg, a.sequence()
	deliveryID := m.deliveryIDOf(sequence)
	if a.op == protocol.OpAck {
		c, _ := s.outbox.Reserve(protocol.AckFrameLen)
		ack := protocol.Ack{
			SubscriptionID: s.subID, TopicID: s.topicID, Partition: m.assignedPartition.id, Sequence: sequence,
			DeliveryID: deliveryID, OwnershipEpoch: m.ownershipEpoch, Flags: a.flags,
		}
		c.Buf = ack.AppendFrame(c.Buf)
		s.outbox.FinishFrame(c)
		return
	}
	nack := protocol.Nack{SubscriptionID: s.subID, TopicID: s.topicID, Partition: m.assignedPartition.id,
		Sequence: sequence, DeliveryID: deliveryID, OwnershipEpoch: m.ownershipEpoch, Reason: a.reason}
	if a.isRelease {
		nack.Flags = protocol.NackFlagRelease
	}
	a.details.addTo(&nack)
	if a.detachesLease() {
		nack.Flags, nack.LeaseMs, nack.Token =
			protocol.NackFlagDetach, a.details.leaseToDetach.remainingMs, a.details.leaseToDetach.token
	}
	c, _ := s.outbox.Reserve(nack.FrameLen())
	c.Buf = nack.AppendFrame(c.Buf)
	s.outbox.FinishFrame(c)
}

// sendBuffered sends the buffered ACKs. It is called before any other request is sent, so that no request overtakes
// them.
func (s *ackStream) sendBuffered() {
	for _, part := range s.partitionsWithAcks {
		slices.SortFunc(part.bufferedAcks, func(a, b ackRequest) int { return cmp.Compare(a.msg.deliveryID, b.msg.deliveryID) })
		for rest := part.bufferedAcks; len(rest) > 0; {
			rest = rest[s.sendRanges(rest):]
		}
		clear(part.bufferedAcks)
		part.bufferedAcks = part.bufferedAcks[:0]
	}
	s.partitionsWithAcks = s.partitionsWithAcks[:0]
}

// sendRanges sends as many leading ACKs of a partition as fit in one frame, and returns their number.
func (s *ackStream) sendRanges(acks []ackRequest) (n int) {
	first, runs := acks[0].msg, s.rangeScratch[:0]
	for total := 0; n < len(acks); n++ {
		m, count := acks[n].msg, acks[n].messageCount()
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
	s.rangeScratch = runs
	// ACK_RANGES is used even for one message, because it tells the broker that the commit may be delayed.
	frame := protocol.AckRanges{
		SubscriptionID: s.subID, TopicID: uint32(s.topicID), Partition: first.assignedPartition.id,
		OwnershipEpoch: first.ownershipEpoch, Runs: runs,
	}
	c, _ := s.outbox.Reserve(frame.FrameLen())
	c.Buf = frame.AppendFrame(c.Buf)
	s.outbox.FinishFrame(c)
	for _, a := range acks[:n] {
		a.frameRequestCount = uint16(n)
		s.inflight.Push(a)
	}
	return n
}

// applyResponse applies the broker's response to a request.
func (s *ackStream) applyResponse(a *ackRequest, refusal *protocol.Error) {
	if len(s.lostAcks) > 0 && a.endsDelivery() && (refusal == nil || refusal.Code == protocol.CodeDLQUnavailable) {
		for i := range a.messageCount() {
			delete(s.lostAcks, lostAck{a.msg.assignedPartition.id, a.msg.Sequence + uint64(i)})
		}
	}
	switch {
	case a.msg == nil: // from sendQuorumCheckAck; onResponse has handled a refusal
	case refusal == nil:
		a.notifyWaiter(nil)
	case refusal.Code == protocol.CodeDLQUnavailable:
		// The decision to dead-letter the message is committed. The broker keeps trying to write the dead letter.
		s.log.Warn("dead-letter write failed; the broker will retry",
			"partition", a.msg.Partition, "sequence", a.msg.Sequence, "error", refusal)
		a.notifyWaiter(refusal)
	case refusal.Code.Retriable() && a.flags&protocol.AckFlagProgress == 0:
		if !a.wasRefusedTemporarily {
			a.wasRefusedTemporarily = true
			s.retryingMessageCount += a.messageCount()
		}
		a.lastRefusal = refusal
		s.retryQueue = append(s.retryQueue, *a) // the credit window limits the length of this queue
		return
	default:
		s.log.Debug("delivery not ended", "partition", a.msg.Partition, "sequence", a.msg.Sequence, "error", refusal)
		if a.wasRefusedTemporarily { // a cluster that has lost its majority may still commit what it refuses
			const text = "an earlier attempt got a temporary error and may still have been committed"
			a.notifyWaiter(fmt.Errorf("%s: %w", text, refusal))
		} else {
			a.notifyWaiter(refusal)
		}
	}
	if a.wasRefusedTemporarily {
		s.retryingMessageCount -= a.messageCount()
	}
}

// unconfirmedError returns an error that says how many ACKs may not be committed and why, or nil if there are none.
func (s *ackStream) unconfirmedError() error {
	s.sendBuffered()
	n, cause := len(s.lostAcks), ErrConnectionLost
	if s.inflight.Len() > 0 {
		cause = fmt.Errorf("timed out waiting for a response: %w", context.DeadlineExceeded)
	}
	count := func(a *ackRequest) {
		if a.preventsRedelivery() {
			n += s.lostAcks.countNotLost(a.msg, a.messageCount())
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
	return s.inflight.Len()+len(s.partitionsWithAcks)+len(s.retryQueue) > 0
}

// failPendingRequests fails all pending requests with ErrConnectionLost, and records their ACKs as lost.
func (s *ackStream) failPendingRequests() {
	for s.sendBuffered(); s.inflight.Len() > 0; {
		s.retryQueue = append(s.retryQueue, s.inflight.Take())
	}
	for _, a := range s.retryQueue {
		if a.preventsRedelivery() {
			s.lostAcks.add(a.msg, a.messageCount())
		}
		a.notifyWaiter(ErrConnectionLost)
	}
	s.retryQueue, s.retryingMessageCount = nil, 0
}
