package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Group is the state machine of one consumer group. It is not safe for concurrent use. Groups that share a MemoryBudget
// must not be used concurrently either.
type Group struct {
	// epoch rises with every change that needs a new target assignment. targetEpoch is the epoch for which the current
	// target was computed.
	epoch, targetEpoch int32
	// nextTargetAt is the earliest time at which a new target assignment may be computed. Until then, members move
	// towards the old one.
	nextTargetAt time.Duration

	members map[string]*Member
	// heldPartitions is the set of partitions that are in some member's Assigned or Revoking.
	heldPartitions map[Partition]bool

	// topics caches the subscribed topics that exist. topicSource is the set of topics in which they were looked up, or
	// nil if they have to be looked up again.
	topics      map[string]Topic
	topicSource TopicSource
	// justLoaded is set if the members were loaded from storage, and no heartbeat has computed the target since.
	justLoaded bool

	budget           *MemoryBudget
	usedBytes        int
	nextTickAt       time.Duration
	changedMemberIDs []string
}

// New returns an empty group that continues from an epoch, which is 0 for a new group.
func New(budget *MemoryBudget, epoch int32) *Group {
	epoch = max(epoch, 1) // as in Kafka, the empty assignment has epoch 1
	return &Group{
		epoch: epoch, targetEpoch: epoch, members: map[string]*Member{}, heldPartitions: map[Partition]bool{},
		budget: budget, nextTickAt: Never,
	}
}

// LoadMember adds a member that was read from storage, and restarts its timeouts. The group takes ownership of m. The
// result is false if another member holds one of its partitions. The group is then unusable.
func (g *Group) LoadMember(now, sessionTimeout time.Duration, m *Member) bool {
	m.target, m.atTarget = SortedPartitions(m.Assigned), true
	for _, p := range append(SortedPartitions(m.Revoking), m.target...) {
		if g.heldPartitions[p] {
			return false
		}
		g.heldPartitions[p] = true
	}
	m.revokeDeadline = now + m.RebalanceTimeout
	g.members[m.ID], g.justLoaded = m, true
	g.extendSession(now, m, sessionTimeout)
	g.setUsedBytes(g.usedBytes + m.memoryBytes() + partitionOverhead*(len(m.Assigned)+len(m.Revoking)))
	return true
}

// TakeChanges returns the members that have changed since the last call. The caller must store the group's epoch first,
// and then the changes in order. The group can be restored even if only a prefix of the list was stored.
func (g *Group) TakeChanges() (list []MemberChange) {
	for _, id := range slices.Compact(g.changedMemberIDs) {
		list = append(list, MemberChange{id, g.members[id]})
	}
	g.changedMemberIDs = nil
	return list
}

// Epochs returns the group's epoch, and the epoch for which its target assignment was computed.
func (g *Group) Epochs() (group, target int32) { return g.epoch, g.targetEpoch }

// Len returns the number of members.
func (g *Group) Len() int { return len(g.members) }

// Member returns a member, or nil. The caller must not modify it.
func (g *Group) Member(id string) *Member { return g.members[id] }

// StaticMember returns the member that has an instance id, or nil.
func (g *Group) StaticMember(instanceID string) *Member {
	if instanceID == "" {
		return nil
	}
	for _, m := range g.members {
		if m.InstanceID == instanceID {
			return m
		}
	}
	return nil
}

// Members returns the members sorted by instance id, or by member id if they have none. A static member thus keeps its
// place when it restarts.
func (g *Group) Members() []*Member {
	return slices.SortedFunc(maps.Values(g.members), func(a, b *Member) int {
		return cmp.Or(cmp.Compare(cmp.Or(a.InstanceID, a.ID), cmp.Or(b.InstanceID, b.ID)), cmp.Compare(a.ID, b.ID))
	})
}

// Topics returns the sorted union of the subscriptions.
func (g *Group) Topics() []string {
	names := map[string]bool{}
	var last []string
	for _, m := range g.members {
		if topics := m.topics(); !slices.Equal(topics, last) {
			for _, name := range topics {
				names[name] = true
			}
			last = topics
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// Assignor returns the assignor that most members ask for. UniformAssignor wins a tie.
func (g *Group) Assignor() string {
	votes := map[string]int{}
	for _, m := range g.members {
		votes[m.Assignor]++
	}
	if votes[RangeAssignor] > votes[UniformAssignor] {
		return RangeAssignor
	}
	return UniformAssignor
}

// State returns the group's phase.
func (g *Group) State() State {
	switch {
	case len(g.members) == 0:
		return Empty
	case g.targetEpoch != g.epoch:
		return Assigning
	}
	for _, m := range g.members {
		if m.Epoch != g.epoch || !m.atTarget || len(m.Revoking) > 0 {
			return Reconciling
		}
	}
	return Stable
}

// NextTickAt returns when to call Tick next. The time may be earlier than necessary, but is never too late.
func (g *Group) NextTickAt() time.Duration { return g.nextTickAt }

// Tick removes the members that have missed their session timeout or their rebalance timeout, and returns their ids.
func (g *Group) Tick(now time.Duration) (expired []string) {
	g.nextTickAt = Never
	for _, m := range g.Members() {
		if m.deadline() <= now {
			g.remove(m)
			expired = append(expired, m.ID)
		} else {
			g.nextTickAt = min(g.nextTickAt, m.deadline())
		}
	}
	return expired
}

// Remove removes a member of either protocol. A static member may be named by its instance id alone.
func (g *Group) Remove(memberID, instanceID string) Code {
	if m := g.StaticMember(instanceID); m != nil && memberID == "" {
		memberID = m.ID
	}
	m, code := g.findMember(memberID, instanceID)
	if code == OK {
		g.remove(m)
	}
	return code
}

func (g *Group) findMember(memberID, instanceID string) (*Member, Code) {
	switch m := g.members[memberID]; {
	case m != nil && (instanceID == "" || instanceID == m.InstanceID):
		return m, OK
	case g.StaticMember(instanceID) != nil:
		return nil, FencedInstance
	}
	return nil, UnknownMember
}

func (g *Group) remove(m *Member) {
	g.freePartitions(m.Assigned)
	g.freePartitions(m.Revoking)
	delete(g.members, m.ID)
	g.markChanged(m)
	g.epoch++
	g.topicSource = nil
	g.setUsedBytes(g.usedBytes - m.memoryBytes())
	if len(g.members) == 0 {
		g.topics, g.heldPartitions, g.targetEpoch = nil, map[Partition]bool{}, g.epoch
		g.setUsedBytes(0)
	}
}

// extendSession restarts a member's session timeout.
func (g *Group) extendSession(now time.Duration, m *Member, sessionTimeout time.Duration) {
	if m.Classic != nil {
		sessionTimeout = m.Classic.SessionTimeout
	}
	m.sessionDeadline = now + sessionTimeout
	g.nextTickAt = min(g.nextTickAt, m.deadline())
}

func (g *Group) freePartitions(partitions map[Partition]int32) {
	for p := range partitions {
		delete(g.heldPartitions, p)
	}
}

func (g *Group) markChanged(m *Member) { g.changedMemberIDs = append(g.changedMemberIDs, m.ID) }

func (g *Group) setUsedBytes(bytes int) {
	g.budget.Used += bytes - g.usedBytes
	g.usedBytes = bytes
}
