package membership

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var (
	modelSeeds = flag.Uint64("seeds", 200, "seeds of the model test")
	modelFirst = flag.Uint64("first", 0, "first seed of the model test")
	modelSteps = flag.Int("steps", 1500, "steps per seed of the model test")
)

const modelPartitions = 12

// process is a simulated consumer. It sees only the replies that reach it.
type process struct {
	id                  Identity
	cooperative, modern bool
	generation          int32
	waiting             Ticket
	syncing             bool // the waiting request is a Sync
	mustJoin, mustSync  bool
	assignments         map[string][]byte // what it will send as the leader
	owned               []byte
	ownedIn             int32 // the generation that assigned them
	heard               time.Duration
	busyUntil           time.Duration // a slow handler keeps it from joining, while heartbeats and commits go on
	terminated          bool
}

// model runs consumers against a group under pauses, crashes, duplicate instances and lost replies. It checks, from the outside, that a
// generation has one leader and one assignment, that only a partition's latest owner can commit, that a live member is not expired early, and
// that the group converges once the faults stop.
type model struct {
	*testing.T
	rand      *rand.Rand
	group     *Group
	now       time.Duration
	tickets   Ticket
	processes []*process
	open      map[Ticket]*process
	faults    bool

	newest    int32
	protocols map[int32]string
	owners    [modelPartitions]*process // who was last given each partition
	seen      map[Code]int
}

func (m *model) start() {
	p := &process{cooperative: m.rand.IntN(2) == 0, modern: m.rand.IntN(2) == 0, mustJoin: true, generation: -1}
	if m.rand.IntN(3) == 0 {
		p.id.InstanceID = fmt.Sprint("instance-", m.rand.IntN(3))
	}
	m.processes = append(m.processes, p)
}

func (m *model) ticket(p *process, syncing bool) Ticket {
	m.tickets++
	p.waiting, p.syncing, m.open[m.tickets] = m.tickets, syncing, p
	return m.tickets
}

// act has a process send its next request.
func (m *model) act(p *process) {
	switch {
	case p.waiting != 0:
	case p.mustJoin && (m.now >= p.busyUntil || p.generation < 0): // it has no handler before it has joined
		if !p.cooperative {
			p.owned = nil
		}
		protocols := []Protocol{{"sticky", p.owned}, {"range", p.owned}}
		if !p.cooperative {
			protocols = protocols[1:]
		}
		t := m.ticket(p, false)
		m.group.Join(m.now, JoinRequest{
			Ticket: t, Identity: p.id, NewMemberID: fmt.Sprint("m", t), RequireMemberID: p.modern, CanSkipAssignment: p.modern,
			ProtocolType: "consumer", Protocols: protocols, SessionTimeout: session, RebalanceTimeout: 2 * session,
		})
	case p.mustSync && !p.mustJoin:
		m.group.Sync(m.now, SyncRequest{Ticket: m.ticket(p, true), Identity: p.id, Generation: p.generation, Assignments: p.assignments})
	case m.rand.IntN(2) == 0:
		m.react(p, m.group.Heartbeat(m.now, p.id, p.generation))
	default:
		code := m.group.CheckOffsetCommit(m.now, p.id, p.generation)
		if code == OK && p.generation < m.newest {
			m.Fatalf("%v committed in generation %d after generation %d began", p.id, p.generation, m.newest)
		}
		for _, partition := range p.owned {
			if code == OK && m.owners[partition] != p {
				m.Fatalf("%v committed partition %d of generation %d, which has moved to %v", p.id, partition, p.ownedIn, m.owners[partition].id)
			}
		}
		m.react(p, code)
	}
}

func (m *model) react(p *process, code Code) {
	m.seen[code]++
	switch code {
	case OK:
		p.heard = m.now
	case RebalanceInProgress, MemberIDRequired:
		p.mustJoin = true
	case IllegalGeneration:
		p.mustJoin, p.owned = true, nil
	case UnknownMember:
		p.mustJoin, p.owned, p.id.MemberID = true, nil, ""
	case FencedInstance:
		p.terminated = true
	default:
		m.Fatalf("%v got code %d", p.id, code)
	}
}

