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
	global    uint16 // as the application knows it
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

	acks         []ackRequest // gathered; see ackStream
	unsettled    unsettled
	expiredAfter map[uint64]uint64 // ticks held, by sequence, of deliveries that the broker ended; see leaseTerms.learn
	rejects      int               // REJECT NACKs without a final response; the broker may still await their messages

	observe observer // only if member is nil; see recorded.go
}

// onNotice handles ASSIGN and REVOKE.
func (mb *member) onNotice(n *protocol.Notice) {
	if n.MemberID != mb.sub.memberID || n.TopicID != mb.topic.ID {
		mb.sub.confirm(n, protocol.ControlStale)
		return
	}
	part := mb.part(n.Partition)
	if part.owned && n.OwnershipEpoch < part.epoch {
		mb.sub.confirm(n, protocol.ControlStale)
		return
	}
	mb.sub.membershipEpoch = max(mb.sub.membershipEpoch, n.MembershipEpoch)
	mb.sub.assignmentEpoch = max(mb.sub.assignmentEpoch, n.AssignmentEpoch)
	if n.Kind == protocol.NoticeAssign {
		if !part.owned || n.OwnershipEpoch > part.epoch {
			mb.clear(part)
			part.owned, part.epoch = true, n.OwnershipEpoch
			part.setRevoke(nil)
			part.unsettled = unsettled{} // ACKs of the new epoch do not affect deliveries of an older one
			mb.callbacks.assign(part)
		}
		if !part.announced && part.revoke == nil {
			mb.callbacks.assign(part) // it was moving to another member, and has come back
		}
		mb.sub.confirm(n, protocol.ControlOK)
		mb.credit.pull()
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
	late := mb.handovers.check(part, mb.tick)
	if part.unfinished() && !late {
		return
	}
	mb.callbacks.revoke(part, late)
	if part.calls > 0 && !late {
		return
	}
	n := part.revoke
	mb.clear(part)
	part.setRevoke(nil)
	part.owned, part.fenced = false, part.epoch
	mb.sub.confirm(n, part.handover.result())
}

// unfinished reports whether a handover has work to wait for.
func (part *assigned) unfinished() bool { return part.head != nil || part.runningHandlers() > 0 }

// runningHandlers counts the handlers that are processing a message of the partition, even one whose delivery has
// ended with its connection or its lease.
func (part *assigned) runningHandlers() (n uint64) {
	for _, l := range part.lanes {
		if l.at.Load() != nil {
			n++
		}
	}
	return n
}

func (part *assigned) setRevoke(n *protocol.Notice) {
	part.revoke = n
	part.stop.Store(n != nil)
}

// onTick is called every second of a connection. It reports whether requests are in flight.
func (mb *member) onTick() (waits bool) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.tick++
	if mb.tick%heartbeatTicks == 0 && !mb.sub.leaveSent { // while closing, too: handlers may take long to finish
		mb.sub.heartbeat(protocol.MemberActive)
		mb.sub.probeQuorum()
	}
	if !mb.sub.leaveSent { // otherwise Close reports them
		retry := mb.acks.retry
		mb.acks.retry = nil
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
		mb.settleRevoke(part)
	}
	mb.hosting.tick()
	mb.checkUnsettled()
	mb.suspendIfHung()
	return mb.sub.heartbeats > 0 || mb.acks.inflight.Len() > 0
}
