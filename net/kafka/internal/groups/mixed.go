package groups

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// maxClassicIDBytes is the space that is left for a member id in a row's key, after the longest group id and its
// length. The id of a static classic member can exceed it, because that id begins with the instance id.
const maxClassicIDBytes = 1024 - 2 - maxNameBytes

// mixedGroup lets a group of the consumer protocol serve one request from a member that uses the classic protocol. It
// is valid only while leaderTerm.mu is held.
type mixedGroup struct {
	*consumerGroup
	catalog *catalog
	topics  reconcile.TopicSource
}

// mixedGroupFor returns the mixedGroup that serves a classic request, or nil if the group has no members in the
// catalog.
func (k *catalog) mixedGroupFor(group string, topics reconcile.TopicSource) *mixedGroup {
	if g := k.nonEmptyConsumerGroup(group); g != nil {
		return &mixedGroup{g, k, topics}
	}
	return nil
}

func (g *mixedGroup) join(j membership.JoinRequest) membership.Reply {
	isNew := j.MemberID == ""
	if isNew {
		j.MemberID = j.NewMemberID
	}
	h := heartbeatFromJoin(&j, g.topics)
	switch {
	case h == nil:
		return errorReply(int16(membership.InconsistentProtocol))
	case !isNew && !validName(j.MemberID):
		return errorReply(int16(membership.UnknownMember))
	case len(j.MemberID) > maxClassicIDBytes:
		return errorReply(api.ErrInvalidRequest)
	case isNew && j.InstanceID == "" && j.RequireMemberID:
		return membership.Reply{Code: membership.MemberIDRequired, MemberID: j.MemberID, Generation: -1}
	}
	var r reconcile.Reply
	g.catalog.updateConsumerGroup(g.consumerGroup, func(now time.Duration) {
		r = g.ClassicJoin(now, h, isNew, reconcile.HeartbeatContext{Topics: g.topics})
	})
	if r.Code != reconcile.OK {
		return errorReply(int16(r.Code))
	}
	return membership.Reply{
		MemberID: j.MemberID, Generation: r.Epoch, ProtocolType: consumerProtocolType, Protocol: j.Protocols[0].Name,
	}
}

func (g *mixedGroup) sync(s *membership.SyncRequest) membership.Reply {
	var assigned []reconcile.Partition
	var code reconcile.Code
	g.catalog.updateConsumerGroup(g.consumerGroup, func(now time.Duration) {
		assigned, code = g.ClassicSync(now, s.MemberID, s.InstanceID, s.Generation)
	})
	if code != reconcile.OK {
		return errorReply(int16(code))
	}
	m, protocol := g.Member(s.MemberID), s.Protocol
	if protocol == "" {
		protocol = m.Classic.Protocols[0]
	}
	if (s.ProtocolType != "" && s.ProtocolType != consumerProtocolType) ||
		!slices.Contains(m.Classic.Protocols, protocol) {
		return errorReply(int16(membership.InconsistentProtocol))
	}
	return membership.Reply{
		ProtocolType: consumerProtocolType, Protocol: protocol,
		Assignment: encodeAssignment(assigned, m.SubscribedTopics, g.topics),
	}
}

func (g *mixedGroup) heartbeat(id membership.Identity, generation int32) (code int16) {
	g.catalog.updateConsumerGroup(g.consumerGroup, func(now time.Duration) {
		conditions := reconcile.HeartbeatContext{Topics: g.topics}
		code = int16(g.ClassicHeartbeat(now, id.MemberID, id.InstanceID, generation, conditions))
	})
	return code
}

// heartbeatFromJoin translates a JoinGroup request into a heartbeat of the consumer protocol. It returns nil if the
// request has no subscription that can be decoded, or no valid list of protocols.
func heartbeatFromJoin(j *membership.JoinRequest, topics reconcile.TopicSource) *reconcile.Heartbeat {
	if j.Topics == nil || len(j.Protocols) == 0 || len(j.Protocols) > membership.MaxProtocols {
		return nil
	}
	h := &reconcile.Heartbeat{
		MemberID: j.MemberID, InstanceID: j.InstanceID, SubscribedTopics: j.Topics,
		OwnedPartitions:  map[reconcile.Partition]bool{},
		Client:           reconcile.Client{ClientID: j.ClientID, Host: j.Host, User: j.User},
		RebalanceTimeout: min(max(j.RebalanceTimeout, membership.MinSessionTimeout), membership.MaxRebalanceTimeout),
		Classic:          &reconcile.ClassicSettings{SessionTimeout: j.SessionTimeout},
	}
	for _, p := range j.Protocols {
		h.Classic.Protocols = append(h.Classic.Protocols, p.Name)
		// Version 1 of the metadata added the owned partitions. A member that does not send them rebalances eagerly: it
		// gives up all its partitions before it joins.
		var m kmsg.ConsumerMemberMetadata
		if be.Uint16(p.Metadata) == 0 || m.ReadFrom(slices.Concat([]byte{0, 1}, p.Metadata[2:])) != nil {
			continue
		}
		for _, t := range m.OwnedPartitions {
			addPartitions(h.OwnedPartitions, topics, t.Topic, t.Partitions)
		}
	}
	return h
}

// addPartitions adds the named topic's partitions with the given indexes to set. It skips those that do not exist.
func addPartitions(set map[reconcile.Partition]bool, topics reconcile.TopicSource, name string, indexes []int32) {
	t, _ := topics.Find(name)
	for _, index := range indexes {
		if index >= 0 && index < t.PartitionCount {
			set[reconcile.Partition{TopicID: t.ID, Index: index}] = true
		}
	}
}

// encodeAssignment encodes the sorted partitions as an assignment of the classic protocol. It includes only the topics
// in names.
func encodeAssignment(partitions []reconcile.Partition, names []string, topics reconcile.TopicSource) []byte {
	indexes := map[[16]byte][]int32{}
	for _, t := range groupByTopic(partitions) {
		indexes[t.TopicID] = t.Partitions
	}
	var a kmsg.ConsumerMemberAssignment
	for _, name := range names {
		if t, ok := topics.Find(name); ok && indexes[t.ID] != nil {
			a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: name, Partitions: indexes[t.ID]})
		}
	}
	return a.AppendTo(nil)
}
