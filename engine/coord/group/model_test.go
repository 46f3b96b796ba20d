package group

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
)

// model drives a machine with clients that join, leave, crash, lose and repeat frames, and with a log that commits
// late, refuses, or restarts the broker. It applies the committed changes itself, naively, and checks after each step.
type model struct {
	rng *rand.Rand
	now time.Duration
	m   *Machine
	fx  Effects

	opts    Options
	state   State // the result of the committed changes
	log     []Change
	refused bool
	timers  timerModel

	clients     []*modelClient
	refs        map[uint64]bool // requests; true once they have a response
	last        uint64          // the last ref or session that was issued
	notices     uint64
	faultsOff   bool // no more faults: everything must settle
	joinPercent int  // percentage of steps that are joins
	delivered   map[deliverySlot]delivery
	everOwned   map[[2]uint64]uint64 // (partition, ownership epoch) -> member
	// believedOwned has, by member and partition, the ownership epoch that the member believes it holds. It omits
	// members that were disconnected during a restart, and partitions with an unconfirmed forced REVOKE at a restart,
	// since the new machine cannot report those losses.
	believedOwned map[uint64]map[uint16]uint64
}

// deliverySlot is what only one member at a time may consume: a partition or, in a broadcast group, a member's copy of
// it.
type deliverySlot struct {
	partition uint16
	member    uint64 // 0 unless the group is a broadcast one
}

func (m *model) slotOf(partition uint16, member uint64) deliverySlot {
	if m.opts.Broadcast {
		return deliverySlot{partition, member}
	}
	return deliverySlot{partition, 0}
}

type delivery struct{ session, epoch, member uint64 }

type modelClient struct {
	session uint64
	member  uint64
	joining uint64 // ref
	mEpoch  uint32
	aEpoch  uint32
	open    bool
	ended   bool
	// rejoined means that the client sent Rejoin instead of Join.
	rejoined bool
	inbox    []protocol.Notice
	old      []protocol.Notice
	heard    time.Duration
}

func newModel(seed uint64) *model {
	rng := rand.New(rand.NewPCG(seed, 7))
	m := &model{
		rng: rng, now: time.Duration(rng.IntN(3)) * time.Second,
		opts: Options{Group: 1, Topic: 1, MaxMembers: rng.IntN(6), MemberBase: 1 << 48, Strategy: Strategy(rng.IntN(3)), Broadcast: rng.IntN(6) == 0},
		refs: make(map[uint64]bool), delivered: make(map[deliverySlot]delivery), everOwned: make(map[[2]uint64]uint64), joinPercent: 6,
		believedOwned: make(map[uint64]map[uint16]uint64),
	}
	parts := 1 + rng.IntN(14)
	if rng.IntN(5) == 0 { // many members
		parts, m.opts.MaxMembers, m.joinPercent = parts*4, 0, 25
	}
	m.state.Parts = make([]PartState, parts)
	m.drawTimers()
	m.start()
	return m
}

func (m *model) start() {
	m.notices += 1 << 32
	m.opts.NoticeBase = m.notices
	st := m.state
	st.Members = slices.Clone(st.Members)
	st.Parts = slices.Clone(st.Parts)
	m.m = New(m.now, m.opts, st)
	m.timers = timerModel{deadlines: make(map[uint64]revocation), used: m.now}
	m.noteRevocations()
}

