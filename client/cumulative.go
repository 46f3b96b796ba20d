package client

import (
	"maps"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxUnsettled bounds what is remembered of a partition. Beyond it every message is acknowledged by itself.
const maxUnsettled = 4096

// unsettled knows which messages of a partition a cumulative ACK must not cover: those that were delivered, have not
// been finished well, and are before others that were. It covers all that was delivered to the member up to a sequence,
// and would silently acknowledge what waits for another attempt. While there is any, messages are acknowledged one by
// one. The broker does not announce that a message will never come again (its attempts ran out, retention or a reset
// removed it, or only the response to its ACK was lost), so the consumer asks for the group's ack floor: see checkUnsettled.
type unsettled struct {
	highest   uint64 // the highest sequence delivered
	sequences map[uint64]struct{}
	overflow  uint64 // the highest sequence that did not fit into sequences; 0: none
	// recheck: since the floor was last requested, a sequence was added or a cumulative ACK was prevented.
	recheck bool
	// trusted is the highest sequence to which the requested floor applies. What was added after the request may follow a reset.
	trusted uint64
}

// arrived takes note of a delivery. One that comes out of order stands before others that may be finished earlier.
func (u *unsettled) arrived(sequence uint64) {
	if sequence <= u.highest {
		u.add(sequence)
		return
	}
	u.highest = sequence
}

// ended takes note of the end of a delivery.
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

// checkUnsettled runs every tick and requests the ack floors while cumulative ACKs are suspended on a partition that is in use. The
// broker reports no floors for a broadcast group, which has no retries to wait for, and ACK_RANGES needs none.
func (k *Consumer) checkUnsettled() {
	if !k.opts.CumulativeAcks || k.opts.Broadcast || k.acks.enabled || k.fetchingFloors || k.closing {
		return
	}
	for _, part := range k.parts {
		u := &part.unsettled
		k.fetchingFloors = k.fetchingFloors || part.owned && u.recheck && u.any()
		u.recheck, u.trusted = false, math.MaxUint64
	}
	if k.fetchingFloors {
		go k.fetchFloors()
	}
}

func (k *Consumer) fetchFloors() {
	// After an error there are no floors, and the next message causes another request.
	floors, _ := k.client.ResetGroup(k.abandoned, k.topic.Name, k.group, Earliest(), ResetOptions{DryRun: true})
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fetchingFloors = false
	for _, f := range floors {
		if part := k.parts[f.Partition]; part != nil {
			part.unsettled.settle(f.From)
		}
	}
}

// ackTogether acknowledges messages of a partition that were handled one after the other, with a single ACK if that says
// the same. It doesn't while a NACK may have to be repeated: the rejected message would be acknowledged, and never be a dead letter.
func (k *Consumer) ackTogether(part *assigned, batch []*Message) {
	if len(batch) == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range batch {
		if m.turn.Load() >= returned {
			k.late(m)
		}
	}
	if k.shared || part.unsettled.any() || part.rejects > 0 || k.gathers(batch[0]) {
		part.unsettled.recheck = true
		for _, m := range batch {
			if m.Active() {
				k.ack(m)
				k.end(m, true)
			}
		}
		k.settleRevoke(part)
		return
	}
	var last *Message
	for _, m := range batch {
		if m.Active() {
			last = m
		}
	}
	if last == nil {
		return
	}
	k.request(answer{m: last, op: protocol.OpAck, flags: protocol.AckFlagCumulative})
	for _, m := range batch {
		k.end(m, true)
	}
	k.settleRevoke(part)
}
