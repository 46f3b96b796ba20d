package group

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Machine is the membership state machine of one consumer group. It belongs to one goroutine.
type Machine struct {
	opts Options

	membershipEpoch    uint32
	assignmentEpoch    uint32
	lastOwnershipEpoch uint64
	lastMemberID       uint64
	lastNoticeID       uint64

	members         []*member // ascending by id
	memberBySession map[uint64]*member
	// nonLeavingMemberCount counts the members that are not leaving. disconnectedMemberCount counts the active members
	// that have no session.
	nonLeavingMemberCount, disconnectedMemberCount int
	// partitionStates are the partitions, in order. It is empty in a broadcast group, where each member has its own,
	// and in a work queue, which assigns none.
	partitionStates []*partitionState
	partitionCount  int
	// partitionByNoticeID maps the id of each unconfirmed notice to its partition. partitionsByNoticeTime orders the
	// same partitions by their next resend or timeout.
	partitionByNoticeID    map[uint64]*partitionState
	partitionsByNoticeTime noticeHeap

	unproposedJoins []joinRequest
	inFlightBatch   changeBatch
	// wakeAt is the earliest time at which a timeout can be due. It is valid only if wakeScheduled is true. wakeAt may
	// be too early, because it is not updated when a deadline moves later. A member's session deadline moves later with
	// every request, for example.
	wakeAt        time.Duration
	wakeScheduled bool
	// retryProposalAt is when handleDueTimeouts should next call maybeProposeChanges, or 0 if it need not. It is set
	// after the metadata log has refused a batch of changes. New also sets it, to rebalance a recovered group.
	retryProposalAt time.Duration
	// needsReassign makes the next batch of changes recompute which member should own each partition, even if the
	// members do not change.
	needsReassign bool
	// unproposedLeaveCount counts the members whose removal is decided but not proposed yet. releasedPartitions are the
	// partitions that their owners have given up since the last proposal.
	unproposedLeaveCount int
	releasedPartitions   []*partitionState
	idleClock            idleClock
	groupDeleted         bool
}

// member is one member, from the commit of its join to the commit of its removal.
type member struct {
	id        uint64
	joinEpoch uint32
	// consumerID identifies a consumer of a spread topic across replica groups (see Event.Consumer). The metadata log
	// does not store it, so it is unknown while awaitingRejoin is set.
	consumerID uint64
	// confirmedAssignmentEpoch is the highest assignment epoch that the member has confirmed, or the one that it
	// started with.
	confirmedAssignmentEpoch uint32
	// sessionID is 0 while the member has no connection. Such a member is removed at rejoinDeadline unless it rejoins.
	sessionID      uint64
	rejoinDeadline time.Duration
	lastHeardAt    time.Duration
	// awaitingRejoin means that the member was loaded from the metadata log and has not rejoined since. The log does
	// not say which notices it had confirmed.
	awaitingRejoin bool
	// leaving means that the member's removal is decided but not committed. The member gets no more deliveries.
	leaving bool
	// leaveRequestRefs are the Leave requests that get their response when the removal is committed.
	leaveRequestRefs []uint64
	// ownedPartitions are the partitions that the member owns, in no particular order.
	ownedPartitions []*partitionState
	// timedOutRevokes holds the REVOKEs that timed out and that the member has still not confirmed, by partition
	// number. Each value is a copy of the partition's state that exists only to resend the REVOKE.
	timedOutRevokes map[uint16]*partitionState
}

// partitionState is the ownership of one partition. A broadcast group has one for each pair of member and partition.
type partitionState struct {
	owner                  uint64
	indexInOwnerPartitions int // index in member.ownedPartitions
	ownershipEpoch         uint64
	// targetOwner is the member that should own the partition. If owner is another member, a handover is in progress.
	targetOwner uint64
	partition   uint16
	// assignConfirmed means that the owner has confirmed the ASSIGN, so delivery may run.
	assignConfirmed bool
	// awaitingNewOwner means that the owner has given the partition up, has timed out or is leaving. The next batch of
	// changes assigns the partition under a new ownership epoch, if any member is eligible.
	awaitingNewOwner bool
	// isTimedOutRevokeCopy marks a value in member.timedOutRevokes. Such a copy does not describe the partition's real
	// ownership. It only carries the REVOKE that the former owner has yet to confirm.
	isTimedOutRevokeCopy bool
	// pendingNotice is the unconfirmed ASSIGN or REVOKE, or nil.
	pendingNotice *pendingNotice
}

