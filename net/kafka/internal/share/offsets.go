package share

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
	"github.com/mortarmq/mortarmq/protocol"
)

type (
	offsetsRequestTopic  = kmsg.DescribeShareGroupOffsetsRequestGroupTopic
	offsetsResponseTopic = kmsg.DescribeShareGroupOffsetsResponseGroupTopic
)

func (co *Coordinator) describeOffsets(c *api.Call, req *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	resp, seen := kmsg.NewPtrDescribeShareGroupOffsetsResponse(), map[string]bool{}
	for _, g := range req.Groups {
		if !seen[g.GroupID] {
			seen[g.GroupID] = true
			var topics []offsetsResponseTopic
			r := checkGroupCount(len(seen))
			if r.code == 0 {
				topics, r = co.offsetsOf(c, g.GroupID, g.Topics)
			}
			resp.Groups = append(resp.Groups, kmsg.DescribeShareGroupOffsetsResponseGroup{
				GroupID: g.GroupID, Topics: topics, ErrorCode: r.code, ErrorMessage: r.message,
			})
		}
	}
	return resp
}

// offsetsOf describes a group's offsets in the requested partitions. If the list is nil, it describes all partitions
// that the caller may see.
func (co *Coordinator) offsetsOf(
	c *api.Call, group string, requested []offsetsRequestTopic,
) (out []offsetsResponseTopic, r refusal) {
	t, r := co.termForGroup(c, group)
	if r.code != 0 {
		return nil, r
	}
	q, cancel := t.newQueueAdmin(c, group)
	defer cancel()
	list, r := q.list(true)
	if r.code != 0 {
		return nil, r
	}
	parts, all := map[string][]coord.GroupPartitionStats{}, requested == nil
	for i := range list {
		g := &list[i]
		parts[g.Topic] = g.Parts
		if all && c.Session.Allowed(access.Need{Action: access.DescribeGroup, Topic: g.Topic, Group: group}) {
			whole := assignedTopic{partitionCount: uint16(len(g.Parts))}
			requested = append(requested, offsetsRequestTopic{Topic: g.Topic, Partitions: whole.partitionIndexes()})
		}
	}
	if len(requested) == 0 && !groups.MayAccess(c, access.DescribeGroup, group, nil) {
		return nil, errGroupDenied
	}
	for _, a := range requested {
		out = append(out, describeTopicOffsets(c, group, a, parts[a.Topic]))
	}
	return out, refusal{}
}

func describeTopicOffsets(
	c *api.Call, group string, a offsetsRequestTopic, parts []coord.GroupPartitionStats,
) offsetsResponseTopic {
	out := offsetsResponseTopic{Topic: a.Topic}
	topic, r := topicFor(c, access.DescribeGroup, a.Topic, group)
	switch r.code {
	case 0:
		out.TopicID = topicID(c, topic)
	case api.ErrUnknownTopicOrPartition:
		r = refusal{} // the group has no offsets in an unknown topic
	}
	for _, index := range a.Partitions {
		p := kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{
			Partition: index, StartOffset: -1, LeaderEpoch: int32(c.View.Epoch), Lag: -1, ErrorCode: r.code,
		}
		if topic != nil && index >= 0 && int(index) < len(parts) {
			p.StartOffset, p.Lag = int64(parts[index].AckFloor), 0
			p.LeaderEpoch = c.EpochOfStoredOffset(topic)
			for _, unsettled := range parts[index].Unsettled {
				p.Lag += int64(unsettled.Last-unsettled.First) + 1
			}
		}
		out.Partitions = append(out.Partitions, p)
	}
	return out
}

// changeOffsets calls f if the caller may manage the group on all the topics, and nobody consumes them.
func (co *Coordinator) changeOffsets(
	c *api.Call, group string, topics []string, f func(queueAdmin, *groupSnapshot) refusal,
) refusal {
	if len(topics) > maxAdminEntries {
		return refuse(api.ErrInvalidRequest, "name at most %d topics", maxAdminEntries)
	} else if !groups.MayAccess(c, access.ManageGroup, group, topics) {
		return errGroupDenied
	}
	defer co.groupLocks.lock(group)()
	return co.withGroupSnapshot(c, group, func(q queueAdmin, s *groupSnapshot) refusal {
		if r := s.checkEmpty(topics); r.code != 0 {
			return r
		}
		return f(q, s)
	})
}

