package group

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// pendingNotice is a notice that its member has not confirmed, with its timers.
type pendingNotice struct {
	protocol.Notice
	deadline, resendAt time.Duration
	heapIndex          int // 1-based position in Machine.partitionsByNoticeTime; 0 if absent
}

// awaitsRevoke reports whether the partition has an unconfirmed REVOKE.
func (p *partitionState) awaitsRevoke() bool {
	return p.pendingNotice != nil && p.pendingNotice.Kind == protocol.NoticeRevoke
}

// setPendingNotice creates a notice for the partition's current owner, replacing any older one, and starts its timers.
// It does not send it; see sendNotice.
func (m *Machine) setPendingNotice(now time.Duration, p *partitionState, kind protocol.NoticeKind) {
	m.dropNotice(p)
	m.lastNoticeID++
	p.pendingNotice = &pendingNotice{Notice: protocol.Notice{
		NoticeID: m.lastNoticeID, Kind: kind, GroupID: m.opts.Group, TopicID: m.opts.Topic, Partition: p.partition,
		MembershipEpoch: m.membershipEpoch, AssignmentEpoch: m.assignmentEpoch, OwnershipEpoch: p.ownershipEpoch,
		MemberID: p.owner,
	}}
	m.partitionByNoticeID[p.pendingNotice.NoticeID] = p
	p.pendingNotice.deadline = now + AssignTimeout
	if kind == protocol.NoticeRevoke {
		p.pendingNotice.deadline = now + m.opts.Handover + RevokeTimeout
	}
	p.pendingNotice.resendAt = now + NoticeRepeat
	m.partitionsByNoticeTime.insertOrUpdate(p)
	m.wakeNoLaterThan(p.nextResendOrTimeout())
}

// Noticed returns the session of the member that an unconfirmed notice is addressed to. It returns 0 if there is no
// such notice or the member has no connection.
func (m *Machine) Noticed(id uint64) (session uint64) {
	if p := m.partitionByNoticeID[id]; p != nil {
		if mb := m.memberByID(p.owner); mb != nil {
			session = mb.sessionID
		}
	}
	return session
}

func (m *Machine) dropNotice(p *partitionState) {
	if p.pendingNotice != nil {
		delete(m.partitionByNoticeID, p.pendingNotice.NoticeID)
		m.partitionsByNoticeTime.remove(p)
		p.pendingNotice = nil
	}
}

// sendNotice sends the partition's notice if its owner has a connection, and in any case schedules the next resend.
func (m *Machine) sendNotice(now time.Duration, p *partitionState, fx *Effects) {
	p.pendingNotice.resendAt = now + NoticeRepeat
	m.partitionsByNoticeTime.insertOrUpdate(p)
	m.wakeNoLaterThan(p.nextResendOrTimeout())
	if mb := m.memberByID(p.owner); mb != nil && mb.sessionID != 0 {
		fx.add(Effect{Kind: Send, Session: mb.sessionID, Member: mb.id, Notice: p.pendingNotice.Notice})
	}
}

// resendOrTimeOutNotice resends the partition's unconfirmed notice if its deadline has not passed. Otherwise the notice
// times out. For a REVOKE, the partition is then taken from its owner. For an ASSIGN, the member is removed.
func (m *Machine) resendOrTimeOutNotice(now time.Duration, p *partitionState, fx *Effects) {
	mb := m.memberByID(p.owner)
	switch {
	case p.pendingNotice.deadline > now:
		m.sendNotice(now, p, fx)
	case p.pendingNotice.Kind == protocol.NoticeRevoke:
		m.forceRevoke(now, p, fx)
	case mb != nil && !mb.leaving:
		m.beginMemberRemoval(mb, protocol.CodeUnknownMember,
			"the member did not confirm an ASSIGN within 10 s and was removed: SUB again", false, fx)
	default:
		m.dropNotice(p)
	}
}

// releasePartition takes a partition from its owner, which has confirmed the REVOKE or timed out.
func (m *Machine) releasePartition(p *partitionState, fx *Effects) {
	m.dropNotice(p)
	mb := m.memberByID(p.owner)
	if p.isTimedOutRevokeCopy {
		// The member has confirmed a REVOKE after it timed out. The partition was taken from the member at that time,
		// so just stop resending the notice.
		delete(mb.timedOutRevokes, p.partition)
		return
	}
	if mb != nil && mb.sessionID != 0 && p.assignConfirmed {
		fx.add(Effect{Kind: Remove, Session: mb.sessionID, Member: mb.id, Partition: p.partition,
			OwnershipEpoch: p.ownershipEpoch, Graceful: true})
	}
	p.assignConfirmed, p.awaitingNewOwner = false, true
	m.releasedPartitions = append(m.releasedPartitions, p)
}

