package client

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
)

// Timeouts of the membership, in ticks of a second.
const (
	heartbeatIntervalTicks = 3
	revokeTimeoutTicks     = 4 // the time to confirm a REVOKE; without handover_ms, the broker waits only 5 s
)

// assignedPartition is a partition that is, or once was, assigned to the member. It is kept for the member's lifetime,
// so that its message queues (lanes) are kept too. Two handlers then never take messages from one queue at once, even
// if the partition is revoked and assigned again.
type assignedPartition struct {
	member               *member
	id                   uint16 // the partition's number in its replica group
	globalID             uint16 // the number that the application sees
	owned                bool
	ownershipEpoch       uint64         // the ownership epoch of the current assignment
	revokedEpoch         uint64         // the last epoch that was revoked
	lanes                []*messageLane // the messages that wait for a worker
	spareLanes           []*messageLane // see takeSpareLane
	unfinishedHead       *Message       // the unfinished messages, in the order of delivery
	unfinishedTail       *Message
	unfinishedIndex      sequenceIndex
	pendingRevoke        *protocol.Notice // the REVOKE to confirm once the started messages are finished
	revokeDeadlineTick   uint64           // the tick at which the REVOKE is confirmed in any case
	revoking             atomic.Bool      // pendingRevoke is set, so no message may be started
	inActiveList         bool             // see activePartitions
	onAssignQueued       bool             // OnAssign has been queued, and no OnRevoke after it
	pendingCallbackCount int              // queued or running callbacks; no message is handed out meanwhile

	handover      handover
	handlerScopes []handlerScope

	bufferedAcks []ackRequest // see ackStream

	testObserver testEventObserver // set only by package mortartest; member is then nil
}

// onNotice handles ASSIGN and REVOKE.
func (mb *member) onNotice(n *protocol.Notice) {
	if n.MemberID != mb.sub.memberID || n.TopicID != mb.topic.ID {
		mb.sub.confirmNotice(n, protocol.ControlStale)
		return
	}
	part := mb.ensurePartition(n.Partition)
	if part.owned && n.OwnershipEpoch < part.ownershipEpoch {
		mb.sub.confirmNotice(n, protocol.ControlStale)
		return
	}
	mb.sub.membershipEpoch = max(mb.sub.membershipEpoch, n.MembershipEpoch)
	mb.sub.assignmentEpoch = max(mb.sub.assignmentEpoch, n.AssignmentEpoch)
	if n.Kind == protocol.NoticeAssign {
		if !part.owned || n.OwnershipEpoch > part.ownershipEpoch {
			mb.endAllDeliveries(part)
			part.owned, part.ownershipEpoch = true, n.OwnershipEpoch
			part.setPendingRevoke(nil)
			mb.callbacks.queueAssign(part)
		}
		if !part.onAssignQueued && part.pendingRevoke == nil {
			mb.callbacks.queueAssign(part) // the partition was being moved to another member, but has come back
		}
		mb.sub.confirmNotice(n, protocol.ControlOK)
		mb.credit.sendPullIfNeeded()
		return
	}
	if part.pendingRevoke != nil && part.pendingRevoke.NoticeID == n.NoticeID {
		return // the broker repeated the REVOKE that is already in progress
	}
	revoke := *n
	part.setPendingRevoke(&revoke)
	mb.active.add(part)
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0; { // no handler has started on the queued messages
			mb.endDelivery(queue.Take())
		}
	}
	mb.beginHandover(part)
	mb.tryConfirmRevoke(part)
}

// tryConfirmRevoke confirms a pending REVOKE if the partition's messages are finished and OnRevoke has returned. After
// the deadline it confirms the REVOKE in any case. The ACKs of the finished messages precede the confirmation in the
// stream.
func (mb *member) tryConfirmRevoke(part *assignedPartition) {
	if part.pendingRevoke == nil {
		return
	}
	late := mb.handovers.enforceDeadline(part, mb.connectedTicks)
	if part.hasUnfinishedWork() && !late {
		return
	}
	mb.callbacks.queueRevoke(part, late)
	if part.pendingCallbackCount > 0 && !late {
		return
	}
	n := part.pendingRevoke
	mb.endAllDeliveries(part)
	part.setPendingRevoke(nil)
	part.owned, part.revokedEpoch = false, part.ownershipEpoch
	mb.sub.confirmNotice(n, part.handover.result())
}

// hasUnfinishedWork reports whether the partition has unfinished messages or running handlers.
func (part *assignedPartition) hasUnfinishedWork() bool {
	return part.unfinishedHead != nil || part.runningHandlerCount() > 0
}

// runningHandlerCount counts the handlers that are processing a message of the partition, even one whose delivery has
// ended with its connection or its lease.
func (part *assignedPartition) runningHandlerCount() (n uint64) {
	for _, l := range part.lanes {
		if l.runningMessage.Load() != nil {
			n++
		}
	}
	return n
}

func (part *assignedPartition) setPendingRevoke(n *protocol.Notice) {
	part.pendingRevoke = n
	part.revoking.Store(n != nil)
}

// onTick is called every second of a connection. It reports whether requests are in flight.
func (mb *member) onTick() (waits bool) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.connectedTicks++
	if mb.connectedTicks%heartbeatIntervalTicks == 0 && !mb.sub.leaveSent { // also while closing, which may take long
		mb.sub.sendHeartbeat(protocol.MemberActive)
		mb.sub.sendQuorumCheckAck()
	}
	if !mb.sub.leaveSent { // after LEAVE, Close reports these ACKs as unconfirmed instead
		retry := mb.acks.retryQueue
		mb.acks.retryQueue = nil
		for _, a := range retry {
			mb.sendAck(a)
		}
	}
	if mb.sub.closing {
		mb.changed.Broadcast() // LEAVE may have to be sent again
	}
	mb.credit.onTick() // also returns the credit that was withheld while ACKs were being retried
	mb.credit.sendPullIfNeeded()
	for _, part := range mb.active.list {
		part.unfinishedIndex = sequenceIndex{}
		mb.renewLeases(part)
		mb.tryConfirmRevoke(part)
	}
	mb.active.removeIdle()
	mb.gateway.onTick()
	mb.leaveIfHandlerHung()
	return mb.sub.pendingHeartbeatCount > 0 || mb.acks.inflight.Len() > 0
}
