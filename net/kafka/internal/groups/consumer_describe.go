package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// The values of MemberType in a ConsumerGroupDescribe response.
const classicMemberType, consumerMemberType = 0, 1

func (co *Coordinator) describeConsumerGroups(c *api.Call, req *kmsg.ConsumerGroupDescribeRequest) kmsg.Response {
	resp := kmsg.NewPtrConsumerGroupDescribeResponse()
	for _, name := range distinctNames(req.Groups) {
		var s groupSummary
		out := kmsg.NewConsumerGroupDescribeResponseGroup()
		t, code := co.termForGroup(c, name)
		if code == 0 {
			code = t.withOffsets(func(o *offsetStore) {
				all := t.viewGroups(o, c.View.Registry)
				s = all.summarize(name)
				s.consumerMembers = all.consumerMembers(name)
			})
		}
		f := failure{code: code}
		switch {
		case code != 0:
		case !MayAccess(c, access.DescribeGroup, name, s.topics):
			f.code = api.ErrGroupAuthorizationFailed
		case !s.exists:
			f = newFailure(codeGroupIDNotFound, "group %q does not exist", name)
		case s.kind != consumerType: // tools then try DescribeGroups
			f = newFailure(codeGroupIDNotFound, "group %q is a %s group", name, s.kind)
		default:
			s.describeConsumerGroup(&out, s.topicsOfAssignments(c))
			if req.IncludeAuthorizedOperations {
				out.AuthorizedOperations = AuthorizedOperations(c, name, s.topics)
			}
		}
		out.Group, out.ErrorCode, out.ErrorMessage = name, f.code, nilIfEmpty(f.message)
		resp.Groups = append(resp.Groups, out)
	}
	return resp
}

// topicsOfAssignments returns, by Kafka topic id, the topics in which the members hold partitions. These are normally among the
// group's own topics. If a member is still giving up another topic, the result also includes all topics that the caller
// may see.
func (s *groupSummary) topicsOfAssignments(c *api.Call) map[[16]byte]*port.Topic {
	source := topicSourceOf(&c.View)
	topics := source.byID(s.topics)
	unknown := func(p reconcile.Partition) bool { return topics[p.TopicID] == nil }
	if slices.ContainsFunc(s.consumerMembers,
		func(m consumerMember) bool { return slices.ContainsFunc(m.heldPartitions, unknown) }) {
		for _, t := range source.registry.Topics() {
			if c.SeesTopic(t.Name) {
				topics[api.DeriveTopicID(source.clusterID, t)] = t
			}
		}
	}
	return topics
}

func (s *groupSummary) describeConsumerGroup(
	out *kmsg.ConsumerGroupDescribeResponseGroup, topics map[[16]byte]*port.Topic,
) {
	out.State, out.Epoch, out.AssignmentEpoch, out.AssignorName = s.state, s.generation, s.targetEpoch, s.protocolName
	for _, m := range s.consumerMembers {
		memberType := int8(consumerMemberType)
		if m.Classic != nil {
			memberType = classicMemberType
		}
		out.Members = append(out.Members, kmsg.ConsumerGroupDescribeResponseGroupMember{
			MemberID: m.id, InstanceID: nilIfEmpty(m.instanceID), RackID: nilIfEmpty(m.Rack), MemberEpoch: m.epoch,
			ClientID: m.ClientID, ClientHost: "/" + m.Host, MemberType: memberType,
			SubscribedTopics: m.SubscribedTopics, SubscribedTopicRegex: &m.TopicPattern,
			Assignment:       namedAssignment(m.heldPartitions, topics),
			TargetAssignment: namedAssignment(m.targetPartitions, topics),
		})
	}
}

func namedAssignment(partitions []reconcile.Partition, topics map[[16]byte]*port.Topic) (a kmsg.Assignment) {
	for _, t := range groupByTopic(partitions) {
		if topic := topics[t.TopicID]; topic != nil {
			a.TopicPartitions = append(a.TopicPartitions, kmsg.AssignmentTopicPartition{
				TopicID: t.TopicID, Topic: topic.Name, Partitions: t.Partitions,
			})
		}
	}
	return a
}
