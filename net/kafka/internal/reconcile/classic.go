package reconcile

import (
	"maps"
	"slices"
	"time"
)

// A member of the classic protocol reports the partitions that it owns only in JoinGroup, so it moves towards its
// target assignment only when it joins. The response to its heartbeat tells it when to join again. Its generation is
// its member epoch, and no member is the leader.

// ClassicSettings describes a member of the classic protocol. It is never modified.
type ClassicSettings struct {
	SessionTimeout time.Duration
	// Protocols are the names of the member's own assignors. They are used only once the group is classic again.
	Protocols []string
}

func (c *ClassicSettings) equal(d *ClassicSettings) bool {
	if c == nil || d == nil {
		return c == d
	}
	return c.SessionTimeout == d.SessionTimeout && slices.Equal(c.Protocols, d.Protocols)
}

// AdoptClassicMember adds a member of a classic group that is being converted, and takes ownership of m. It does
// nothing if the group already has that member id or instance id. The member loses any partition that another member
// holds.
func (g *Group) AdoptClassicMember(now time.Duration, m *Member) {
	if g.members[m.ID] != nil || g.StaticMember(m.InstanceID) != nil {
		return
	}
	maps.DeleteFunc(m.Assigned, func(p Partition, _ int32) bool { return g.heldPartitions[p] })
	g.LoadMember(now, m.Classic.SessionTimeout, m)
	g.epoch, g.topicSource = max(g.epoch, g.targetEpoch+1, m.Epoch+1), nil
	g.markChanged(m)
}

// AllMembersClassic reports whether no member uses the consumer protocol.
func (g *Group) AllMembersClassic() bool {
	for _, m := range g.members {
		if m.Classic == nil {
			return false
		}
	}
	return true
}

// CommonProtocol returns the first of the given assignor names that every classic member supports, or "".
func (g *Group) CommonProtocol(protocols []string) string {
	common := slices.Clone(protocols)
	for _, m := range g.members {
		if m.Classic != nil {
			lacks := func(name string) bool { return !slices.Contains(m.Classic.Protocols, name) }
			common = slices.DeleteFunc(common, lacks)
		}
	}
	if len(common) == 0 {
		return ""
	}
	return common[0]
}

// ClassicJoin serves a JoinGroup request, which the caller has translated to h with Classic, SubscribedTopics and
// OwnedPartitions set. isNew is true if the caller has just generated the member id.
func (g *Group) ClassicJoin(now time.Duration, h *Heartbeat, isNew bool, c HeartbeatContext) Reply {
	m, code := g.findMember(h.MemberID, h.InstanceID)
	switch {
	case g.CommonProtocol(h.Classic.Protocols) == "":
		code = InconsistentProtocol
	case code == OK && m.Classic == nil:
		code = UnknownMember
	case code == OK:
		h.Epoch = m.Epoch
		code = g.updateProfile(m, Profile{}.updatedBy(h), c, false)
	case isNew || h.InstanceID == "": // a dynamic member comes with the id that its first attempt was given
		h.Epoch = JoinEpoch
		m, code = g.join(h, c)
	}
	if code != OK {
		return Reply{Code: code}
	}
	g.updateTarget(now)
	g.reconcileMember(now, m, h)
	g.extendSession(now, m, c.SessionTimeout)
	return Reply{Epoch: m.Epoch}
}

// ClassicSync serves a SyncGroup, and returns the member's partitions in order.
func (g *Group) ClassicSync(now time.Duration, memberID, instanceID string, generation int32) ([]Partition, Code) {
	m, code := g.findClassic(memberID, instanceID, generation)
	if code != OK {
		return nil, code
	}
	g.extendSession(now, m, 0)
	return SortedPartitions(m.Assigned), OK
}

// ClassicHeartbeat extends a member's session, and returns RebalanceInProgress if it has to join again.
func (g *Group) ClassicHeartbeat(
	now time.Duration, memberID, instanceID string, generation int32, c HeartbeatContext,
) Code {
	m, code := g.findClassic(memberID, instanceID, generation)
	if code == OK {
		code = g.updateProfile(m, m.Profile, c, false)
	}
	if code != OK {
		return code
	}
	g.updateTarget(now)
	if !m.atTarget && len(m.Revoking) == 0 {
		g.revokePartitions(now, m) // starts the rebalance timeout
	}
	g.extendSession(now, m, 0)
	available := func(p Partition) bool { return !g.heldPartitions[p] }
	if m.Epoch != g.targetEpoch || len(m.Revoking) > 0 || (!m.atTarget && slices.ContainsFunc(m.target, available)) {
		return RebalanceInProgress
	}
	return OK
}

func (g *Group) findClassic(memberID, instanceID string, generation int32) (*Member, Code) {
	m, code := g.findMember(memberID, instanceID)
	switch {
	case code != OK:
		return nil, code
	case m.Classic == nil:
		return nil, UnknownMember
	case m.Epoch != generation:
		return nil, IllegalGeneration
	}
	return m, OK
}
