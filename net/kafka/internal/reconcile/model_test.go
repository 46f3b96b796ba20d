package reconcile

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const session = 45 * time.Second

var topicNames = []string{"a", "b", "c", "d"}

type fakeTopics map[string]Topic

func (f *fakeTopics) Find(name string) (Topic, bool) {
	t, ok := (*f)[name]
	return t, ok
}

// process is a client. It changes what it uses some time after it is told, and sends only the fields that changed.
type process struct {
	id, instance, assignor, pattern string
	names                           []string
	epoch                           int32
	told                            []Partition
	using                           map[Partition]bool
	sendAll, sendOwned              bool
	// A classic process joins when sendAll is set. An eager one gives up everything first.
	classic, eager bool
}

func (p *process) startOver() { p.epoch, p.told, p.using = JoinEpoch, nil, map[Partition]bool{} }

// model is a group, its stored rows and its clients.
type model struct {
	*rand.Rand
	group      *Group
	budget     *MemoryBudget
	now        time.Duration
	topics     *fakeTopics
	processes  []*process
	serial     int
	epoch      int32
	stored     map[string]*Member
	violations []string
	// damage is a planted fault in what is stored.
	damage func(*Member)
}

func (m *model) require(ok bool, format string, args ...any) {
	if !ok {
		m.violations = append(m.violations, fmt.Sprintf(format, args...))
	}
}

func storedCopy(m *Member) *Member {
	return &Member{
		ID: m.ID, InstanceID: m.InstanceID, Profile: m.Profile, Epoch: m.Epoch, PreviousEpoch: m.PreviousEpoch,
		Assigned: maps.Clone(m.Assigned), Revoking: maps.Clone(m.Revoking),
	}
}

// store writes the changes. A crash keeps a prefix of them and restarts the group.
func (m *model) store(crash bool) {
	changes := m.group.TakeChanges()
	if crash {
		changes = changes[:m.IntN(len(changes)+1)]
	}
	if !crash || len(changes) > 0 {
		m.epoch, _ = m.group.Epochs()
	}
	for _, c := range changes {
		delete(m.stored, c.MemberID)
		if c.Member != nil {
			m.stored[c.MemberID] = storedCopy(c.Member)
			m.damage(m.stored[c.MemberID])
		}
	}
	if crash {
		m.restart()
	}
}

func (m *model) restart() {
	m.budget = &MemoryBudget{Limit: MaxGroupBytes}
	m.group = New(m.budget, m.epoch)
	for id, member := range m.stored {
		m.require(m.group.LoadMember(m.now, session, storedCopy(member)), "%s is stored with another's partition", id)
	}
}

// matched returns the topics of a pattern, which here selects the names from itself onwards.
func (m *model) matched(pattern string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(*m.topics)), func(name string) bool {
		return pattern == "" || name < pattern
	})
}

func (m *model) send(h *Heartbeat, crash bool) Reply {
	defer m.store(crash)
	return m.group.Heartbeat(m.now, h, HeartbeatContext{m.topics, session})
}

// classicStep sends a heartbeat, or a join and a sync.
func (m *model) classicStep(p *process, lose, crash bool) {
	defer m.store(crash)
	c := HeartbeatContext{Topics: m.topics}
	if !p.sendAll && p.epoch != JoinEpoch {
		code := m.group.ClassicHeartbeat(m.now, p.id, p.instance, p.epoch, c)
		m.require(code != IllegalGeneration, "the generation of %s changed without a join", p.id)
		p.sendAll = code != OK && !lose && !crash
		if p.sendAll && code != RebalanceInProgress {
			p.startOver()
		}
		return
	}
	if p.eager {
		p.told, p.using = nil, map[Partition]bool{}
	}
	r := m.group.ClassicJoin(m.now, &Heartbeat{
		MemberID: p.id, InstanceID: p.instance, SubscribedTopics: p.names, OwnedPartitions: maps.Clone(p.using),
		RebalanceTimeout: time.Minute, Classic: &ClassicSettings{session, []string{"range"}},
	}, p.epoch == JoinEpoch, c)
	switch {
	case lose || crash:
	case r.Code != OK:
		p.startOver()
	default:
		p.epoch, p.sendAll = r.Epoch, false
		p.told, _ = m.group.ClassicSync(m.now, p.id, p.instance, p.epoch)
		for _, partition := range p.told {
			p.using[partition] = true
		}
	}
}

