package port

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// ReusedTopicIDText is the error text for a connection that may know a topic id from before the id was reused. It is
// sent with protocol.CodeMutationFenced.
const ReusedTopicIDText = "this topic id was reused after the connection was opened: reconnect and look the topic up again"

// ConnPredatesIDReuse reports whether a connection is older than the deletion of an earlier topic with t's id.
func ConnPredatesIDReuse(t *Topic, c Client) bool {
	if t.Incarnation == 0 {
		return false
	}
	conn, ok := c.(interface{ Serial() uint64 })
	return ok && conn.Serial() <= t.connSerialWhenFreed
}

// RefuseStale protects t from a client that may be using t's id for an earlier, deleted topic. If the connection is
// older than that topic's deletion, RefuseStale responds with an error, closes the connection and returns true. Clients
// look their topics up again when they reconnect.
func (t *Topic) RefuseStale(c Client, req uint64, op protocol.Op) bool {
	if !ConnPredatesIDReuse(t, c) {
		return false
	}
	c.CompleteLast(req, protocol.AppendErr(nil, protocol.CodeMutationFenced, op, ReusedTopicIDText))
	c.Flush()
	return true
}

// CheckPlacementAccess returns an error if the client may not use this replica group's placement of a spread topic. r
// is the topic's route. For a plain topic r is nil, and the check passes.
//
// A placement is stored as a local topic. A client that mistook it for the whole spread topic would hash keys wrongly
// and miss messages. This check therefore applies to every request that gives a topic's name or id.
func CheckPlacementAccess(r *metadata.Route, client Client) error {
	if r == nil {
		return nil
	}
	switch f, ok := client.(RouteFollower); {
	case !ok || !f.FollowsRoutes():
		return fmt.Errorf("topic %.64q is spread over replica groups, and this client does not follow routes: "+
			"use a current release of the Go client or of mortarmq, or the HTTP API: %w",
			r.Topic, protocol.CodeSpreadTopic)
	case r.State == protocol.RouteDeleting:
		return fmt.Errorf("spread topic %.64q is being deleted: %w", r.Topic, protocol.CodeUnknownTopic)
	case r.Local == metadata.NoShare:
		return fmt.Errorf("this replica group holds no share of spread topic %.64q: read its route again: %w",
			r.Topic, protocol.CodeSpreadTopic)
	case r.State == protocol.RoutePlacing:
		return fmt.Errorf("spread topic %.64q is still being placed: try again later: %w",
			r.Topic, protocol.CodeRouteNotActive)
	}
	return nil
}

// RefuseIfPlacementForbids responds with an error and returns true if t is part of a spread topic and the client may
// not perform op on it. Besides applying CheckPlacementAccess, it refuses publishes if this replica group was restored
// from a backup and the route still names the original group.
func (x *RegistryHolder) RefuseIfPlacementForbids(t *Topic, client Client, req uint64, op protocol.Op) bool {
	r := t.Route
	if r == nil {
		return false
	}
	err := CheckPlacementAccess(r, client)
	publishes := op == protocol.OpPub || op == protocol.OpPubBatch || op == protocol.OpTxPrepare ||
		op == protocol.OpPubOnce
	if err == nil && publishes && r.Shares[r.Local].ClusterID != x.clusterID() {
		err = fmt.Errorf("this replica group was restored from a backup, and the route of topic %.64q still names "+
			"the original: register the restored group as %q with mortarctl: %w",
			r.Topic, r.Shares[r.Local].Group, protocol.CodeRouteConflict)
	}
	if err == nil {
		return false
	}
	code, _ := protocol.CodeOf(err)
	client.Complete(req, protocol.AppendErr(nil, code, op, ErrorText(err, code)))
	client.Flush()
	return true
}
