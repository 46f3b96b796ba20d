package membership

import (
	"math"
	"slices"
	"time"
)

// startRebalance starts a join phase unless one is running. It completes the phase at once if no member has to be
// waited for.
func (g *Group) startRebalance(now time.Duration) {
	if g.state == CompletingRebalance {
		g.dropAssignments()
	}
	if g.state != PreparingRebalance {
		g.state = PreparingRebalance
		g.startPhase(now)
		for _, m := range g.members {
			if m.syncTicket != 0 {
				g.replyWithError(m.syncTicket, m.MemberID, RebalanceInProgress)
				m.syncTicket = 0
				g.extendSession(now, m)
			}
		}
	}
	g.tryCompleteJoin(now)
}

// startPhase sets the phase's deadline from the longest rebalance timeout of any member.
func (g *Group) startPhase(now time.Duration) {
	g.phaseDeadline = now
	for _, m := range g.members {
		g.phaseDeadline = max(g.phaseDeadline, now+m.RebalanceTimeout)
	}
	g.scheduleTick(g.phaseDeadline)
}

// tryCompleteJoin completes the join phase if it has nobody left to wait for.
func (g *Group) tryCompleteJoin(now time.Duration) {
	if g.state != PreparingRebalance {
		return
	}
	if len(g.members) == 0 {
		g.startNextGeneration()
		g.state, g.protocolName, g.leader, g.phaseDeadline, g.initialDelayEnd = Empty, "", nil, Never, 0
		g.needsSnapshot = true
		return
	}
	overdue := g.phaseDeadline <= now
	if g.initialDelayEnd != 0 || slices.ContainsFunc(g.members, func(m *member) bool {
		return m.joinTicket == 0 &&
			(!overdue || g.blocksPhase(m))
	}) {
		return
	}
	g.startPhase(now)
	first := slices.IndexFunc(g.members, func(m *member) bool { return m.joinTicket != 0 })
	if first < 0 {
		return // only static members that have not rejoined are left, so no member can be the leader
	}
	if g.leader == nil || g.leader.joinTicket == 0 {
		g.leader = g.members[first]
	}
	g.startNextGeneration()
	g.state, g.protocolName = CompletingRebalance, g.selectProtocol()
	for _, m := range g.members {
		m.synced = false
		if m.joinTicket != 0 {
			g.readyReplies = append(g.readyReplies, g.replyToJoin(now, m))
		}
	}
}

func (g *Group) startNextGeneration() {
	g.generation, g.subscriptions = g.generation%math.MaxInt32+1, nil
	for _, m := range g.members {
		g.subscriptions = append(g.subscriptions, m.Topics)
	}
}

// selectProtocol picks one of the protocols that all members support. Each member votes for its first choice among
// them, and the oldest member's preference breaks ties.
func (g *Group) selectProtocol() string {
	votes := map[string]int{}
	for _, p := range g.members[0].Protocols {
		if g.supportedByAll(p.Name) {
			votes[p.Name] = 0
		}
	}
	for _, m := range g.members {
		for _, p := range m.Protocols {
			if _, candidate := votes[p.Name]; candidate {
				votes[p.Name]++
				break
			}
		}
	}
	winner, most := "", 0
	for _, p := range g.members[0].Protocols {
		if votes[p.Name] > most {
			winner, most = p.Name, votes[p.Name]
		}
	}
	return winner
}

// Sync serves a SyncGroup request. The reply has the member's assignment, and is ready once the leader has sent the
// assignments.
func (g *Group) Sync(now time.Duration, s SyncRequest) {
	m, code := g.findInGeneration(s.Identity, s.Generation)
	switch {
	case code != OK:
	case s.ProtocolType != "" && s.ProtocolType != g.protocolType, s.Protocol != "" && s.Protocol != g.protocolName:
		code = InconsistentProtocol
	case g.state == PreparingRebalance:
		code = RebalanceInProgress
	}
	if code != OK {
		g.replyWithError(s.Ticket, s.MemberID, code)
		return
	}
	g.failMemberRequests(m, RebalanceInProgress)
	m.syncTicket, m.synced = s.Ticket, true
	switch {
	case g.state == Stable:
		g.replyToSync(now, m)
	case m == g.leader:
		g.installAssignments(now, s.Assignments)
	}
	if g.state == Stable && !slices.ContainsFunc(g.members, g.blocksPhase) {
		g.phaseDeadline = Never
	}
}

// installAssignments stores the leader's assignments and makes the group Stable. A member that the leader omits gets an
// empty assignment. If the assignments exceed the memory limits, the group rebalances instead.
func (g *Group) installAssignments(now time.Duration, assignments map[string][]byte) {
	g.dropAssignments()
	size := 0
	for _, m := range g.members {
		size += len(assignments[m.MemberID])
	}
	if !g.canGrowBy(size) {
		g.failMemberRequests(g.leader, UnknownServerError)
		g.extendSession(now, g.leader)
		g.startRebalance(now)
		return
	}
	g.addUsedBytes(size)
	g.state, g.needsSnapshot = Stable, true
	for _, m := range g.members {
		m.assignment = assignments[m.MemberID]
		if m.syncTicket != 0 {
			g.replyToSync(now, m)
		}
	}
}

// dropAssignments removes the previous generation's assignments. It is not called until the leader's SyncGroup arrives
// or the sync phase fails, so that Group.Members reports them until then.
func (g *Group) dropAssignments() {
	for _, m := range g.members {
		g.addUsedBytes(-len(m.assignment))
		m.assignment = nil
	}
}

func (g *Group) replyToSync(now time.Duration, m *member) {
	g.readyReplies = append(g.readyReplies, Reply{
		Ticket: m.syncTicket, ProtocolType: g.protocolType, Protocol: g.protocolName, Assignment: m.assignment,
	})
	m.syncTicket = 0
	g.extendSession(now, m)
}