func (m *model) heartbeat(p *process, lose, crash bool) {
	if p.classic {
		m.classicStep(p, lose, crash)
		return
	}
	h := &Heartbeat{MemberID: p.id, Epoch: p.epoch, MatchedTopics: m.matched(p.pattern), MatchedPattern: p.pattern}
	p.sendAll = p.sendAll || p.epoch == JoinEpoch
	if p.sendAll {
		h.InstanceID, h.Assignor, h.RebalanceTimeout = p.instance, p.assignor, time.Minute
		h.SubscribedTopics, h.TopicPattern = p.names, new(p.pattern)
	}
	if p.sendAll || p.sendOwned {
		h.OwnedPartitions = maps.Clone(p.using)
	}
	r := m.send(h, crash)
	m.require(r.Code != FencedEpoch, "%s was fenced, though it only missed replies", p.id)
	switch {
	case lose || crash:
		p.sendAll = p.sendAll || m.IntN(2) == 0 // or it repeats the same request
	case r.Code != OK:
		p.startOver()
	default:
		m.require(r.Epoch >= p.epoch, "the epoch of %s fell from %d to %d", p.id, p.epoch, r.Epoch)
		p.epoch, p.sendAll, p.sendOwned = r.Epoch, false, false
		if r.Assignment != nil {
			p.told, p.sendOwned = r.Assignment, true
			for _, partition := range p.told {
				p.using[partition] = true
			}
		}
	}
}

// finishRevoking stops using what the process was told to give up.
func (p *process) finishRevoking() {
	before := len(p.using)
	maps.DeleteFunc(p.using, func(partition Partition, _ bool) bool { return !slices.Contains(p.told, partition) })
	p.sendOwned = p.sendOwned || len(p.using) < before
}

// pass advances the clock. A process that has timed out no longer counts as an owner, since its commits are refused.
func (m *model) pass(d time.Duration, crash bool) {
	m.now += d
	due := m.group.NextTickAt() <= m.now
	expired := m.group.Tick(m.now)
	m.require(due || len(expired) == 0, "%v expired before the group's deadline", expired)
	m.store(crash)
	for _, p := range m.processes {
		if slices.Contains(expired, p.id) && m.stored[p.id] == nil {
			p.told, p.using = nil, map[Partition]bool{}
		}
	}
}

func (m *model) subscribe(p *process) {
	p.names = slices.DeleteFunc(slices.Clone(topicNames), func(string) bool { return m.IntN(3) == 0 })
	p.pattern, p.assignor = []string{"", "", "b", "d"}[m.IntN(4)], []string{"", UniformAssignor, RangeAssignor}[m.IntN(3)]
	p.sendAll = true
	if p.classic {
		p.pattern = ""
	}
}

func (m *model) launch(slot int) {
	m.serial++
	p := &process{id: fmt.Sprint("m", m.serial), classic: m.IntN(3) == 0, eager: m.IntN(2) == 0}
	if slot%2 == 1 {
		p.instance = fmt.Sprint("static", slot)
	}
	p.startOver()
	m.subscribe(p)
	m.processes[slot] = p
}

// changeTopic creates, enlarges or deletes a topic.
func (m *model) changeTopic() {
	next, name := maps.Clone(*m.topics), topicNames[m.IntN(len(topicNames))]
	t, exists := next[name]
	m.serial++
	if !exists {
		copy(t.ID[:], fmt.Sprint(m.serial))
	}
	t.PartitionCount += 1 + m.Int32N(4)
	if next[name] = t; exists && m.IntN(3) == 0 {
		delete(next, name)
	}
	m.topics = &next
}

