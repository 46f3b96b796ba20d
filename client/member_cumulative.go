package client

import (
	"maps"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxAckBlockers bounds the size of ackBlockerSet.sequences. Of the sequences that do not fit, only the highest is
// kept.
const maxAckBlockers = 4096

// ackBlockerSet tracks the messages of a partition that a cumulative ACK must not cover. Those are messages that were
// delivered but have not succeeded, while later ones may have. A cumulative ACK covers every delivery up to a sequence,
// so it would silently acknowledge a message that is waiting for another attempt. While the set is not empty, messages
// are acknowledged individually.
//
// The broker does not announce that a message will never be redelivered, so maybeFetchAckFloors asks for the group's
// ack floor to find out. A message is not redelivered when its attempts run out, when retention or a reset removes it,
// or when only the response to its ACK was lost.
type ackBlockerSet struct {
	highestDelivered uint64 // the highest sequence delivered
	sequences        map[uint64]struct{}
	highestOverflow  uint64 // the highest sequence that did not fit into sequences; 0: none
	// needsAckFloor says that the ack floor is worth requesting again. It is set when a sequence is added, and when a
	// cumulative ACK could not be used.
	needsAckFloor bool
	// floorValidUpTo is the highest sequence that applyAckFloor may remove from the set. Sequences that were added
	// after the floor was requested must stay, because the group may have been reset meanwhile.
	floorValidUpTo uint64
}

// onDelivered records that the sequences in the range [first, last] were delivered. A sequence that arrives out of
// order is added to the set, because messages with higher sequences may finish before it.
func (u *ackBlockerSet) onDelivered(first, last uint64) {
	for sequence := first; sequence <= min(last, u.highestDelivered); sequence++ {
		u.add(sequence)
	}
	u.highestDelivered = max(u.highestDelivered, last)
}

// onDeliveryEnded records the end of a delivery.
func (u *ackBlockerSet) onDeliveryEnded(sequence uint64, done bool) {
	if !done {
		u.add(sequence)
		return
	}
	if len(u.sequences) > 0 {
		delete(u.sequences, sequence)
	}
}

func (u *ackBlockerSet) add(sequence uint64) {
	u.needsAckFloor, u.floorValidUpTo = true, min(u.floorValidUpTo, sequence-1)
	if len(u.sequences) >= maxAckBlockers {
		u.highestOverflow = max(u.highestOverflow, sequence)
		return
	}
	if u.sequences == nil {
		u.sequences = map[uint64]struct{}{}
	}
	u.sequences[sequence] = struct{}{}
}

func (u *ackBlockerSet) nonEmpty() bool { return u.highestOverflow != 0 || len(u.sequences) > 0 }

// applyAckFloor forgets the messages up to the group's ack floor.
func (u *ackBlockerSet) applyAckFloor(floor uint64) {
	floor = min(floor, u.floorValidUpTo)
	maps.DeleteFunc(u.sequences, func(sequence uint64, _ struct{}) bool { return sequence <= floor })
	if u.highestOverflow <= floor {
		u.highestOverflow = 0
	}
}

// maybeFetchAckFloors runs every tick. It requests the group's ack floors if an ackBlockerSet is preventing cumulative
// ACKs on a partition in use. It does nothing in a broadcast group, which has no floors and no retries, or with
// ACK_RANGES, which replaces cumulative ACKs.
func (mb *member) maybeFetchAckFloors() {
	if !mb.opts.CumulativeAcks || mb.opts.Broadcast || mb.acks.supportsRanges || mb.fetchingAckFloors ||
		mb.sub.closing {
		return
	}
	for _, part := range mb.partitionsByID {
		u := &part.cumulativeAckBlockers
		mb.fetchingAckFloors = mb.fetchingAckFloors || (part.owned && u.needsAckFloor && u.nonEmpty())
		u.needsAckFloor, u.floorValidUpTo = false, math.MaxUint64
	}
	if mb.fetchingAckFloors {
		go mb.fetchAckFloors()
	}
}

func (mb *member) fetchAckFloors() {
	// After an error there are no floors, and the next message causes another request.
	floors, _ := mb.client.ResetGroup(mb.handlersCtx, mb.topic.Name, mb.consumerGroup,
		Earliest(), ResetOptions{DryRun: true})
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.fetchingAckFloors = false
	for _, f := range floors {
		if part := mb.partitionsByID[f.Partition]; part != nil {
			part.cumulativeAckBlockers.applyAckFloor(f.From)
		}
	}
}

// ackHandledMessages acknowledges messages of a partition that were handled one after another. It sends one cumulative
// ACK if that covers no other message. It sends individual ACKs while a REJECT is pending, because the REJECT may have
// to be repeated, and a cumulative ACK would acknowledge that message instead of dead-lettering it.
func (mb *member) ackHandledMessages(part *assignedPartition, batch []*Message) {
	if len(batch) == 0 {
		return
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if mb.tryAckAsRange(part, batch) {
		return
	}
	var last *Message
	for _, m := range batch {
		if m.Active() {
			last = m
		} else if m.processingStage.Load() >= stageHandled {
			mb.acks.lostAcks.addIfDisconnected(m)
		}
	}
	singly := mb.dispatcher.isSharedGroup || part.cumulativeAckBlockers.nonEmpty() || part.pendingRejectCount > 0 ||
		mb.canBufferAck(batch[0])
	if singly {
		part.cumulativeAckBlockers.needsAckFloor = true
	} else if last != nil {
		mb.sendAck(ackRequest{msg: last, op: protocol.OpAck, flags: protocol.AckFlagCumulative})
	}
	for _, m := range batch {
		if singly && m.Active() {
			mb.ackWithoutWaiting(m)
		}
		mb.endDelivery(m, true)
	}
	mb.tryConfirmRevoke(part)
}

// tryAckAsRange acknowledges batch as one range, if its messages are consecutive and more are queued. It reports
// whether it did.
func (mb *member) tryAckAsRange(part *assignedPartition, batch []*Message) bool {
	first, cost := batch[0], 0
	if !mb.credit.hasBacklog(part) || !mb.canBufferAck(first) || mb.sub.leaveSent {
		return false
	}
	for i, m := range batch {
		if !m.Active() || m.Sequence != first.Sequence+uint64(i) || !m.leasedWith(first) {
			return false
		}
		cost += int(m.creditBytes)
	}
	mb.acks.bufferAck(first, len(batch), mb.connectedTicks-first.renewedTick, true)
	for _, m := range batch {
		mb.endDeliveryWithoutCredit(m, true)
	}
	mb.credit.addOwed(len(batch), cost, mb.credit.choosePace(part, 1))
	return true
}
