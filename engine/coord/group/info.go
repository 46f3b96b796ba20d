package group

// MemberInfo describes a member for reports.
type MemberInfo struct {
	ID        uint64
	Connected bool
	// JoinEpoch is the membership epoch at which the member joined. In a broadcast group it is also the ownership epoch
	// of all the member's partitions.
	JoinEpoch uint32
	// InstalledEpoch is the highest assignment epoch that the member has confirmed.
	InstalledEpoch uint32
}

// PartInfo describes the ownership of one partition, for reports.
type PartInfo struct {
	Owner          uint64 // 0 if unassigned
	OwnershipEpoch uint64
	Installed      bool // the owner has confirmed the ASSIGN, so delivery may run
}

// Epochs returns the committed membership and assignment epochs.
func (m *Machine) Epochs() (membership, assignment uint32) {
	return m.membershipEpoch, m.assignmentEpoch
}

// Members returns the members that are not leaving, sorted by id.
func (m *Machine) Members() []MemberInfo {
	all := make([]MemberInfo, 0, len(m.members))
	for _, mb := range m.members {
		if !mb.leaving {
			all = append(all, MemberInfo{ID: mb.id, Connected: mb.sessionID != 0, JoinEpoch: mb.joinEpoch,
				InstalledEpoch: mb.confirmedAssignmentEpoch})
		}
	}
	return all
}

// Parts returns the ownership of each partition, in partition order. In a broadcast group or a work queue, no partition
// has a single owner, so all elements are zero.
func (m *Machine) Parts() []PartInfo {
	all := make([]PartInfo, m.partitionCount)
	for i, p := range m.partitionStates {
		all[i] = PartInfo{Owner: p.owner, OwnershipEpoch: p.ownershipEpoch, Installed: p.assignConfirmed}
	}
	return all
}

// Settled reports whether every change is committed and every notice confirmed.
func (m *Machine) Settled() bool {
	return m.inFlightBatch.uncommittedChangeCount == 0 && len(m.unproposedJoins) == 0 &&
		len(m.partitionByNoticeID) == 0 && m.retryProposalAt == 0
}
