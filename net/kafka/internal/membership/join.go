package membership

import (
	"bytes"
	"slices"
	"time"
)

// memberOverhead and topicOverhead estimate the memory of a member and of a subscribed topic, apart from their strings.
const (
	memberOverhead = 1024
	topicOverhead  = 16
)

func (j *JoinRequest) memoryBytes() int {
	n := memberOverhead + len(j.InstanceID) + len(j.ClientID) + len(j.ProtocolType)
	for _, p := range j.Protocols {
		n += len(p.Name) + len(p.Metadata)
	}
	for _, t := range j.Topics {
		n += topicOverhead + len(t)
	}
	return n
}

// HasValidSessionTimeout reports whether the session timeout is within the limits.
func (j *JoinRequest) HasValidSessionTimeout() bool {
	return j.SessionTimeout >= MinSessionTimeout && j.SessionTimeout <= MaxSessionTimeout
}

func (j *JoinRequest) protocolMetadata(protocol string) (metadata []byte, supported bool) {
	for _, p := range j.Protocols {
		if p.Name == protocol {
			return p.Metadata, true
		}
	}
	return nil, false
}

// Join serves a JoinGroup request, from a new member or from one that rejoins for the next generation. A refused
// request changes nothing.
func (g *Group) Join(now time.Duration, j JoinRequest) {
	j.RebalanceTimeout = min(max(j.RebalanceTimeout, MinSessionTimeout), MaxRebalanceTimeout)
	m, code := g.validateJoin(&j)
	switch {
	case code != OK:
		g.replyWithError(j.Ticket, j.MemberID, code)
	case m != nil && j.MemberID == "":
		g.replaceStaticMember(now, m, j)
	case m != nil:
		g.rejoin(now, m, j)
	case j.Identity == Identity{} && j.RequireMemberID:
		g.pendingMemberIDs[j.NewMemberID] = now + j.SessionTimeout
		g.scheduleTick(now + j.SessionTimeout)
		g.addUsedBytes(memberOverhead)
		g.replyWithError(j.Ticket, j.NewMemberID, MemberIDRequired)
	default:
		g.addMember(now, j)
	}
}

// validateJoin checks a JoinGroup request. It returns the existing member that the request is for, or nil for a new
// member.
func (g *Group) validateJoin(j *JoinRequest) (m *member, code Code) {
	if !j.HasValidSessionTimeout() {
		return nil, InvalidSessionTimeout
	}
	if !g.hasCommonProtocol(j) {
		return nil, InconsistentProtocol
	}
	growth := j.memoryBytes()
	switch _, issued := g.pendingMemberIDs[j.MemberID]; {
	case j.MemberID == "":
		if m = g.byInstanceID[j.InstanceID]; m == nil && len(g.members)+len(g.pendingMemberIDs) >= MaxMembers {
			return nil, GroupFull
		}
	case issued && j.InstanceID == "":
		growth -= memberOverhead
	default:
		if m, code = g.findMember(j.Identity); code != OK {
			return nil, code
		}
	}
	if m != nil {
		j.InstanceID = m.InstanceID // a request may omit it
		growth = j.memoryBytes() - m.memoryBytes()
	}
	if !g.canGrowBy(growth) {
		return nil, GroupFull
	}
	return m, OK
}

// hasCommonProtocol reports whether j offers a protocol that all current members support. As in Kafka, that includes
// the sender itself with the protocols of its previous Join.
func (g *Group) hasCommonProtocol(j *JoinRequest) bool {
	if j.ProtocolType == "" || len(j.Protocols) > MaxProtocols || (len(g.members) > 0 && j.ProtocolType != g.protocolType) {
		return false
	}
	return slices.ContainsFunc(j.Protocols, func(p Protocol) bool { return g.supportedByAll(p.Name) })
}

func (g *Group) supportedByAll(protocol string) bool {
	return !slices.ContainsFunc(g.members, func(m *member) bool {
		_, ok := m.protocolMetadata(protocol)
		return !ok
	})
}

func (g *Group) addMember(now time.Duration, j JoinRequest) {
	m := &member{JoinRequest: j, joinTicket: j.Ticket}
	if !g.removePendingID(j.MemberID) {
		m.MemberID = j.NewMemberID
	}
	g.members, g.byID[m.MemberID] = append(g.members, m), m
	if m.InstanceID != "" {
		g.byInstanceID[m.InstanceID] = m
	}
	g.addUsedBytes(m.memoryBytes())
	g.protocolType = j.ProtocolType
	if g.state == Empty || g.initialDelayEnd != 0 {
		g.initialDelayEnd = now + InitialRebalanceDelay
		g.scheduleTick(g.initialDelayEnd)
	}
	g.startRebalance(now)
}

// rejoin handles a Join under a member's current id.
func (g *Group) rejoin(now time.Duration, m *member, j JoinRequest) {
	same := slices.EqualFunc(m.Protocols, j.Protocols, func(a, b Protocol) bool { return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata) })
	g.failMemberRequests(m, RebalanceInProgress)
	g.updateMember(m, j)
	// A Join with unchanged protocols is a retry, and needs no rebalance. The exception is the leader of a stable
	// group, which rejoins to start a rebalance when it sees new partitions.
	if same && (g.state == CompletingRebalance || (g.state == Stable && m != g.leader)) {
		g.readyReplies = append(g.readyReplies, g.replyToJoin(now, m))
		return
	}
	g.startRebalance(now)
}

// replaceStaticMember gives a static member's place and assignment to its new process.
func (g *Group) replaceStaticMember(now time.Duration, m *member, j JoinRequest) {
	oldID, sameTopics := m.MemberID, slices.Equal(m.Topics, j.Topics)
	g.failMemberRequests(m, FencedInstance)
	delete(g.byID, oldID)
	j.MemberID, g.byID[j.NewMemberID], g.needsSnapshot = j.NewMemberID, m, true
	g.updateMember(m, j)
	// Only a stable group can avoid the rebalance. In CompletingRebalance, the leader is computing an assignment for
	// the old member id.
	if g.state != Stable || !sameTopics || g.selectProtocol() != g.protocolName {
		g.startRebalance(now)
		return
	}
	r := g.replyToJoin(now, m)
	if m == g.leader {
		r.SkipAssignment = j.CanSkipAssignment
		if !r.SkipAssignment {
			r.LeaderMemberID, r.Members = oldID, nil // an older client that knew it leads would compute assignments
		}
	}
	g.readyReplies = append(g.readyReplies, r)
}

func (g *Group) updateMember(m *member, j JoinRequest) {
	g.addUsedBytes(j.memoryBytes() - m.memoryBytes())
	m.JoinRequest, m.joinTicket = j, j.Ticket
}

// replyToJoin returns the successful reply to m's waiting JoinGroup, and restarts m's session.
func (g *Group) replyToJoin(now time.Duration, m *member) Reply {
	r := Reply{
		Ticket: m.joinTicket, ProtocolType: g.protocolType, Protocol: g.protocolName,
		MemberID: m.MemberID, LeaderMemberID: g.leader.MemberID, Generation: g.generation,
	}
	if m == g.leader {
		r.Members = g.Members()
	}
	m.joinTicket = 0
	g.extendSession(now, m)
	return r
}
