package membership

import (
	"maps"
	"slices"
	"time"
)

// Group is the state machine of one classic group. It is not safe for concurrent use. Groups that share a MemoryBudget
// must not be used concurrently either.
type Group struct {
	state                      State
	generation                 int32
	protocolType, protocolName string
	leader                     *member
	// subscriptions has, for each member, the topics that it subscribed to when this generation began.
	subscriptions [][]string

	members      []*member // in the order of arrival
	byID         map[string]*member
	byInstanceID map[string]*member
	// pendingMemberIDs maps each member id that was issued with MemberIDRequired, and is not in use yet, to its expiry
	// time.
	pendingMemberIDs map[string]time.Duration

	// phaseDeadline is when the current rebalance phase times out. The first phase waits for every member's JoinGroup,
	// and the second for its SyncGroup. Members that miss the deadline are removed.
	phaseDeadline time.Duration
	// initialDelayEnd is when the InitialRebalanceDelay of the first rebalance ends, or 0 if the group is not in that
	// delay.
	initialDelayEnd time.Duration
	nextTickAt      time.Duration

	budget        *MemoryBudget
	usedBytes     int
	readyReplies  []Reply
	needsSnapshot bool // set until TakeSnapshotIfChanged has returned the new state
}

// member is a member's latest Join request, with its current Identity, and its progress in the rebalance.
type member struct {
	JoinRequest
	assignment []byte
	// joinTicket and syncTicket identify the member's JoinGroup and SyncGroup that await a reply, or are 0. The session
	// does not expire while a request waits.
	joinTicket, syncTicket Ticket
	sessionDeadline        time.Duration
	// synced is set once the member has sent SyncGroup in this generation.
	synced bool
}

func (m *member) hasWaitingRequest() bool { return m.joinTicket != 0 || m.syncTicket != 0 }

// New returns an empty group.
func New(budget *MemoryBudget) *Group {
	return &Group{
		byID: map[string]*member{}, byInstanceID: map[string]*member{}, pendingMemberIDs: map[string]time.Duration{},
		phaseDeadline: Never, nextTickAt: Never, budget: budget,
	}
}

// TakeReplies returns the replies that became ready since the last call. Every Ticket gets exactly one.
func (g *Group) TakeReplies() []Reply {
	replies := g.readyReplies
	g.readyReplies = nil
	return replies
}

// NextTickAt returns when to call Tick next. The time may be earlier than necessary, but is never too late.
func (g *Group) NextTickAt() time.Duration { return g.nextTickAt }

// State returns the group's phase.
func (g *Group) State() State { return g.state }

// Unused reports whether the group has no members and expects none, so that it can be discarded.
func (g *Group) Unused() bool { return len(g.members) == 0 && len(g.pendingMemberIDs) == 0 }

// ReleaseBudget returns the memory of an Empty group to the MemoryBudget, before the group is discarded. The group
// forgets the member ids that it has issued.
func (g *Group) ReleaseBudget() {
	clear(g.pendingMemberIDs)
	g.addUsedBytes(-g.usedBytes)
}

// Generation returns the number of completed join phases.
func (g *Group) Generation() int32 { return g.generation }

// Protocol returns the members' protocol type and the protocol that the current generation chose.
func (g *Group) Protocol() (protocolType, name string) { return g.protocolType, g.protocolName }

// Members describes the members, in the order of their arrival.
func (g *Group) Members() []Member {
	list := make([]Member, len(g.members))
	for i, m := range g.members {
		list[i] = Member{
			Identity: m.Identity, ClientID: m.ClientID, Host: m.Host, User: m.User, Assignment: m.assignment,
		}
		list[i].Metadata, _ = m.protocolMetadata(g.protocolName)
	}
	return list
}

// Topics returns the sorted union of the members' subscriptions. Members whose subscription is unknown add nothing.
func (g *Group) Topics() []string {
	topics := map[string]bool{}
	for _, m := range g.members {
		for _, t := range m.Topics {
			topics[t] = true
		}
	}
	return slices.Sorted(maps.Keys(topics))
}

// IsSubscribedTo reports whether a member may be reading the topic. A changed subscription counts only from the next
// generation, because the member keeps its old partitions until then.
func (g *Group) IsSubscribedTo(topic string) bool {
	return slices.ContainsFunc(g.subscriptions, func(topics []string) bool {
		_, found := slices.BinarySearch(topics, topic)
		return found || topics == nil
	})
}

// Heartbeat extends a member's session and tells it whether it must join again.
func (g *Group) Heartbeat(now time.Duration, id Identity, generation int32) Code {
	m, code := g.findInGeneration(id, generation)
	if code != OK {
		return code
	}
	g.extendSession(now, m)
	if g.state == PreparingRebalance {
		return RebalanceInProgress
	}
	return OK
}

// CheckOffsetCommit decides whether an offset commit is allowed. Administrators, and clients that assign partitions
// themselves, send a negative generation. Their commits are accepted only while the group is empty.
func (g *Group) CheckOffsetCommit(now time.Duration, id Identity, generation int32) Code {
	if generation < 0 && g.state == Empty {
		return OK
	}
	m, code := g.findInGeneration(id, generation)
	if code != OK {
		return code
	}
	// Members commit before they rejoin, so a commit is allowed in PreparingRebalance. In CompletingRebalance it is
	// not: no member knows its partitions until the leader has sent SyncGroup.
	g.extendSession(now, m)
	if g.state == CompletingRebalance {
		return RebalanceInProgress
	}
	return OK
}

