package groups

import (
	"cmp"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// groupsView gives access to all that a node knows about the groups. On a follower it has no members. On the leader it
// may be used only while leaderTerm.mu is held.
type groupsView struct {
	offsets        *offsetStore
	topics         topicIndex
	groupRecords   map[string]groupRecord
	classicGroups  map[string]*classicGroup
	consumerGroups map[string]*consumerGroup
}

func (t *leaderTerm) viewGroups(o *offsetStore, index topicIndex) groupsView {
	return groupsView{o, index, t.catalog.groupRecords, t.classicGroups, t.catalog.consumerGroups}
}

// groupSummary describes a group at one moment.
type groupSummary struct {
	name   string
	exists bool
	kind   groupType
	// state is Kafka's name for the group's state.
	state                      string
	generation, targetEpoch    int32
	protocolType, protocolName string
	// classicMembers is set for a classic group, and consumerMembers for a consumer group. summarize does not fill in
	// consumerMembers, so callers that need them must.
	classicMembers  []membership.Member
	consumerMembers []consumerMember
	// topics is the sorted list of the topics in which the group has offsets or subscribers.
	topics []string
}

// consumerMember is a copy of a member of the consumer protocol.
type consumerMember struct {
	reconcile.Profile
	id, instanceID string
	epoch          int32
	// heldPartitions has the member's assigned partitions and those that it is still giving up. targetPartitions has
	// those that it should own once the rebalance is complete.
	heldPartitions, targetPartitions []reconcile.Partition
}

// names returns the sorted names of the groups that have members, offsets, a type or configs.
func (all groupsView) names() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(all.classicGroups)), maps.Keys(all.offsets.byGroup))
	names = slices.AppendSeq(names, maps.Keys(all.groupRecords))
	slices.Sort(names)
	return slices.Compact(names)
}

// summarize describes a group. For a share group, the summary has only the type.
func (all groupsView) summarize(name string) groupSummary {
	s := groupSummary{name: name, state: membership.Empty.String(), topics: all.offsets.topicNamesOf(name, all.topics)}
	if stored := all.offsets.byGroup[name]; stored != nil {
		s.exists, s.protocolType = true, stored.protocolType
	}
	if record := all.groupRecords[name]; record.kind != classicType {
		s.exists, s.kind, s.protocolType = true, record.kind, record.kind.String()
		s.generation, s.targetEpoch, s.protocolName = record.epoch, record.epoch, reconcile.UniformAssignor
	}
	if g := all.consumerGroups[name]; g != nil {
		s.generation, s.targetEpoch = g.Epochs()
		s.state, s.protocolName, s.topics = string(g.State()), g.Assignor(), append(s.topics, g.Topics()...)
	}
	if g := all.classicGroups[name]; g != nil && (s.kind == classicType || !g.Unused()) {
		protocolType, protocol := g.Protocol()
		s.exists, s.kind, s.state = true, classicType, g.State().String()
		s.protocolType, s.protocolName = cmp.Or(protocolType, s.protocolType), protocol
		s.generation, s.classicMembers, s.topics = g.Generation(), g.Members(), append(s.topics, g.Topics()...)
	}
	slices.Sort(s.topics)
	s.topics = slices.Compact(s.topics)
	return s
}

// addStarts adds what only the group's starts show. Kafka's own requests describe a group without them.
func (s *groupSummary) addStarts(starts *startTable, index topicIndex) {
	if g := starts.byGroup[s.name]; g != nil && s.kind != shareType {
		s.exists, s.protocolType = true, cmp.Or(s.protocolType, g.protocolType)
		s.topics = append(s.topics, starts.topicNamesOf(s.name, index)...)
		slices.Sort(s.topics)
		s.topics = slices.Clone(slices.Compact(s.topics))
	}
}

func (all groupsView) consumerMembers(name string) (list []consumerMember) {
	if g := all.consumerGroups[name]; g != nil {
		for _, m := range g.Members() {
			list = append(list, consumerMember{
				Profile: m.Profile, id: m.ID, instanceID: m.InstanceID, epoch: m.Epoch,
				heldPartitions: reconcile.SortedPartitions(m.Assigned, m.Revoking), targetPartitions: m.Target(),
			})
		}
	}
	return list
}