func (m *model) receive(r Reply) {
	p := m.open[r.Ticket]
	if p == nil {
		m.Fatalf("reply to a request that is not open: %+v", r)
	}
	delete(m.open, r.Ticket)
	if p.waiting != r.Ticket || p.terminated {
		return
	}
	p.waiting = 0
	if m.faults && m.rand.IntN(20) == 0 {
		return // lost: the process will send the request again
	}
	m.react(p, r.Code)
	switch {
	case r.Code == MemberIDRequired:
		p.id.MemberID = r.MemberID
	case r.Code != OK:
	case p.syncing:
		m.synced(p, r)
	default:
		m.joined(p, r)
	}
}

func (m *model) joined(p *process, r Reply) {
	if r.Generation < m.newest || (r.Protocol == "sticky" && !p.cooperative) {
		m.Fatalf("%v joined with %+v after generation %d", p.id, r, m.newest)
	}
	if protocol, known := m.protocols[r.Generation]; known && protocol != r.Protocol {
		m.Fatalf("generation %d has the protocols %s and %s", r.Generation, protocol, r.Protocol)
	}
	if leads := r.LeaderMemberID == r.MemberID; leads != slices.ContainsFunc(r.Members, func(x Member) bool { return x.MemberID == r.MemberID }) {
		m.Fatalf("exactly the leader must get the members: %+v", r)
	}
	m.newest, m.protocols[r.Generation] = r.Generation, r.Protocol
	p.id.MemberID, p.generation, p.mustJoin, p.mustSync, p.assignments = r.MemberID, r.Generation, false, true, nil
	if len(r.Members) > 0 && !r.SkipAssignment {
		p.assignments = assignCooperatively(r.Members)
	}
}

// assignCooperatively deals the partitions round-robin, but withholds those that another member still claims.
func assignCooperatively(members []Member) map[string][]byte {
	assignments := map[string][]byte{}
	for partition := range byte(modelPartitions) {
		to := members[int(partition)%len(members)].MemberID
		if !slices.ContainsFunc(members, func(x Member) bool { return x.MemberID != to && slices.Contains(x.Metadata, partition) }) {
			assignments[to] = append(assignments[to], partition)
		}
	}
	return assignments
}

func (m *model) synced(p *process, r Reply) {
	for _, partition := range r.Assignment {
		if o := m.owners[partition]; o != nil && o != p && o.ownedIn == p.generation && slices.Contains(o.owned, partition) &&
			(p.id.InstanceID == "" || o.id.InstanceID != p.id.InstanceID) {
			m.Fatalf("generation %d gave partition %d to %v and %v", p.generation, partition, o.id, p.id)
		}
		m.owners[partition] = p
	}
	// A member that gives up partitions joins again, so that they can be assigned.
	p.mustJoin = slices.ContainsFunc(p.owned, func(partition byte) bool { return !slices.Contains(r.Assignment, partition) })
	p.owned, p.ownedIn, p.mustSync = r.Assignment, p.generation, false
}

func (m *model) pass(d time.Duration) {
	for end := m.now + d; ; {
		m.now = max(m.now, min(m.group.NextTickAt(), end))
		if m.group.NextTickAt() > m.now {
			return
		}
		overdue := m.group.phaseDeadline <= m.now
		for _, id := range m.group.Tick(m.now) {
			for _, p := range m.processes {
				if p.id.MemberID == id && !overdue && m.now < p.heard+session {
					m.Fatalf("%v expired at %v, but was heard at %v", p.id, m.now, p.heard)
				}
			}
		}
		if m.group.NextTickAt() <= m.now {
			m.Fatalf("Tick at %v left the deadline at %v", m.now, m.group.NextTickAt())
		}
		m.settle()
	}
}

