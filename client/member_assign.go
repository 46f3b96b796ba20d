package client

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
)

// Timeouts of the membership, in ticks of a second.
const (
	heartbeatTicks = 3
	revokeTicks    = 4 // the broker takes the partition away after 5 s anyway, unless the group has handover_ms
)

// assigned is a partition that the member has or once had. It lives as long as the member, so that a lane never has two
// handlers, even across reassignments.
type assigned struct {
	member    *member
	id        uint16 // local
	owned     bool
	epoch     uint64   // ownership_epoch
	fenced    uint64   // the last epoch that was revoked
	lanes     []*lane  // the messages that wait for a worker
	spare     []*lane  // see spareLane
	head      *Message // the unfinished messages, in the order of delivery
	tail      *Message
	index     sequenceIndex
	revoke    *protocol.Notice // to be confirmed when the started messages are finished
	revokeBy  uint64           // tick
	stop      atomic.Bool      // revoke is set, so no further message may be started
	announced bool             // OnAssign was called or is queued, and OnRevoke not since
	calls     int              // queued or running callbacks; no message is handed out meanwhile

	handover handover
	scopes   []handlerScope

	acks         []*Message // gathered; see ackGatherer
	unsettled    unsettled
	expiredAfter map[uint64]uint64 // ticks held, by sequence, of deliveries that the broker ended; see learnLease
	rejects      int               // REJECT NACKs without a final response; the broker may still await their messages
}

// onNotice handles ASSIGN and REVOKE.
func (mb *member) onNotice(n *protocol.Notice) {
	if n.MemberID != mb.id || n.TopicID != mb.topic.ID {
		mb.confirm(n, protocol.ControlStale)
		return
	}
	part := mb.part(n.Partition)
	if part.owned && n.OwnershipEpoch < part.epoch {
		mb.confirm(n, protocol.ControlStale)
		return
	}
	mb.membershipEpoch = max(mb.membershipEpoch, n.MembershipEpoch)
	mb.assignmentEpoch = max(mb.assignmentEpoch, n.AssignmentEpoch)
	if n.Kind == protocol.NoticeAssign {
		if !part.owned || n.OwnershipEpoch > part.epoch {
			mb.clear(part)
			part.owned, part.epoch = true, n.OwnershipEpoch
			part.setRevoke(nil)
			part.unsettled = unsettled{} // ACKs of the new epoch do not affect deliveries of an older one
			mb.callAssign(part)
		}
		if !part.announced && part.revoke == nil {
			mb.callAssign(part) // it was moving to another member, and has come back
		}
		mb.confirm(n, protocol.ControlOK)
		mb.pull()
		return
	}
	if part.revoke != nil && part.revoke.NoticeID == n.NoticeID {
		return // repeated while the started messages are being finished
	}
	revoke := *n
	part.setRevoke(&revoke)
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0; { // these are not started
			mb.end(queue.Take(), false)
		}
	}
	mb.beginHandover(part)
	mb.settleRevoke(part)
}

// settleRevoke confirms a REVOKE once the partition's messages are finished and OnRevoke has returned, or when the time
// is up. The ACKs of the finished messages precede the confirmation in the stream.
func (mb *member) settleRevoke(part *assigned) {
	if part.revoke == nil {
		return
	}
	late := mb.checkHandover(part)
	if part.unfinished() && !late {
		return
	}
	mb.callRevoke(part, late)
	if part.calls > 0 && !late {
		return
	}
	n := part.revoke
	mb.clear(part)
	part.setRevoke(nil)
	part.owned, part.fenced = false, part.epoch
	mb.confirm(n, part.handover.result())
}

// unfinished reports whether a handover has work to wait for.
func (part *assigned) unfinished() bool { return part.head != nil || part.hasRunningHandler() }

// hasRunningHandler reports whether a handler is processing a message of the partition, even one whose delivery has
// ended with its connection or its lease.
func (part *assigned) hasRunningHandler() bool {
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

func (mb *member) confirm(n *protocol.Notice, result protocol.ControlResult) {
	m := protocol.ControlAck{NoticeID: n.NoticeID, Kind: n.Kind, GroupID: n.GroupID, MembershipEpoch: n.MembershipEpoch,
		AssignmentEpoch: n.AssignmentEpoch, OwnershipEpoch: n.OwnershipEpoch, Result: result}
	mb.send(m.AppendFrame)
}

func (mb *member) heartbeat(state protocol.MemberState) {
	m := protocol.Heartbeat{SubscriptionID: mb.subID, MemberID: mb.id, MembershipEpoch: mb.membershipEpoch,
		AssignmentEpoch: mb.assignmentEpoch, State: state}
	mb.heartbeats++
	mb.send(m.AppendFrame)
}

// probeQuorum sends an ACK that matches no delivery, unless another is in flight. A leader that has lost its majority,
// and may have been replaced, still serves heartbeats and PULLs but refuses ACKs. Without the probe an idle member
// would stay with it forever.
func (mb *member) probeQuorum() {
	if mb.inflight.Len() > 0 {
		return
	}
	m := protocol.Ack{SubscriptionID: mb.subID, TopicID: mb.topic.ID, Flags: protocol.AckFlagProgress}
	mb.send(m.AppendFrame)
	mb.inflight.Push(ackRequest{op: protocol.OpAck})
}

// onTick is called every second of a connection. It reports whether requests are in flight.
func (mb *member) onTick() (waits bool) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.tick++
	if mb.tick%heartbeatTicks == 0 && !mb.leaveSent { // while closing, too: handlers may take long to finish
		mb.heartbeat(protocol.MemberActive)
		mb.probeQuorum()
	}
	if !mb.leaveSent { // otherwise Close reports them
		retry := mb.retry
		mb.retry = nil
		for _, a := range retry {
			mb.sendAck(a)
		}
	}
	if mb.closing {
		mb.changed.Broadcast() // LEAVE may have to be sent again
	}
	mb.credit.tick() // returns what was withheld while ACKs were being retried
	mb.pull()
	for _, part := range mb.parts {
		part.index = sequenceIndex{}
		mb.renewLeases(part)
		mb.settleRevoke(part)
	}
	mb.checkUnsettled()
	if m := mb.hung(); m != nil && !mb.leaveSent {
		mb.suspendFor(m)
	}
	if !mb.leaveSent && mb.inbox.hangs() {
		mb.suspend()
	}
	return mb.heartbeats > 0 || mb.inflight.Len() > 0
}
