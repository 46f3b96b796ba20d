package groups

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// As in Kafka, a group with members of both protocols is a consumer group. The first member of the consumer protocol
// converts a classic group, and the group becomes classic again after the last one has left.
//
// The two types are stored in different tables, so a failure can leave a group in both. The version in the catalog is
// then the valid one if it has a member of the consumer protocol, because that member's row is written after the rows
// of all converted classic members. Otherwise the classic version is the valid one.

// currentTopicsFunc returns the current topics, or nil if this node is no longer the coordinator. It is called under
// leaderTerm.mu, so that a group never gets an older set of topics after a newer one.
type currentTopicsFunc func() reconcile.TopicSource

// refreshingTopicsFunc returns a currentTopicsFunc that first refreshes the view of c.
func refreshingTopicsFunc(c *api.Call) currentTopicsFunc {
	return func() reconcile.TopicSource {
		c.RefreshView()
		if !isCoordinator(&c.View) {
			return nil
		}
		return topicSourceOf(&c.View)
	}
}

// withResolvedGroup runs f for a member's request while holding t.mu, and returns 0 once the group's rows have
// committed. It first completes or undoes any interrupted conversion between the classic and the consumer type. So f
// finds either all of the group's members in the catalog, or none of them.
func (t *leaderTerm) withResolvedGroup(
	group string, current currentTopicsFunc, f func(*catalog, reconcile.TopicSource),
) int16 {
	var adopted *classicGroup
	var code int16
	var inCatalog bool
	failed := t.withCatalog(group, func(k *catalog) {
		topics := current()
		if topics == nil {
			code = api.ErrNotCoordinator
			return
		}
		k.resolveGroupType(group, topics)
		f(k, topics)
		if g := t.classicGroups[group]; g != nil && g.convertedInto == k {
			adopted = g
		}
		inCatalog = k.nonEmptyConsumerGroup(group) != nil
	})
	if failed != 0 {
		return failed
	}
	if adopted != nil {
		t.deleteConverted(adopted)
	}
	// Wait until the classic group's row is deleted. Otherwise the next leader could restore that group, although this
	// response assigns its partitions to other members.
	if inCatalog {
		return t.awaitMembersStored(group)
	}
	return code
}

// deleteConverted deletes a classic group once the catalog has stored its members.
func (t *leaderTerm) deleteConverted(g *classicGroup) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.classicGroups[g.name] == g && g.convertedInto != nil {
		t.updateClassicGroup(g, g.RemoveAllMembers)
		t.discardClassicGroup(g)
	}
}

// resolveGroupType completes or undoes an interrupted conversion. It also converts a consumer group back to a classic
// one if all its members use the classic protocol.
func (k *catalog) resolveGroupType(group string, topics reconcile.TopicSource) {
	g, classic := k.nonEmptyConsumerGroup(group), k.term.classicGroupIfInUse(group)
	switch {
	case g == nil, classic != nil && classic.convertedInto == k:
	case classic == nil:
		if g.AllMembersClassic() && k.convertToClassic(g, topics) {
			k.removeAllMembers(g)
		}
	case g.AllMembersClassic():
		k.removeAllMembers(g)
	default:
		members, f := convertClassicMembers(classic, topics)
		if f.code != 0 { // only data of release 0.4.0 has members beside such a group, and they hold no partitions
			k.removeAllMembers(g)
			return
		}
		k.adoptMembers(g, members)
		k.markConverted(classic)
	}
}

func (k *catalog) removeAllMembers(g *consumerGroup) {
	k.updateConsumerGroup(g, func(time.Duration) {
		for _, m := range g.Members() {
			g.Remove(m.ID, "")
		}
	})
	k.resetGroupType(g.name)
}

func (k *catalog) adoptMembers(g *consumerGroup, members []*reconcile.Member) {
	k.updateConsumerGroup(g, func(now time.Duration) {
		for _, m := range members {
			g.AdoptClassicMember(now, m)
		}
	})
}

// markConverted marks a classic group as converted, and makes its waiting members join again, this time in the catalog.
// The classic group is kept until deleteConverted, in case the catalog's write fails.
func (k *catalog) markConverted(classic *classicGroup) {
	classic.convertedInto = k
	k.term.updateClassicGroup(classic, classic.FailWaitingRequests)
}

