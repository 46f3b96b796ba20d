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

// assignedPartition is a partition that the member has or once had. It lives as long as the member, so that a lane
// never has two handlers, even across reassignments.
type assignedPartition struct {
	member           *member
	id               uint16 // the partition's number in its replica group
	globalID         uint16 // the number that the application sees
	owned            bool
	epoch            uint64   // ownership_epoch
	revokedEpoch     uint64   // the last epoch that was revoked
	lanes            []*lane  // the messages that wait for a worker
	spareLanes       []*lane  // see spareLane
	head             *Message // the unfinished messages, in the order of delivery
	tail             *Message
	index            sequenceIndex
	pendingRevoke    *protocol.Notice // to be confirmed when the started messages are finished
	revokeDeadline   uint64           // in ticks
	revoking         atomic.Bool      // pendingRevoke is set, so no message may be started
	assignNotified   bool             // OnAssign was called or is queued, and OnRevoke not since
	pendingCallbacks int              // queued or running callbacks; no message is handed out meanwhile

	handover handover
	scopes   []handlerScope

	bufferedAcks   []ackRequest // see ackStream
	unsettled      unsettledSet
	expiredAfter   map[uint64]uint64 // by sequence: ticks after which a lease expired; see onExpired
	pendingRejects int               // REJECT NACKs without a final response

	observe observer // only if member is nil; see recorded.go
}

// onNotice handles ASSIGN and REVOKE.
func (mb *member) onNotice(n *protocol.Notice) {
	if n.MemberID != mb.sub.memberID || n.TopicID != mb.topic.ID {
		mb.sub.confirmNotice(n, protocol.ControlStale)
		return
	}
	part := mb.ensurePartition(n.Partition)
	if part.owned && n.OwnershipEpoch < part.epoch {
		mb.sub.confirmNotice(n, protocol.ControlStale)
		return
	}
	mb.sub.membershipEpoch = max(mb.sub.membershipEpoch, n.MembershipEpoch)
	mb.sub.assignmentEpoch = max(mb.sub.assignmentEpoch, n.AssignmentEpoch)
	if n.Kind == protocol.NoticeAssign {
		if !part.owned || n.OwnershipEpoch > part.epoch {
			mb.endAllDeliveries(part)
			part.owned, part.epoch = true, n.OwnershipEpoch
			part.setRevoke(nil)
			part.unsettled = unsettledSet{} // ACKs of the new epoch do not affect deliveries of an older one
			mb.callbacks.queueAssign(part)
		}
		if !part.assignNotified && part.pendingRevoke == nil {
			mb.callbacks.queueAssign(part) // it was moving to another member, and has come back
		}
		mb.sub.confirmNotice(n, protocol.ControlOK)
		mb.credit.pull()
		return
	}
	if part.pendingRevoke != nil && part.pendingRevoke.NoticeID == n.NoticeID {
		return // repeated while the started messages are being finished
	}
	revoke := *n
	part.setRevoke(&revoke)
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0; { // these are not started
			mb.endDelivery(queue.Take(), false)
		}
	}
	mb.beginHandover(part)
	mb.tryConfirmRevoke(part)
}

// tryConfirmRevoke confirms a REVOKE once the partition's messages are finished and OnRevoke has returned, or when the
// time is up. The ACKs of the finished messages precede the confirmation in the stream.
func (mb *member) tryConfirmRevoke(part *assignedPartition) {
	if part.pendingRevoke == nil {
		return
	}
	late := mb.handovers.enforceDeadline(part, mb.tick)
	if part.hasUnfinishedWork() && !late {
		return
	}
	mb.callbacks.queueRevoke(part, late)
	if part.pendingCallbacks > 0 && !late {
		return
	}
	n := part.pendingRevoke
	mb.endAllDeliveries(part)
	part.setRevoke(nil)
	part.owned, part.revokedEpoch = false, part.epoch
	mb.sub.confirmNotice(n, part.handover.result())
}

// hasUnfinishedWork reports whether a handover has work to wait for.
func (part *assignedPartition) hasUnfinishedWork() bool {
	return part.head != nil || part.runningHandlers() > 0
}

// runningHandlers counts the handlers that are processing a message of the partition, even one whose delivery has
// ended with its connection or its lease.
func (part *assignedPartition) runningHandlers() (n uint64) {
	for _, l := range part.lanes {
		if l.current.Load() != nil {
			n++
		}
	}
	return n
}

func (part *assignedPartition) setRevoke(n *protocol.Notice) {
	part.pendingRevoke = n
	part.revoking.Store(n != nil)
}

// onTick is called every second of a connection. It reports whether requests are in flight.
func (mb *member) onTick() (waits bool) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.tick++
	if mb.tick%heartbeatTicks == 0 && !mb.sub.leaveSent { // also while closing, which may take long
		mb.sub.heartbeat(protocol.MemberActive)
		mb.sub.probeQuorum()
	}
	if !mb.sub.leaveSent { // after LEAVE, Close reports them as unconfirmed
		retry := mb.acks.retryQueue
		mb.acks.retryQueue = nil
		for _, a := range retry {
			mb.sendAck(a)
		}
	}
	if mb.sub.closing {
		mb.changed.Broadcast() // LEAVE may have to be sent again
	}
	mb.credit.tick() // returns what was withheld while ACKs were being retried
	mb.credit.pull()
	for _, part := range mb.parts {
		part.index = sequenceIndex{}
		mb.renewLeases(part)
		mb.tryConfirmRevoke(part)
	}
	mb.gateway.tick()
	mb.checkUnsettled()
	mb.suspendIfHung()
	return mb.sub.pendingHeartbeats > 0 || mb.acks.inflight.Len() > 0
}
