package client

import (
	"cmp"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// Times of the membership, in ticks of a second.
const (
	heartbeatTicks = 3
	revokeTicks    = 4 // the broker takes the partition away after 5 s anyway, unless the group has handover_ms
)

// notice handles ASSIGN and REVOKE.
func (k *Consumer) notice(n *protocol.Notice) {
	if n.MemberID != k.member || n.TopicID != k.topic.ID {
		k.confirm(n, protocol.ControlStale)
		return
	}
	part := k.part(n.Partition)
	if part.owned && n.OwnershipEpoch < part.epoch {
		k.confirm(n, protocol.ControlStale)
		return
	}
	k.joinEp, k.assEp = max(k.joinEp, n.MembershipEpoch), max(k.assEp, n.AssignmentEpoch)
	if n.Kind == protocol.NoticeAssign {
		if !part.owned || n.OwnershipEpoch > part.epoch {
			k.clear(part)
			part.owned, part.epoch = true, n.OwnershipEpoch
			part.setRevoke(nil)
			part.unsettled = unsettled{} // what was delivered under an older epoch no ACK of the new one touches
			k.callAssign(part)
		}
		if !part.told && part.revoke == nil {
			k.callAssign(part) // it was on its way to somebody else, and comes back
		}
		k.confirm(n, protocol.ControlOK)
		k.pull()
		return
	}
	if part.revoke != nil && part.revoke.NoticeID == n.NoticeID {
		return // repeated while messages at hand are finished
	}
	revoke := *n
	part.setRevoke(&revoke)
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0; { // nobody has begun these
			k.end(queue.Take(), false)
		}
	}
	k.beginHandover(part)
	k.settleRevoke(part)
}

// settleRevoke confirms a REVOKE when nothing of the partition is at hand any more and OnRevoke was called, or when it
// takes too long: the ACKs of what was finished are in the stream before the confirmation.
func (k *Consumer) settleRevoke(part *assigned) {
	if part.revoke == nil {
		return
	}
	late := k.checkHandover(part)
	if part.unfinished() && !late {
		return
	}
	k.callRevoke(part, late)
	if part.calls > 0 && !late {
		return
	}
	n := part.revoke
	k.clear(part)
	part.setRevoke(nil)
	part.owned, part.fenced = false, part.epoch
	k.confirm(n, part.handover.result())
}

// unfinished reports whether a handover has work to wait for.
func (part *assigned) unfinished() bool { return part.head != nil || part.atWork() }

// atWork reports whether a handler is at a message of the partition, be it one whose delivery is over: it was lost with a connection, or
// its lease has run out.
func (part *assigned) atWork() bool {
	for i := range part.lanes {
		if part.lanes[i].at.Load() != nil {
			return true
		}
	}
	return false
}

func (part *assigned) setRevoke(n *protocol.Notice) {
	part.revoke = n
	part.stop.Store(n != nil)
}

func (k *Consumer) confirm(n *protocol.Notice, result protocol.ControlResult) {
	m := protocol.ControlAck{NoticeID: n.NoticeID, Kind: n.Kind, GroupID: n.GroupID, MembershipEpoch: n.MembershipEpoch,
		AssignmentEpoch: n.AssignmentEpoch, OwnershipEpoch: n.OwnershipEpoch, Result: result}
	k.send(m.AppendFrame)
}

func (k *Consumer) heartbeat(state protocol.MemberState) {
	m := protocol.Heartbeat{SubscriptionID: k.subID, MemberID: k.member, MembershipEpoch: k.joinEp, AssignmentEpoch: k.assEp,
		State: state}
	k.beats++
	k.send(m.AppendFrame)
}

// inquire sends an ACK that fits no delivery, where no other is on its way. A leader that has lost its majority, and so may not be the
// leader any more, goes on answering heartbeats and PULLs, but no ACK: a consumer without messages would stay with it for ever.
func (k *Consumer) inquire() {
	if k.answers.Len() > 0 {
		return
	}
	m := protocol.Ack{SubscriptionID: k.subID, TopicID: k.topic.ID, Flags: protocol.AckFlagProgress}
	k.send(m.AppendFrame)
	k.answers.Push(answer{op: protocol.OpAck})
}

// onTick is called every second of a connection. It reports whether the broker owes an answer.
func (k *Consumer) onTick() (waits bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tick++
	if k.tick%heartbeatTicks == 0 && !k.gone { // while closing, too: handlers may take long to finish
		k.heartbeat(protocol.MemberActive)
		k.inquire()
	}
	if !k.gone { // Close tells of them else
		retry := k.retry
		k.retry = nil
		for _, a := range retry {
			k.request(a)
		}
	}
	if k.closing {
		k.takers.Broadcast() // LEAVE may have to be sent again
	}
	k.credit.tick() // what was kept back while ACKs were stuck
	k.pull()
	for _, part := range k.parts {
		k.renewLeases(part)
		k.settleRevoke(part)
	}
	k.checkUnsettled()
	if m := k.hung(); m != nil && !k.gone {
		k.stepAside(m)
	}
	if !k.gone && k.share.wholeHangs() {
		k.leaveForNow()
	}
	return k.beats > 0 || k.answers.Len() > 0
}

// The turns of a message other than 0, for one that waits, and its number among those that went to the channel.
const (
	begun    = math.MaxUint64 - iota // a handler works on it, or did outside a shared group
	returned                         // in a shared group: its handler has returned
	orphaned                         // in a shared group: its delivery has ended, but its handler has not
	skipped                          // in a shared group: its delivery ended before anybody took it
	received                         // Receive has returned it
)

// waits reports whether the application has not got to a message yet. How long that takes is not the message's fault: its lease
// must not run out meanwhile, or a window's worth of messages would use up its attempts behind a slow handler.
func (k *Consumer) waits(m *Message) bool {
	switch turn := m.turn.Load(); turn {
	case 0:
		return true
	case begun, returned, orphaned, skipped, received:
		return false
	default: // the last ones that went to the channel are still in it
		feeder := cmp.Or(k.share.whole, k)
		return turn+uint64(len(feeder.messages)) > feeder.handed.Load()
	}
}
