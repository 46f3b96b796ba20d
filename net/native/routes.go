package native

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

var _ port.RouteFollower = (*conn)(nil)

// FollowsRoutes implements port.RouteFollower.
func (c *conn) FollowsRoutes() bool { return c.followsRoutes }

// PlainTopicUsers describes the connections that have used a topic and would be refused once it is spread. It leaves
// out those that this broker's other listeners open, which follow an adoption. Any goroutine may call it.
func (s *Server) PlainTopicUsers(id uint16, name string) (users []string) {
	for _, c := range s.registry.list() {
		local := c.transport == transportHTTP || c.transport == transportRocketMQ || c.transport == transportKafka
		// followsRoutes is set before any topic is recorded, so it is safe to read after has.
		if local || !c.usedTopics.has(id, name) || c.followsRoutes {
			continue
		}
		text := c.addr
		if l := c.login.Load(); l != nil && l.clientName != "" {
			text = l.clientName + " at " + c.addr
		}
		users = append(users, text)
	}
	slices.Sort(users)
	return users
}

// auditActionSetRoute is the audit log's name for a SET_ROUTE.
const auditActionSetRoute = "route.set"

// auditSetRoute arranges for a SET_ROUTE to be logged once its outcome is known.
func (c *conn) auditSetRoute(req uint64, payload []byte) {
	var m protocol.SetRoute
	if m.Decode(payload) != nil || m.Route.Validate() != nil {
		return
	}
	change := access.Change{Op: auditActionSetRoute, Topic: m.Route.Topic, Detail: describeRoute(&m.Route)}
	c.responseObservers.add(req, func(response []byte) []byte {
		switch code := errorCode(response); {
		case response == nil:
			change.Unconfirmed = "the connection closed before the response"
		case mayHaveCommitted(auditActionSetRoute, code):
			change.Unconfirmed = code.Name()
		case code != 0:
			return response
		}
		c.session.Changed(change)
		return response
	})
}

func describeRoute(r *protocol.TopicRoute) string {
	shares := make([]string, len(r.Shares))
	for i, s := range r.Shares {
		shares[i] = fmt.Sprintf("%s:%d@%s", s.Group, s.Partitions, strings.Join(s.Addrs, "+"))
	}
	return fmt.Sprintf("id=%d epoch=%d state=%v shares=%.1024s", r.ID, r.Epoch, r.State, strings.Join(shares, ","))
}
