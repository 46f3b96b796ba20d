package membership

import "time"

// Snapshot is what another coordinator needs to continue a group. Its slices are shared and never modified.
type Snapshot struct {
	Generation             int32
	ProtocolType, Protocol string
	// Rebalancing is set if the members have to join again.
	Rebalancing bool
	// LeaderMemberID is a member's id, or empty.
	LeaderMemberID string
	// Members is empty if the group has no members.
	Members []StoredMember
}

// StoredMember is a member of a Snapshot. Only the JoinRequest fields that describe the member are meaningful, not
// those of the request, such as Ticket.
type StoredMember struct {
	JoinRequest
	Assignment []byte
}

// TakeSnapshotIfChanged returns a snapshot if, since the last call, the group has changed in a way that the next
// coordinator must know of. The caller must store the snapshot before it sends the group's replies. Otherwise the next
// coordinator could continue an older generation, whose partitions have other owners by now, or fence a static member's
// new process.
//
// The changes that count are the arrival of the leader's assignment, the restart of a static member, and the group
// becoming empty. A member that leaves a stable group counts too, so that the next coordinator does not wait for its
// session to expire.
func (g *Group) TakeSnapshotIfChanged() (s Snapshot, changed bool) {
	if !g.needsSnapshot {
		return s, false
	}
	g.needsSnapshot = false
	return g.Snapshot(), true
}

// Snapshot returns the group's state.
func (g *Group) Snapshot() Snapshot {
	s := Snapshot{
		Generation: g.generation, ProtocolType: g.protocolType, Protocol: g.protocolName,
		Rebalancing: g.state != Stable,
	}
	for _, m := range g.members {
		s.Members = append(s.Members, StoredMember{m.JoinRequest, m.assignment})
		if m == g.leader {
			s.LeaderMemberID = m.MemberID
		}
	}
	return s
}

// FailWaitingRequests ends all waiting requests with RebalanceInProgress, so that their members join again.
func (g *Group) FailWaitingRequests(now time.Duration) {
	for _, m := range g.members {
		if m.hasWaitingRequest() {
			g.failMemberRequests(m, RebalanceInProgress)
			g.extendSession(now, m)
		}
	}
}

// RemoveAllMembers removes all members. It is called when they have moved to a group of another type.
func (g *Group) RemoveAllMembers(now time.Duration) {
	g.FailWaitingRequests(now)
	g.removeMembers(now, func(*member) bool { return true })
}

// LoadSnapshot loads a snapshot into a new group. Every member's session timeout restarts at now.
func (g *Group) LoadSnapshot(now time.Duration, s Snapshot) {
	g.state, g.generation, g.protocolType, g.protocolName = Stable, s.Generation, s.ProtocolType, s.Protocol
	for _, stored := range s.Members {
		m := &member{JoinRequest: stored.JoinRequest, assignment: stored.Assignment, synced: true}
		g.members, g.byID[m.MemberID] = append(g.members, m), m
		if m.InstanceID != "" {
			g.byInstanceID[m.InstanceID] = m
		}
		g.subscriptions = append(g.subscriptions, m.Topics)
		g.addUsedBytes(m.memoryBytes() + len(m.assignment))
		g.extendSession(now, m)
	}
	g.leader = g.byID[s.LeaderMemberID]
	if s.Rebalancing || g.leader == nil {
		g.startRebalance(now)
	}
}