func (m *model) fault(p *process) {
	switch m.rand.IntN(6) {
	case 0: // a crash that the broker does not notice
		p.terminated = true
	case 1:
		m.group.Leave(m.now, p.id)
		p.terminated = true
	case 2:
		p.busyUntil = m.now + 5*session
	case 3: // the client times out and retries on another connection
		p.waiting = 0
	case 4:
		m.pass(time.Duration(m.rand.Int64N(int64(session))))
	default:
		p.mustJoin = true
	}
}

// settle delivers the replies and checks the group's own bookkeeping.
func (m *model) settle() {
	for _, r := range m.group.TakeReplies() {
		m.receive(r)
	}
	m.processes = slices.DeleteFunc(m.processes, func(p *process) bool { return p.terminated })
	g, waiting := m.group, 0
	bytes := len(g.pendingMemberIDs) * memberOverhead
	for _, x := range g.members {
		bytes += x.memoryBytes() + len(x.assignment)
		if x.hasWaitingRequest() {
			waiting++
		} else if g.nextTickAt > x.sessionDeadline {
			m.Fatalf("the deadline %v is after the expiry of %v at %v", g.nextTickAt, x.Identity, x.sessionDeadline)
		}
	}
	if bytes != g.budget.Used || waiting != len(m.open) || len(g.byID) != len(g.members) || (g.state == Empty) != (len(g.members) == 0) {
		m.Fatalf("%d bytes and %d open requests, but the group is %+v", bytes, len(m.open), g)
	}
}

// converge runs without faults for longer than any timeout. Then every process must be a member, and every partition have one owner.
func (m *model) converge() {
	m.faults = false
	for round := range 200 {
		for _, p := range slices.Clone(m.processes) {
			// The leader asks for one more rebalance, for partitions that it withheld on behalf of a member that has since crashed.
			p.mustJoin = p.mustJoin || (round == 150 && m.group.leader != nil && p.id == m.group.leader.Identity)
			if !p.terminated {
				m.act(p)
				m.settle()
			}
		}
		m.pass(time.Second)
	}
	var owned []byte
	for _, p := range m.processes {
		owned = append(owned, p.owned...)
	}
	slices.Sort(owned)
	if n := len(m.processes); len(m.group.members) != n || len(m.open) > 0 ||
		(n > 0 && (m.group.state != Stable || len(owned) != modelPartitions || len(slices.Compact(owned)) != modelPartitions)) {
		m.Fatalf("%d processes own %v; the group is %v with %d members", n, owned, m.group.state, len(m.group.members))
	}
	m.processes = nil
	m.pass(2 * session)
	if !m.group.Unused() || m.group.budget.Used != 0 || m.group.NextTickAt() != Never {
		m.Fatalf("after all sessions ended the group is %+v", m.group)
	}
}

func TestModel_GroupStaysSafeAndConverges(t *testing.T) {
	seen := map[Code]int{}
	for seed := *modelFirst; seed < *modelFirst+*modelSeeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			m := &model{
				T: t, rand: rand.New(rand.NewPCG(seed, 0)), group: New(&MemoryBudget{Limit: MaxGroupBytes}), faults: true,
				open: map[Ticket]*process{}, protocols: map[int32]string{}, seen: seen,
			}
			for range *modelSteps {
				switch roll, n := m.rand.IntN(100), len(m.processes); {
				case n == 0 || (roll < 2 && n < 8):
					m.start()
				case roll < 6:
					m.fault(m.processes[m.rand.IntN(n)])
				case roll < 25:
					m.pass(time.Duration(m.rand.Int64N(int64(2 * time.Second))))
				default:
					m.act(m.processes[m.rand.IntN(n)])
				}
				m.settle()
			}
			m.converge()
		})
	}
	for _, code := range []Code{OK, RebalanceInProgress, MemberIDRequired, IllegalGeneration, UnknownMember, FencedInstance} {
		if *modelSeeds >= 100 && seen[code] == 0 {
			t.Errorf("no run produced code %d", code)
		}
	}
}