// joinRequest is a Join that is not committed yet.
type joinRequest struct {
	requestRef uint64
	sessionID  uint64 // 0 if the connection has closed meanwhile
	memberID   uint64
	consumerID uint64
}

// changeBatch is a set of changes that are proposed together, with the epochs and counters that hold once they are
// committed.
type changeBatch struct {
	uncommittedChangeCount int // changes still to be committed; 0 if no batch is in flight
	joins                  []joinRequest
	leavingMembers         []*member
	partitionChanges       []PartChange
	membershipEpoch        uint32
	assignmentEpoch        uint32
	lastOwnershipEpoch     uint64
	lastMemberID           uint64
}

// New returns the machine of a group whose committed state is st. The members in st have no connection yet, and get
// SessionTimeout from now to rejoin.
func New(now time.Duration, opts Options, st State) *Machine {
	m := &Machine{
		opts:                opts,
		membershipEpoch:     st.MembershipEpoch,
		assignmentEpoch:     st.AssignmentEpoch,
		lastOwnershipEpoch:  st.LastOwnership,
		lastMemberID:        max(st.LastMember, opts.MemberBase),
		lastNoticeID:        opts.NoticeBase,
		memberBySession:     make(map[uint64]*member),
		partitionCount:      len(st.Parts),
		partitionByNoticeID: make(map[uint64]*partitionState),
	}
	for _, s := range st.Members {
		m.members = append(m.members, &member{
			id: s.ID, joinEpoch: s.JoinEpoch, confirmedAssignmentEpoch: st.AssignmentEpoch, lastHeardAt: now,
			rejoinDeadline: now + SessionTimeout, awaitingRejoin: true,
		})
	}
	m.nonLeavingMemberCount, m.disconnectedMemberCount = len(m.members), len(m.members)
	if opts.Broadcast {
		for _, mb := range m.members {
			m.assignAllPartitionsTo(mb)
		}
	} else if !opts.Shared {
		for i, s := range st.Parts {
			p := &partitionState{partition: uint16(i), ownershipEpoch: s.OwnershipEpoch, targetOwner: s.Target}
			m.partitionStates = append(m.partitionStates, p)
			m.setOwner(p, s.Owner)
		}
	}
	// Notices are not persisted, so create an ASSIGN or REVOKE notice for every owned partition. Each notice is sent
	// when the partition's owner rejoins.
	for p := range m.allPartitionStates() {
		if p.owner != 0 {
			if p.targetOwner != 0 && p.targetOwner != p.owner {
				m.setPendingNotice(now, p, protocol.NoticeRevoke)
			} else {
				m.setPendingNotice(now, p, protocol.NoticeAssign)
			}
		}
	}
	if len(m.members) > 0 {
		// The log may end between a membership change and the assignment that follows it, so the first Tick rebalances.
		m.needsReassign = true
		m.retryProposalAt = max(now, 1)
	}
	m.recomputeWakeTime()
	m.updateIdleClock(now)
	return m
}

// assignAllPartitionsTo makes a member of a broadcast group the owner of every partition.
func (m *Machine) assignAllPartitionsTo(mb *member) {
	mb.ownedPartitions = make([]*partitionState, m.partitionCount)
	for i := range mb.ownedPartitions {
		mb.ownedPartitions[i] = mb.newBroadcastPartitionState(i)
	}
}

