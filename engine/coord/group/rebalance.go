package group

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// maybeProposeChanges proposes all pending joins, removals and ownership changes as one batch. It does nothing while
// another batch is in flight; handleCommitted calls it again.
func (m *Machine) maybeProposeChanges(fx *Effects) {
	if m.inFlightBatch.uncommittedChangeCount > 0 || m.groupDeleted {
		return
	}
	m.retryProposalAt = 0
	f := changeBatch{membershipEpoch: m.membershipEpoch, assignmentEpoch: m.assignmentEpoch,
		lastOwnershipEpoch: m.lastOwnershipEpoch, lastMemberID: m.lastMemberID}
	m.admitJoins(&f, fx)
	if len(f.joins) == 0 && m.unproposedLeaveCount == 0 && len(m.releasedPartitions) == 0 && !m.needsReassign {
		return
	}
	changes := m.addMemberChanges(&f)
	// If the only work is to give released partitions to their new owners, try the cheap way first. Otherwise, or if
	// that fails, examine all partitions.
	if len(changes) > 0 || m.needsReassign || !m.tryAssignReleasedPartitions(&f) {
		m.addPartitionChanges(&f, len(changes) > 0 || m.needsReassign)
	}
	m.needsReassign, m.unproposedLeaveCount = false, 0
	clear(m.releasedPartitions)
	m.releasedPartitions = m.releasedPartitions[:0]
	if len(f.partitionChanges) > 0 {
		changes = append(changes, Change{Kind: Assigned, MembershipEpoch: f.membershipEpoch,
			AssignmentEpoch: f.assignmentEpoch, Parts: f.partitionChanges})
	}
	if len(changes) == 0 {
		return
	}
	f.uncommittedChangeCount = len(changes)
	m.inFlightBatch = f
	fx.add(Effect{Kind: Propose, Changes: changes})
}

// addMemberChanges adds the leaving members to the batch, and gives the joining ones their ids. It returns the changes
// for both, removals first.
func (m *Machine) addMemberChanges(f *changeBatch) (changes []Change) {
	// Collect the leaving members. Do so also if needsReassign is set: after the log has refused a batch, that batch's
	// members are still leaving although unproposedLeaveCount is 0.
	if m.unproposedLeaveCount > 0 || m.needsReassign {
		for _, mb := range m.members {
			if mb.leaving {
				f.leavingMembers = append(f.leavingMembers, mb)
				f.membershipEpoch++
				changes = append(changes, Change{Kind: Left, Member: mb.id, MembershipEpoch: f.membershipEpoch})
			}
		}
	}
	for i := range f.joins {
		f.membershipEpoch++
		f.lastMemberID++
		f.joins[i].memberID = f.lastMemberID
		changes = append(changes, Change{Kind: Joined, Member: f.lastMemberID, Session: f.joins[i].sessionID,
			MembershipEpoch: f.membershipEpoch})
	}
	return changes
}

// tryAssignReleasedPartitions completes handovers. For each partition that its owner has given up, it adds a change to
// f that makes targetOwner the owner, under a new ownership epoch. If any of those new owners is gone or leaving, it
// adds nothing and returns false.
func (m *Machine) tryAssignReleasedPartitions(f *changeBatch) bool {
	for _, p := range m.releasedPartitions {
		if mb := m.memberByID(p.targetOwner); mb == nil || mb.leaving {
			return false
		}
	}
	slices.SortFunc(m.releasedPartitions, func(a, b *partitionState) int { return cmp.Compare(a.partition, b.partition) })
	for _, p := range m.releasedPartitions {
		if p.awaitingNewOwner {
			f.lastOwnershipEpoch++
			f.partitionChanges = append(f.partitionChanges,
				PartChange{Partition: p.partition, Member: p.targetOwner, OwnershipEpoch: f.lastOwnershipEpoch})
		}
	}
	return true
}

// admitJoins moves pending joins into the batch as far as the limits allow, and rejects the rest. In a full group it
// evicts disconnected members, provided that this frees enough capacity.
func (m *Machine) admitJoins(f *changeBatch, fx *Effects) {
	for _, j := range m.unproposedJoins {
		if j.sessionID == 0 {
			// The connection has closed, so nobody receives this response, but every request must get exactly one.
			fx.add(Effect{Kind: Answer, Ref: j.requestRef, Code: protocol.CodeUnknownMember, Text: "the connection closed"})
			continue
		}
		if over := m.nonLeavingMemberCount + len(f.joins) + 1 -
			m.effectiveMemberLimit(); over <= m.disconnectedMemberCount {
			for range over {
				m.evictDisconnected(fx)
			}
		}
		members := m.nonLeavingMemberCount + len(f.joins)
		if m.opts.Broadcast && (members+1)*m.partitionCount > MaxBroadcastAssignments {
			fx.add(Effect{
				Kind: Answer, Ref: j.requestRef, Session: j.sessionID, Code: protocol.CodeGroupAssignmentLimit,
				Text: fmt.Sprintf("the broadcast group is at its assignment limit with %d members of %d partitions each: stop a member first",
					members, m.partitionCount),
			})
			continue
		}
		if members >= m.configuredMemberLimit() {
			fx.add(Effect{Kind: Answer, Ref: j.requestRef, Session: j.sessionID, Code: protocol.CodeGroupMemberLimit,
				Text: fmt.Sprintf("the group has reached its limit of %d members: stop one, or raise max_members (mortarmq groups update)",
					m.configuredMemberLimit())})
			continue
		}
		f.joins = append(f.joins, j)
	}
	clear(m.unproposedJoins)
	m.unproposedJoins = m.unproposedJoins[:0]
}

