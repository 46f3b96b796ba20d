package group

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func (m *Machine) handleJoin(ev *Event, fx *Effects) {
	if len(m.unproposedJoins) >= MaxWaiting {
		fx.add(Effect{Kind: Answer, Ref: ev.Ref, Session: ev.Session, Code: protocol.CodeBackpressure,
			Text: fmt.Sprintf("%d members are joining the group already: back off and SUB again", MaxWaiting)})
		return
	}
	m.unproposedJoins = append(m.unproposedJoins, joinRequest{
		requestRef: ev.Ref, sessionID: ev.Session, consumerID: ev.Consumer,
	})
	m.maybeProposeChanges(fx)
}

// handleRejoin binds an existing member to a new session. Its partitions and epochs stay the same, so the rejoin itself
// needs no commit.
func (m *Machine) handleRejoin(now time.Duration, ev *Event, fx *Effects) {
	mb := m.memberByID(ev.Member)
	if mb == nil || mb.leaving {
		fx.add(Effect{Kind: Answer, Ref: ev.Ref, Session: ev.Session, Code: protocol.CodeUnknownMember,
			Text: "the member is not in the group any more: SUB without REJOIN"})
		return
	}
	if mb.sessionID != 0 {
		// The client came back before its old connection was found dead.
		m.stopDelivery(mb, false, fx)
		m.endSession(mb, protocol.CodeUnknownMember, "the member rejoined on another connection", false, fx)
	}
	m.bindSession(mb, ev.Session)
	mb.lastHeardAt = now
	fx.add(Effect{Kind: Answer, Ref: ev.Ref, Session: ev.Session, Member: mb.id, MembershipEpoch: mb.joinEpoch,
		AssignmentEpoch: mb.confirmedAssignmentEpoch})
	// Tell the member which partitions it has lost before telling it which ones it still owns.
	for _, number := range slices.Sorted(maps.Keys(mb.timedOutRevokes)) {
		m.sendNotice(now, mb.timedOutRevokes[number], fx)
	}
	for _, p := range mb.sortedOwnedPartitions() {
		if p.pendingNotice != nil {
			if p.pendingNotice.Kind == protocol.NoticeAssign {
				p.pendingNotice.deadline = now + AssignTimeout
				// A member that was loaded from the log may have confirmed this ASSIGN before the restart, and may be
				// consuming already. Resume delivery to it at once. If it had not confirmed, no harm is done: the
				// notice reaches it before the first message.
				p.assignConfirmed = p.assignConfirmed || mb.awaitingRejoin
			}
			m.sendNotice(now, p, fx)
		}
		if p.assignConfirmed {
			fx.add(Effect{Kind: Install, Session: mb.sessionID, Member: mb.id, Partition: p.partition,
				OwnershipEpoch: p.ownershipEpoch})
			if p.awaitsRevoke() {
				fx.add(Effect{Kind: Drain, Session: mb.sessionID, Member: mb.id, Partition: p.partition,
					OwnershipEpoch: p.ownershipEpoch})
			}
		}
	}
	if mb.awaitingRejoin {
		mb.awaitingRejoin, mb.consumerID = false, ev.Consumer
		// Rebalance in the two cases where the member's absence may have affected the assignment. First, a member that
		// owns nothing was passed over until it rejoined. Second, balancing a spread topic needs the consumer ids of
		// all members, and this member's id was unknown.
		m.needsReassign = m.needsReassign || len(mb.ownedPartitions) == 0 || m.opts.Share.isSpread()
		m.maybeProposeChanges(fx)
	}
}

// findSenderOrRefuse returns the member that sent a request. If that member is unknown, leaving or bound to another
// session, it responds with an error and returns nil.
func (m *Machine) findSenderOrRefuse(ev *Event, fx *Effects) *member {
	mb := m.memberByID(ev.Member)
	if mb == nil || mb.leaving || mb.sessionID != ev.Session {
		fx.add(Effect{Kind: Answer, Ref: ev.Ref, Session: ev.Session, Code: protocol.CodeUnknownMember,
			Text: "the member is not in the group any more: SUB again"})
		return nil
	}
	return mb
}