func (m *model) step() {
	slot, crash := m.IntN(len(m.processes)), m.IntN(15) == 0
	switch p, n := m.processes[slot], m.IntN(100); {
	case n < 60:
		m.heartbeat(p, m.IntN(4) == 0, crash)
	case n < 78:
		p.finishRevoking()
	case n < 80: // as in a large group
		m.group.nextTargetAt = m.now + largeGroupTargetInterval
	case n < 86:
		m.pass(time.Duration(m.IntN(30))*time.Second, crash)
	case n < 89:
		m.subscribe(p)
	case n < 93:
		m.changeTopic()
	case n < 96:
		m.send(&Heartbeat{MemberID: p.id, Epoch: LeaveEpoch - m.Int32N(2)}, crash)
		m.launch(slot)
	case n < 97: // killed
		m.launch(slot)
	default:
		p.startOver()
	}
}

// owners checks that no partition has two users, and that each user may commit.
func (m *model) owners() map[Partition]*process {
	owners := map[Partition]*process{}
	for _, p := range m.processes {
		for partition := range p.using {
			m.require(owners[partition] == nil, "two owners")
			owners[partition] = p
			member := m.group.Member(p.id)
			if p.classic && p.sendAll { // it may have missed its new generation
				continue
			}
			m.require(member != nil && member.CheckCommit(p.epoch, []Partition{partition}) == OK,
				"an owner's commit fails")
		}
	}
	return owners
}

func (m *model) faultFreeRound(d time.Duration) {
	for _, p := range m.processes {
		m.heartbeat(p, false, false)
		m.owners()
		p.finishRevoking()
	}
	m.pass(d, false)
}

// converge ends the faults. Once the dead have timed out, a few heartbeats must give every partition to a subscriber.
func (m *model) converge() {
	for range 5 {
		m.faultFreeRound(session / 5)
	}
	for range 8 { // a classic member needs two rounds for each step
		m.faultFreeRound(0)
	}
	m.require(m.group.State() == Stable && m.group.Len() == len(m.processes), "the group is %s", m.group.State())
	owners, subscribed := m.owners(), 0
	for name, t := range *m.topics {
		subscribers := slices.DeleteFunc(slices.Clone(m.processes), func(p *process) bool {
			return !slices.Contains(p.names, name) && !slices.Contains(m.matched(p.pattern), name)
		})
		for i := int32(0); i < t.PartitionCount && len(subscribers) > 0; i++ {
			owner := owners[Partition{t.ID, i}]
			m.require(slices.Contains(subscribers, owner), "no subscriber has %s/%d", name, i)
			for _, p := range subscribers {
				m.require(owner == nil || m.group.Assignor() == RangeAssignor || len(owner.using) <= len(p.using)+1,
					"%s/%d should move to %s", name, i, p.id)
			}
			subscribed++
		}
	}
	m.require(len(owners) == subscribed, "%d partitions are used, but %d subscribed", len(owners), subscribed)

	epoch := m.epoch
	m.restart()
	m.faultFreeRound(0)
	m.require(m.epoch == epoch && maps.Equal(owners, m.owners()), "a restart disturbed a stable group")
	m.pass(session, false)
	m.require(m.budget.Used == 0 && len(m.stored) == 0, "%d bytes and %d rows remain", m.budget.Used, len(m.stored))
}

func runModel(seed uint64, damage func(*Member)) (violations []string) {
	m := &model{
		Rand: rand.New(rand.NewPCG(seed, 0)), topics: &fakeTopics{}, stored: map[string]*Member{}, damage: damage,
		processes: make([]*process, 2+seed%5),
	}
	m.restart()
	for slot := range m.processes {
		m.launch(slot)
		m.changeTopic()
	}
	for range 400 {
		m.step()
		m.owners()
	}
	m.converge()
	return m.violations
}

func TestModel_NeverTwoOwnersAndConverges(t *testing.T) {
	for seed := range uint64(500) {
		if violations := runModel(seed, func(*Member) {}); len(violations) > 0 {
			t.Fatalf("seed %d: %s", seed, violations[0])
		}
	}
}

func TestModel_FindsTwoOwnersIfRevokingPartitionsAreNotStored(t *testing.T) {
	for seed := range uint64(20) {
		if slices.Contains(runModel(seed, func(m *Member) { m.Revoking = nil }), "two owners") {
			return
		}
	}
	t.Error("the model missed the fault")
}
