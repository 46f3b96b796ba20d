package delivery

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// responder completes requests and flushes each connection once per turn. It implements txn.Responder and
// jobs.Responder.
type responder struct {
	clientsToFlush   []port.Client
	clientIDsToFlush map[uint64]bool // the ids in clientsToFlush
	responseBuffer   []byte          // scratch for one response
}

// flushLater schedules a flush of client for the end of the turn. Call it after every Complete and Push.
func (x *responder) flushLater(client port.Client) {
	if n := len(x.clientsToFlush); (n > 0 && x.clientsToFlush[n-1] == client) || x.clientIDsToFlush[client.ID()] {
		return
	}
	if x.clientIDsToFlush == nil {
		x.clientIDsToFlush = make(map[uint64]bool)
	}
	x.clientsToFlush, x.clientIDsToFlush[client.ID()] = append(x.clientsToFlush, client), true
}

func (x *responder) flushClients() {
	for _, client := range x.clientsToFlush {
		delete(x.clientIDsToFlush, client.ID())
	}
	port.FlushAll(x.clientsToFlush)
	clear(x.clientsToFlush)
	x.clientsToFlush = x.clientsToFlush[:0]
}

func (x *responder) Reply(client port.Client, req uint64, frame []byte) {
	client.Complete(req, frame)
	x.flushLater(client)
}

func (x *responder) Push(client port.Client, frame []byte) {
	client.Push(frame)
	x.flushLater(client)
}

func (x *responder) respondOK(client port.Client, req uint64, op protocol.Op) {
	x.responseBuffer = protocol.AppendOKEmpty(x.responseBuffer[:0], op)
	x.Reply(client, req, x.responseBuffer)
}

// respondErr responds with an ERR. An empty text stands for the code's default.
func (x *responder) respondErr(client port.Client, req uint64, op protocol.Op, code protocol.ErrorCode, text string) {
	x.responseBuffer = protocol.AppendErr(x.responseBuffer[:0], code, op, text)
	x.Reply(client, req, x.responseBuffer)
}

// refuseMalformed responds to a request that could not be decoded, and closes its connection.
func (x *responder) refuseMalformed(r *port.Request, err error) {
	code, _ := protocol.CodeOf(err)
	x.responseBuffer = protocol.AppendErr(x.responseBuffer[:0], code, r.Op, err.Error())
	r.Client.CompleteLast(r.Req, x.responseBuffer)
	x.flushLater(r.Client)
}

// respondNow responds to an ACK or NACK with code, where 0 is OK.
func (x *responder) respondNow(a *pendingResponse, code protocol.ErrorCode, text string) {
	switch {
	case a.onOutcome != nil && code != 0:
		a.onOutcome(port.NewRefusal(code, text))
	case a.onOutcome != nil:
		a.onOutcome(nil)
	case code != 0:
		x.respondErr(a.client, a.requestID, a.op, code, text)
	case a.op == protocol.OpAckRanges:
		x.responseBuffer = (&protocol.AckRangesResult{Unknown: a.notInFlightCount}).AppendOK(x.responseBuffer[:0])
		x.Reply(a.client, a.requestID, x.responseBuffer)
	default:
		x.respondOK(a.client, a.requestID, a.op)
	}
}

// Refuse implements jobs.Responder.
func (x *responder) Refuse(r *port.Request, refusal *port.Refusal) { x.sendRefusalIfAny(r, refusal) }

// sendRefusalIfAny responds to r with refusal, and does nothing if refusal is nil. If the request named a deleted topic
// whose id has been reused, it also closes the connection; see Topic.RefuseStale.
func (x *responder) sendRefusalIfAny(r *port.Request, refusal *port.Refusal) {
	switch {
	case refusal == nil:
	case refusal.Code == protocol.CodeMutationFenced:
		x.responseBuffer = protocol.AppendErr(x.responseBuffer[:0], refusal.Code, r.Op, refusal.Text)
		r.Client.CompleteLast(r.Req, x.responseBuffer)
		r.Client.Flush()
	default:
		x.respondErr(r.Client, r.Req, r.Op, refusal.Code, refusal.Text)
	}
}
