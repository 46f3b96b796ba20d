package share

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
)

// assignorName is the name of Kafka's only assignor for share groups.
const assignorName = "simple"

// groupSnapshot describes a group id at one moment.
type groupSnapshot struct {
	exists  bool // the id is a share group
	configs configs
	epoch   int32
	members []member
	queues  []coord.GroupStats
	// topics is the sorted list of the topics on which the group has a work queue or a subscribed member.
	topics []string
	// graceLeft is how much longer the members of a previous leader may still reconnect; see memberGracePeriod.
	graceLeft time.Duration
}

func (co *Coordinator) snapshotGroup(t *leaderTerm, q queueAdmin) (s groupSnapshot, r refusal) {
	stored, code := co.opts.GroupCoordinator.Settings(q.call, q.group)
	if code != 0 {
		return s, refusal{code: code}
	}
	s.exists, s.configs = stored.IsShareGroup, stored.Configs
	s.epoch, s.members = t.members.list(q.group)
	if s.exists {
		s.graceLeft = t.memberGrace.remaining(q.group, s.configs.duration(configSessionTimeout))
	}
	s.queues, r = q.list(false)
	for i := range s.queues {
		s.topics = append(s.topics, s.queues[i].Topic)
	}
	for _, m := range s.members {
		s.topics = append(s.topics, m.topics...)
	}
	slices.Sort(s.topics)
	s.topics = slices.Compact(s.topics)
	return s, r
}

// withGroupSnapshot calls f with a group's state, if this node coordinates it.
func (co *Coordinator) withGroupSnapshot(c *api.Call, group string, f func(queueAdmin, *groupSnapshot) refusal) refusal {
	t, r := co.termForGroup(c, group)
	if r.code != 0 {
		return r
	}
	q, cancel := t.newQueueAdmin(c, group)
	defer cancel()
	s, r := co.snapshotGroup(t, q)
	if r.code != 0 {
		return r
	}
	return f(q, &s)
}

// checkEmpty returns a refusal if the group has members, or if members of the previous leader may still reconnect. It
// also refuses if the group's work queue on one of the topics has workers of any protocol.
func (s *groupSnapshot) checkEmpty(topics []string) refusal {
	if len(s.members) > 0 {
		return refuse(codeNonEmptyGroup, "the group has %d members: stop them first", len(s.members))
	}
	for i := range s.queues {
		if g := &s.queues[i]; len(g.Members) > 0 && slices.Contains(topics, g.Topic) {
			return refuse(codeNonEmptyGroup, "the work queue on topic %q has %d workers: stop them first",
				g.Topic, len(g.Members))
		}
	}
	if s.graceLeft > 0 {
		return refuse(codeNonEmptyGroup, "the leader has changed, and the group's members may still return: "+
			"try again in %v", s.graceLeft.Truncate(time.Second)+time.Second)
	}
	return refusal{}
}

// state returns Kafka's name for the group's state. A group whose members may still reconnect after a change of leader
// is reported as Stable, because tools delete the groups that are Empty.
func (s *groupSnapshot) state() string {
	if len(s.members) == 0 && s.graceLeft == 0 {
		return "Empty"
	}
	return "Stable"
}

func groupNotFoundRefusal(group string) refusal {
	return refuse(codeGroupIDNotFound, "there is no share group %q", group)
}

// Summary implements groups.ShareCoordinator.
func (co *Coordinator) Summary(c *api.Call, group string) (state string, topics []string, code int16) {
	r := co.withGroupSnapshot(c, group, func(_ queueAdmin, s *groupSnapshot) refusal {
		state, topics = s.state(), s.topics
		return refusal{}
	})
	return state, topics, r.code
}

// Delete implements groups.ShareCoordinator.
func (co *Coordinator) Delete(c *api.Call, group string) int16 {
	defer co.groupLocks.lock(group)()
	return co.withGroupSnapshot(c, group, func(q queueAdmin, s *groupSnapshot) refusal {
		if !groups.MayAccess(c, access.ManageGroup, group, s.topics) {
			return errGroupDenied
		}
		r := s.checkEmpty(s.topics)
		for i := 0; i < len(s.queues) && r.code == 0; i++ {
			r = q.refusalFor(q.delete(s.queues[i].Topic))
		}
		if r.code == 0 {
			q.term.memberGrace.groupDeleted(group)
		}
		return r
	}).code
}

// checkGroupCount refuses the nth group of a request if n exceeds maxAdminEntries. Only the first such refusal has a
// message.
func checkGroupCount(n int) refusal {
	switch {
	case n <= maxAdminEntries:
		return refusal{}
	case n == maxAdminEntries+1:
		return refuse(api.ErrInvalidRequest, "name at most %d groups in one request", maxAdminEntries)
	}
	return refusal{code: api.ErrInvalidRequest}
}

