package share

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// The epochs that begin and end a membership or a share session.
const (
	openingEpoch = 0
	closingEpoch = -1
)

var (
	errGroupDenied     = refusal{code: api.ErrGroupAuthorizationFailed}
	errTopicDenied     = refusal{code: api.ErrTopicAuthorizationFailed}
	errInvalidMemberID = refuse(api.ErrInvalidRequest, "give a group id, and a member id of 1 to %d bytes", maxIDBytes)
	errTooManyTopics   = refuse(api.ErrInvalidRequest, "a share consumer may have at most %d topics", maxTopics)
)

func validID(id string) bool {
	return id != "" && len(id) <= maxIDBytes && utf8.ValidString(id) && !strings.ContainsFunc(id, unicode.IsControl)
}

func mayUseGroup(c *api.Call, group string) bool {
	return c.May(access.Need{Action: access.UseGroup, Group: group})
}

// topicFor finds a topic, after checking that the caller may do action on it for the group. It refuses spread topics.
func topicFor(c *api.Call, action access.Action, name, group string) (*port.Topic, refusal) {
	if !c.May(access.Need{Action: action, Topic: name, Group: group}) {
		return nil, errTopicDenied
	}
	t, code := c.Topic(name)
	if code == api.ErrInvalidTopic || (t != nil && t.Route != nil) {
		return nil, refuse(api.ErrInvalidTopic,
			"%q is a spread topic, which share groups cannot consume: use a native client", name)
	}
	return t, refusal{code: code}
}

func topicID(c *api.Call, t *port.Topic) [16]byte {
	return api.DeriveTopicID(api.KafkaClusterID(&c.View), t)
}

func checkHeartbeat(c *api.Call, req *kmsg.ShareGroupHeartbeatRequest) refusal {
	topics := req.SubscribedTopicNames
	switch {
	case !mayUseGroup(c, req.GroupID):
		return errGroupDenied
	case req.GroupID == "" || !validID(req.MemberID):
		return errInvalidMemberID
	case req.RackID != nil && !validID(*req.RackID):
		return refuse(api.ErrInvalidRequest, "a rack id has 1 to %d bytes", maxIDBytes)
	case req.MemberEpoch < closingEpoch || (req.MemberEpoch == openingEpoch && len(topics) == 0):
		return refuse(api.ErrInvalidRequest, "join with epoch 0 and at least one topic, and leave with epoch -1")
	case len(topics) > maxTopics:
		return errTooManyTopics
	case slices.ContainsFunc(topics, func(name string) bool { return len(name) > api.MaxTopicLen }):
		return refuse(api.ErrInvalidRequest, "a topic name has at most %d bytes", api.MaxTopicLen)
	}
	return refusal{}
}

func (co *Coordinator) heartbeat(c *api.Call, req *kmsg.ShareGroupHeartbeatRequest) kmsg.Response {
	resp := kmsg.NewPtrShareGroupHeartbeatResponse()
	r := checkHeartbeat(c, req)
	if r.code == 0 {
		r = co.serveHeartbeat(c, req, resp)
	}
	resp.ErrorCode, resp.ErrorMessage = r.code, r.message
	if r.code == codeGroupMaxSizeReached {
		co.Counters.RefusedAtLimit.Add(1)
	}
	return resp
}

func (co *Coordinator) serveHeartbeat(
	c *api.Call, req *kmsg.ShareGroupHeartbeatRequest, resp *kmsg.ShareGroupHeartbeatResponse,
) refusal {
	t, r := co.termForGroup(c, req.GroupID)
	if r.code != 0 {
		return r
	}
	was, known := t.members.find(req.GroupID, req.MemberID)
	switch epoch := req.MemberEpoch; {
	case known && was.user != c.Session.User():
		return errOtherUsersMember
	case epoch == openingEpoch:
	case !known:
		return refusal{code: codeUnknownMemberID}
	case epoch == closingEpoch:
		t.members.remove(req.GroupID, req.MemberID)
		resp.MemberID, resp.MemberEpoch = &req.MemberID, closingEpoch
		return refusal{}
	case epoch != was.epoch && epoch != was.previousEpoch:
		return refusal{code: codeFencedMemberEpoch}
	}
	m := member{
		id: req.MemberID, user: c.Session.User(), clientID: protocol.CleanClientName(c.ClientID), host: c.Host,
		rack: cmp.Or(req.RackID, was.rack), previousEpoch: req.MemberEpoch, topics: was.topics,
	}
	if req.SubscribedTopicNames != nil {
		m.topics = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
	}
	m.assignment, r = assignTopics(c, req.GroupID, m.topics)
	if r.code != 0 {
		return r
	}
	if !known || !slices.Equal(m.topics, was.topics) || !slices.Equal(m.assignment, was.assignment) {
		defer co.groupLocks.lock(req.GroupID)() // held until the member is listed, so a reset or deletion sees it
		q, cancel := t.newQueueAdmin(c, req.GroupID)
		defer cancel()
		if !known {
			r = checkNewMember(q)
		}
		if r = cmp.Or(r, co.checkNewTopics(q, access.Join, m.topics...)); r.code != 0 {
			return r
		}
		if _, r = co.ensureQueues(q, m.assignment...); r.code != 0 {
			return r
		}
	}
	stored, code := co.opts.GroupCoordinator.Settings(c, req.GroupID)
	if code != 0 {
		return refusal{code: code}
	}
	set := configs(stored.Configs)
	m.sessionDeadline = time.Now().Add(set.duration(configSessionTimeout))
	resp.MemberEpoch, r = t.members.put(req.GroupID, m)
	if r.code != 0 {
		return r
	}
	resp.MemberID, resp.HeartbeatIntervalMillis = &req.MemberID, int32(set.intValue(configHeartbeatInterval))
	if resp.MemberEpoch != req.MemberEpoch || req.SubscribedTopicNames != nil {
		resp.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{}
		for _, a := range m.assignment {
			resp.Assignment.TopicPartitions = append(resp.Assignment.TopicPartitions,
				kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: a.id,
					Partitions: a.partitionIndexes()})
		}
	}
	return refusal{}
}

// assignTopics returns a member's assignment, which consists of the subscribed topics that exist.
func assignTopics(c *api.Call, group string, topics []string) (list []assignedTopic, _ refusal) {
	for _, name := range topics {
		if t, r := topicFor(c, access.Join, name, group); r.code == 0 {
			list = append(list, assignedTopic{name, topicID(c, t), t.Partitions})
		} else if r.code != api.ErrUnknownTopicOrPartition {
			return nil, r
		}
	}
	return list, refusal{}
}

// ensureQueues makes the group a share group, and creates its missing work queues on the topics. It returns the
// settings of the last topic's queue. The caller holds the group's lock.
func (co *Coordinator) ensureQueues(q queueAdmin, topics ...assignedTopic) (settings metadata.GroupSettings, _ refusal) {
	for _, a := range topics { // check all topics first, so that a refused member creates nothing
		if _, err := q.settings(a.name); errors.Is(err, errNotWorkQueue) {
			return settings, q.refusalFor(err)
		}
	}
	set, r := co.claimGroup(q)
	for i := 0; i < len(topics) && r.code == 0; i++ {
		s, err := q.ensureQueue(topics[i].name, set)
		settings, r = s, q.refusalFor(err)
	}
	return settings, r
}
