package coord

import (
	"cmp"
	"container/heap"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// membership runs the state machine of every consumer group (package group) and keeps its members' subscriptions. It
// feeds the machines requests, commits and time, and carries out their effects.
type membership struct {
	opts     *Options
	status   *status
	meta     *metadata.State
	log      *metaLog
	loops    *loopPauser
	sessions *sessions
	// expireGroup asks for the deletion of an idle group. failLog declares the metadata log unusable.
	expireGroup func(group uint16, idle time.Duration)
	failLog     func(reason string)

	byID      map[uint16]*groupHost
	byTopic   map[uint16]map[uint16]*groupHost // by topic and id
	byHandle  map[uint64]*subscription         // live subscriptions, and those whose SUB waits
	deadlines deadlineHeap
	// startingGroups holds the groups whose start is not committed yet. startOrder lists them, and some that have
	// started, in order of creation.
	startingGroups  changeQueue[uint16]
	startOrder      []uint16
	startingMembers []startingMember
	// reservedCursors counts the cursors of proposed groups and of joining broadcast members toward the limit.
	reservedCursors int
	freeEffects     []group.Effects // free effect lists
}

// groupHost holds the state machine of one group.
type groupHost struct {
	id        uint16
	topic     uint16
	broadcast bool
	machine   *group.Machine
	subs      map[uint64]*subscription // of its members and joiners, by handle
	deadline  time.Duration            // when the machine wants a Tick
	heapIndex int                      // in the heap; -1 without a deadline
	// batch numbers the machine's proposals, so that the outcome of one is not taken for that of a later one.
	batch uint64
	// handoverTimeouts is GroupStats.HandoverTimeouts; none is logged before nextLogAt.
	handoverTimeouts uint64
	nextLogAt        time.Duration
}

const (
	// noticeBaseShift allows 2^32 notices of a group in each epoch.
	noticeBaseShift = 32
	// memberBaseShift allows 2^48 members of a group. The group's id above them makes member ids unique in the broker.
	memberBaseShift = 48
	// handoverLogEvery limits the log records about a group's handovers: a rebalance can move thousands of partitions.
	handoverLogEvery = time.Minute
)

// hostGroup starts a group's machine from the metadata.
func (m *membership) hostGroup(g *metadata.Group) {
	st := group.State{
		MembershipEpoch: g.MembershipEpoch, AssignmentEpoch: g.AssignmentEpoch,
		LastOwnership: g.LastOwnership, LastMember: g.LastMember,
		Members: make([]group.MemberState, len(g.Members)), Parts: make([]group.PartState, len(g.Parts)),
	}
	for i, member := range g.Members {
		st.Members[i] = group.MemberState{ID: member.ID, JoinEpoch: member.JoinEpoch}
	}
	for i, p := range g.Parts {
		st.Parts[i] = group.PartState{Owner: p.Owner, OwnershipEpoch: p.OwnershipEpoch, Target: p.Target}
	}
	s := &g.Settings
	h := &groupHost{id: g.ID, topic: g.Topic, broadcast: s.Broadcast, subs: map[uint64]*subscription{}, heapIndex: -1}
	h.machine = group.New(m.status.now, group.Options{
		Group: g.ID, Topic: g.Topic, MaxMembers: m.maxMembers(s), Strategy: assignmentStrategy(s.Strategy),
		MemberBase: uint64(g.ID) << memberBaseShift, NoticeBase: uint64(m.status.epoch) << noticeBaseShift,
		Broadcast: s.Broadcast, Shared: s.Shared, Handover: s.Handover, IdleExpiry: m.idleExpiry(g),
		Share: m.shareOf(g.Topic),
	}, st)
	if m.byTopic[h.topic] == nil {
		m.byTopic[h.topic] = make(map[uint16]*groupHost)
	}
	m.byID[h.id], m.byTopic[h.topic][h.id] = h, h
	m.reschedule(h)
}

// applySettings applies a group's committed settings.
func (m *membership) applySettings(g *metadata.Group) {
	h := m.byID[g.ID]
	m.step(h, &group.Event{
		Kind: group.Configure, Strategy: assignmentStrategy(g.Settings.Strategy), MaxMembers: m.maxMembers(&g.Settings),
		Handover: g.Settings.Handover, IdleExpiry: m.idleExpiry(g),
	})
	m.loops.pausedDeliverer().GroupConfigured(g.ID)
	for _, handle := range slices.Sorted(maps.Keys(h.subs)) {
		m.loops.ensurePaused().SendLeaseTime(&h.subs[handle].Subscription)
	}
}

// markUsed restarts a group's idle time.
func (m *membership) markUsed(id uint16) {
	if h := m.byID[id]; h != nil {
		m.step(h, &group.Event{Kind: group.Used})
	}
}

// closeGroup ends the members and joiners of a group whose deletion is proposed. why wraps the code that they get.
func (m *membership) closeGroup(id uint16, why error) {
	code, _ := protocol.CodeOf(why)
	if m.startingGroups.inFlight(id) {
		m.endStart(id, why)
	}
	m.step(m.byID[id], &group.Event{Kind: group.Close, Code: code, Text: port.ErrorText(why, code)})
}

// removeGroup forgets a group whose deletion is committed.
func (m *membership) removeGroup(id uint16) {
	h := m.byID[id]
	delete(m.byID, id)
	delete(m.byTopic[h.topic], id)
	if len(m.byTopic[h.topic]) == 0 {
		delete(m.byTopic, h.topic)
	}
	if h.heapIndex >= 0 {
		heap.Remove(&m.deadlines, h.heapIndex)
	}
	m.loops.pausedDeliverer().GroupDeleted(id)
}

func (m *membership) closeTopic(t *metadata.Topic) {
	for _, h := range m.groupsOfTopic(t.ID) {
		m.closeGroup(h.id, fmt.Errorf("topic %s was deleted: %w", t.Name, protocol.CodeUnknownTopic))
	}
}

func (m *membership) removeTopic(topic uint16) {
	for _, h := range m.groupsOfTopic(topic) {
		m.removeGroup(h.id)
	}
}

// groupsOfTopic returns a topic's groups, sorted by id.
func (m *membership) groupsOfTopic(topic uint16) []*groupHost {
	return slices.SortedFunc(maps.Values(m.byTopic[topic]), func(a, b *groupHost) int { return int(a.id) - int(b.id) })
}

// shareOf returns the place of a topic's partitions in its spread topic, or the zero value for a plain topic.
func (m *membership) shareOf(topic uint16) group.Share {
	if t := m.meta.Topic(topic); t != nil {
		if r := m.meta.Routes().Find(t.Name); r != nil {
			return group.Share{FirstPartition: r.FirstPartition(r.Local), TopicPartitions: r.Partitions()}
		}
	}
	return group.Share{}
}

func (m *membership) maxMembers(s *metadata.GroupSettings) int {
	return cmp.Or(int(s.MaxMembers), max(m.opts.MaxMembers, 0))
}

func (m *membership) idleExpiry(g *metadata.Group) time.Duration {
	switch {
	case m.meta.Topic(g.Topic).Reserves(g):
		return reservationExpiry
	case g.Settings.Paused:
		return 0 // whoever paused it means to resume it
	}
	return g.Settings.IdleExpiry
}

func assignmentStrategy(s metadata.Strategy) group.Strategy {
	switch s {
	case metadata.StrategyAveragely:
		return group.Averagely
	case metadata.StrategyCircle:
		return group.Circle
	default:
		return group.Sticky
	}
}

// step gives a group one event and carries out the effects.
func (m *membership) step(h *groupHost, ev *group.Event) {
	var fx group.Effects
	if n := len(m.freeEffects); n > 0 {
		fx, m.freeEffects = m.freeEffects[n-1], m.freeEffects[:n-1]
	}
	h.machine.Step(m.status.now, ev, &fx)
	for i := 0; i < len(fx.List); i++ { // a refused proposal appends further effects
		m.applyEffect(h, &fx.List[i], &fx)
	}
	fx.Reset()
	m.freeEffects = append(m.freeEffects, fx)
	m.reschedule(h)
}

func (m *membership) applyEffect(h *groupHost, e *group.Effect, fx *group.Effects) {
	s := m.byHandle[e.Session]
	switch e.Kind {
	case group.Propose:
		if !m.proposeChanges(h, e.Changes) {
			h.machine.Step(m.status.now, &group.Event{Kind: group.Refused}, fx)
		}
	case group.Answer:
		m.respond(e)
	case group.Send:
		if s != nil {
			m.sessions.push(s.client, e.Notice.AppendFrame(m.sessions.frameBuffer()))
		}
	case group.Confirmed:
		if s != nil {
			m.loops.ensurePaused()
			s.AssignmentEpoch = e.AssignmentEpoch
		}
	case group.Install:
		if s != nil {
			m.loops.pausedDeliverer().Own(&s.Subscription, e.Partition, e.OwnershipEpoch)
		}
	case group.Drain:
		m.loops.pausedDeliverer().Drain(h.id, e.Member, e.Partition, e.OwnershipEpoch)
	case group.Remove:
		m.loops.pausedDeliverer().Disown(h.id, e.Member, e.Partition, e.OwnershipEpoch, e.Graceful)
	case group.End:
		if s != nil {
			m.endSub(s, e.Code, e.Text, e.Graceful)
		}
	case group.Forget:
		m.loops.pausedDeliverer().MemberGone(h.id, e.Member)
	case group.Overdue:
		m.onHandoverTimeout(h, e)
	case group.Expire:
		m.expireGroup(h.id, h.machine.Idle(m.status.now))
	}
}

func (m *membership) onHandoverTimeout(h *groupHost, e *group.Effect) {
	h.handoverTimeouts++
	if m.status.realNow < h.nextLogAt {
		return
	}
	h.nextLogAt = m.status.realNow + handoverLogEvery
	m.opts.Logger.Warn("partition handover timed out; its unfinished messages are redelivered to the new owner",
		logevent.HandoverTimedOut.Attr(), "group", m.meta.Group(h.id).Name, "topic", m.meta.Topic(h.topic).Name,
		"partition", e.Partition, "member", e.Member, "total", h.handoverTimeouts)
}

// proposeChanges appends a batch of a machine's changes to the metadata log. It reports false if the log refuses them.
func (m *membership) proposeChanges(h *groupHost, changes []group.Change) bool {
	h.batch++
	batch := h.batch
	for i := range changes {
		ch := &changes[i]
		if mutant.Is("notice-before-commit") {
			m.startMemberCursors(h, ch, batch)
		}
		err := m.log.propose(mutationOf(h.id, ch), func(err error) {
			switch {
			case err != nil:
				m.refuseBatch(h, batch)
			case h.batch != batch || mutant.Is("notice-before-commit"):
			case h.broadcast && ch.Kind == group.Joined:
				m.startMemberCursors(h, ch, batch)
			default:
				m.step(h, &group.Event{Kind: group.Committed})
			}
		})
		if err != nil {
			h.batch++ // ignore the outcome of what was already proposed
			if i > 0 {
				// The machine has no state for half a batch in the log.
				m.failLog("it accepted only part of a group membership change: " + err.Error())
			}
			return false
		}
	}
	return true
}

// refuseBatch tells a machine, once, that its current batch will not commit.
func (m *membership) refuseBatch(h *groupHost, batch uint64) {
	if h.batch == batch {
		h.batch++
		m.step(h, &group.Event{Kind: group.Refused})
	}
}

func mutationOf(id uint16, ch *group.Change) metadata.Mutation {
	switch ch.Kind {
	case group.Joined:
		return &metadata.MemberJoined{Group: id, Member: ch.Member, MembershipEpoch: ch.MembershipEpoch}
	case group.Left:
		return &metadata.MemberLeft{Group: id, Member: ch.Member, MembershipEpoch: ch.MembershipEpoch}
	case group.Assigned:
		m := &metadata.Assigned{Group: id, MembershipEpoch: ch.MembershipEpoch, AssignmentEpoch: ch.AssignmentEpoch,
			Parts: make([]metadata.AssignedPart, len(ch.Parts))}
		for i, p := range ch.Parts {
			m.Parts[i] = metadata.AssignedPart{
				Partition: p.Partition, Member: p.Member, OwnershipEpoch: p.OwnershipEpoch,
			}
		}
		return m
	default:
		panic("coord: a group change of an unknown kind")
	}
}

// tick steps the groups whose deadline has passed, and returns the next deadline.
func (m *membership) tick() (next time.Duration, due bool) {
	if mutant.Is("notice-before-commit") {
		m.admitStartedMembers()
	}
	for len(m.deadlines) > 0 {
		h := m.deadlines[0]
		if h.deadline > m.status.now {
			return h.deadline, true
		}
		for _, s := range h.subs {
			if s.Member != 0 {
				at := s.LastOp() + s.ExtraSilence() // the session timeout counts from here
				h.machine.Step(m.status.now, &group.Event{Kind: group.Touch, Member: s.Member, At: at}, nil)
			}
		}
		m.step(h, &group.Event{Kind: group.Tick})
	}
	return 0, false
}

// reschedule updates a group's place in the heap.
func (m *membership) reschedule(h *groupHost) {
	switch at, ok := h.machine.Deadline(); {
	case m.byID[h.id] != h:
	case !ok && h.heapIndex >= 0:
		heap.Remove(&m.deadlines, h.heapIndex)
	case !ok:
	case h.heapIndex < 0:
		h.deadline = at
		heap.Push(&m.deadlines, h)
	case at != h.deadline:
		h.deadline = at
		heap.Fix(&m.deadlines, h.heapIndex)
	}
}

// deadlineHeap is a heap.Interface that orders groups by deadline, then by id.
type deadlineHeap []*groupHost

func (x deadlineHeap) Len() int { return len(x) }

func (x deadlineHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(x[i].deadline, x[j].deadline), cmp.Compare(x[i].id, x[j].id)) < 0
}

func (x deadlineHeap) Swap(i, j int) {
	x[i], x[j] = x[j], x[i]
	x[i].heapIndex, x[j].heapIndex = i, j
}

func (x *deadlineHeap) Push(v any) {
	h := v.(*groupHost)
	h.heapIndex = len(*x)
	*x = append(*x, h)
}

func (x *deadlineHeap) Pop() any {
	old := *x
	h := old[len(old)-1]
	old[len(old)-1] = nil
	*x = old[:len(old)-1]
	h.heapIndex = -1
	return h
}
