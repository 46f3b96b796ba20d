package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// A share is a local topic that holds part of a spread topic. A client that took it for the whole topic would hash keys wrongly and miss
// messages, so every request that names a topic, by name or by id, passes checkShare.

// RouteFollower is an optional interface of a Client. Without it, a client cannot use spread topics.
type RouteFollower interface {
	// FollowsRoutes reports whether the client set protocol.ConnectFlagRoutes.
	FollowsRoutes() bool
}

// checkShare returns why a client may not use the local share of a route, or nil. r is nil for a plain topic.
func checkShare(r *metadata.Route, client Client) error {
	if r == nil {
		return nil
	}
	switch f, ok := client.(RouteFollower); {
	case !ok || !f.FollowsRoutes():
		return fmt.Errorf("topic %.64q is spread over replica groups, and this client does not follow routes: "+
			"use a current release of the Go client or of mortarmq, or the HTTP API: %w", r.Topic, protocol.CodeSpreadTopic)
	case r.State == protocol.RouteDeleting:
		return fmt.Errorf("spread topic %.64q is being deleted: %w", r.Topic, protocol.CodeUnknownTopic)
	case r.Local == metadata.NoShare:
		return fmt.Errorf("this replica group holds no share of spread topic %.64q: read its route again: %w", r.Topic, protocol.CodeSpreadTopic)
	case r.State == protocol.RoutePlacing:
		return fmt.Errorf("spread topic %.64q is still being placed: try again later: %w", r.Topic, protocol.CodeRouteNotActive)
	}
	return nil
}

// checkName is checkShare for a request that has the topic's name.
func (c *Coordinator) checkName(name string, client Client) error {
	return checkShare(c.meta.Routes().Find(name), client)
}

// checkDeclaration is checkShare for a DECLARE.
func (c *Coordinator) checkDeclaration(d *declaration) error {
	r := c.meta.Routes().Find(d.name)
	switch {
	case r == nil || d.route != nil:
		return nil
	case d.group == nil && d.flags&protocol.DeclareFlagDelete != 0:
		return fmt.Errorf("topic %.64q is spread over replica groups: delete it with mortarctl: %w", d.name, protocol.CodeSpreadTopic)
	}
	return checkShare(r, c.refs[d.ref].client)
}

// RefuseShare answers a request with an error, and returns true, if t is a share that the client may not use in this way. Any goroutine may
// call it.
func (c *Coordinator) RefuseShare(t *Topic, client Client, req uint64, op protocol.Op) bool {
	r := t.Route
	if r == nil {
		return false
	}
	err := checkShare(r, client)
	publishes := op == protocol.OpPub || op == protocol.OpPubBatch || op == protocol.OpTxPrepare
	if err == nil && publishes && r.Shares[r.Local].ClusterID != c.opts.ClusterID() {
		err = fmt.Errorf("this replica group was restored from a backup, and the route of topic %.64q still names the original: "+
			"register the restored group as %q with mortarctl: %w", r.Topic, r.Shares[r.Local].Group, protocol.CodeRouteConflict)
	}
	if err == nil {
		return false
	}
	code, _ := protocol.CodeOf(err)
	client.Complete(req, protocol.AppendErr(nil, code, op, withoutCode(err, code)))
	client.Flush()
	return true
}