// forceRevoke takes a partition from an owner that has not confirmed the REVOKE in time. It puts a copy of the
// partition's state into member.timedOutRevokes, so that the REVOKE is resent until the member confirms it. Otherwise a
// disconnected member would rejoin believing that it still owns the partition.
func (m *Machine) forceRevoke(now time.Duration, p *partitionState, fx *Effects) {
	notice, epoch, mb := p.pendingNotice.Notice, p.ownershipEpoch, m.memberByID(p.owner)
	m.releasePartition(p, fx)
	if mb == nil {
		return
	}
	fx.add(Effect{Kind: Overdue, Member: mb.id, Partition: p.partition})
	if mb.timedOutRevokes == nil {
		mb.timedOutRevokes = make(map[uint16]*partitionState)
	}
	if old := mb.timedOutRevokes[p.partition]; old != nil {
		m.dropNotice(old)
	}
	q := &partitionState{partition: p.partition, owner: mb.id, ownershipEpoch: epoch, isTimedOutRevokeCopy: true,
		pendingNotice: &pendingNotice{Notice: notice, deadline: noDeadline, resendAt: now + NoticeRepeat}}
	mb.timedOutRevokes[p.partition] = q
	m.partitionByNoticeID[notice.NoticeID] = q
	m.partitionsByNoticeTime.insertOrUpdate(q)
}

// noDeadline is later than every deadline.
const noDeadline = time.Duration(1<<63 - 1)

// handleControlAck handles a CONTROL_ACK, with which a member confirms an ASSIGN or REVOKE. The CONTROL_ACK must
// exactly match an unconfirmed notice that is addressed to that member. Otherwise it only counts as a sign of life, so
// duplicates and confirmations of replaced notices are harmless.
func (m *Machine) handleControlAck(now time.Duration, ev *Event, fx *Effects) {
	mb := m.memberBySession[ev.Session]
	if mb == nil || mb.leaving {
		return
	}
	mb.lastHeardAt = now
	p := m.partitionByNoticeID[ev.Ack.NoticeID]
	if p == nil {
		return
	}
	n, a := p.pendingNotice, &ev.Ack
	if n.MemberID != mb.id || a.Kind != n.Kind || a.GroupID != n.GroupID || a.MembershipEpoch != n.MembershipEpoch ||
		a.AssignmentEpoch != n.AssignmentEpoch || a.OwnershipEpoch != n.OwnershipEpoch {
		return
	}
	epoch := n.AssignmentEpoch
	if n.Kind == protocol.NoticeRevoke {
		// The member loses the partition whether it reports success or an error. The next ownership epoch fences its
		// later requests.
		if a.Result == protocol.ControlError && !p.isTimedOutRevokeCopy {
			fx.add(Effect{Kind: Overdue, Member: mb.id, Partition: p.partition})
		}
		m.raiseConfirmedEpoch(mb, epoch, fx)
		m.releasePartition(p, fx)
		m.maybeProposeChanges(fx)
		return
	}
	switch a.Result {
	case protocol.ControlOK:
		m.dropNotice(p)
		m.raiseConfirmedEpoch(mb, epoch, fx)
		if !p.assignConfirmed {
			p.assignConfirmed = true
			fx.add(Effect{Kind: Install, Session: mb.sessionID, Member: mb.id, Partition: p.partition,
				OwnershipEpoch: p.ownershipEpoch})
		}
	case protocol.ControlError:
		m.beginMemberRemoval(mb, protocol.CodeUnknownMember,
			"the member answered an ASSIGN with ERROR and was removed: SUB again", false, fx)
		m.maybeProposeChanges(fx)
	case protocol.ControlStale:
		// The member claims to know newer epochs than the notice, which is impossible. Keep resending until the ASSIGN
		// times out.
	default:
	}
}

// raiseConfirmedEpoch records an assignment epoch that the member has confirmed. From then on, the member's heartbeats
// are refused as stale if they carry an older assignment epoch.
func (m *Machine) raiseConfirmedEpoch(mb *member, epoch uint32, fx *Effects) {
	if epoch > mb.confirmedAssignmentEpoch {
		mb.confirmedAssignmentEpoch = epoch
		fx.add(Effect{Kind: Confirmed, Session: mb.sessionID, Member: mb.id, AssignmentEpoch: epoch})
	}
}
