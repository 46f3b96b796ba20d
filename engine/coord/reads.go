package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// readHandler handles the reads that any healthy node serves; see port.FollowerMayServe. They open no session
// and write nothing.
type readHandler struct {
	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State
	topics     *port.RegistryHolder
	loopPauser *loopPauser
	sessions   *sessions
	changes    *topicChanges
	topicIDs   *topicIDs
}

var errUnknownOnThisNode = fmt.Errorf("%s: %w", delivery.TopicUnknownHereText, protocol.CodeCatchupRequired)

// handle serves a read, or returns the error to respond with.
func (r *readHandler) handle(req *port.Request, payload []byte) error {
	switch from := pendingRequestOf(req); req.Op {
	case protocol.OpDeclare:
		return r.handleLocate(from, payload)
	case protocol.OpRoute:
		return r.handleRouteQuery(from, payload)
	case protocol.OpSub:
		return r.handleFollowerSub(from, payload)
	default:
		r.loopPauser.ensurePaused().HandleRequest(req, payload)
		return nil
	}
}

// nodeRole returns this node's role, or the reason why it serves no reads. It prefers the coordinator's own status to
// Options.Replica, which may not show yet that the coordinator has become leader or is frozen.
func (r *readHandler) nodeRole() (protocol.NodeRole, error) {
	switch role, readable := r.opts.Replica.Role(); {
	case !r.nodeStatus.isFollower && r.nodeStatus.frozenReason == "":
		return protocol.NodeLeading, r.nodeStatus.checkReadable()
	case !readable || r.nodeStatus.followerApplyErr != nil || r.nodeStatus.quarantineReason != "":
		return 0, fmt.Errorf("%s: %w", delivery.NodeNotReadableText, protocol.CodeCatchupRequired)
	default:
		return max(role, protocol.NodeFollowing), nil
	}
}

// handleLocate serves a DECLARE with the LOCATE flag. It responds with the topic's id and partition count, this node's
// role, and the addresses of the cluster's nodes.
func (r *readHandler) handleLocate(from pendingRequest, payload []byte) error {
	var m protocol.Declare
	if err := m.Decode(payload); err != nil {
		return err
	}
	name := string(m.Topic)
	role, err := r.nodeRole()
	err = cmp.Or(protocol.ValidateLookup(m.Topic), err,
		port.CheckPlacementAccess(r.meta.Routes().Find(name), from.client))
	t := r.meta.TopicByName(name)
	switch {
	case err != nil:
		return err
	case delivery.IsHiddenTopic(name):
		return protocol.ValidateTopic(m.Topic)
	case t == nil && role != protocol.NodeLeading:
		return errUnknownOnThisNode
	case t == nil || r.changes.deletingTopicIDs[t.ID]:
		return r.nodeStatus.notFoundError(errUnknownTopic(name))
	}
	result := protocol.LocateResult{
		TopicID: uint32(t.ID), Incarnation: r.topicIDs.incarnation(t.ID), Partitions: t.Partitions, Role: role,
	}
	if r.opts.Replica != nil {
		result.Addrs = *r.opts.Replica.Addrs.Load()
	}
	r.sessions.respond(from, result.AppendOK(r.sessions.frameBuffer()))
	return nil
}

