package groups

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// consumerProtocolType is the protocol type whose metadata lists topics and whose assignments list partitions.
const consumerProtocolType = "consumer"

// authorizeMember checks that the caller may use a group. It returns the current leaderTerm, or an error code.
func (co *Coordinator) authorizeMember(c *api.Call, group string) (*leaderTerm, int16) {
	if !c.May(access.Need{Action: access.UseGroup, Group: group}) {
		return nil, api.ErrGroupAuthorizationFailed
	}
	return co.termForGroup(c, group)
}

// authorizeMembershipChange checks that the caller may join or leave a group, and returns the current leaderTerm or an
// error code. A join or leave rebalances the topics of all members, so the caller needs a grant for each of those
// topics.
func (co *Coordinator) authorizeMembershipChange(c *api.Call, group string) (*leaderTerm, int16) {
	t, code := co.authorizeMember(c, group)
	if code != 0 || c.Session.Fixed() {
		return t, code
	}
	var topics []string
	if code = t.withCatalog(group, func(*catalog) { topics = t.subscribedTopics(group) }); code != 0 {
		return nil, code
	}
	if !MayAccess(c, access.Join, group, topics) {
		return nil, api.ErrGroupAuthorizationFailed
	}
	return t, 0
}

func (co *Coordinator) joinGroup(c *api.Call, req *kmsg.JoinGroupRequest) kmsg.Response {
	r := co.join(c, req)
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.ErrorCode, resp.Generation, resp.MemberID, resp.LeaderID =
		int16(r.Code), r.Generation, r.MemberID, r.LeaderMemberID
	resp.ProtocolType, resp.Protocol, resp.SkipAssignment =
		nilIfEmpty(r.ProtocolType), nilIfEmpty(r.Protocol), r.SkipAssignment
	for _, m := range r.Members {
		resp.Members = append(resp.Members,
			kmsg.JoinGroupResponseMember{MemberID: m.MemberID, InstanceID: nilIfEmpty(m.InstanceID), ProtocolMetadata: m.Metadata})
	}
	return resp
}

func (co *Coordinator) join(c *api.Call, req *kmsg.JoinGroupRequest) membership.Reply {
	t, code := co.authorizeMembershipChange(c, req.Group)
	if code != 0 {
		return errorReply(code)
	}
	j := membership.JoinRequest{
		Identity:        identity(req.MemberID, req.InstanceID),
		RequireMemberID: req.Version >= 4, CanSkipAssignment: req.Version >= 9,
		ClientID: c.ClientID, Host: c.Host, User: c.Session.User(), ProtocolType: req.ProtocolType,
		SessionTimeout:   time.Duration(req.SessionTimeoutMillis) * time.Millisecond,
		RebalanceTimeout: time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond,
	}
	if req.Version == 0 {
		j.RebalanceTimeout = j.SessionTimeout
	}
	if j.InstanceID != "" && !validName(j.InstanceID) {
		return errorReply(api.ErrInvalidRequest)
	}
	// As in Kafka, an invalid session timeout is refused before the group is created. A request without a protocol type
	// is refused only later, and leaves an empty group behind.
	if !j.HasValidSessionTimeout() {
		return errorReply(int16(membership.InvalidSessionTimeout))
	}
	invalid := func(p kmsg.JoinGroupRequestProtocol) bool { return !validName(p.Name) }
	if (req.ProtocolType != "" && !validName(req.ProtocolType)) || slices.ContainsFunc(req.Protocols, invalid) {
		return errorReply(int16(membership.InconsistentProtocol))
	}
	metadataBytes := 0
	for _, p := range req.Protocols {
		metadataBytes += len(p.Metadata)
		j.Protocols = append(j.Protocols, membership.Protocol{Name: p.Name, Metadata: bytes.Clone(p.Metadata)})
	}
	if req.ProtocolType == consumerProtocolType {
		j.Topics = decodeSubscription(j.Protocols)
	}
	// A member that cannot read a topic would still be assigned its partitions, which nobody would then consume.
	for _, topic := range j.Topics {
		if !c.May(access.Need{Action: access.Join, Topic: topic, Group: req.Group}) {
			return errorReply(api.ErrGroupAuthorizationFailed)
		}
	}
	if j.MemberID == "" {
		j.NewMemberID = newMemberID(j.InstanceID, c.ClientID)
	}
	var mixed *membership.Reply
	failed := t.withResolvedGroup(req.Group, refreshingTopicsFunc(c), func(k *catalog, topics reconcile.TopicSource) {
		if j.MemberID == "" && t.admission.checkMember(t, req.Group, metadataBytes) != nil {
			code = int16(membership.GroupFull)
		} else if g := k.mixedGroupFor(req.Group, topics); g != nil {
			mixed = new(g.join(j))
		} else {
			code = t.prepareClassicJoin(req.Group, &j)
		}
	})
	if code = cmp.Or(failed, code); code != 0 {
		return errorReply(code)
	} else if mixed != nil {
		return *mixed
	}
	c.ReleaseMemory()
	return t.runAndAwaitReply(req.Group, j.MemberID == "",
		func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
			j.Ticket = ticket
			g.Join(now, j)
		})
}

