package membership

import (
	"maps"
	"slices"
	"time"
)

// Group is one group. It is not safe for concurrent use, and neither are groups that share a Budget.
type Group struct {
	state                  State
	generation             int32
	protocolType, protocol string
	leader                 *member
	// subscriptions has the Topics with which each member entered this generation.
	subscriptions [][]string

	members    []*member // in the order of arrival
	byID       map[string]*member
	byInstance map[string]*member
	// pendingIDs has the expiry of each id that was sent with MemberIDRequired.
	pendingIDs map[string]time.Duration

	// phaseDeadline is when members that have not joined, or after that not synced, are removed.
	phaseDeadline time.Duration
	// initialDelayEnd is the end of the InitialDelay, or 0.
	initialDelayEnd time.Duration
	nextTick        time.Duration

	budget  *Budget
	bytes   int
	replies []Reply
	changed bool // see Changed
}

// member is a member's latest Join, with its current Identity, and its progress.
type member struct {
	Join
	assignment []byte
	// joinTicket and syncTicket identify its waiting requests, or are 0. Its session does not expire while it has one.
	joinTicket, syncTicket Ticket
	sessionDeadline        time.Duration
	// synced is set once it has sent SyncGroup in this generation.
	synced bool
}

func (m *member) waiting() bool { return m.joinTicket != 0 || m.syncTicket != 0 }

// New returns an empty group.
func New(budget *Budget) *Group {
	return &Group{
		byID: map[string]*member{}, byInstance: map[string]*member{}, pendingIDs: map[string]time.Duration{},
		phaseDeadline: Never, nextTick: Never, budget: budget,
	}
}

// Replies returns the replies that became ready since the last call. Every Ticket gets exactly one.
func (g *Group) Replies() []Reply {
	replies := g.replies
	g.replies = nil
	return replies
}

// Deadline returns when to call Tick. It may be early, but is never late.
func (g *Group) Deadline() time.Duration { return g.nextTick }

// State returns the group's phase.
func (g *Group) State() State { return g.state }

// Unused reports whether the group has no members and expects none, so that it can be discarded.
func (g *Group) Unused() bool { return len(g.members) == 0 && len(g.pendingIDs) == 0 }

// Discard returns the memory of an Empty group to the budget. Ids that it has issued become unknown.
func (g *Group) Discard() {
	clear(g.pendingIDs)
	g.addBytes(-g.bytes)
}

// Generation returns the number of completed join phases.
func (g *Group) Generation() int32 { return g.generation }

// Protocol returns the members' protocol type and the protocol that the current generation chose.
func (g *Group) Protocol() (protocolType, name string) { return g.protocolType, g.protocol }

// Members describes the members, in the order of their arrival.
func (g *Group) Members() []Member {
	list := make([]Member, len(g.members))
	for i, m := range g.members {
		list[i] = Member{
			Identity: m.Identity, ClientID: m.ClientID, Host: m.Host, User: m.User, Assignment: m.assignment,
		}
		list[i].Metadata, _ = m.metadata(g.protocol)
	}
	return list
}

// Topics returns the sorted union of the subscriptions that are known.
func (g *Group) Topics() []string {
	topics := map[string]bool{}
	for _, m := range g.members {
		for _, t := range m.Topics {
			topics[t] = true
		}
	}
	return slices.Sorted(maps.Keys(topics))
}