func (co *Coordinator) describe(c *api.Call, req *kmsg.ShareGroupDescribeRequest) kmsg.Response {
	resp, bytesLeft := kmsg.NewPtrShareGroupDescribeResponse(), maxDescribedBytes
	seen := map[string]bool{}
	for _, group := range req.GroupIDs {
		if seen[group] {
			continue
		}
		seen[group] = true
		out := kmsg.NewShareGroupDescribeResponseGroup()
		fill := func(_ queueAdmin, s *groupSnapshot) refusal {
			if !groups.MayAccess(c, access.DescribeGroup, group, s.topics) {
				return errGroupDenied
			} else if !s.exists {
				return groupNotFoundRefusal(group)
			}
			size := s.descriptionSize()
			if size > bytesLeft {
				return refuse(api.ErrInvalidRequest, "the members' assignments exceed %d MiB: name fewer groups, "+
					"or use 'mortarmq groups describe'", maxDescribedBytes>>20)
			}
			bytesLeft -= size
			s.describe(&out)
			if req.IncludeAuthorizedOperations {
				out.AuthorizedOperations = groups.AuthorizedOperations(c, group, s.topics)
			}
			return refusal{}
		}
		r := checkGroupCount(len(seen))
		if r.code == 0 {
			r = co.withGroupSnapshot(c, group, fill)
		}
		out.GroupID, out.ErrorCode, out.ErrorMessage = group, r.code, r.message
		resp.Groups = append(resp.Groups, out)
	}
	return resp
}

// descriptionSize estimates the encoded size of the members' subscriptions and assignments.
func (s *groupSnapshot) descriptionSize() (n int) {
	const indexBytes = 4
	for _, m := range s.members {
		for _, name := range m.topics {
			n += len(name)
		}
		for _, a := range m.assignment {
			n += len(a.id) + len(a.name) + indexBytes*int(a.partitionCount)
		}
	}
	return n
}

func (s *groupSnapshot) describe(out *kmsg.ShareGroupDescribeResponseGroup) {
	out.GroupState, out.GroupEpoch, out.AssignmentEpoch, out.Assignor = s.state(), s.epoch, s.epoch, assignorName
	indexes := map[uint16][]int32{} // shared among the members
	for _, m := range s.members {
		described := kmsg.ShareGroupDescribeResponseGroupMember{
			MemberID: m.id, RackID: m.rack, MemberEpoch: m.epoch, ClientID: m.clientID, ClientHost: "/" + m.host,
			SubscribedTopicNames: m.topics,
		}
		for _, a := range m.assignment {
			if indexes[a.partitionCount] == nil {
				indexes[a.partitionCount] = a.partitionIndexes()
			}
			described.Assignment.TopicPartitions = append(described.Assignment.TopicPartitions,
				kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{
					TopicID: a.id, Topic: a.name, Partitions: indexes[a.partitionCount],
				})
		}
		out.Members = append(out.Members, described)
	}
}

// Stats implements groups.ShareCoordinator. It leaves out positions and lag, which the work queues report.
func (co *Coordinator) Stats(ctx context.Context, e *engine.Engine, q coord.Query) ([]stat.KafkaGroup, error) {
	names, err := co.opts.GroupCoordinator.ShareGroups(ctx, e)
	names = slices.DeleteFunc(names, func(name string) bool { return q.Group != "" && name != q.Group })
	if err != nil || len(names) == 0 {
		return nil, err
	}
	all, err := listQueues(ctx, e, coord.Query{Topic: q.Topic, Group: q.Group})
	if err != nil {
		return nil, err
	}
	topics := map[string][]stat.KafkaTopic{}
	for i := range all {
		g := &all[i]
		topic := stat.KafkaTopic{Topic: g.Topic, Partitions: []stat.KafkaPartition{}, QueueStall: g.Stall}
		topics[g.Name] = append(topics[g.Name], topic)
	}
	var list []stat.KafkaGroup
	t := co.refreshTerm()
	for _, name := range names {
		if q.Topic != "" && len(topics[name]) == 0 {
			continue
		}
		g := stat.KafkaGroup{
			Group: name, Type: stat.TypeShare, State: stat.KafkaStateUnknown,
			ProtocolType: "share", Protocol: assignorName,
			Members: []stat.KafkaMember{}, Topics: append([]stat.KafkaTopic{}, topics[name]...),
		}
		if t != nil {
			epoch, members := t.members.list(name)
			g.Generation, g.State = epoch, "stable"
			if len(members) == 0 {
				g.State = "empty"
				// assumes the default timeout
				if t.memberGrace.remaining(name, configs{}.duration(configSessionTimeout)) > 0 {
					g.State = "rebalancing"
				}
			}
			for _, m := range members {
				listed := stat.KafkaMember{ID: m.id, ClientID: m.clientID, Host: m.host, User: m.user}
				g.Members = append(g.Members, listed)
			}
		}
		list = append(list, g)
	}
	return list, nil
}
