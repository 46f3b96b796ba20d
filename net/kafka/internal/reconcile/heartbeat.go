package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Heartbeat serves a member's request. A refused request changes nothing.
func (g *Group) Heartbeat(now time.Duration, h *Heartbeat, c HeartbeatContext) Reply {
	m, code := g.findMember(h.MemberID, h.InstanceID)
	switch {
	case h.Epoch == JoinEpoch:
		m, code = g.join(h, c)
	case code != OK:
	case m.Classic != nil:
		code = UnknownMember
	case h.Epoch < 0:
		g.leave(m, h.Epoch)
		return Reply{Epoch: h.Epoch}
	case !m.acceptsEpoch(h):
		code = FencedEpoch
	default:
		code = g.updateProfile(m, m.updatedBy(h), c, false)
	}
	if code != OK {
		return Reply{Code: code}
	}
	// This must precede reconcileMember, which may change the assignment. The partitions that a member reports can
	// confirm only an assignment that it has already been sent.
	if h.OwnedPartitions != nil {
		m.assignmentConfirmed = h.Epoch == m.Epoch && len(h.OwnedPartitions) == len(m.Assigned) &&
			countOwned(m.Assigned, h.OwnedPartitions) == len(m.Assigned)
	}
	g.updateTarget(now)
	g.reconcileMember(now, m, h)
	g.extendSession(now, m, c.SessionTimeout)

	// The assignment is repeated until the member reports it, in case a reply is lost.
	reply := Reply{Epoch: m.Epoch}
	if !m.assignmentConfirmed || h.isFullRequest() || h.Epoch == JoinEpoch {
		reply.Assignment = SortedPartitions(m.Assigned)
	}
	return reply
}

// join admits a new member, an existing member that joins again, or the new process of a static member. The previous
// process of a static member must have left with TemporaryLeaveEpoch. The classic protocol cannot leave in that way, so
// if either process uses it, the new one always takes over.
func (g *Group) join(h *Heartbeat, c HeartbeatContext) (*Member, Code) {
	m, static, profile := g.members[h.MemberID], g.StaticMember(h.InstanceID), Profile{}.updatedBy(h)
	switch {
	case static != nil && static != m && static.Epoch != TemporaryLeaveEpoch &&
		static.Classic == nil && h.Classic == nil:
		return nil, UnreleasedInstance
	case m != nil && m.InstanceID != h.InstanceID:
		return nil, FencedInstance
	case m != nil:
		return m, g.updateProfile(m, profile, c, false)
	case static != nil:
		profile.Rack = cmp.Or(profile.Rack, static.Rack)
		code := g.updateProfile(static, profile, c, false)
		if code == OK {
			g.markChanged(static) // the old id is deleted first, so two stored members never hold one partition
			delete(g.members, static.ID)
			static.ID, g.members[h.MemberID] = h.MemberID, static
			g.markChanged(static)
		}
		return static, code
	case len(g.members) >= MaxMembers:
		return nil, GroupFull
	}
	m = &Member{ID: h.MemberID, InstanceID: h.InstanceID, Assigned: map[Partition]int32{}}
	g.members[m.ID] = m
	code := g.updateProfile(m, profile, c, true)
	if code != OK {
		delete(g.members, m.ID)
	}
	return m, code
}

// leave removes a member. A static member that leaves with TemporaryLeaveEpoch stays, and keeps its assigned
// partitions.
func (g *Group) leave(m *Member, epoch int32) {
	if epoch != TemporaryLeaveEpoch || m.InstanceID == "" {
		g.remove(m)
		return
	}
	g.freePartitions(m.Revoking)
	m.Epoch, m.Revoking = TemporaryLeaveEpoch, nil
	for p := range m.Assigned {
		m.Assigned[p] = JoinEpoch // the member's next process holds them from its first epoch
	}
	g.markChanged(m)
}

// updateProfile replaces a member's profile with `next`, and looks up the subscribed topics in c.Topics. It raises the
// group's epoch if a new target is needed. If the group would exceed its limits, it changes nothing and returns
// GroupFull.
func (g *Group) updateProfile(m *Member, next Profile, c HeartbeatContext, isNew bool) Code {
	edited := isNew || !m.equal(&next)
	if !edited && c.Topics == g.topicSource {
		return OK
	}
	outdated, assignor := isNew || !m.sameSubscription(&next), g.Assignor()
	members, before := g.Members(), map[*Member]Profile{}
	if edited {
		before[m], m.Profile = m.Profile, next
	}
	// All members with the same user and pattern get the new list of matched topics at once. Otherwise the first one to
	// send a heartbeat would be assigned all partitions of a new topic.
	for _, peer := range members {
		if peer.TopicPattern == m.TopicPattern && peer.User == m.User &&
			!slices.Equal(peer.MatchedTopics, m.MatchedTopics) {
			before[peer] = peer.Profile
			peer.MatchedTopics, outdated = m.MatchedTopics, true
		}
	}
	topics, bytes, fits := g.resolveTopics(c.Topics)
	if !fits {
		for peer, profile := range before {
			peer.Profile = profile
		}
		return GroupFull
	}
	for _, peer := range members {
		if _, changed := before[peer]; changed {
			g.markChanged(peer)
		}
	}
	hasTarget := g.targetEpoch == g.epoch && !g.justLoaded
	if outdated || assignor != g.Assignor() || (hasTarget && !maps.Equal(topics, g.topics)) {
		g.epoch++
	}
	g.topics, g.topicSource = topics, c.Topics
	g.setUsedBytes(bytes)
	return OK
}