// handleFollowerSub serves a SUB with the FOLLOWER flag, which lets a consumer keep reading while the cluster has no
// leader. The response lists the ranges of messages that the group has not finished. A node that has or expects a
// leader refuses the request.
func (r *readHandler) handleFollowerSub(from pendingRequest, payload []byte) error {
	var m protocol.Sub
	if err := m.Decode(payload); err != nil {
		return err
	}
	switch role, err := r.nodeRole(); {
	case err != nil:
		return err
	case role != protocol.NodeIsolated:
		return fmt.Errorf("this node has a leader or expects one: "+
			"subscribe at the leader, without the FOLLOWER flag: %w", protocol.CodeStaleLeaderEpoch)
	}
	t, ok := r.topics.Registry().Topic(m.TopicID)
	if !ok {
		return errUnknownOnThisNode
	}
	if port.ConnPredatesIDReuse(t, from.client) {
		return fmt.Errorf("%s: %w", port.ReusedTopicIDText, protocol.CodeMutationFenced)
	}
	if err := port.CheckPlacementAccess(t.Route, from.client); err != nil {
		return err
	}
	for p := range t.Partitions {
		if !r.topicIDs.journalHasSameIncarnation(t.ID, p) {
			return errUnknownOnThisNode
		}
	}
	g := r.meta.GroupByName(string(m.Group), t.ID)
	if why := whyLeaderIsNeeded(g, &m); why != "" {
		return fmt.Errorf("group %q cannot be read without a leader: %s; restore a majority of the nodes: %w",
			m.Group, why, protocol.CodeReadOnlyDegraded)
	}
	if !g.Settings.Broadcast {
		m.MemberID = 0
	}
	result := protocol.UnsettledResult{Ranges: r.loopPauser.ensurePaused().UnsettledRanges(g.ID, m.MemberID, *t)}
	r.opts.Replica.Detached.Add(1)
	r.sessions.respond(from, result.AppendOK(r.sessions.frameBuffer()))
	return nil
}

// whyLeaderIsNeeded returns why a group's guarantees cannot be kept without a leader, or "". g may be nil.
func whyLeaderIsNeeded(g *metadata.Group, m *protocol.Sub) string {
	switch {
	case g == nil:
		return "this node does not know it"
	case g.Settings.Ordered:
		return "it is ordered"
	case g.Settings.Shared:
		return "it is shared"
	case g.Settings.Paused:
		return "it is paused"
	case len(g.Settings.Tags) > 0:
		return "it has a tag filter"
	case g.Settings.MaxAge != 0:
		return "it has a maximum message age"
	case g.Settings.Broadcast != (m.Flags&protocol.SubFlagBroadcast != 0):
		return "its broadcast setting differs from the consumer's"
	case g.Settings.Broadcast && m.MemberID == 0:
		return "a new member of a broadcast group has no position"
	default:
		return ""
	}
}

// handleRouteQuery serves a ROUTE request, which asks which replica groups hold a spread topic.
func (r *readHandler) handleRouteQuery(from pendingRequest, payload []byte) error {
	var m protocol.RouteQuery
	if err := m.Decode(payload); err != nil {
		return err
	}
	role, err := r.nodeRole()
	if err != nil {
		return err
	}
	var result protocol.RouteResult
	switch route := r.meta.Routes().Find(m.Topic); {
	case m.List:
		result = routePage(r.meta.Routes().After(m.Topic))
	case isDeadLetterTopic(m.Topic):
		result.Groups, err = port.PlacementHolders(r.meta.Routes()), r.checkNotRestoredCopy(nil)
	case route != nil:
		result.Routes, err = []protocol.TopicRoute{route.TopicRoute}, r.checkNotRestoredCopy(route)
	case role != protocol.NodeLeading:
		// The route may not have reached this follower yet. An empty result would tell the client that it was deleted.
		err = errUnknownOnThisNode
	}
	if err == nil {
		r.sessions.respond(from, result.AppendOK(r.sessions.frameBuffer()))
	}
	return err
}

// checkNotRestoredCopy returns an error if this replica group was restored from a backup and still has the routes of
// the original. Those routes would send its clients to the original deployment. route may be nil.
func (r *readHandler) checkNotRestoredCopy(route *metadata.Route) error {
	cluster := r.opts.ClusterID()
	foreign := route != nil && route.Local != metadata.NoShare && route.Shares[route.Local].ClusterID != cluster
	switch {
	case !foreign && !r.meta.RouteOwner().Copied(cluster):
		return nil
	case cluster == [16]byte{}:
		return errUnknownOnThisNode
	}
	return fmt.Errorf("this replica group was restored from a backup, and its routes lead to the original deployment: "+
		"if it replaces the original, run \"mortarctl groups update --restored\": %w", protocol.CodeRouteConflict)
}

func routePage(routes metadata.RouteTable) (page protocol.RouteResult) {
	size := 0
	for _, r := range routes {
		if size += r.EncodedLen(); size > protocol.MaxRoutePageLen {
			page.More = true
			break
		}
		page.Routes = append(page.Routes, r.TopicRoute)
	}
	return page
}