func (m *model) fail(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (m *model) id() uint64 { m.last++; return m.last }

func (m *model) step(ev Event) {
	m.fx.Reset()
	m.m.Step(m.now, &ev, &m.fx)
	m.checkTimers(&ev)
	for _, e := range slices.Clone(m.fx.List) {
		m.effect(&e)
	}
	if m.refused {
		m.refused = false
		m.step(Event{Kind: Refused})
	}
}

func (m *model) client(session uint64) *modelClient {
	for _, c := range m.clients {
		if c.session == session {
			return c
		}
	}
	return nil
}

func (m *model) effect(e *Effect) {
	if e.MembershipEpoch > m.state.MembershipEpoch || e.AssignmentEpoch > m.state.AssignmentEpoch {
		m.fail("effect %+v tells of epochs that are not committed: %d/%d", e, m.state.MembershipEpoch, m.state.AssignmentEpoch)
	}
	c := m.client(e.Session)
	switch e.Kind {
	case Propose:
		if len(m.log) > 0 {
			m.fail("a second batch while one is in flight")
		}
		if m.opts.Strategy == Sticky && !m.opts.Broadcast {
			m.checkMoves(e.Changes)
		}
		if !m.faultsOff && m.rng.IntN(20) == 0 {
			m.refused = true
			return
		}
		m.log = append(m.log, e.Changes...)
	case Answer:
		done, asked := m.refs[e.Ref]
		if !asked || done {
			m.fail("answer to %d, which was asked: %t, answered: %t", e.Ref, asked, done)
		}
		m.refs[e.Ref] = true
		if c != nil && c.joining == e.Ref {
			c.joining = 0
			if e.Code == 0 {
				c.member, c.mEpoch, c.aEpoch = e.Member, e.MembershipEpoch, e.AssignmentEpoch
				if !m.isMember(e.Member) {
					m.fail("%d is told that it is a member", e.Member)
				}
				if _, known := m.believedOwned[e.Member]; !known && !c.rejoined {
					m.believedOwned[e.Member] = make(map[uint16]uint64)
				}
			} else {
				c.ended = true
			}
		}
	case Send:
		n := e.Notice
		if n.MembershipEpoch > m.state.MembershipEpoch || n.AssignmentEpoch > m.state.AssignmentEpoch || (!m.opts.Broadcast && n.OwnershipEpoch > m.state.LastOwnership) {
			m.fail("notice %+v tells of epochs that are not committed", n)
		}
		if c == nil || c.member != n.MemberID {
			m.fail("notice %+v to a session that is not its member's", n)
		}
		if m.faultsOff || m.rng.IntN(4) > 0 {
			c.inbox = append(c.inbox, n)
		}
	case Install:
		at := m.slotOf(e.Partition, e.Member)
		if d, ok := m.delivered[at]; ok {
			m.fail("partition %d is installed twice: %+v and %+v", e.Partition, d, e)
		}
		if p := m.owner(e.Partition, e.Member); p.Owner != e.Member || p.OwnershipEpoch != e.OwnershipEpoch {
			m.fail("partition %d is installed for %d/%d, committed is %+v", e.Partition, e.Member, e.OwnershipEpoch, p)
		}
		m.delivered[at] = delivery{e.Session, e.OwnershipEpoch, e.Member}
	case Remove, Drain:
		at := m.slotOf(e.Partition, e.Member)
		if d := m.delivered[at]; d.session != e.Session || d.epoch != e.OwnershipEpoch {
			m.fail("%+v, but delivered is %+v", e, d)
		}
		if e.Kind == Remove {
			delete(m.delivered, at)
		} else if m.opts.Broadcast {
			m.fail("a revocation in a broadcast group: %+v", e)
		}
	case End:
		for p, d := range m.delivered {
			if d.session == e.Session {
				m.fail("session %d ends with %+v installed", e.Session, p)
			}
		}
		if c != nil {
			c.ended = true
		}
	case Forget:
		if !m.opts.Broadcast || m.isMember(e.Member) {
			m.fail("%+v, members are %v", e, m.state.Members)
		}
	case Confirmed, Overdue, Expire:
	}
}

// owner returns a partition's committed ownership. In a broadcast group the owner is member, if that exists.
func (m *model) owner(partition uint16, member uint64) PartState {
	if !m.opts.Broadcast {
		return m.state.Parts[partition]
	}
	for _, mb := range m.state.Members {
		if mb.ID == member {
			return PartState{Owner: member, Target: member, OwnershipEpoch: uint64(mb.JoinEpoch)}
		}
	}
	return PartState{}
}

// commit applies the oldest change, checking what the metadata log would check.
func (m *model) commit() {
	c := m.log[0]
	m.log = m.log[1:]
	st := &m.state
	switch c.Kind {
	case Joined:
		if c.Member <= st.LastMember || c.MembershipEpoch != st.MembershipEpoch+1 {
			m.fail("joined %+v after %+v", c, st)
		}
		if j := m.client(c.Session); j == nil || j.joining == 0 || j.rejoined {
			m.fail("joined %+v for a session that asks for nothing: %+v", c, j)
		}
		st.LastMember, st.MembershipEpoch = c.Member, c.MembershipEpoch
		st.Members = append(st.Members, MemberState{c.Member, c.MembershipEpoch})
	case Left:
		if !m.isMember(c.Member) || c.MembershipEpoch != st.MembershipEpoch+1 {
			m.fail("left %+v after %+v", c, st)
		}
		st.MembershipEpoch = c.MembershipEpoch
		st.Members = slices.DeleteFunc(st.Members, func(x MemberState) bool { return x.ID == c.Member })
		for i := range st.Parts {
			if st.Parts[i].Owner == c.Member {
				st.Parts[i].Owner = 0
			}
			if st.Parts[i].Target == c.Member {
				st.Parts[i].Target = 0
			}
		}
	case Assigned:
		m.applyAssigned(c)
	}
	m.step(Event{Kind: Committed})
}

func (m *model) applyAssigned(c Change) {
	st := &m.state
	if m.opts.Broadcast || c.MembershipEpoch != st.MembershipEpoch || c.AssignmentEpoch-st.AssignmentEpoch > 1 || len(c.Parts) == 0 {
		m.fail("assigned %+v after %+v", c, st)
	}
	for i, p := range c.Parts {
		if !m.isMember(p.Member) || (i > 0 && p.Partition <= c.Parts[i-1].Partition) {
			m.fail("assigned %+v to members %v", c, st.Members)
		}
		if p.OwnershipEpoch != 0 {
			if p.OwnershipEpoch <= st.LastOwnership {
				m.fail("ownership epoch %d after %d", p.OwnershipEpoch, st.LastOwnership)
			}
			st.LastOwnership = p.OwnershipEpoch
			key := [2]uint64{uint64(p.Partition), p.OwnershipEpoch}
			if who, used := m.everOwned[key]; used && who != p.Member {
				m.fail("two owners of partition %d under ownership epoch %d", p.Partition, p.OwnershipEpoch)
			}
			m.everOwned[key] = p.Member
			if _, delivering := m.delivered[m.slotOf(p.Partition, p.Member)]; delivering {
				m.fail("partition %d gets a new owner while the old one still receives", p.Partition)
			}
			st.Parts[p.Partition].Owner, st.Parts[p.Partition].OwnershipEpoch = p.Member, p.OwnershipEpoch
		} else if c.AssignmentEpoch == st.AssignmentEpoch {
			m.fail("a new target under the old epoch: %+v", c)
		}
		st.Parts[p.Partition].Target = p.Member
	}
	st.AssignmentEpoch = c.AssignmentEpoch
	if !m.m.needsReassign { // otherwise a member has rejoined meanwhile, and the next batch includes it
		m.checkBalance()
	}
}

// checkMoves naively counts the partitions that a proposed batch takes from their target (or, if that is gone, from
// their owner), and compares that with the fewest that a balanced assignment needs.
func (m *model) checkMoves(changes []Change) {
	var live []uint64
	for _, x := range m.state.Members {
		if !m.mayGetNothing(x.ID) {
			live = append(live, x.ID)
		}
	}
	target := make(map[uint16]uint64)
	for _, c := range changes {
		switch c.Kind {
		case Joined: // gets something with the next batch
		case Left:
			live = slices.DeleteFunc(live, func(id uint64) bool { return id == c.Member })
		case Assigned:
			for _, p := range c.Parts {
				target[p.Partition] = p.Member
			}
		}
	}
	held := make(map[uint64]int)
	moved := 0
	for i, p := range m.state.Parts {
		promised := p.Target
		if !slices.Contains(live, promised) {
			promised = p.Owner
			if m.m.partitionStates[i].awaitingNewOwner || !slices.Contains(live, promised) {
				continue
			}
		}
		held[promised]++
		if to, changed := target[uint16(i)]; changed && to != promised {
			moved++
		}
	}
	if len(live) == 0 {
		return
	}
	if want := fewestMoves(held, len(live), len(m.state.Parts)); moved > want {
		m.fail("%d partitions moved where %d suffice: %+v", moved, want, changes)
	}
}

// mayGetNothing reports whether a member has no partition and need not get one: it has just joined, or has not rejoined
// since the restart.
func (m *model) mayGetNothing(id uint64) bool {
	mb := m.m.memberByID(id)
	return (mb == nil || mb.awaitingRejoin) && !slices.ContainsFunc(m.state.Parts, func(p PartState) bool { return p.Owner == id || p.Target == id })
}

func (m *model) checkBalance() {
	count := make(map[uint64]int)
	for _, p := range m.state.Parts {
		count[p.Target]++
	}
	lo, hi := len(m.state.Parts), 0
	for _, mb := range m.state.Members {
		if m.mayGetNothing(mb.ID) {
			continue
		}
		lo, hi = min(lo, count[mb.ID]), max(hi, count[mb.ID])
	}
	if count[0] > 0 || hi-lo > 1 {
		m.fail("targets are not balanced: %v", m.state.Parts)
	}
}

func (m *model) isMember(id uint64) bool {
	return slices.ContainsFunc(m.state.Members, func(x MemberState) bool { return x.ID == id })
}

func (m *model) newRequest() uint64 {
	ref := m.id()
	m.refs[ref] = false
	return ref
}

func (m *model) disconnect(c *modelClient) {
	c.open = false
	for p, d := range m.delivered {
		if d.session == c.session {
			delete(m.delivered, p)
		}
	}
	m.step(Event{Kind: SessionClosed, Session: c.session})
}

func (m *model) subscribe(rejoin uint64) {
	c := &modelClient{session: m.id(), open: true, heard: m.now, rejoined: rejoin != 0}
	c.joining = m.newRequest()
	m.clients = append(m.clients, c)
	if rejoin != 0 {
		m.step(Event{Kind: Rejoin, Ref: c.joining, Session: c.session, Member: rejoin})
	} else {
		m.step(Event{Kind: Join, Ref: c.joining, Session: c.session})
	}
}

// pick returns an open client that is a member as far as it knows, or nil.
func (m *model) pick() *modelClient {
	var live []*modelClient
	for _, c := range m.clients {
		if c.open && c.member != 0 && !c.ended {
			live = append(live, c)
		}
	}
	if len(live) == 0 {
		return nil
	}
	return live[m.rng.IntN(len(live))]
}

func (m *model) answerNotice(c *modelClient) {
	if len(c.inbox) == 0 {
		return
	}
	n := c.inbox[0]
	c.inbox = c.inbox[1:]
	c.old = append(c.old, n)
	result := protocol.ControlOK
	if !m.faultsOff && m.rng.IntN(60) == 0 {
		result = protocol.ControlResult(1 + m.rng.IntN(2))
	}
	c.aEpoch = max(c.aEpoch, n.AssignmentEpoch)
	if b := m.believedOwned[c.member]; b != nil && n.OwnershipEpoch >= b[n.Partition] {
		if n.Kind == protocol.NoticeRevoke {
			delete(b, n.Partition)
		} else {
			b[n.Partition] = n.OwnershipEpoch
		}
	}
	m.step(Event{Kind: Confirm, Session: c.session, Ack: echo(n, result)})
}

func (m *model) randomStep() {
	switch r := m.rng.IntN(100); {
	case m.rng.IntN(100) < m.joinPercent:
		m.subscribe(0)
	case r < 6:
		if m.rng.IntN(2) == 0 {
			m.opts.Strategy = Strategy(m.rng.IntN(3))
			m.drawTimers()
			m.step(Event{Kind: Configure, Strategy: m.opts.Strategy, MaxMembers: m.opts.MaxMembers, Handover: m.opts.Handover, IdleExpiry: m.opts.IdleExpiry})
		}
	case r < 10: // rejoin as a member, whether or not its connection was lost
		if n := len(m.state.Members); n > 0 && m.rng.IntN(2) == 0 {
			m.subscribe(m.state.Members[m.rng.IntN(n)].ID)
		} else if len(m.clients) > 0 {
			if c := m.clients[m.rng.IntN(len(m.clients))]; c.member != 0 {
				m.subscribe(c.member)
			}
		}
	case r < 15:
		if c := m.pick(); c != nil {
			m.disconnect(c)
		} else {
			for _, c := range m.clients {
				if c.open && m.rng.IntN(2) == 0 {
					m.disconnect(c)
				}
			}
		}
	case r < 18:
		if c := m.pick(); c != nil {
			m.step(Event{Kind: Leave, Ref: m.newRequest(), Session: c.session, Member: c.member})
		}
	case r < 40:
		if c := m.pick(); c != nil {
			m.answerNotice(c)
		}
	case r < 46: // repeat or delay an old confirmation
		if c := m.pick(); c != nil && len(c.old) > 0 {
			m.step(Event{Kind: Confirm, Session: c.session, Ack: echo(c.old[m.rng.IntN(len(c.old))], protocol.ControlOK)})
		}
	case r < 56:
		if c := m.pick(); c != nil {
			c.heard = m.now
			m.step(Event{Kind: Heartbeat, Ref: m.newRequest(), Session: c.session, Member: c.member, MembershipEpoch: c.mEpoch, AssignmentEpoch: c.aEpoch})
		}
	case r < 60:
		if c := m.pick(); c != nil {
			m.step(Event{Kind: Touch, Member: c.member, At: m.now})
		}
	case r < 85:
		if len(m.log) > 0 {
			m.commit()
		}
	case r < 86 && m.rng.IntN(3) == 0:
		m.restart()
	case r == 86 && m.rng.IntN(6) == 0:
		m.state.Parts = append(m.state.Parts, make([]PartState, 1+m.rng.IntN(3))...)
		m.step(Event{Kind: Grow, Partitions: len(m.state.Parts)})
	default:
		m.advance(time.Duration(m.rng.IntN(1500)) * time.Millisecond)
	}
}

// restart drops a suffix of the proposed changes, all connections and all outstanding responses.
func (m *model) restart() {
	for len(m.log) > 0 && m.rng.IntN(2) == 0 {
		m.commit()
	}
	m.log = nil
	for _, c := range m.clients {
		if !c.open {
			delete(m.believedOwned, c.member)
		}
		c.open = false
	}
	for _, mb := range m.m.members {
		for partition := range mb.timedOutRevokes {
			delete(m.believedOwned[mb.id], partition)
		}
	}
	clear(m.delivered)
	for ref := range m.refs {
		m.refs[ref] = true
	}
	m.start()
}

func (m *model) advance(d time.Duration) {
	end := m.now + d
	for range 10_000 {
		at, ok := m.m.Deadline()
		if !ok || at > end {
			m.now = end
			return
		}
		m.now = max(m.now, at)
		m.step(Event{Kind: Tick})
		if !m.faultsOff {
			continue
		}
		m.serve()
	}
	m.fail("the machine asks for a tick again and again at %v", m.now)
}

// serve is what well-behaved clients and a working log do at once.
func (m *model) serve() {
	for busy := true; busy; {
		busy = len(m.log) > 0
		for len(m.log) > 0 {
			m.commit()
		}
		for _, c := range m.clients {
			if c.open && !c.ended && c.member != 0 {
				m.step(Event{Kind: Touch, Member: c.member, At: m.now})
				for len(c.inbox) > 0 {
					busy = true
					m.answerNotice(c)
				}
			}
		}
	}
}

// settle ends all faults: within the longest timeout every partition of a group with members is delivered to one of
// them, and every request has its response.
func (m *model) settle() {
	m.faultsOff = true
	m.serve()
	for range 40 {
		m.advance(time.Second)
		m.serve()
	}
	for ref, done := range m.refs {
		if !done {
			m.fail("request %d was never answered", ref)
		}
	}
	if !m.m.Settled() {
		m.fail("the machine did not settle")
	}
	if len(m.state.Members) == 0 {
		return
	}
	if !m.opts.Broadcast {
		m.checkBalance()
		m.checkStrategy()
	}
	for _, mb := range m.state.Members {
		for i := range m.state.Parts {
			p := m.owner(uint16(i), mb.ID)
			d, ok := m.delivered[m.slotOf(uint16(i), mb.ID)]
			c := m.client(d.session)
			if !ok || d.member != p.Owner || p.Owner != p.Target || c == nil || !c.open || c.ended {
				m.fail("partition %d is not delivered to its owner %+v: %+v", i, p, d)
			}
			if b, known := m.believedOwned[mb.ID]; known && (b[uint16(i)] != 0) != (p.Owner == mb.ID) {
				m.fail("member %d believes to own partition %d: %t, it is %+v", mb.ID, i, b[uint16(i)] != 0, p)
			}
		}
	}
}

// checkStrategy compares the assignment with what the strategy says, computed in another way.
func (m *model) checkStrategy() {
	var members, owners []uint64
	for _, mb := range m.state.Members {
		members = append(members, mb.ID)
	}
	for _, p := range m.state.Parts {
		owners = append(owners, p.Owner)
	}
	if want := naiveAssign(m.opts.Strategy, members, len(owners)); want != nil && !slices.Equal(owners, want) {
		m.fail("strategy %d gives %v, want %v", m.opts.Strategy, owners, want)
	}
}

// naiveAssign computes a strategy's assignment in the simplest way. It returns nil for Sticky, which depends on
// history.
func naiveAssign(s Strategy, members []uint64, partitions int) []uint64 {
	var owners []uint64
	switch s {
	case Averagely:
		for i, id := range members {
			for range (partitions - i + len(members) - 1) / len(members) {
				owners = append(owners, id)
			}
		}
	case Circle:
		for len(owners) < partitions {
			owners = append(owners, members[:min(len(members), partitions-len(owners))]...)
		}
	case Sticky:
	}
	return owners
}

func (m *model) checkMachine() {
	mEpoch, aEpoch := m.m.Epochs()
	if mEpoch > m.state.MembershipEpoch || aEpoch > m.state.AssignmentEpoch {
		m.fail("the machine is at %d/%d, the log at %d/%d", mEpoch, aEpoch, m.state.MembershipEpoch, m.state.AssignmentEpoch)
	}
	if at, ok := m.m.Deadline(); ok != m.m.wakeScheduled || !nothingDueBefore(m.m, at, ok) {
		m.fail("the machine wants a tick at %v (%t), but something is due earlier", at, ok)
	}
	limit := m.opts.MaxMembers
	if limit == 0 && m.opts.Broadcast {
		limit = 1000
	} else if limit == 0 {
		limit = max(10, len(m.state.Parts))
	}
	if n := len(m.state.Members); len(m.log) == 0 && n > limit {
		m.fail("%d members, at most %d are allowed", n, limit)
	}
	m.checkIndexes()
}

// checkIndexes compares the machine's counters and indexes with a full scan.
func (m *model) checkIndexes() {
	x := m.m
	staying, lost, owned := 0, 0, 0
	for _, mb := range x.members {
		if !mb.leaving {
			staying++
			if mb.sessionID == 0 {
				lost++
			}
		}
		if mb.sessionID != 0 && x.memberBySession[mb.sessionID] != mb {
			m.fail("session %d does not find member %d", mb.sessionID, mb.id)
		}
		for i, p := range mb.ownedPartitions {
			if owned++; p.owner != mb.id || p.indexInOwnerPartitions != i {
				m.fail("partition %+v is number %d of member %d", p, i, mb.id)
			}
		}
	}
	if staying != x.nonLeavingMemberCount || lost != x.disconnectedMemberCount {
		m.fail("%d members stay, %d have no connection; the machine counts %d and %d", staying, lost, x.nonLeavingMemberCount, x.disconnectedMemberCount)
	}
	noticed := 0
	for p := range x.allPartitionStates() {
		if p.owner != 0 && !p.isTimedOutRevokeCopy {
			owned--
		}
		if n := p.pendingNotice; n != nil &&
			(n.heapIndex == 0 || x.partitionsByNoticeTime[n.heapIndex-1] != p ||
				x.partitionByNoticeID[n.NoticeID] != p) {
			m.fail("the notice of %+v is not where it should be", p)
		}
		if p.pendingNotice != nil {
			noticed++
		}
	}
	if owned != 0 || noticed != len(x.partitionsByNoticeTime) || noticed != len(x.partitionByNoticeID) {
		m.fail("%d owned partitions too many, %d notices of %d in the heap, %d to be found", owned, noticed, len(x.partitionsByNoticeTime), len(x.partitionByNoticeID))
	}
	for i := 1; i < len(x.partitionsByNoticeTime); i++ {
		if x.partitionsByNoticeTime[i].Before(x.partitionsByNoticeTime[(i-1)/2]) {
			m.fail("the notices are no heap")
		}
	}
}

// nothingDueBefore reports whether no deadline is before at or, if some is false, whether there is none at all.
func nothingDueBefore(m *Machine, at time.Duration, some bool) bool {
	early := func(t time.Duration) bool { return !some || t < at }
	if t, expires := m.idleExpiryTime(); expires && early(t) {
		return false
	}
	if m.retryProposalAt != 0 && m.inFlightBatch.uncommittedChangeCount == 0 && early(m.retryProposalAt) {
		return false
	}
	for _, mb := range m.members {
		if !mb.leaving && early(mb.removalDeadline()) {
			return false
		}
	}
	for p := range m.allPartitionStates() {
		if p.pendingNotice != nil && early(min(p.pendingNotice.deadline, p.pendingNotice.resendAt)) {
			return false
		}
	}
	return true
}

func runModel(t *testing.T, seed uint64, steps int) {
	t.Helper()
	step := 0
	defer func() {
		if r := recover(); r != nil {
			t.Fatalf("seed %d, step %d: %v", seed, step, r)
		}
	}()
	m := newModel(seed)
	for step = range steps {
		m.randomStep()
		m.checkMachine()
		if m.rng.IntN(200) == 0 {
			m.settle()
			m.faultsOff = false
		}
	}
	m.settle()
}

// A failure prints its seed. -first N -seeds 1 runs that seed alone, and -steps makes each run longer:
//
//	go test -run Model ./engine/coord/group -args -first 17 -seeds 1
var (
	first = flag.Uint64("first", 0, "first seed of the model test")
	seeds = flag.Uint64("seeds", 1000, "number of seeds of the model test")
	steps = flag.Int("steps", 1000, "steps of each seed of the model test")
)

func TestMachine_ModelHoldsUnderFaults(t *testing.T) {
	n := *seeds
	if testsize.Short(t) {
		n /= 10
	}
	for seed := *first; seed < *first+n; seed++ {
		runModel(t, seed, *steps)
	}
}