// resolveTopics looks up the subscribed topics in source. It also returns the size that the group would have with those
// topics, and whether the group would stay within its limits.
func (g *Group) resolveTopics(source TopicSource) (topics map[string]Topic, bytes int, fits bool) {
	for _, m := range g.members {
		size := m.memoryBytes()
		if bytes += size; size > MaxMemberBytes {
			return nil, 0, false
		}
	}
	topics = map[string]Topic{}
	partitions, subscribed := 0, map[[16]byte]bool{}
	for _, name := range g.Topics() {
		if t, ok := source.Find(name); ok {
			topics[name], subscribed[t.ID] = t, true
			partitions += int(t.PartitionCount)
		}
	}
	bytes += partitions * partitionOverhead
	for p := range g.heldPartitions {
		if !subscribed[p.TopicID] {
			bytes += partitionOverhead
		}
	}
	return topics, bytes, partitions <= MaxPartitions && bytes <= MaxGroupBytes && g.budget.Fits(bytes-g.usedBytes)
}

// updateTarget computes the target assignment if it is out of date. A group that was just loaded from storage keeps its
// epoch, unless a partition has to move.
func (g *Group) updateTarget(now time.Duration) {
	if !g.justLoaded && (g.targetEpoch == g.epoch || now < g.nextTargetAt) {
		return
	}
	if g.usedBytes > largeGroupBytes {
		g.nextTargetAt = now + largeGroupTargetInterval
	}
	members := g.Members()
	for i, target := range computeTargets(g.Assignor(), members, g.topics) {
		m := members[i]
		if slices.Equal(target, m.target) {
			continue
		}
		m.target, m.atTarget = target, false
		g.epoch = max(g.epoch, g.targetEpoch+1)
	}
	g.targetEpoch, g.justLoaded = g.epoch, false
}

// reconcileMember moves a member towards its target assignment. The member first has to report that it has given up its
// revoked partitions. It then gets the partitions of its target that no other member holds.
func (g *Group) reconcileMember(now time.Duration, m *Member, h *Heartbeat) {
	if !g.releaseRevoked(m, h) {
		return
	}
	if !m.atTarget {
		// Revoke the partitions that are not in the target, and release them at once if this heartbeat shows that the
		// member does not own them. A member that never started to use them would not report its partitions again.
		g.revokePartitions(now, m)
		if !g.releaseRevoked(m, h) {
			return
		}
		g.grantPartitions(m)
	}
	if m.Epoch != g.targetEpoch {
		m.Epoch, m.PreviousEpoch = g.targetEpoch, h.Epoch
		g.markChanged(m)
	}
}

// releaseRevoked frees a member's revoked partitions once the heartbeat h shows that the member owns none of them. It
// returns true if the member has nothing left to give up.
func (g *Group) releaseRevoked(m *Member, h *Heartbeat) bool {
	if len(m.Revoking) > 0 &&
		(h.Epoch == JoinEpoch || (h.OwnedPartitions != nil && countOwned(m.Revoking, h.OwnedPartitions) == 0)) {
		g.freePartitions(m.Revoking)
		m.Revoking = nil
		g.markChanged(m)
	}
	return len(m.Revoking) == 0
}

// revokePartitions moves the member's partitions that are not in its target from Assigned to Revoking, and starts its
// rebalance timeout.
func (g *Group) revokePartitions(now time.Duration, m *Member) {
	kept, revoking := map[Partition]int32{}, map[Partition]int32{} // new maps, because maps never shrink
	for p, since := range m.Assigned {
		if _, stays := slices.BinarySearchFunc(m.target, p, Partition.Compare); stays {
			kept[p] = since
		} else {
			revoking[p] = since
		}
	}
	if len(revoking) > 0 {
		m.Assigned, m.Revoking, m.revokeDeadline, m.assignmentConfirmed = kept, revoking, now+m.RebalanceTimeout, false
		g.markChanged(m)
	}
}

// grantPartitions gives a member the partitions of its target that nobody holds.
func (g *Group) grantPartitions(m *Member) {
	before := len(m.Assigned)
	for _, p := range m.target {
		if !g.heldPartitions[p] {
			g.heldPartitions[p], m.Assigned[p] = true, g.targetEpoch
		}
	}
	m.atTarget = len(m.Assigned) == len(m.target)
	if len(m.Assigned) > before {
		m.assignmentConfirmed = false
		g.markChanged(m)
	}
}