// newMemberID returns an id that no leader has issued before. As in Kafka, it begins with the instance id, or with the
// client id if there is none. Clients check for the instance id prefix, and assignors sort members by id.
func newMemberID(instanceID, clientID string) string {
	prefix := instanceID
	if prefix == "" {
		const maxPrefix = 128
		prefix = strings.Map(func(r rune) rune {
			if unicode.IsControl(r) {
				return -1
			}
			return r
		}, strings.ToValidUTF8(clientID[:min(len(clientID), maxPrefix)], ""))
	}
	return prefix + "-" + rand.Text()
}

// decodeSubscription returns the sorted topics in a consumer's metadata, or nil if it cannot be decoded.
func decodeSubscription(protocols []membership.Protocol) []string {
	topics := []string{}
	for _, p := range protocols {
		// Decode the metadata as version 0. Every version begins with the same fields, and some clients omit the later
		// fields of the version that they declare.
		var m kmsg.ConsumerMemberMetadata
		if len(p.Metadata) < 2 || m.ReadFrom(slices.Concat([]byte{0, 0}, p.Metadata[2:])) != nil {
			return nil
		}
		topics = append(topics, m.Topics...)
	}
	slices.Sort(topics)
	return slices.Clone(slices.Compact(topics))
}

func (co *Coordinator) syncGroup(c *api.Call, req *kmsg.SyncGroupRequest) kmsg.Response {
	resp := kmsg.NewPtrSyncGroupResponse()
	t, code := co.authorizeMember(c, req.Group)
	resp.ErrorCode = code
	if code != 0 {
		return resp
	}
	s := membership.SyncRequest{
		Identity: identity(req.MemberID, req.InstanceID), Generation: req.Generation,
		ProtocolType: stringOrEmpty(req.ProtocolType), Protocol: stringOrEmpty(req.Protocol),
		Assignments: map[string][]byte{},
	}
	for _, a := range req.GroupAssignment {
		s.Assignments[a.MemberID] = bytes.Clone(a.MemberAssignment)
	}
	c.ReleaseMemory()
	r := t.syncGroup(req.Group, refreshingTopicsFunc(c), &s)
	if r.Code == membership.OK && r.ProtocolType == consumerProtocolType {
		co.noteClassicAssignment(c, t, req.Group, r.Assignment)
	}
	resp.ErrorCode, resp.ProtocolType, resp.Protocol, resp.MemberAssignment =
		int16(r.Code), nilIfEmpty(r.ProtocolType), nilIfEmpty(r.Protocol), r.Assignment
	return resp
}

