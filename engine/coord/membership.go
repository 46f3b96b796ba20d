package coord

import (
	"cmp"
	"container/heap"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/group"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// membership runs the state machine of every consumer group (package group) and keeps its members' subscriptions. It
// feeds the machines requests, commits and time, and carries out their effects.
type membership struct {
	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State
	metaLog    *metaLog
	loopPauser *loopPauser
	sessions   *sessions
	// expireGroup requests the deletion of an idle group. markLogFailed marks the metadata log as permanently unusable.
	expireGroup   func(group uint16, idle time.Duration)
	markLogFailed func(reason string)

	groupsByID     map[uint16]*groupRunner
	groupsByTopic  map[uint16]map[uint16]*groupRunner // by topic and id
	subsByUniqueID map[uint64]*subscription           // live subscriptions, and those whose SUB waits
	deadlines      deadlineHeap
	// groupsAwaitingStart holds the new groups whose start positions are not committed yet. startingGroupOrder lists
	// their ids in order of creation. It may also have ids that have since left groupsAwaitingStart.
	groupsAwaitingStart changeQueue[uint16]
	startingGroupOrder  []uint16
	startingMembers     []startingMember
	// reservedCursorCount counts the cursors that uncommitted changes will add, such as new groups and joining
	// broadcast members. They already count toward the broker's limit on cursors.
	reservedCursorCount int
	effectsPool         []group.Effects // effect lists for deliverGroupEvent to reuse
}

// groupRunner holds the state machine of one group.
type groupRunner struct {
	id          uint16
	topic       uint16
	isBroadcast bool
	machine     *group.Machine
	subs        map[uint64]*subscription // subscriptions of current and joining members, by uniqueID
	deadline    time.Duration            // when the machine wants a Tick
	heapIndex   int                      // index in membership.deadlines; -1 without a deadline
	// proposalBatchNumber identifies the state machine's current batch of proposed changes. The outcome of a batch with
	// another number is stale, and is ignored.
	proposalBatchNumber uint64
	// handoverTimeoutCount counts the partition handovers that have timed out. nextHandoverLogAt is the earliest time
	// at which the next one is logged.
	handoverTimeoutCount uint64
	nextHandoverLogAt    time.Duration
	// isRetired is set once a mutation that removes all members is proposed; see queueConversion. The machine's own
	// changes may not follow that in the log. onVacated, if set, is called when no member has a partition any more.
	isRetired bool
	onVacated func()
}

const (
	// A notice is a control message from the broker to a member. Its id has the leader epoch in the upper bits.
	// noticeIDEpochShift leaves space for 2^32 notices of a group in each epoch.
	noticeIDEpochShift = 32
	// A member id has the group's id in its upper bits, which makes it unique in the broker. memberIDGroupShift leaves
	// space for 2^48 members of a group.
	memberIDGroupShift = 48
	// handoverLogInterval is the least time between two log records about a group's handover timeouts. One rebalance
	// can move thousands of partitions.
	handoverLogInterval = time.Minute
)

// createGroupRunner creates the state machine of a group from the group's committed metadata.
func (m *membership) createGroupRunner(g *metadata.Group) {
	m.loopPauser.noteProgress()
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
	h := &groupRunner{
		id: g.ID, topic: g.Topic, isBroadcast: s.Broadcast, subs: map[uint64]*subscription{}, heapIndex: -1,
	}
	h.machine = group.New(m.nodeStatus.leaseNow, group.Options{
		Group: g.ID, Topic: g.Topic, MaxMembers: m.maxMembers(s), Strategy: assignmentStrategy(s.Strategy),
		MemberBase: uint64(g.ID) << memberIDGroupShift, NoticeBase: uint64(m.nodeStatus.epoch) << noticeIDEpochShift,
		Broadcast: s.Broadcast, Shared: s.Shared, Handover: s.Handover, IdleExpiry: m.idleExpiry(g),
		Share: m.spreadPositionOf(g.Topic),
	}, st)
	if m.groupsByTopic[h.topic] == nil {
		m.groupsByTopic[h.topic] = make(map[uint16]*groupRunner)
	}
	m.groupsByID[h.id], m.groupsByTopic[h.topic][h.id] = h, h
	m.updateDeadline(h)
}

// applySettings applies a group's committed settings.
func (m *membership) applySettings(g *metadata.Group) {
	h := m.groupsByID[g.ID]
	m.deliverGroupEvent(h, &group.Event{
		Kind: group.Configure, Strategy: assignmentStrategy(g.Settings.Strategy), MaxMembers: m.maxMembers(&g.Settings),
		Handover: g.Settings.Handover, IdleExpiry: m.idleExpiry(g),
	})
	m.loopPauser.pauseAndGetControl().OnGroupConfigured(g.ID)
	for _, handle := range slices.Sorted(maps.Keys(h.subs)) {
		m.loopPauser.ensurePaused().SendLeaseTime(&h.subs[handle].Subscription)
	}
}

// resetIdleTime restarts a group's idle time.
func (m *membership) resetIdleTime(id uint16) {
	if h := m.groupsByID[id]; h != nil {
		m.deliverGroupEvent(h, &group.Event{Kind: group.Used})
	}
}

// endGroupSubscriptions ends the subscriptions of a group whose deletion has been proposed, including those that are
// still joining. The parameter why is the error for their clients, and wraps a protocol.ErrorCode.
func (m *membership) endGroupSubscriptions(id uint16, why error) {
	code, _ := protocol.CodeOf(why)
	if m.groupsAwaitingStart.inFlight(id) {
		m.finishGroupStart(id, why)
	}
	m.deliverGroupEvent(m.groupsByID[id], &group.Event{Kind: group.Close, Code: code, Text: port.ErrorText(why, code)})
}

// removeGroup forgets a group whose deletion is committed.
func (m *membership) removeGroup(id uint16) {
	h := m.groupsByID[id]
	delete(m.groupsByID, id)
	delete(m.groupsByTopic[h.topic], id)
	if len(m.groupsByTopic[h.topic]) == 0 {
		delete(m.groupsByTopic, h.topic)
	}
	if h.heapIndex >= 0 {
		heap.Remove(&m.deadlines, h.heapIndex)
	}
	m.loopPauser.pauseAndGetControl().OnGroupDeleted(id)
}

func (m *membership) endTopicSubscriptions(t *metadata.Topic) {
	for _, h := range m.groupsOfTopic(t.ID) {
		m.endGroupSubscriptions(h.id, fmt.Errorf("topic %s was deleted: %w", t.Name, protocol.CodeUnknownTopic))
	}
}

func (m *membership) removeGroupsOfTopic(topic uint16) {
	for _, h := range m.groupsOfTopic(topic) {
		m.removeGroup(h.id)
	}
}

// groupsOfTopic returns a topic's groups, sorted by id.
func (m *membership) groupsOfTopic(topic uint16) []*groupRunner {
	return slices.SortedFunc(maps.Values(m.groupsByTopic[topic]),
		func(a, b *groupRunner) int { return int(a.id) - int(b.id) })
}

// spreadPositionOf returns where a topic's partitions lie among all partitions of its spread topic. It returns the zero
// value for a plain topic.
func (m *membership) spreadPositionOf(topic uint16) group.Share {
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
		return reservedGroupIdleExpiry
	case g.Settings.Paused:
		return 0 // a paused group never expires, because someone intends to resume it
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

// deliverGroupEvent passes one event to a group's state machine, and carries out the resulting effects.
func (m *membership) deliverGroupEvent(h *groupRunner, ev *group.Event) {
	var fx group.Effects
	if n := len(m.effectsPool); n > 0 {
		fx, m.effectsPool = m.effectsPool[n-1], m.effectsPool[:n-1]
	}
	h.machine.Step(m.nodeStatus.leaseNow, ev, &fx)
	for i := 0; i < len(fx.List); i++ { // a refused proposal appends further effects
		m.applyEffect(h, &fx.List[i], &fx)
	}
	fx.Reset()
	m.effectsPool = append(m.effectsPool, fx)
	m.updateDeadline(h)
	if vacated := h.onVacated; vacated != nil && h.machine.Vacated() {
		h.onVacated = nil
		vacated()
	}
}

func (m *membership) applyEffect(h *groupRunner, e *group.Effect, fx *group.Effects) {
	s := m.subsByUniqueID[e.Session]
	switch e.Kind {
	case group.Propose:
		if h.isRetired || !m.proposeChanges(h, e.Changes) {
			h.machine.Step(m.nodeStatus.leaseNow, &group.Event{Kind: group.Refused}, fx)
		}
	case group.Answer:
		m.sendGroupResponse(e)
	case group.Send:
		if s != nil {
			m.sessions.push(s.client, e.Notice.AppendFrame(m.sessions.frameBuffer()))
		}
	case group.Confirmed:
		if s != nil {
			m.loopPauser.ensurePaused()
			s.AssignmentEpoch = e.AssignmentEpoch
		}
	case group.Install:
		if s != nil {
			m.loopPauser.pauseAndGetControl().AssignPartition(&s.Subscription, e.Partition, e.OwnershipEpoch)
		}
	case group.Drain:
		m.loopPauser.pauseAndGetControl().BeginRevocation(h.id, e.Member, e.Partition, e.OwnershipEpoch)
	case group.Remove:
		m.loopPauser.pauseAndGetControl().RevokePartition(h.id, e.Member, e.Partition, e.OwnershipEpoch, e.Graceful)
	case group.End:
		if s != nil {
			m.endSub(s, e.Code, e.Text, e.Graceful)
		}
	case group.Forget:
		m.loopPauser.pauseAndGetControl().OnBroadcastMemberGone(h.id, e.Member)
	case group.Overdue:
		m.onHandoverTimeout(h, e)
	case group.Expire:
		m.expireGroup(h.id, h.machine.Idle(m.nodeStatus.leaseNow))
	}
}

func (m *membership) onHandoverTimeout(h *groupRunner, e *group.Effect) {
	h.handoverTimeoutCount++
	if m.nodeStatus.monotonicNow < h.nextHandoverLogAt {
		return
	}
	h.nextHandoverLogAt = m.nodeStatus.monotonicNow + handoverLogInterval
	m.opts.Logger.Warn("partition handover timed out; its unfinished messages are redelivered to the new owner",
		logevent.HandoverTimedOut.Attr(), "group", m.meta.Group(h.id).Name, "topic", m.meta.Topic(h.topic).Name,
		"partition", e.Partition, "member", e.Member, "total", h.handoverTimeoutCount)
}

// proposeChanges appends a batch of a machine's changes to the metadata log. It reports false if the log refuses them.
func (m *membership) proposeChanges(h *groupRunner, changes []group.Change) bool {
	h.proposalBatchNumber++
	batch := h.proposalBatchNumber
	for i := range changes {
		ch := &changes[i]
		if mutant.Is("notice-before-commit") {
			m.startMemberCursors(h, ch, batch)
		}
		err := m.metaLog.propose(mutationOfGroupChange(h.id, ch), func(err error) {
			switch {
			case err != nil:
				m.reportBatchRefused(h, batch)
			case h.proposalBatchNumber != batch || mutant.Is("notice-before-commit"):
			case h.isBroadcast && ch.Kind == group.Joined:
				m.startMemberCursors(h, ch, batch)
			default:
				m.deliverGroupEvent(h, &group.Event{Kind: group.Committed})
			}
		})
		if err != nil {
			h.proposalBatchNumber++ // ignore the outcome of what was already proposed
			if i > 0 {
				// The state machine cannot recover from a batch of which the log has accepted only a part.
				m.markLogFailed("it accepted only part of a group membership change: " + err.Error())
			}
			return false
		}
	}
	return true
}

// reportBatchRefused tells a group's state machine that a batch of its proposed changes will not commit. It does
// nothing if that batch is no longer the current one.
func (m *membership) reportBatchRefused(h *groupRunner, batch uint64) {
	if h.proposalBatchNumber == batch {
		h.proposalBatchNumber++
		m.deliverGroupEvent(h, &group.Event{Kind: group.Refused})
	}
}

func mutationOfGroupChange(id uint16, ch *group.Change) metadata.Mutation {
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

// tick sends a Tick event to each group whose deadline has passed, and returns the next deadline.
func (m *membership) tick() (next time.Duration, due bool) {
	if mutant.Is("notice-before-commit") {
		m.admitStartedMembers()
	}
	for ticked := 0; len(m.deadlines) > 0; ticked++ {
		h := m.deadlines[0]
		if h.deadline > m.nodeStatus.leaseNow {
			return h.deadline, true
		}
		if ticked < len(m.groupsByID) { // a group that stays due forever must still count as a stall
			m.loopPauser.noteProgress()
		}
		for _, s := range h.subs {
			if s.Member != 0 {
				at := s.LastActiveAt() + s.ExtraSilence() // the session timeout counts from here
				h.machine.Step(m.nodeStatus.leaseNow, &group.Event{Kind: group.Touch, Member: s.Member, At: at}, nil)
			}
		}
		m.deliverGroupEvent(h, &group.Event{Kind: group.Tick})
	}
	return 0, false
}

// updateDeadline updates a group's place in the deadline heap to match its state machine's next deadline.
func (m *membership) updateDeadline(h *groupRunner) {
	switch at, ok := h.machine.Deadline(); {
	case m.groupsByID[h.id] != h:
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
type deadlineHeap []*groupRunner

func (x deadlineHeap) Len() int { return len(x) }

func (x deadlineHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(x[i].deadline, x[j].deadline), cmp.Compare(x[i].id, x[j].id)) < 0
}

func (x deadlineHeap) Swap(i, j int) {
	x[i], x[j] = x[j], x[i]
	x[i].heapIndex, x[j].heapIndex = i, j
}

func (x *deadlineHeap) Push(v any) {
	h := v.(*groupRunner)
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