func (co *Coordinator) alterOffsets(c *api.Call, req *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	var names []string
	for _, asked := range req.Topics {
		names = append(names, asked.Topic)
	}
	resp := kmsg.NewPtrAlterShareGroupOffsetsResponse()
	r := co.changeOffsets(c, req.GroupID, names, func(q queueAdmin, _ *groupSnapshot) (r refusal) {
		r = co.checkNewTopics(q, access.ManageGroup, names...)
		resp.Topics = make([]kmsg.AlterShareGroupOffsetsResponseTopic, len(req.Topics))
		for i := 0; i < len(req.Topics) && r.code == 0; i++ {
			r = co.alterTopicOffsets(q, &req.Topics[i], &resp.Topics[i])
		}
		return r
	})
	if r.code != 0 {
		resp.ErrorCode, resp.ErrorMessage, resp.Topics = r.code, r.message, nil
	}
	return resp
}

// alterTopicOffsets sets the start offsets of a topic's partitions in the group's work queue, which it creates if
// necessary. A refusal fails the whole request.
func (co *Coordinator) alterTopicOffsets(
	q queueAdmin, asked *kmsg.AlterShareGroupOffsetsRequestTopic, out *kmsg.AlterShareGroupOffsetsResponseTopic,
) refusal {
	topic, missing := topicFor(q.call, access.ManageGroup, asked.Topic, q.group)
	out.Topic = asked.Topic
	if topic != nil {
		out.TopicID = topicID(q.call, topic)
		if _, r := co.ensureQueues(q, assignedTopic{name: topic.Name}); r.code != 0 {
			return r
		}
	}
	for _, p := range asked.Partitions {
		r := missing
		switch {
		case topic == nil:
			missing.message = nil // only the first partition carries the message
		case p.Partition < 0 || p.Partition >= int32(topic.Partitions):
			r.code = api.ErrUnknownTopicOrPartition
		case p.StartOffset < 0:
			r.code = api.ErrOffsetOutOfRange
		default:
			err := q.seek(topic.Name, uint16(p.Partition), p.StartOffset)
			if errors.Is(err, protocol.CodeGroupExistsMismatch) { // a native worker has just joined
				return refuse(codeNonEmptyGroup, "%v", err)
			} else if err != nil {
				return q.refusalFor(err)
			}
		}
		out.Partitions = append(out.Partitions, kmsg.AlterShareGroupOffsetsResponseTopicPartition{
			Partition: p.Partition, ErrorCode: r.code, ErrorMessage: r.message,
		})
	}
	return refusal{}
}

func (co *Coordinator) deleteOffsets(c *api.Call, req *kmsg.DeleteShareGroupOffsetsRequest) kmsg.Response {
	var names []string
	for _, asked := range req.Topics {
		names = append(names, asked.Topic)
	}
	resp := kmsg.NewPtrDeleteShareGroupOffsetsResponse()
	r := co.changeOffsets(c, req.GroupID, names, func(q queueAdmin, s *groupSnapshot) refusal {
		if !s.exists {
			return groupNotFoundRefusal(req.GroupID)
		}
		for _, name := range names {
			out := kmsg.DeleteShareGroupOffsetsResponseTopic{Topic: name}
			topic, r := topicFor(c, access.ManageGroup, name, req.GroupID)
			switch {
			case topic == nil:
			case !slices.Contains(s.topics, name):
				r = refuse(api.ErrUnknownTopicOrPartition, "the group has no work queue on this topic")
			default:
				if err := q.delete(name); err != nil {
					return q.refusalFor(err)
				}
				out.TopicID = topicID(c, topic)
			}
			out.ErrorCode, out.ErrorMessage = r.code, r.message
			resp.Topics = append(resp.Topics, out)
		}
		return refusal{}
	})
	resp.ErrorCode, resp.ErrorMessage = r.code, r.message
	return resp
}