// Leave removes a member. A static member may be named by its instance id alone.
func (g *Group) Leave(now time.Duration, id Identity) Code {
	if g.removePendingID(id.MemberID) {
		if g.state != Empty {
			g.startRebalance(now) // as Kafka does
		}
		return OK
	}
	if m := g.byInstanceID[id.InstanceID]; m != nil && id.MemberID == "" {
		id.MemberID = m.MemberID
	}
	m, code := g.findMember(id)
	if code == OK {
		g.removeMembers(now, func(other *member) bool { return other == m })
	}
	return code
}

// Tick applies the timeouts. It returns the ids of the members that it removed.
func (g *Group) Tick(now time.Duration) (expired []string) {
	for _, id := range slices.Sorted(maps.Keys(g.pendingMemberIDs)) {
		if g.pendingMemberIDs[id] <= now {
			g.removePendingID(id)
		}
	}
	overdue := g.phaseDeadline <= now
	if g.initialDelayEnd <= now || overdue {
		g.initialDelayEnd = 0
	}
	g.removeMembers(now, func(m *member) bool {
		gone := (!m.hasWaitingRequest() && m.sessionDeadline <= now) || (overdue && g.blocksPhase(m))
		if gone {
			expired = append(expired, m.MemberID)
		}
		return gone
	})
	g.tryCompleteJoin(now)

	g.nextTickAt = g.phaseDeadline
	if g.initialDelayEnd != 0 {
		g.scheduleTick(g.initialDelayEnd)
	}
	for _, at := range g.pendingMemberIDs {
		g.scheduleTick(at)
	}
	for _, m := range g.members {
		if !m.hasWaitingRequest() {
			g.scheduleTick(m.sessionDeadline)
		}
	}
	return expired
}

// blocksPhase reports whether the current rebalance phase is still waiting for m's request. If so, Tick removes m at
// the phase's deadline. The result is false for a static member in the join phase, because it stays in the group until
// its session expires.
func (g *Group) blocksPhase(m *member) bool {
	if g.state == PreparingRebalance {
		return m.joinTicket == 0 && m.InstanceID == ""
	}
	return !m.synced
}

func (g *Group) scheduleTick(at time.Duration) { g.nextTickAt = min(g.nextTickAt, at) }

func (g *Group) extendSession(now time.Duration, m *member) {
	m.sessionDeadline = now + m.SessionTimeout
	g.scheduleTick(m.sessionDeadline)
}

func (g *Group) findMember(id Identity) (*member, Code) {
	m := g.byID[id.MemberID]
	if id.InstanceID != "" {
		if m = g.byInstanceID[id.InstanceID]; m != nil && m.MemberID != id.MemberID {
			return nil, FencedInstance
		}
	}
	if m == nil {
		return nil, UnknownMember
	}
	return m, OK
}

// findInGeneration looks up a member, and checks that the request names the current generation.
func (g *Group) findInGeneration(id Identity, generation int32) (*member, Code) {
	m, code := g.findMember(id)
	if code == OK && generation != g.generation {
		return nil, IllegalGeneration
	}
	return m, code
}

// removeMembers removes the members for which shouldRemove returns true. If there are any, it starts a rebalance.
func (g *Group) removeMembers(now time.Duration, shouldRemove func(*member) bool) {
	before := len(g.members)
	g.members = slices.DeleteFunc(g.members, func(m *member) bool {
		if !shouldRemove(m) {
			return false
		}
		g.failMemberRequests(m, UnknownMember)
		delete(g.byID, m.MemberID)
		delete(g.byInstanceID, m.InstanceID)
		g.addUsedBytes(-m.memoryBytes() - len(m.assignment))
		return true
	})
	if len(g.members) < before {
		g.needsSnapshot = g.needsSnapshot || g.state == Stable
		g.startRebalance(now)
	}
}

// removePendingID forgets an issued id and reports whether there was one.
func (g *Group) removePendingID(id string) bool {
	_, issued := g.pendingMemberIDs[id]
	if issued {
		delete(g.pendingMemberIDs, id)
		g.addUsedBytes(-memberOverhead)
	}
	return issued
}

// failMemberRequests replies to m's waiting JoinGroup and SyncGroup with an error code.
func (g *Group) failMemberRequests(m *member, code Code) {
	for _, t := range [...]Ticket{m.joinTicket, m.syncTicket} {
		if t != 0 {
			g.replyWithError(t, m.MemberID, code)
		}
	}
	m.joinTicket, m.syncTicket = 0, 0
}

func (g *Group) replyWithError(t Ticket, memberID string, code Code) {
	g.readyReplies = append(g.readyReplies, Reply{Ticket: t, Code: code, MemberID: memberID, Generation: -1})
}

// canGrowBy reports whether the group's memory may grow by n bytes.
func (g *Group) canGrowBy(n int) bool {
	return n <= 0 || (g.usedBytes+n <= MaxGroupBytes && g.budget.Used+n <= g.budget.Limit)
}

func (g *Group) addUsedBytes(n int) {
	g.usedBytes += n
	g.budget.Used += n
}
