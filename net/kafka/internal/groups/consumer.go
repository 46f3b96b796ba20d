package groups

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// maxMemberIDBytes bounds a member id, so that it fits into a row's key together with the group id.
const maxMemberIDBytes = 255

// failure is a Kafka error code with an optional message for the client. The zero value means success.
type failure struct {
	code    int16
	message string
}

func newFailure(code int16, format string, args ...any) failure {
	return failure{code, fmt.Sprintf(format, args...)}
}

// failureMessages has the message for each error code that reconcile.Group returns.
var failureMessages = map[reconcile.Code]string{
	reconcile.UnknownMember:      "the group has no such member; give up all partitions and join again",
	reconcile.FencedEpoch:        "the member's epoch is out of date; give up all partitions and join again",
	reconcile.FencedInstance:     "the member id and the group.instance.id belong to different members",
	reconcile.UnreleasedInstance: "another member has this group.instance.id; stop it, or wait for its session timeout",
	reconcile.GroupFull: fmt.Sprintf("the group would exceed %d members, %d partitions or the memory for groups; "+
		"see docs/reference/limits.md", reconcile.MaxMembers, reconcile.MaxPartitions),
}

func failureFor(code reconcile.Code) failure { return failure{int16(code), failureMessages[code]} }

// ConsumerProtocolRoutes returns the handlers of the consumer protocol.
func (co *Coordinator) ConsumerProtocolRoutes() []api.Route {
	return []api.Route{api.NewRoute(0, 1, co.consumerHeartbeat), api.NewRoute(0, 1, co.describeConsumerGroups)}
}

func (co *Coordinator) consumerHeartbeat(c *api.Call, req *kmsg.ConsumerGroupHeartbeatRequest) kmsg.Response {
	resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	f := co.serveHeartbeat(c, req, resp)
	resp.ErrorCode, resp.ErrorMessage = f.code, nilIfEmpty(f.message)
	return resp
}

func (co *Coordinator) serveHeartbeat(
	c *api.Call, req *kmsg.ConsumerGroupHeartbeatRequest, resp *kmsg.ConsumerGroupHeartbeatResponse,
) failure {
	t, code := co.authorizeMember(c, req.Group)
	if code == codeInvalidGroupID { // this request does not define INVALID_GROUP_ID
		return invalidNameFailure("group.id", maxNameBytes)
	} else if code != 0 {
		return failure{code: code}
	}
	f := checkHeartbeat(req)
	if f.code != 0 {
		return f
	}
	h := decodeHeartbeat(c, req)
	if f = co.resolveSubscription(c, t, req.Group, h); f.code != 0 {
		return f
	}
	var reply reconcile.Reply
	var interval time.Duration
	code = t.withResolvedGroup(req.Group, refreshingTopicsFunc(c), func(k *catalog, topics reconcile.TopicSource) {
		reply, f = k.heartbeat(req.Group, h, topics)
		interval = k.groupRecords[req.Group].heartbeatInterval()
	})
	if f = cmp.Or(failure{code: code}, f); f.code != 0 {
		return f
	}
	resp.MemberID, resp.MemberEpoch = &h.MemberID, reply.Epoch
	if reply.Epoch > 0 {
		resp.HeartbeatIntervalMillis = int32(interval.Milliseconds())
	}
	if reply.Assignment != nil {
		co.noteConsumerAssignment(c, t, req.Group, reply.Assignment)
		resp.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{Topics: groupByTopic(reply.Assignment)}
	}
	return failure{}
}

func invalidNameFailure(what string, limit int) failure {
	return newFailure(api.ErrInvalidRequest,
		"%s must be 1 to %d bytes of UTF-8 without control characters", what, limit)
}

func checkHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest) failure {
	joins, assignor := req.MemberEpoch == reconcile.JoinEpoch, stringOrEmpty(req.ServerAssignor)
	getsID := joins && req.Version == 0 && req.MemberID == ""
	switch {
	case (!getsID && !validName(req.MemberID)) || len(req.MemberID) > maxMemberIDBytes:
		return invalidNameFailure("the member id", maxMemberIDBytes)
	case req.InstanceID != nil && !validName(*req.InstanceID):
		return invalidNameFailure("group.instance.id", maxNameBytes)
	case req.RackID != nil && !validName(*req.RackID):
		return invalidNameFailure("client.rack", maxNameBytes)
	case req.MemberEpoch < reconcile.TemporaryLeaveEpoch:
		return newFailure(api.ErrInvalidRequest, "member epoch %d is invalid", req.MemberEpoch)
	case joins && (req.RebalanceTimeoutMillis < 0 || req.Topics == nil || len(req.Topics) > 0 ||
		(req.SubscribedTopicNames == nil && req.SubscribedTopicRegex == nil)):
		return newFailure(api.ErrInvalidRequest,
			"a join needs a rebalance timeout, a subscription and an empty assignment")
	case req.ServerAssignor != nil && assignor != reconcile.UniformAssignor && assignor != reconcile.RangeAssignor:
		return newFailure(codeUnsupportedAssignor,
			"group.remote.assignor is %.64q, but must be uniform or range", assignor)
	}
	return failure{}
}

