package jobs

import (
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// MaxQueuedRequests is how many PUB_ONCE requests may be queued in one loop. The same limit applies separately to
// CANCEL requests.
const MaxQueuedRequests = 4096

// requestHandler has what the handlers of PUB_ONCE and CANCEL have in common: checking a request and sending its
// response.
type requestHandler struct {
	*Config
	response []byte // scratch for one response
}

// resolvePartition returns the partition that a request names and its topic, or why the request cannot be served.
func (g *requestHandler) resolvePartition(
	r *port.Request, topic uint32, incarnation uint64, id uint16,
) (*logread.Partition, *port.Topic, *port.Refusal) {
	if refusal := g.Ledger.Unwritable(); refusal != nil {
		return nil, nil, refusal
	}
	// Refuse the request if the leader lease has expired, because a newer leader may have changed the tables. A
	// repeated request is served from the tables alone, so no commit would reveal that.
	if g.Node.LeaseHasEnded() {
		return nil, nil, port.NewRefusal(protocol.CodeReadOnlyDegraded, "the leader's lease has expired: retry")
	}
	p, refusal := g.Partitions.Resolve(r.Client, topic, incarnation, id)
	if refusal != nil {
		return nil, nil, refusal
	}
	switch t, ok := g.Topics.Registry().Topic(p.Stream.Topic); {
	case !ok:
		return nil, nil, port.NewRefusal(protocol.CodeUnknownTopic, port.TopicDeletedText)
	case t.Name[0] == '$':
		return nil, nil, port.NewRefusal(protocol.CodeInvalidTopic,
			"topic names that begin with '$' are reserved for the broker: use another topic")
	default:
		return p, t, nil
	}
}

// respond completes r with refusal or, if refusal is nil, with result. It does nothing if r already has a response.
// That happens when a write commits after its requests were told that it had stalled.
func (g *requestHandler) respond(r *port.Request, result interface{ AppendOK([]byte) []byte }, refusal *port.Refusal) {
	switch {
	case r.Client == nil:
		return
	case refusal != nil:
		g.response = protocol.AppendErr(g.response[:0], refusal.Code, r.Op, refusal.Text)
	default:
		g.response = result.AppendOK(g.response[:0])
	}
	g.Responder.Reply(r.Client, r.Req, g.response)
	r.Client = nil
}
