package native

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// mayRedrive checks a PUB_BATCH whose message is visible to only one consumer group, which needs the grant to redrive
// that group's dead letters. If it returns false, it has responded to the request.
func (c *conn) mayRedrive(req uint64, p *protocol.PubBatch) bool {
	if p.Flags&protocol.PubFlagRedriven == 0 {
		return true
	}
	group := batch.OnlyGroup(p.Batch)
	if len(group) == 0 {
		return true
	}
	group = group[:min(len(group), protocol.MaxGroupLen+1)] // still too long to be a valid name
	need := access.Need{Action: access.Join, Topic: protocol.DLQPrefix + string(group), Group: protocol.RedriveGroup}
	err := c.grants.session.Check("PUB_BATCH with "+batch.GroupHeader, need)
	if err != nil {
		c.Complete(req, deniedFrame(protocol.OpPubBatch, err))
	}
	return err == nil
}

// hideTraceErrors rewrites a valid TRACE so that its response has no error texts, unless the user may see them.
func (g *grants) hideTraceErrors(payload []byte, topic string) {
	var m protocol.Trace
	if m.Decode(payload) == nil && m.Errors && !g.session.MayReadErrors(topic) {
		payload[len(payload)-1] &^= protocol.TraceErrors
	}
}

var _ port.RestrictedClient = (*conn)(nil)

// HasGrants implements port.RestrictedClient.
func (c *conn) HasGrants() bool { return c.grants != nil }

// MayConsume implements port.RestrictedClient.
func (c *conn) MayConsume(topic []byte) bool { return c.grants.session.MayConsume(topic) }