// evictDisconnected removes the disconnected member with the earliest rejoinDeadline. There must be one.
func (m *Machine) evictDisconnected(fx *Effects) {
	var first *member
	for _, mb := range m.members {
		if !mb.leaving && mb.sessionID == 0 && (first == nil || mb.rejoinDeadline < first.rejoinDeadline) {
			first = mb
		}
	}
	m.beginMemberRemoval(first, protocol.CodeUnknownMember, "", false, fx)
}

// addPartitionChanges adds changes of partition ownership to the batch f. It recomputes which member should own each
// partition if rebalance is set, or if some partition has no eligible member. Every partition that has no owner, or
// that its owner has given up, gets a new ownership epoch.
//
// A joining member gets partitions only in the next batch, after its join is committed and its response is sent.
// Otherwise a change of leader could leave partitions with a member whose client never learned its id. For the same
// reason, a member that was loaded from the log and is neither an owner nor a target gets nothing until it rejoins.
func (m *Machine) addPartitionChanges(f *changeBatch, rebalance bool) {
	if len(m.partitionStates) == 0 {
		return
	}
	isTarget := make(map[uint64]bool, len(m.members))
	for _, p := range m.partitionStates {
		isTarget[p.targetOwner] = true
	}
	eligible := make([]uint64, 0, len(m.members))
	for _, mb := range m.members {
		if !mb.leaving && (!mb.awaitingRejoin || len(mb.ownedPartitions) > 0 || isTarget[mb.id]) {
			eligible = append(eligible, mb.id)
		}
	}
	if len(eligible) == 0 {
		return
	}
	isEligible := func(id uint64) bool { _, ok := slices.BinarySearch(eligible, id); return ok }
	target := make([]uint64, len(m.partitionStates))
	for i, p := range m.partitionStates {
		// A partition that is being handed over counts as belonging to its target already.
		switch {
		case isEligible(p.targetOwner):
			target[i] = p.targetOwner
		case isEligible(p.owner) && !p.awaitingNewOwner:
			target[i] = p.owner
		default:
			rebalance = true
		}
	}
	if rebalance {
		target = m.computeTargetOwners(eligible, target)
	}
	targetsChanged := false
	for i, to := range target {
		p := m.partitionStates[i]
		change := PartChange{Partition: p.partition, Member: to}
		if !isEligible(p.owner) || p.awaitingNewOwner {
			// Nobody consumes the partition, so it gets its new owner in this batch, under a new ownership epoch.
			f.lastOwnershipEpoch++
			change.OwnershipEpoch = f.lastOwnershipEpoch
		} else if p.targetOwner == to {
			continue
		}
		targetsChanged = targetsChanged || p.targetOwner != to
		f.partitionChanges = append(f.partitionChanges, change)
	}
	if targetsChanged {
		f.assignmentEpoch++
	}
}

// handleCommitted counts one committed change of the batch in flight. After the last change it applies the whole batch,
// sends the batch's responses and notices, and proposes the next batch.
func (m *Machine) handleCommitted(now time.Duration, fx *Effects) {
	if m.inFlightBatch.uncommittedChangeCount == 0 {
		return
	}
	m.inFlightBatch.uncommittedChangeCount--
	if m.inFlightBatch.uncommittedChangeCount > 0 {
		return
	}
	f := m.inFlightBatch
	m.inFlightBatch = changeBatch{}
	before := m.assignmentEpoch
	m.membershipEpoch, m.assignmentEpoch, m.lastOwnershipEpoch, m.lastMemberID =
		f.membershipEpoch, f.assignmentEpoch, f.lastOwnershipEpoch, f.lastMemberID
	m.finishMemberRemovals(f.leavingMembers, fx)
	joinEpoch := f.membershipEpoch - uint32(len(f.joins))
	for _, j := range f.joins {
		joinEpoch++
		m.addMember(now, j, joinEpoch, before, fx)
		// The new member gets its partitions in the next batch; see addPartitionChanges.
		m.needsReassign = true
	}
	for _, c := range f.partitionChanges {
		p := m.partitionStates[c.Partition]
		p.targetOwner = c.Member
		if c.OwnershipEpoch != 0 {
			m.setOwner(p, c.Member)
			p.ownershipEpoch, p.assignConfirmed, p.awaitingNewOwner = c.OwnershipEpoch, false, false
			if m.memberByID(c.Member).leaving {
				// Its removal was decided while the batch was in flight.
				p.awaitingNewOwner = true
				continue
			}
			m.setPendingNotice(now, p, protocol.NoticeAssign)
			m.sendNotice(now, p, fx)
		}
	}
	m.sendRevokes(now, f.partitionChanges, fx)
	m.maybeProposeChanges(fx)
}

