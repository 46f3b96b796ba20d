package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// noTopic is a name that no topic can have: only the broker creates those that begin with '$', for dead letters.
const noTopic = "$none"

var (
	// leadQuestion looks up noTopic. Only a leader with a quorum responds that it does not exist.
	leadQuestion = (&protocol.Declare{Topic: []byte(noTopic), Flags: protocol.DeclareFlagLookup}).AppendFrame(nil)
	// pong is the payload of the OK to a PING, which sessions ignore.
	pong = protocol.AppendOKEmpty(nil, protocol.OpPing)[protocol.HeaderSize:]
)

// leads returns nil if the node leads and has a majority, on a connection on which nothing else is going on.
func (l *link) leads() error {
	_, err := l.nc.Write(leadQuestion)
	if err == nil {
		_, err = l.answer(protocol.OpDeclare)
	}
	if code, refused := protocol.CodeOf(err); refused && code == protocol.CodeUnknownTopic {
		return nil
	}
	return err
}

// leadCheck asks leadQuestion on a connection that a session is using. Behind a load balancer that is the only way to reach the
// session's node. Sessions send no DECLARE of their own once their outbox runs, so the response is unambiguous.
type leadCheck struct {
	send  func(frame []byte) // set by outbox.start
	reply atomic.Pointer[chan protocol.ErrorCode]
}

// confirms reports whether the node responds within quietLimit that it leads and has a quorum.
func (q *leadCheck) confirms(ctx context.Context) bool {
	reply := make(chan protocol.ErrorCode, 1)
	q.reply.Store(&reply)
	q.send(leadQuestion)
	select {
	case code := <-reply:
		return code == protocol.CodeUnknownTopic
	case <-time.After(quietLimit):
	case <-ctx.Done():
	}
	return false
}

// takes reports whether the payload of an ERR is the response to confirms, and passes it on if so.
func (q *leadCheck) takes(payload []byte) bool {
	reply := q.reply.Load()
	var refusal protocol.ErrFrame
	if reply == nil || refusal.Decode(payload) != nil || refusal.RequestOp != protocol.OpDeclare {
		return false
	}
	select {
	case *reply <- refusal.Code:
	default: // the response to an earlier question came late and took its place
	}
	return true
}
