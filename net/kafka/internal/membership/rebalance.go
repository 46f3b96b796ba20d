package membership

import (
	"math"
	"slices"
	"time"
)

// rebalance starts a join phase unless one is running, and completes it if it can.
func (g *Group) rebalance(now time.Duration) {
	if g.state == CompletingRebalance {
		g.dropAssignments()
	}
	if g.state != PreparingRebalance {
		g.state = PreparingRebalance
		g.startPhase(now)
		for _, m := range g.members {
			if m.syncing != 0 {
				g.refuse(m.syncing, m.MemberID, RebalanceInProgress)
				m.syncing = 0
				g.touch(now, m)
			}
		}
	}
	g.advance(now)
}

// startPhase allows the longest rebalance timeout of any member.
func (g *Group) startPhase(now time.Duration) {
	g.phaseEnd = now
	for _, m := range g.members {
		g.phaseEnd = max(g.phaseEnd, now+m.RebalanceTimeout)
	}
	g.wake(g.phaseEnd)
}

// advance completes the join phase if it has nobody left to wait for.
func (g *Group) advance(now time.Duration) {
	if g.state != PreparingRebalance {
		return
	}
	if len(g.members) == 0 {
		g.nextGeneration()
		g.state, g.protocol, g.leader, g.phaseEnd, g.holdUntil = Empty, "", nil, Never, 0
		g.changed = true
		return
	}
	overdue := g.phaseEnd <= now
	if g.holdUntil != 0 || slices.ContainsFunc(g.members, func(m *member) bool { return m.joining == 0 && (!overdue || g.stalls(m)) }) {
		return
	}
	g.startPhase(now)
	first := slices.IndexFunc(g.members, func(m *member) bool { return m.joining != 0 })
	if first < 0 {
		return // only absent static members are left, and none can assign
	}
	if g.leader == nil || g.leader.joining == 0 {
		g.leader = g.members[first]
	}
	g.nextGeneration()
	g.state, g.protocol = CompletingRebalance, g.vote()
	for _, m := range g.members {
		m.synced = false
		if m.joining != 0 {
			g.replies = append(g.replies, g.replyToJoin(now, m))
		}
	}
}

func (g *Group) nextGeneration() {
	g.generation, g.subscriptions = g.generation%math.MaxInt32+1, nil
	for _, m := range g.members {
		g.subscriptions = append(g.subscriptions, m.Topics)
	}
}

// vote picks, among the protocols that all members support, the one that most prefer. The oldest member breaks ties.
func (g *Group) vote() string {
	votes := map[string]int{}
	for _, p := range g.members[0].Protocols {
		if g.supported(p.Name) {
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

// Sync gives a member its assignment, as soon as the leader has sent it.
func (g *Group) Sync(now time.Duration, s Sync) {
	m, code := g.current(s.Identity, s.Generation)
	switch {
	case code != OK:
	case s.ProtocolType != "" && s.ProtocolType != g.protocolType, s.Protocol != "" && s.Protocol != g.protocol:
		code = InconsistentProtocol
	case g.state == PreparingRebalance:
		code = RebalanceInProgress
	}
	if code != OK {
		g.refuse(s.Ticket, s.MemberID, code)
		return
	}
	g.failWaiting(m, RebalanceInProgress)
	m.syncing, m.synced = s.Ticket, true
	switch {
	case g.state == Stable:
		g.deliver(now, m)
	case m == g.leader:
		g.assign(now, s.Assignments)
	}
	if g.state == Stable && !slices.ContainsFunc(g.members, g.stalls) {
		g.phaseEnd = Never
	}
}

// assign installs the leader's assignments. A member that it omits gets an empty one.
func (g *Group) assign(now time.Duration, assignments map[string][]byte) {
	g.dropAssignments()
	size := 0
	for _, m := range g.members {
		size += len(assignments[m.MemberID])
	}
	if !g.fits(size) {
		g.failWaiting(g.leader, UnknownServerError)
		g.touch(now, g.leader)
		g.rebalance(now)
		return
	}
	g.charge(size)
	g.state, g.changed = Stable, true
	for _, m := range g.members {
		m.assignment = assignments[m.MemberID]
		if m.syncing != 0 {
			g.deliver(now, m)
		}
	}
}

// dropAssignments ends the previous generation's assignments, which are shown until the leader syncs or fails to.
func (g *Group) dropAssignments() {
	for _, m := range g.members {
		g.charge(-len(m.assignment))
		m.assignment = nil
	}
}

func (g *Group) deliver(now time.Duration, m *member) {
	g.replies = append(g.replies, Reply{Ticket: m.syncing, ProtocolType: g.protocolType, Protocol: g.protocol, Assignment: m.assignment})
	m.syncing = 0
	g.touch(now, m)
}
