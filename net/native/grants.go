package native

import (
	"cmp"
	"encoding/binary"
	"math"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// TopicResolver is a Handler that can look up a topic by its id. Checking grants requires it: without it, every topic
// id is treated as unknown.
type TopicResolver interface {
	// TopicByID must not block. It returns a different pointer once the id belongs to another topic.
	TopicByID(id uint16) (*port.Topic, bool)
}

const (
	// publishCacheSize is the number of topics whose publish grant a connection remembers. A miss costs a pass over the
	// user's patterns.
	publishCacheSize = 32
	// maxLongLivedGrants bounds grants.longLivedGrants. If a connection exceeds it, any reload of the access rules
	// closes the connection.
	maxLongLivedGrants = 4096
)

// grants applies the auth file to one connection. It belongs to the loop, except where noted. A connection with
// unconditional full rights has no grants value.
type grants struct {
	session         *access.Session // any goroutine
	rulesGeneration uint64          // of the access rules that publishableTopicCache and longLivedGrants were checked against
	// publishableTopicCache holds topics that the user may publish to, indexed by id modulo the size.
	publishableTopicCache [publishCacheSize]*port.Topic
	// longLivedGrants holds the grants that the connection's subscriptions and long polls depend on. Entries stay
	// until the connection closes.
	longLivedGrants        map[access.Need]protocol.Op
	tooManyLongLivedGrants bool
	expiry                 tokenExpiry

	// lastCreatedGroup is the group that the connection last created; see claimNewGroupReset. Any goroutine.
	lastCreatedGroup atomic.Pointer[access.Need]
	// deliveriesPaused says that the engine has stopped sending; see mayDeliver. Any goroutine.
	deliveriesPaused atomic.Bool
}

// topicOf resolves a topic id; nil means that this node has no such topic.
func (s *Server) topicOf(id uint32, incarnation uint64) *port.Topic {
	if s.topics == nil || id > math.MaxUint16 {
		return nil
	}
	t, ok := s.topics.TopicByID(uint16(id))
	if !ok || (incarnation != protocol.UnknownIncarnation && incarnation != t.Incarnation) {
		return nil
	}
	return t
}

// mayPublish checks the grant and the quota of a PUB or PUB_BATCH, and responds to the request if it returns false. If
// known is false, the caller must pass the request on with an invalid topic id, as topicRef.zeroIDInPayload explains.
func (c *conn) mayPublish(req uint64, op protocol.Op, id uint32, incarnation uint64, size int) (ok, known bool) {
	if c.refuseIfSuspended(req, op) {
		return false, true
	}
	g, t := c.grants, c.srv.topicOf(id, incarnation)
	if t == nil {
		return true, false
	}
	if cached := &g.publishableTopicCache[id%publishCacheSize]; *cached != t {
		if need := (access.Need{Action: access.Publish, Topic: t.Name}); !g.session.Allowed(need) {
			c.Complete(req, deniedFrame(op, g.session.DenyByID(op.String(), need)))
			return false, true
		}
		*cached = t
	}
	return c.withinPublishQuota(req, op, size), true
}

// mayRequest checks a request other than PUB and PUB_BATCH. If it returns false, it has responded to the request. It
// may modify the payload.
func (c *conn) mayRequest(req uint64, op protocol.Op, payload []byte) bool {
	g := c.grants
	r, err := requirementOf(op, payload)
	switch {
	case err != nil:
		c.CompleteLast(req, protocol.AppendErr(nil, protocol.CodeMalformedPayload, op, errorText(err, protocol.CodeMalformedPayload)))
		c.beginClosing(c.loop.now + c.srv.opts.AnswerGrace)
		return false
	case r.needsNoGrant:
		return true
	case c.refuseIfSuspended(req, op):
		return false
	case r.topic.idBytesInPayload != nil:
		t := c.srv.topicOf(r.topic.id, r.topic.incarnation)
		if t == nil {
			r.topic.zeroIDInPayload()
			return true
		}
		r.Topic = t.Name
	}
	if op == protocol.OpTrace {
		r.Need = c.narrowTrace(req, r.Need)
	}
	switch {
	case g.session.Allowed(r.Need):
		if !c.claimTemporaryGroup(req, op, r.Need) {
			return false
		}
		if op == protocol.OpTrace {
			g.hideTraceErrors(payload, r.Topic)
		}
		if op == protocol.OpRetries {
			g.hideRetryErrors(payload, r.Topic)
		}
		if r.isLongLived {
			g.addLongLivedGrant(r.Need, op)
		}
		if r.usesConsumeQuota {
			return c.withinConsumeQuota(req, op)
		}
		if r.usesPublishQuota {
			return c.withinPublishQuota(req, op, len(payload))
		}
		return true
	case op == protocol.OpDeclare:
		return c.mayDeclareWithoutGrant(req, payload)
	case op == protocol.OpRoute, op == protocol.OpDefinition: // the request has the topic's name
		c.Complete(req, deniedFrame(op, g.session.Deny(op.String(), r.Need)))
		return false
	default:
		c.Complete(req, deniedFrame(op, g.session.DenyByID(op.String(), r.Need)))
		return false
	}
}

// mayDeclareWithoutGrant handles a DECLARE that the user's grants do not cover. It allows two exceptions: declaring an
// existing topic, and the first reset of a group that the connection has just created.
func (c *conn) mayDeclareWithoutGrant(req uint64, payload []byte) bool {
	var m protocol.Declare
	_ = m.Decode(payload) // requirementOf has succeeded
	g := c.grants
	need, change := classifyDeclare(&m)
	deny := func() []byte {
		return deniedFrame(protocol.OpDeclare, g.session.Deny(cmp.Or(change, protocol.OpDeclare.String()), need))
	}
	switch {
	case change == createTopic && g.session.Allowed(access.Need{Action: access.Describe, Topic: need.Topic}):
		// Applications declare their topics at startup. That works without "admin" as long as the topic exists.
		binary.BigEndian.PutUint16(payload[2+len(m.Topic)+2:], m.Flags|protocol.DeclareFlagLookup)
		c.responseObservers.add(req, func(response []byte) []byte {
			if errorCode(response) == protocol.CodeUnknownTopic {
				return deny()
			}
			return response
		})
		return true
	case change == resetGroup && g.claimNewGroupReset(need):
		return true
	default:
		c.Complete(req, deny())
		return false
	}
}

// claimNewGroupReset reports whether need refers to the group that the connection has just created. The creator may
// reset that group once, to choose where it starts. Any call uses up that right.
func (g *grants) claimNewGroupReset(need access.Need) bool {
	created := g.lastCreatedGroup.Swap(nil)
	return created != nil && created.Topic == need.Topic && created.Group == need.Group && g.session.Allowed(*created)
}

func deniedFrame(op protocol.Op, err error) []byte {
	return protocol.AppendErr(nil, protocol.CodeAccessDenied, op, err.Error())
}

func (g *grants) addLongLivedGrant(need access.Need, op protocol.Op) {
	switch _, known := g.longLivedGrants[need]; {
	case known:
	case len(g.longLivedGrants) == maxLongLivedGrants:
		g.tooManyLongLivedGrants = true
	case g.longLivedGrants == nil:
		g.longLivedGrants = map[access.Need]protocol.Op{need: op}
	default:
		g.longLivedGrants[need] = op
	}
}

// enforceReloadedRules closes the connection if a reload has revoked its token or withdrawn a grant that it depends on.
// It reports whether it did.
func (c *conn) enforceReloadedRules() (closed bool) {
	g := c.grants
	if g == nil {
		return false
	}
	generation := c.srv.access.Generation()
	if generation == g.rulesGeneration {
		return false
	}
	g.rulesGeneration = generation
	clear(g.publishableTopicCache[:])
	code, op, text := g.recheckAgainstRules()
	if code == 0 {
		return false
	}
	c.Shut(code, op, text)
	c.beginClosing(c.loop.now + c.srv.opts.Linger)
	return true
}

// recheckAgainstRules checks the session and its standing requests against the current rules. It returns the error that
// must end the connection, or code 0 if there is none.
func (g *grants) recheckAgainstRules() (code protocol.ErrorCode, op protocol.Op, text string) {
	if g.session.Revoked() {
		return protocol.CodeAuthFailed, 0, "the token was revoked: use a current one"
	}
	for need, op := range g.longLivedGrants {
		if err := g.session.Check(op.String(), need); err != nil {
			return protocol.CodeAccessDenied, op, "a grant was withdrawn: " + err.Error()
		}
	}
	if g.tooManyLongLivedGrants {
		return protocol.CodeBackpressure, 0, "the access rules changed and this connection has used too many subscriptions to recheck: reconnect"
	}
	return 0, 0, ""
}

// enforceReloadedRules applies a reload to the loop's idle connections. The others notice it before their next request.
func (l *loop) enforceReloadedRules() {
	generation := l.srv.access.Generation()
	if generation == l.rulesGeneration {
		return
	}
	l.rulesGeneration = generation
	l.wheel.each(func(c *conn) {
		if c.enforceReloadedRules() {
			l.serviceOrClose(c)
		}
	})
}
