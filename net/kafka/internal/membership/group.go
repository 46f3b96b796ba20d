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
	// issued has the expiry of each id that was sent with MemberIDRequired.
	issued map[string]time.Duration

	// phaseEnd is when members that have not joined, or after that not synced, are removed.
	phaseEnd time.Duration
	// holdUntil is the end of the InitialDelay, or 0.
	holdUntil time.Duration
	due       time.Duration

	budget  *Budget
	bytes   int
	replies []Reply
	changed bool // see Changed
}

// member is a member's latest Join, with its current Identity, and its progress.
type member struct {
	Join
	assignment []byte
	// joining and syncing are its waiting requests. Its session does not expire while it has one.
	joining, syncing Ticket
	expires          time.Duration
	// synced: it has sent SyncGroup in this generation.
	synced bool
}

func (m *member) waiting() bool { return m.joining != 0 || m.syncing != 0 }

// New returns an empty group.
func New(budget *Budget) *Group {
	return &Group{
		byID: map[string]*member{}, byInstance: map[string]*member{}, issued: map[string]time.Duration{},
		phaseEnd: Never, due: Never, budget: budget,
	}
}

// Replies returns the replies that became ready since the last call. Every Ticket gets exactly one.
func (g *Group) Replies() []Reply {
	replies := g.replies
	g.replies = nil
	return replies
}

// Deadline returns when to call Tick. It may be early, but is never late.
func (g *Group) Deadline() time.Duration { return g.due }

// State returns the group's phase.
func (g *Group) State() State { return g.state }

// Unused reports whether the group has no members and expects none, so that it can be discarded.
func (g *Group) Unused() bool { return len(g.members) == 0 && len(g.issued) == 0 }

// Discard returns the memory of an Empty group to the budget. Ids that it has issued become unknown.
func (g *Group) Discard() {
	clear(g.issued)
	g.charge(-g.bytes)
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
	m, code := g.current(id, generation)
	if code != OK {
		return code
	}
	if g.touch(now, m); g.state == PreparingRebalance {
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
	m, code := g.current(id, generation)
	if code != OK {
		return code
	}
	// Members commit before they rejoin, so PreparingRebalance is fine. After that, nobody knows its partitions until the leader syncs.
	if g.touch(now, m); g.state == CompletingRebalance {
		return RebalanceInProgress
	}
	return OK
}

// Leave removes a member. A static one may be named by its instance id alone.
func (g *Group) Leave(now time.Duration, id Identity) Code {
	if g.withdraw(id.MemberID) {
		if g.state != Empty {
			g.rebalance(now) // as Kafka does
		}
		return OK
	}
	if m := g.byInstance[id.InstanceID]; m != nil && id.MemberID == "" {
		id.MemberID = m.MemberID
	}
	m, code := g.find(id)
	if code == OK {
		g.evict(now, func(other *member) bool { return other == m })
	}
	return code
}

// Tick applies the timeouts. It returns the ids of the members that it removed.
func (g *Group) Tick(now time.Duration) (expired []string) {
	for _, id := range slices.Sorted(maps.Keys(g.issued)) {
		if g.issued[id] <= now {
			g.withdraw(id)
		}
	}
	overdue := g.phaseEnd <= now
	if g.holdUntil <= now || overdue {
		g.holdUntil = 0
	}
	g.evict(now, func(m *member) bool {
		gone := !m.waiting() && m.expires <= now || overdue && g.stalls(m)
		if gone {
			expired = append(expired, m.MemberID)
		}
		return gone
	})
	g.advance(now)

	g.due = g.phaseEnd
	if g.holdUntil != 0 {
		g.wake(g.holdUntil)
	}
	for _, at := range g.issued {
		g.wake(at)
	}
	for _, m := range g.members {
		if !m.waiting() {
			g.wake(m.expires)
		}
	}
	return expired
}

// stalls reports whether the current phase waits for m. A static member that misses a join phase keeps its place until its session ends.
func (g *Group) stalls(m *member) bool {
	if g.state == PreparingRebalance {
		return m.joining == 0 && m.InstanceID == ""
	}
	return !m.synced
}

func (g *Group) wake(at time.Duration) { g.due = min(g.due, at) }

func (g *Group) touch(now time.Duration, m *member) {
	m.expires = now + m.SessionTimeout
	g.wake(m.expires)
}

func (g *Group) find(id Identity) (*member, Code) {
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

// current is find for requests that name a generation.
func (g *Group) current(id Identity, generation int32) (*member, Code) {
	m, code := g.find(id)
	if code == OK && generation != g.generation {
		return nil, IllegalGeneration
	}
	return m, code
}

// evict removes the members for which gone is true and rebalances the rest.
func (g *Group) evict(now time.Duration, gone func(*member) bool) {
	before := len(g.members)
	g.members = slices.DeleteFunc(g.members, func(m *member) bool {
		if !gone(m) {
			return false
		}
		g.failWaiting(m, UnknownMember)
		delete(g.byID, m.MemberID)
		delete(g.byInstance, m.InstanceID)
		g.charge(-m.size() - len(m.assignment))
		return true
	})
	if len(g.members) < before {
		g.changed = g.changed || g.state == Stable
		g.rebalance(now)
	}
}

// withdraw forgets an issued id and reports whether there was one.
func (g *Group) withdraw(id string) bool {
	_, issued := g.issued[id]
	if issued {
		delete(g.issued, id)
		g.charge(-memberOverhead)
	}
	return issued
}

// failWaiting fails m's waiting requests.
func (g *Group) failWaiting(m *member, code Code) {
	for _, t := range [...]Ticket{m.joining, m.syncing} {
		if t != 0 {
			g.refuse(t, m.MemberID, code)
		}
	}
	m.joining, m.syncing = 0, 0
}

func (g *Group) refuse(t Ticket, memberID string, code Code) {
	g.replies = append(g.replies, Reply{Ticket: t, Code: code, MemberID: memberID, Generation: -1})
}

// fits reports whether the group may grow by n bytes.
func (g *Group) fits(n int) bool {
	return n <= 0 || g.bytes+n <= MaxBytes && g.budget.Used+n <= g.budget.Limit
}

func (g *Group) charge(n int) {
	g.bytes += n
	g.budget.Used += n
}