func (t *leaderTerm) syncGroup(group string, current currentTopicsFunc, s *membership.SyncRequest) membership.Reply {
	var mixed *membership.Reply
	failed := t.withResolvedGroup(group, current, func(k *catalog, topics reconcile.TopicSource) {
		if g := k.mixedGroupFor(group, topics); g != nil {
			mixed = new(g.sync(s))
		}
	})
	if failed != 0 {
		return errorReply(failed)
	} else if mixed != nil {
		return *mixed
	}
	return t.runAndAwaitReply(group, false, func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
		s.Ticket = ticket
		g.Sync(now, *s)
	})
}

func (co *Coordinator) heartbeat(c *api.Call, req *kmsg.HeartbeatRequest) kmsg.Response {
	resp := kmsg.NewPtrHeartbeatResponse()
	t, code := co.authorizeMember(c, req.Group)
	resp.ErrorCode = code
	if code == 0 {
		resp.ErrorCode = t.heartbeat(req.Group, refreshingTopicsFunc(c),
			identity(req.MemberID, req.InstanceID), req.Generation)
	}
	return resp
}

func (t *leaderTerm) heartbeat(
	group string, current currentTopicsFunc, id membership.Identity, generation int32,
) (code int16) {
	failed := t.withResolvedGroup(group, current, func(k *catalog, topics reconcile.TopicSource) {
		if g := k.mixedGroupFor(group, topics); g != nil {
			code = g.heartbeat(id, generation)
			return
		}
		code = t.runOnClassicGroup(group, func(g *membership.Group, now time.Duration) membership.Code {
			return g.Heartbeat(now, id, generation)
		})
	})
	return cmp.Or(failed, code)
}

func (co *Coordinator) leaveGroup(c *api.Call, req *kmsg.LeaveGroupRequest) kmsg.Response {
	resp := kmsg.NewPtrLeaveGroupResponse()
	t, code := co.authorizeMembershipChange(c, req.Group)
	resp.ErrorCode = code
	if code != 0 {
		return resp
	}
	var failed int16
	if req.Version < 3 {
		resp.ErrorCode, failed = t.leave(req.Group, membership.Identity{MemberID: req.MemberID})
	} else {
		failed = t.withCatalog(req.Group, func(*catalog) {}) // the request may name no member
	}
	for _, m := range req.Members {
		if failed != 0 {
			break
		}
		out := kmsg.LeaveGroupResponseMember{MemberID: m.MemberID, InstanceID: m.InstanceID}
		out.ErrorCode, failed = t.leave(req.Group, identity(m.MemberID, m.InstanceID))
		resp.Members = append(resp.Members, out)
	}
	if failed != 0 {
		resp.ErrorCode, resp.Members = failed, nil
	}
	return resp
}

// leave removes a member of either protocol, because admin clients send LeaveGroup for both. It waits until the changed
// rows are stored, and returns the result for the member in code. failed is not 0 if the rows could not be stored.
//
// The next leader may still restore a classic member that left during a rebalance;
// see membership.Group.TakeSnapshotIfChanged.
func (t *leaderTerm) leave(group string, id membership.Identity) (code, failed int16) {
	failed = t.withCatalog(group, func(k *catalog) {
		code = t.runOnClassicGroup(group, func(g *membership.Group, now time.Duration) membership.Code {
			return g.Leave(now, id)
		})
		if g := k.nonEmptyConsumerGroup(group); g != nil { // during a conversion, the member is in both groups
			k.updateConsumerGroup(g, func(time.Duration) {
				if removed := int16(g.Remove(id.MemberID, id.InstanceID)); code == int16(membership.UnknownMember) {
					code = removed
				}
			})
		}
	})
	if failed != 0 {
		return code, failed
	}
	return code, t.awaitMembersStored(group)
}

func identity(memberID string, instanceID *string) membership.Identity {
	return membership.Identity{MemberID: memberID, InstanceID: stringOrEmpty(instanceID)}
}

func stringOrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func nilIfEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