// setOwner makes id the owner of p, and moves p from the old owner's list to the new one's. 0 means no owner.
func (m *Machine) setOwner(p *partitionState, id uint64) {
	if mb := m.memberByID(p.owner); mb != nil {
		last := mb.ownedPartitions[len(mb.ownedPartitions)-1]
		mb.ownedPartitions[p.indexInOwnerPartitions], last.indexInOwnerPartitions = last, p.indexInOwnerPartitions
		mb.ownedPartitions = mb.ownedPartitions[:len(mb.ownedPartitions)-1]
	}
	p.owner = id
	if mb := m.memberByID(id); mb != nil {
		p.indexInOwnerPartitions = len(mb.ownedPartitions)
		mb.ownedPartitions = append(mb.ownedPartitions, p)
	}
}

// allPartitionStates yields every partitionState, including those of broadcast members and the copies in
// member.timedOutRevokes.
func (m *Machine) allPartitionStates() iter.Seq[*partitionState] {
	return func(yield func(*partitionState) bool) {
		for _, p := range m.partitionStates {
			if !yield(p) {
				return
			}
		}
		for _, mb := range m.members {
			if m.opts.Broadcast {
				for _, p := range mb.ownedPartitions {
					if !yield(p) {
						return
					}
				}
			}
			for _, number := range slices.Sorted(maps.Keys(mb.timedOutRevokes)) {
				if !yield(mb.timedOutRevokes[number]) {
					return
				}
			}
		}
	}
}

// sortedOwnedPartitions returns the partitions that the member owns, in ascending order.
func (mb *member) sortedOwnedPartitions() []*partitionState {
	return slices.SortedFunc(slices.Values(mb.ownedPartitions), func(a, b *partitionState) int { return cmp.Compare(a.partition, b.partition) })
}

// Step handles one event. now must never decrease. Effects are appended to fx in the order in which they must be
// carried out.
func (m *Machine) Step(now time.Duration, ev *Event, fx *Effects) {
	if m.groupDeleted {
		m.handleEventAfterDeletion(ev, fx)
		return
	}
	switch ev.Kind {
	case Join:
		m.handleJoin(ev, fx)
	case Rejoin:
		m.handleRejoin(now, ev, fx)
	case Heartbeat:
		m.handleHeartbeat(now, ev, fx)
	case Leave:
		m.handleLeave(ev, fx)
	case Touch:
		if mb := m.memberByID(ev.Member); mb != nil {
			mb.lastHeardAt = max(mb.lastHeardAt, ev.At)
		}
	case SessionClosed:
		m.handleSessionClosed(now, ev.Session)
	case Confirm:
		m.handleControlAck(now, ev, fx)
	case Committed:
		m.handleCommitted(now, fx)
	case Refused:
		m.handleBatchRefused(now, fx)
	case Configure:
		m.opts.Strategy, m.opts.MaxMembers, m.needsReassign = ev.Strategy, ev.MaxMembers, true
		m.opts.Handover, m.opts.IdleExpiry, m.idleClock.unusedSince = ev.Handover, ev.IdleExpiry, now
		m.maybeProposeChanges(fx)
	case Close:
		m.closeDeletedGroup(ev, fx)
	case Tick:
		m.handleDueTimeouts(now, fx)
	case Used:
		m.idleClock.unusedSince = now
	case Grow:
		m.growPartitions(now, ev.Partitions, fx)
	case Vacate:
		m.revokeAll(now, fx)
	}
	m.updateIdleClock(now)
}

// handleEventAfterDeletion rejects the requests that still arrive for a deleted group, and ignores other events.
func (m *Machine) handleEventAfterDeletion(ev *Event, fx *Effects) {
	switch ev.Kind {
	case Join, Rejoin, Heartbeat, Leave:
		fx.add(Effect{Kind: Answer, Ref: ev.Ref, Session: ev.Session, Code: protocol.CodeUnknownGroup,
			Text: "the group was deleted: SUB again"})
	case Touch, SessionClosed, Confirm, Committed, Refused, Configure, Close, Tick, Used, Grow, Vacate:
	}
}

// Deadline returns when the machine needs its next Tick, or false if it needs none. The time may be earlier than
// necessary.
func (m *Machine) Deadline() (time.Duration, bool) {
	return m.wakeAt, m.wakeScheduled && !m.groupDeleted
}

