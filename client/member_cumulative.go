package client

import (
	"maps"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxUnsettled bounds unsettledSet.sequences. Beyond it, only the highest further sequence is kept.
const maxUnsettled = 4096

// unsettledSet tracks the messages of a partition that a cumulative ACK must not cover: those that were delivered, did
// not succeed, and precede others that did. A cumulative ACK covers every delivery up to a sequence, so it would
// silently acknowledge a message that awaits another attempt. While there is one, messages are acknowledged
// individually.
//
// The broker does not announce that a message will never be redelivered (its attempts ran out, retention or a reset
// removed it, or only the response to its ACK was lost), so checkUnsettled asks for the group's ack floor.
type unsettledSet struct {
	highest         uint64 // the highest sequence delivered
	sequences       map[uint64]struct{}
	highestOverflow uint64 // the highest sequence that did not fit into sequences; 0: none
	// needsFloor is set if a sequence was added, or a cumulative ACK prevented, since the floor was last requested.
	needsFloor bool
	// floorValidUpTo is the highest sequence to which the requested floor applies. Later additions may follow a reset.
	floorValidUpTo uint64
}

// onDelivered records deliveries. One that arrives out of order precedes others that may finish before it.
func (u *unsettledSet) onDelivered(first, last uint64) {
	for sequence := first; sequence <= min(last, u.highest); sequence++ {
		u.add(sequence)
	}
	u.highest = max(u.highest, last)
}

// onDeliveryEnded records the end of a delivery.
func (u *unsettledSet) onDeliveryEnded(sequence uint64, done bool) {
	if !done {
		u.add(sequence)
		return
	}
	if len(u.sequences) > 0 {
		delete(u.sequences, sequence)
	}
}

func (u *unsettledSet) add(sequence uint64) {
	u.needsFloor, u.floorValidUpTo = true, min(u.floorValidUpTo, sequence-1)
	if len(u.sequences) >= maxUnsettled {
		u.highestOverflow = max(u.highestOverflow, sequence)
		return
	}
	if u.sequences == nil {
		u.sequences = map[uint64]struct{}{}
	}
	u.sequences[sequence] = struct{}{}
}

func (u *unsettledSet) nonEmpty() bool { return u.highestOverflow != 0 || len(u.sequences) > 0 }

// applyAckFloor forgets the messages up to the group's ack floor.
func (u *unsettledSet) applyAckFloor(floor uint64) {
	floor = min(floor, u.floorValidUpTo)
	maps.DeleteFunc(u.sequences, func(sequence uint64, _ struct{}) bool { return sequence <= floor })
	if u.highestOverflow <= floor {
		u.highestOverflow = 0
	}
}

// checkUnsettled runs every tick and requests the ack floors while cumulative ACKs are suspended on an active
// partition. A broadcast group has no floors and no retries to wait for, and ACK_RANGES needs no floors.
func (mb *member) checkUnsettled() {
	if !mb.opts.CumulativeAcks || mb.opts.Broadcast || mb.acks.supportsRanges || mb.fetchingFloors || mb.sub.closing {
		return
	}
	for _, part := range mb.parts {
		u := &part.unsettled
		mb.fetchingFloors = mb.fetchingFloors || (part.owned && u.needsFloor && u.nonEmpty())
		u.needsFloor, u.floorValidUpTo = false, math.MaxUint64
	}
	if mb.fetchingFloors {
		go mb.fetchFloors()
	}
}

func (mb *member) fetchFloors() {
	// After an error there are no floors, and the next message causes another request.
	floors, _ := mb.client.ResetGroup(mb.handlersCtx, mb.topic.Name, mb.group, Earliest(), ResetOptions{DryRun: true})
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.fetchingFloors = false
	for _, f := range floors {
		if part := mb.parts[f.Partition]; part != nil {
			part.unsettled.applyAckFloor(f.From)
		}
	}
}

// ackHandled acknowledges consecutively handled messages of a partition, with one cumulative ACK if that means the
// same. It does not while a REJECT may have to be repeated: the rejected message would be acknowledged instead of
// dead-lettered.
func (mb *member) ackHandled(part *assignedPartition, batch []*Message) {
	if len(batch) == 0 {
		return
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if mb.ackBacklog(part, batch) {
		return
	}
	var last *Message
	for _, m := range batch {
		if m.Active() {
			last = m
		} else if m.stage.Load() >= stageHandled {
			mb.acks.lost.addIfDisconnected(m)
		}
	}
	singly := mb.dispatch.shared || part.unsettled.nonEmpty() || part.pendingRejects > 0 || mb.canBufferAck(batch[0])
	if singly {
		part.unsettled.needsFloor = true
	} else if last != nil {
		mb.sendAck(ackRequest{m: last, op: protocol.OpAck, flags: protocol.AckFlagCumulative})
	}
	for _, m := range batch {
		if singly && m.Active() {
			mb.ack(m)
		}
		mb.endDelivery(m, true)
	}
	mb.tryConfirmRevoke(part)
}

// ackBacklog acknowledges batch as one range, if its messages are consecutive and more are queued. It reports whether
// it did.
func (mb *member) ackBacklog(part *assignedPartition, batch []*Message) bool {
	first, cost := batch[0], 0
	if !mb.credit.backlogged(part) || !mb.canBufferAck(first) || mb.sub.leaveSent {
		return false
	}
	for i, m := range batch {
		if !m.Active() || m.Sequence != first.Sequence+uint64(i) || !m.leasedWith(first) {
			return false
		}
		cost += int(m.cost)
	}
	mb.acks.bufferAck(first, len(batch), mb.tick-first.renewedAt, true)
	for _, m := range batch {
		mb.endWithoutCredit(m, true)
	}
	mb.credit.addOwed(len(batch), cost, mb.credit.choosePace(part, 1))
	return true
}
