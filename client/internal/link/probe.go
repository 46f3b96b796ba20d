package link

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// leaderCheckTopic cannot exist: only the broker creates names that begin with '$', and it never uses this one.
const leaderCheckTopic = "$none"

var (
	// LeaderCheckFrame is a request that looks up leaderCheckTopic. Only a leader with a quorum responds that the topic
	// does not exist. A leader that has lost its majority may have been replaced, so it cannot be sure of that.
	LeaderCheckFrame = (&protocol.Declare{
		Topic: []byte(leaderCheckTopic), Flags: protocol.DeclareFlagLookup,
	}).AppendFrame(nil)
	// pingResponse is the payload of the OK to a PING, which sessions ignore.
	pingResponse = protocol.AppendOKEmpty(nil, protocol.OpPing)[protocol.HeaderSize:]
)

// CheckLeader returns nil if the node leads and has a quorum. No other request may be in flight.
func (c *Conn) CheckLeader() error {
	_, err := c.netConn.Write(LeaderCheckFrame)
	if err == nil {
		_, err = c.AwaitResponse(protocol.OpDeclare)
	}
	if code, refused := protocol.CodeOf(err); refused && code == protocol.CodeUnknownTopic {
		return nil
	}
	return err
}

// leaderCheck sends LeaderCheckFrame on a connection that a session is using. Behind a load balancer, a new connection
// might reach another node than the session's. Sessions send no DECLARE once their Outbox is running, so any response
// to a DECLARE belongs to the probe.
type leaderCheck struct {
	send  func(frame []byte) // set by Outbox.StartWriter
	reply atomic.Pointer[chan protocol.ErrorCode]
}

// confirmLeader reports whether the node responds within responseTimeout that it leads and has a quorum.
func (q *leaderCheck) confirmLeader(ctx context.Context) bool {
	reply := make(chan protocol.ErrorCode, 1)
	q.reply.Store(&reply)
	q.send(LeaderCheckFrame)
	select {
	case code := <-reply:
		return code == protocol.CodeUnknownTopic
	case <-time.After(responseTimeout):
	case <-ctx.Done():
	}
	return false
}

// consumeResponse reports whether the payload of an ERR is the response to confirmLeader, and passes its code to
// confirmLeader if so.
func (q *leaderCheck) consumeResponse(payload []byte) bool {
	reply := q.reply.Load()
	var refusal protocol.ErrFrame
	if reply == nil || refusal.Decode(payload) != nil || refusal.RequestOp != protocol.OpDeclare {
		return false
	}
	select {
	case *reply <- refusal.Code:
	default: // the channel already holds a late response to an earlier probe
	}
	return true
}