// addMember creates the member for a committed join and responds to it. The member starts at the assignment epoch from
// before the batch, and learns of later ones from its notices.
func (m *Machine) addMember(now time.Duration, j joinRequest, joinEpoch, assignmentEpoch uint32, fx *Effects) {
	mb := &member{id: j.memberID, joinEpoch: joinEpoch, consumerID: j.consumerID, confirmedAssignmentEpoch: assignmentEpoch,
		lastHeardAt: now, rejoinDeadline: now + LostTimeout}
	m.members = append(m.members, mb)
	m.nonLeavingMemberCount++
	m.disconnectedMemberCount++
	m.bindSession(mb, j.sessionID)
	m.wakeNoLaterThan(mb.removalDeadline())
	fx.add(Effect{Kind: Answer, Ref: j.requestRef, Session: j.sessionID, Member: mb.id, MembershipEpoch: joinEpoch,
		AssignmentEpoch: assignmentEpoch})
	if j.sessionID == 0 { // the connection has closed, so no client will ever learn this member's id
		m.beginMemberRemoval(mb, protocol.CodeUnknownMember, "", true, fx)
		return
	}
	if m.opts.Broadcast {
		m.assignAllPartitionsTo(mb)
		for _, p := range mb.ownedPartitions {
			m.setPendingNotice(now, p, protocol.NoticeAssign)
			m.sendNotice(now, p, fx)
		}
	}
}

// finishMemberRemovals deletes the members whose removal is committed, responds to their Leave requests, and clears
// them as owners and targets.
func (m *Machine) finishMemberRemovals(leaves []*member, fx *Effects) {
	if len(leaves) == 0 {
		return
	}
	gone := make(map[uint64]bool, len(leaves))
	for _, mb := range leaves {
		gone[mb.id] = true
		if m.opts.Broadcast {
			fx.add(Effect{Kind: Forget, Member: mb.id})
		}
		for _, ref := range mb.leaveRequestRefs {
			fx.add(Effect{Kind: Answer, Ref: ref})
		}
	}
	for _, p := range m.partitionStates {
		if gone[p.owner] {
			m.setOwner(p, 0)
			p.awaitingNewOwner = false
		}
		if gone[p.targetOwner] {
			p.targetOwner = 0
		}
	}
	m.members = slices.DeleteFunc(m.members, func(mb *member) bool { return gone[mb.id] })
}

// sendRevokes sends a REVOKE to the owner of each changed partition that should now belong to another member. A REVOKE
// is never withdrawn, even if a later rebalance chooses the same owner again, because the owner may have stopped
// consuming already.
func (m *Machine) sendRevokes(now time.Duration, changes []PartChange, fx *Effects) {
	for _, c := range changes {
		p := m.partitionStates[c.Partition]
		if p.owner == 0 || p.awaitingNewOwner || p.targetOwner == 0 || p.targetOwner == p.owner {
			continue
		}
		if p.awaitsRevoke() {
			continue
		}
		m.revoke(now, p, fx)
	}
}

// handleBatchRefused discards a batch that the log did not accept. Its joins and Leave requests get an error. The
// removals remain decided, and are proposed again with the next batch, after ProposeRetry at the latest.
func (m *Machine) handleBatchRefused(now time.Duration, fx *Effects) {
	if m.inFlightBatch.uncommittedChangeCount == 0 {
		return
	}
	for _, j := range m.inFlightBatch.joins {
		fx.add(Effect{Kind: Answer, Ref: j.requestRef, Session: j.sessionID, Code: protocol.CodeMetadataReadOnly})
	}
	for _, mb := range m.inFlightBatch.leavingMembers {
		for _, ref := range mb.leaveRequestRefs {
			fx.add(Effect{Kind: Answer, Ref: ref, Code: protocol.CodeMetadataReadOnly})
		}
		mb.leaveRequestRefs = nil
	}
	m.inFlightBatch, m.needsReassign = changeBatch{}, true // this also retries the removals
	m.retryProposalAt = now + ProposeRetry
	m.wakeNoLaterThan(m.retryProposalAt)
}