// Subscribed reports whether a member may be reading the topic. A new subscription counts from the next generation:
// until then its member has the old partitions.
func (g *Group) Subscribed(topic string) bool {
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

// Commit decides whether an offset commit is allowed. A negative generation is that of a client that assigns partitions by itself, or of an
// administrator; it is accepted only while the group is empty.
func (g *Group) Commit(now time.Duration, id Identity, generation int32) Code {
	if generation < 0 && g.state == Empty {
		return OK
	}
	m, code := g.findInGeneration(id, generation)
	if code != OK {
		return code
	}
	// Members commit before they rejoin, so PreparingRebalance is fine. After that, nobody knows its partitions until the leader syncs.
	g.extendSession(now, m)
	if g.state == CompletingRebalance {
		return RebalanceInProgress
	}
	return OK
}

// Leave removes a member. A static one may be named by its instance id alone.
func (g *Group) Leave(now time.Duration, id Identity) Code {
	if g.removePendingID(id.MemberID) {
		if g.state != Empty {
			g.rebalance(now) // as Kafka does
		}
		return OK
	}
	if m := g.byInstance[id.InstanceID]; m != nil && id.MemberID == "" {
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
	for _, id := range slices.Sorted(maps.Keys(g.pendingIDs)) {
		if g.pendingIDs[id] <= now {
			g.removePendingID(id)
		}
	}
	overdue := g.phaseDeadline <= now
	if g.initialDelayEnd <= now || overdue {
		g.initialDelayEnd = 0
	}
	g.removeMembers(now, func(m *member) bool {
		gone := (!m.waiting() && m.sessionDeadline <= now) || (overdue && g.blocksPhase(m))
		if gone {
			expired = append(expired, m.MemberID)
		}
		return gone
	})
	g.tryCompleteJoin(now)

	g.nextTick = g.phaseDeadline
	if g.initialDelayEnd != 0 {
		g.scheduleTick(g.initialDelayEnd)
	}
	for _, at := range g.pendingIDs {
		g.scheduleTick(at)
	}
	for _, m := range g.members {
		if !m.waiting() {
			g.scheduleTick(m.sessionDeadline)
		}
	}
	return expired
}

// blocksPhase reports whether the current phase waits for m. A static member that misses a join phase keeps its place
// until its session ends.
func (g *Group) blocksPhase(m *member) bool {
	if g.state == PreparingRebalance {
		return m.joinTicket == 0 && m.InstanceID == ""
	}
	return !m.synced
}

func (g *Group) scheduleTick(at time.Duration) { g.nextTick = min(g.nextTick, at) }

func (g *Group) extendSession(now time.Duration, m *member) {
	m.sessionDeadline = now + m.SessionTimeout
	g.scheduleTick(m.sessionDeadline)
}

func (g *Group) findMember(id Identity) (*member, Code) {
	m := g.byID[id.MemberID]
	if id.InstanceID != "" {
		if m = g.byInstance[id.InstanceID]; m != nil && m.MemberID != id.MemberID {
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

// removeMembers removes the members for which gone is true and rebalances the rest.
func (g *Group) removeMembers(now time.Duration, gone func(*member) bool) {
	before := len(g.members)
	g.members = slices.DeleteFunc(g.members, func(m *member) bool {
		if !gone(m) {
			return false
		}
		g.failWaiting(m, UnknownMember)
		delete(g.byID, m.MemberID)
		delete(g.byInstance, m.InstanceID)
		g.addBytes(-m.size() - len(m.assignment))
		return true
	})
	if len(g.members) < before {
		g.changed = g.changed || g.state == Stable
		g.rebalance(now)
	}
}

// removePendingID forgets an issued id and reports whether there was one.
func (g *Group) removePendingID(id string) bool {
	_, issued := g.pendingIDs[id]
	if issued {
		delete(g.pendingIDs, id)
		g.addBytes(-memberOverhead)
	}
	return issued
}

// failWaiting fails m's waiting requests.
func (g *Group) failWaiting(m *member, code Code) {
	for _, t := range [...]Ticket{m.joinTicket, m.syncTicket} {
		if t != 0 {
			g.replyWithError(t, m.MemberID, code)
		}
	}
	m.joinTicket, m.syncTicket = 0, 0
}

func (g *Group) replyWithError(t Ticket, memberID string, code Code) {
	g.replies = append(g.replies, Reply{Ticket: t, Code: code, MemberID: memberID, Generation: -1})
}

// fits reports whether the group may grow by n bytes.
func (g *Group) fits(n int) bool {
	return n <= 0 || (g.bytes+n <= MaxBytes && g.budget.Used+n <= g.budget.Limit)
}

func (g *Group) addBytes(n int) {
	g.bytes += n
	g.budget.Used += n
}