// wakeNoLaterThan ensures that Deadline is no later than t.
func (m *Machine) wakeNoLaterThan(t time.Duration) {
	if !m.wakeScheduled || t < m.wakeAt {
		m.wakeAt, m.wakeScheduled = t, true
	}
}

// recomputeWakeTime sets wakeAt to the earliest of the proposal retry, the members' removal deadlines and the notices'
// timers. It leaves out the group's idle expiry, which updateIdleClock adds.
func (m *Machine) recomputeWakeTime() {
	m.wakeScheduled = false
	if m.retryProposalAt != 0 && m.inFlightBatch.uncommittedChangeCount == 0 {
		m.wakeNoLaterThan(m.retryProposalAt)
	}
	for _, mb := range m.members {
		if !mb.leaving {
			m.wakeNoLaterThan(mb.removalDeadline())
		}
	}
	if len(m.partitionsByNoticeTime) > 0 {
		m.wakeNoLaterThan(m.partitionsByNoticeTime[0].nextResendOrTimeout())
	}
}

// removalDeadline returns when the member is removed unless it sends something or rejoins.
func (mb *member) removalDeadline() time.Duration {
	if mb.sessionID == 0 {
		return mb.rejoinDeadline
	}
	return mb.lastHeardAt + SessionTimeout
}

func (m *Machine) handleDueTimeouts(now time.Duration, fx *Effects) {
	for _, mb := range m.members {
		if !mb.leaving && mb.removalDeadline() <= now {
			m.beginMemberRemoval(mb, protocol.CodeUnknownMember,
				"the member sent nothing for 10 s (or had no connection for 3 s) and was removed: SUB again", false, fx)
		}
	}
	for len(m.partitionsByNoticeTime) > 0 && m.partitionsByNoticeTime[0].nextResendOrTimeout() <= now {
		m.resendOrTimeOutNotice(now, m.partitionsByNoticeTime[0], fx)
	}
	if m.retryProposalAt <= now {
		m.maybeProposeChanges(fx)
	}
	m.requestExpiryIfIdle(now, fx)
	m.recomputeWakeTime()
}

// closeDeletedGroup ends all sessions and responds to all pending requests. It abandons the batch in flight, because
// the group has been deleted from the metadata log.
func (m *Machine) closeDeletedGroup(ev *Event, fx *Effects) {
	for _, mb := range m.members {
		m.beginMemberRemoval(mb, ev.Code, ev.Text, true, fx)
		for _, ref := range mb.leaveRequestRefs {
			fx.add(Effect{Kind: Answer, Ref: ref})
		}
	}
	for _, j := range slices.Concat(m.inFlightBatch.joins, m.unproposedJoins) {
		fx.add(Effect{Kind: Answer, Ref: j.requestRef, Session: j.sessionID, Code: ev.Code, Text: ev.Text})
	}
	*m = Machine{opts: m.opts, groupDeleted: true}
}

// memberByID returns the member with the given id, or nil.
func (m *Machine) memberByID(id uint64) *member {
	at, ok := slices.BinarySearchFunc(m.members, id, func(mb *member, id uint64) int { return cmp.Compare(mb.id, id) })
	if !ok {
		return nil
	}
	return m.members[at]
}

// configuredMemberLimit returns the configured maximum number of members, or the default for the kind of group.
func (m *Machine) configuredMemberLimit() int {
	switch {
	case m.opts.MaxMembers > 0:
		return m.opts.MaxMembers
	case m.opts.Shared:
		return defaultWorkQueueMemberLimit
	case m.opts.Broadcast:
		return max(defaultBroadcastMemberLimit, m.partitionCount)
	default:
		return max(minDefaultMemberLimit, m.partitionCount, m.opts.Share.TopicPartitions)
	}
}

// effectiveMemberLimit is configuredMemberLimit, lowered for a broadcast group to what MaxBroadcastAssignments allows.
func (m *Machine) effectiveMemberLimit() int {
	if m.opts.Broadcast && m.partitionCount > 0 {
		return min(m.configuredMemberLimit(), MaxBroadcastAssignments/m.partitionCount)
	}
	return m.configuredMemberLimit()
}