func decodeHeartbeat(c *api.Call, req *kmsg.ConsumerGroupHeartbeatRequest) *reconcile.Heartbeat {
	h := &reconcile.Heartbeat{
		MemberID: req.MemberID, InstanceID: stringOrEmpty(req.InstanceID), Epoch: req.MemberEpoch,
		Client:       reconcile.Client{ClientID: c.ClientID, Host: c.Host, User: c.Session.User()},
		Rack:         stringOrEmpty(req.RackID),
		Assignor:     stringOrEmpty(req.ServerAssignor),
		TopicPattern: req.SubscribedTopicRegex,
	}
	if h.MemberID == "" {
		h.MemberID = rand.Text()
	}
	if timeout := time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond; timeout >= 0 {
		h.RebalanceTimeout = min(max(timeout, membership.MinSessionTimeout), membership.MaxRebalanceTimeout)
	}
	slices.Sort(req.SubscribedTopicNames)
	h.SubscribedTopics = slices.Clone(slices.Compact(req.SubscribedTopicNames))
	if req.Topics != nil {
		h.OwnedPartitions = map[reconcile.Partition]bool{}
	}
	for _, t := range req.Topics {
		for _, index := range t.Partitions {
			h.OwnedPartitions[reconcile.Partition{TopicID: t.TopicID, Index: index}] = true
		}
	}
	return h
}

// resolveSubscription checks the caller's grants for the group's and the subscribed topics, and sets h.MatchedTopics to
// the topics that match the member's pattern. Neither is done while t.mu is held.
func (co *Coordinator) resolveSubscription(c *api.Call, t *leaderTerm, group string, h *reconcile.Heartbeat) failure {
	var names, affected []string
	code := t.withCatalog(group, func(k *catalog) {
		m := k.member(group, h.MemberID)
		continues := m != nil && h.Epoch != reconcile.JoinEpoch
		if continues {
			names, h.MatchedPattern = m.SubscribedTopics, m.TopicPattern
		}
		if !c.Session.Fixed() && (!continues || m.User != h.User) {
			affected = t.subscribedTopics(group) // a join affects them all; see authorizeMembershipChange
		}
	})
	if code == 0 && !MayAccess(c, access.Join, group, affected) {
		code = api.ErrGroupAuthorizationFailed
	}
	if code != 0 || h.Epoch < 0 {
		return failure{code: code}
	}
	if h.SubscribedTopics != nil {
		names = h.SubscribedTopics
	}
	for _, name := range names {
		if code := authorize(c, access.Join, group, name); code != 0 {
			return newFailure(code, "user %q may not consume topic %.255q in group %q", h.User, name, group)
		}
		if _, code := c.Topic(name); code == api.ErrInvalidTopic {
			return newFailure(api.ErrInvalidTopic,
				"topic %q is spread over several clusters; use a MortarMQ client", name)
		}
	}
	if h.TopicPattern != nil {
		h.MatchedPattern = *h.TopicPattern
	}
	if h.MatchedPattern == "" {
		return failure{}
	}
	matched, err := co.patterns.match(c.View.Registry, h.MatchedPattern)
	if err != nil {
		return newFailure(codeInvalidRegularExpression, "the subscription's pattern is invalid: %v", err)
	}
	for _, name := range matched {
		if c.Session.Allowed(access.Need{Action: access.Join, Topic: name, Group: group}) {
			h.MatchedTopics = append(h.MatchedTopics, name)
		}
	}
	return failure{}
}

// heartbeat passes a request to its group. A successful join creates the group, or converts a classic one.
func (k *catalog) heartbeat(
	group string, h *reconcile.Heartbeat, topics reconcile.TopicSource,
) (reply reconcile.Reply, f failure) {
	if h.Epoch == reconcile.JoinEpoch {
		if err := k.term.admission.checkMember(k.term, group, 0); err != nil {
			return reply, newFailure(int16(reconcile.GroupFull), "%v", err)
		}
	}
	isNew, classic := k.consumerGroups[group] == nil, k.term.classicGroups[group]
	converts := h.Epoch == reconcile.JoinEpoch && classic != nil && classic.convertedInto != k
	var adopted []*reconcile.Member
	switch {
	case isNew && h.Epoch != reconcile.JoinEpoch:
		f = failureFor(reconcile.UnknownMember)
	case isNew && len(k.consumerGroups) >= maxGroups:
		f = newFailure(int16(reconcile.GroupFull), "the limit of %d active groups is reached", maxGroups)
	case k.term.typeOf(group) == shareType:
		f = newFailure(codeGroupIDNotFound, "group %q is a share group; use another group id", group)
	case converts:
		adopted, f = convertClassicMembers(classic, topics)
	}
	if f.code != 0 {
		return reply, f
	}
	g := k.ensureConsumerGroup(group)
	if len(adopted) > 0 {
		k.adoptMembers(g, adopted)
	}
	conditions := reconcile.HeartbeatContext{Topics: topics, SessionTimeout: k.groupRecords[group].sessionTimeout()}
	k.updateConsumerGroup(g, func(now time.Duration) { reply = g.Heartbeat(now, h, conditions) })
	switch {
	case converts && reply.Code == reconcile.OK:
		k.markConverted(classic)
	case len(adopted) > 0:
		k.removeAllMembers(g)
	case isNew && g.Len() == 0:
		k.discardConsumerGroup(group)
	}
	return reply, failureFor(reply.Code)
}