func (m *Machine) handleHeartbeat(now time.Duration, ev *Event, fx *Effects) {
	mb := m.findSenderOrRefuse(ev, fx)
	if mb == nil {
		return
	}
	mb.lastHeardAt = now
	response := Effect{Kind: Answer, Ref: ev.Ref, Session: ev.Session, Member: mb.id}
	switch {
	case ev.MembershipEpoch < mb.joinEpoch, ev.AssignmentEpoch < mb.confirmedAssignmentEpoch:
		response.Code = protocol.CodeStaleGeneration
		response.Text = fmt.Sprintf("epochs %d/%d are older than the member's own %d/%d: use those of the SUB response and the last NOTICE", ev.MembershipEpoch, ev.AssignmentEpoch, mb.joinEpoch, mb.confirmedAssignmentEpoch)
	case ev.MembershipEpoch > m.membershipEpoch, ev.AssignmentEpoch > m.assignmentEpoch:
		response.Code = protocol.CodeStaleGeneration
		response.Text = fmt.Sprintf("epochs %d/%d are newer than the group's %d/%d: SUB again", ev.MembershipEpoch,
			ev.AssignmentEpoch, m.membershipEpoch, m.assignmentEpoch)
	}
	fx.add(response)
}

func (m *Machine) handleLeave(ev *Event, fx *Effects) {
	mb := m.findSenderOrRefuse(ev, fx)
	if mb == nil {
		return
	}
	mb.leaveRequestRefs = append(mb.leaveRequestRefs, ev.Ref)
	m.beginMemberRemoval(mb, 0, "", true, fx)
	m.maybeProposeChanges(fx)
}

// handleSessionClosed starts the period in which the session's member may rejoin. Delivery has already ended with the
// connection. If the session's join is still pending, it is marked as abandoned.
func (m *Machine) handleSessionClosed(now time.Duration, session uint64) {
	if mb := m.memberBySession[session]; mb != nil {
		m.bindSession(mb, 0)
		mb.rejoinDeadline = now + LostTimeout
		m.wakeNoLaterThan(mb.rejoinDeadline)
		return
	}
	for i := range m.inFlightBatch.joins {
		if m.inFlightBatch.joins[i].sessionID == session {
			m.inFlightBatch.joins[i].sessionID = 0
		}
	}
	for i := range m.unproposedJoins {
		if m.unproposedJoins[i].sessionID == session {
			m.unproposedJoins[i].sessionID = 0
		}
	}
}

// beginMemberRemoval starts a member's removal. It stops delivery, releases the member's partitions and ends its
// session at once. The member stays in m.members, marked as leaving, until the removal is committed. The next batch
// proposes the removal.
func (m *Machine) beginMemberRemoval(mb *member, code protocol.ErrorCode, text string, graceful bool, fx *Effects) {
	if mb.leaving {
		return
	}
	m.stopDelivery(mb, graceful, fx)
	for _, p := range mb.ownedPartitions {
		m.dropNotice(p)
		p.assignConfirmed, p.awaitingNewOwner = false, true
	}
	for _, p := range mb.timedOutRevokes {
		m.dropNotice(p)
	}
	m.endSession(mb, code, text, graceful, fx)
	mb.leaving = true
	m.unproposedLeaveCount++
	m.nonLeavingMemberCount--
	// endSession counted the member as disconnected, unless it already was. Leaving members are not counted, so remove
	// it from that count.
	m.disconnectedMemberCount--
}

// bindSession sets the session of a member that is not leaving, and updates disconnectedMemberCount. A session of 0
// marks the member as disconnected.
func (m *Machine) bindSession(mb *member, session uint64) {
	if mb.sessionID != 0 {
		delete(m.memberBySession, mb.sessionID)
		m.disconnectedMemberCount++
	}
	mb.sessionID = session
	if session != 0 {
		m.memberBySession[session] = mb
		m.disconnectedMemberCount--
	}
}

// stopDelivery ends the delivery of a member's partitions. It does nothing for a member without a session, whose
// delivery ended with its connection.
func (m *Machine) stopDelivery(mb *member, graceful bool, fx *Effects) {
	if mb.sessionID == 0 {
		return
	}
	for _, p := range mb.sortedOwnedPartitions() {
		if p.assignConfirmed {
			fx.add(Effect{Kind: Remove, Session: mb.sessionID, Member: mb.id, Partition: p.partition,
				OwnershipEpoch: p.ownershipEpoch, Graceful: graceful})
		}
	}
}

func (m *Machine) endSession(mb *member, code protocol.ErrorCode, text string, graceful bool, fx *Effects) {
	if mb.sessionID == 0 {
		return
	}
	fx.add(Effect{Kind: End, Session: mb.sessionID, Member: mb.id, Code: code, Text: text, Graceful: graceful})
	m.bindSession(mb, 0)
}
