package client

import (
	"maps"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxUnsettled bounds what is remembered of a partition. Beyond it every message is acknowledged by itself.
const maxUnsettled = 4096

// unsettled tracks the messages of a partition that a cumulative ACK must not cover: those that were delivered, did not
// succeed, and precede others that did. A cumulative ACK covers every delivery up to a sequence, so it would silently
// acknowledge a message that awaits another attempt. While there is one, messages are acknowledged individually.
//
// The broker does not announce that a message will never be redelivered (its attempts ran out, retention or a reset
// removed it, or only the response to its ACK was lost), so checkUnsettled asks for the group's ack floor.
type unsettled struct {
	highest   uint64 // the highest sequence delivered
	sequences map[uint64]struct{}
	overflow  uint64 // the highest sequence that did not fit into sequences; 0: none
	// recheck: since the floor was last requested, a sequence was added or a cumulative ACK was prevented.
	recheck bool
	// trusted is the highest sequence to which the requested floor applies. Later additions may follow a reset.
	trusted uint64
}

// arrived records deliveries. One that arrives out of order precedes others that may finish before it.
func (u *unsettled) arrived(first, last uint64) {
	for sequence := first; sequence <= min(last, u.highest); sequence++ {
		u.add(sequence)
	}
	u.highest = max(u.highest, last)
}

// ended records the end of a delivery.
func (u *unsettled) ended(sequence uint64, done bool) {
	if !done {
		u.add(sequence)
		return
	}
	if len(u.sequences) > 0 {
		delete(u.sequences, sequence)
	}
}

func (u *unsettled) add(sequence uint64) {
	u.recheck, u.trusted = true, min(u.trusted, sequence-1)
	if len(u.sequences) >= maxUnsettled {
		u.overflow = max(u.overflow, sequence)
		return
	}
	if u.sequences == nil {
		u.sequences = map[uint64]struct{}{}
	}
	u.sequences[sequence] = struct{}{}
}

func (u *unsettled) any() bool { return u.overflow != 0 || len(u.sequences) > 0 }

// settle forgets the messages up to the group's ack floor.
func (u *unsettled) settle(floor uint64) {
	floor = min(floor, u.trusted)
	maps.DeleteFunc(u.sequences, func(sequence uint64, _ struct{}) bool { return sequence <= floor })
	if u.overflow <= floor {
		u.overflow = 0
	}
}

// checkUnsettled runs every tick and requests the ack floors while cumulative ACKs are suspended on an active
// partition. A broadcast group has no floors and no retries to wait for, and ACK_RANGES needs no floors.
func (mb *member) checkUnsettled() {
	if !mb.opts.CumulativeAcks || mb.opts.Broadcast || mb.acks.ranges || mb.fetchingFloors || mb.sub.closing {
		return
	}
	for _, part := range mb.parts {
		u := &part.unsettled
		mb.fetchingFloors = mb.fetchingFloors || part.owned && u.recheck && u.any()
		u.recheck, u.trusted = false, math.MaxUint64
	}
	if mb.fetchingFloors {
		go mb.fetchFloors()
	}
}

func (mb *member) fetchFloors() {
	// After an error there are no floors, and the next message causes another request.
	floors, _ := mb.client.ResetGroup(mb.abandoned, mb.topic.Name, mb.group, Earliest(), ResetOptions{DryRun: true})
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.fetchingFloors = false
	for _, f := range floors {
		if part := mb.parts[f.Partition]; part != nil {
			part.unsettled.settle(f.From)
		}
	}
}

// ackTogether acknowledges consecutively handled messages of a partition, with one cumulative ACK if that means the
// same. It does not while a REJECT may have to be repeated: the rejected message would be acknowledged instead of
// dead-lettered.
func (mb *member) ackTogether(part *assigned, batch []*Message) {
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
		} else if m.turn.Load() >= returned {
			mb.acks.lost.addLate(m)
		}
	}
	singly := mb.dispatch.shared || part.unsettled.any() || part.rejects > 0 || mb.gathers(batch[0])
	if singly {
		part.unsettled.recheck = true
	} else if last != nil {
		mb.sendAck(ackRequest{m: last, op: protocol.OpAck, flags: protocol.AckFlagCumulative})
	}
	for _, m := range batch {
		if singly && m.Active() {
			mb.ack(m)
		}
		mb.end(m, true)
	}
	mb.settleRevoke(part)
}

// ackBacklog acknowledges messages as one range, if they are that and more are waiting, and reports whether it did.
func (mb *member) ackBacklog(part *assigned, batch []*Message) bool {
	first, cost := batch[0], 0
	if !mb.credit.backlogged(part) || !mb.gathers(first) || mb.sub.leaveSent {
		return false
	}
	for i, m := range batch {
		if !m.Active() || m.Sequence != first.Sequence+uint64(i) || !m.leasedWith(first) {
			return false
		}
		cost += int(m.cost)
	}
	mb.acks.gather(first, len(batch), mb.tick-first.renewed, true)
	for _, m := range batch {
		mb.retire(m, true)
	}
	mb.credit.add(len(batch), cost, mb.credit.pace(part, 1))
	return true
}