// convertClassicMembers translates the members of a classic group into members of a consumer group. It leaves out
// members that are still waiting for their first assignment. They will join again.
func convertClassicMembers(
	classic *classicGroup, topics reconcile.TopicSource,
) (members []*reconcile.Member, f failure) {
	s := classic.Snapshot()
	owners := map[reconcile.Partition]*reconcile.Member{} // by the latest assignment
	for i := range s.Members {
		stored := &s.Members[i]
		if s.ProtocolType != consumerProtocolType {
			return nil, newFailure(codeGroupIDNotFound, "group %q has members of type %q; use another group id",
				classic.name, s.ProtocolType)
		}
		h := heartbeatFromJoin(&stored.JoinRequest, topics)
		var assignment kmsg.ConsumerMemberAssignment
		assigned := len(stored.Assignment) > 0
		if h == nil || (assigned && (assignment.ReadFrom(stored.Assignment) != nil || len(assignment.UserData) > 0)) {
			return nil, newFailure(codeGroupIDNotFound, "group %q has classic members with a custom assignor; "+
				"switch them to a standard one first, or use another group id", classic.name)
		}
		if len(h.MemberID) > maxClassicIDBytes {
			return nil, newFailure(codeGroupIDNotFound, "group %q has a classic member whose instance id is too long; "+
				"see docs/reference/limits.md", classic.name)
		}
		if !assigned && len(h.OwnedPartitions) == 0 {
			continue
		}
		given := map[reconcile.Partition]bool{}
		for _, t := range assignment.Topics {
			addPartitions(given, topics, t.Topic, t.Partitions)
		}
		m := &reconcile.Member{
			ID: h.MemberID, InstanceID: h.InstanceID, Epoch: s.Generation, PreviousEpoch: s.Generation,
			Profile: reconcile.Profile{
				Client: h.Client, RebalanceTimeout: h.RebalanceTimeout,
				SubscribedTopics: h.SubscribedTopics, Classic: h.Classic,
			},
			Assigned: map[reconcile.Partition]int32{},
		}
		for p := range h.OwnedPartitions {
			m.Assigned[p] = s.Generation
		}
		for p := range given {
			m.Assigned[p], owners[p] = s.Generation, m
		}
		members = append(members, m)
	}
	// A member may still be using the partitions that it reported in its last JoinGroup, so it keeps them. The
	// exception is a partition that has since been assigned to another member.
	for _, m := range members {
		maps.DeleteFunc(m.Assigned, func(p reconcile.Partition, _ int32) bool {
			return owners[p] != nil && owners[p] != m
		})
	}
	return members, failure{}
}

// convertToClassic starts a classic group with g's members, which then rebalance with their own assignor. It returns
// false if there are too many groups. It also returns false if the members' epochs differ, because a classic group has
// one generation for all members.
func (k *catalog) convertToClassic(g *consumerGroup, topics reconcile.TopicSource) bool {
	members := g.Members()
	s := membership.Snapshot{
		Generation: members[0].Epoch, ProtocolType: consumerProtocolType, Rebalancing: true,
		Protocol: g.CommonProtocol(members[0].Classic.Protocols),
	}
	if slices.ContainsFunc(members, func(m *reconcile.Member) bool { return m.Epoch != s.Generation }) {
		return false
	}
	classic := k.term.ensureClassicGroup(g.name)
	if classic == nil {
		return false
	}
	for _, m := range members {
		j := membership.JoinRequest{
			Identity: membership.Identity{MemberID: m.ID, InstanceID: m.InstanceID}, ProtocolType: consumerProtocolType,
			ClientID: m.ClientID, Host: m.Host, User: m.User, Topics: m.SubscribedTopics,
			SessionTimeout: m.Classic.SessionTimeout, RebalanceTimeout: m.RebalanceTimeout,
		}
		metadata := (&kmsg.ConsumerMemberMetadata{Topics: m.SubscribedTopics}).AppendTo(nil)
		for _, name := range m.Classic.Protocols {
			j.Protocols = append(j.Protocols, membership.Protocol{Name: name, Metadata: metadata})
		}
		held := encodeAssignment(reconcile.SortedPartitions(m.Assigned, m.Revoking), m.SubscribedTopics, topics)
		s.Members = append(s.Members, membership.StoredMember{JoinRequest: j, Assignment: held})
	}
	classic.convertedInto = nil
	k.term.memberStore.store(g.name, &s)
	k.term.updateClassicGroup(classic, func(now time.Duration) { classic.LoadSnapshot(now, s) })
	return true
}
