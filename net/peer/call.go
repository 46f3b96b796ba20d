package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

const (
	// maxConcurrentCalls bounds the calls from one connection that are served at once. Further ones are declined.
	maxConcurrentCalls = 64
	// replyRetryInterval is the time between attempts to queue a reply while the bulk lane is full.
	replyRetryInterval = 10 * time.Millisecond
)

// ErrDeclined is the error of Transport.Call after which the request has certainly had no effect.
var ErrDeclined = errors.New("the node is not connected, is busy or declined the call")

// callTable tracks the calls in progress on one connection of the bulk lane, in both directions.
type callTable struct {
	// pendingReplies maps the id of an outgoing call to its chan callReply. Ids are random, so that a late reply to a
	// call of an earlier connection or process matches nothing.
	pendingReplies    sync.Map
	incomingCallCount atomic.Int32
}

type callReply struct {
	message  []byte
	declined bool
}

// Call sends a request to a peer's Options.Serve and returns the response. The request is sent at most once, and must
// not change afterwards. After an error other than ErrDeclined, it may have been served.
func (t *Transport) Call(ctx context.Context, to replica.NodeID, request []byte) ([]byte, error) {
	l := t.link(to, peerwire.Bulk)
	if l == nil || len(request) > peerwire.MaxCallBytes {
		return nil, ErrDeclined
	}
	l.mu.Lock()
	s := l.currentSession
	l.mu.Unlock()
	if s == nil {
		return nil, ErrDeclined
	}
	id, replied := rand.Uint64(), make(chan callReply, 1)
	s.calls.pendingReplies.Store(id, replied)
	defer s.calls.pendingReplies.Delete(id)
	if !l.queue.putCall(peerwire.KindCall, peerwire.Call{ID: id}, request) {
		return nil, ErrDeclined
	}
	select {
	case r := <-replied:
		if r.declined {
			return nil, ErrDeclined
		}
		return r.message, nil
	case <-s.done:
		return nil, fmt.Errorf("calling node %s: the connection ended", t.nodeName(to))
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// receiveCall handles a CALL or REPLY. body is borrowed.
func (s *session) receiveCall(k peerwire.Kind, body []byte) error {
	c, message, err := peerwire.DecodeCall(k, body)
	switch t := s.link.t; {
	case err != nil:
		return err
	case k == peerwire.KindReply:
		if replied, ok := s.calls.pendingReplies.LoadAndDelete(c.ID); ok {
			replied.(chan callReply) <- callReply{bytes.Clone(message), c.Declined}
		}
	case t.opt.Serve == nil || s.calls.incomingCallCount.Load() >= maxConcurrentCalls:
		// If the lane is full as well, the caller runs into its deadline.
		s.link.queue.putCall(peerwire.KindReply, peerwire.Call{ID: c.ID, Declined: true}, nil)
	default:
		s.calls.incomingCallCount.Add(1)
		request := bytes.Clone(message)
		t.running.Go(func() {
			defer s.calls.incomingCallCount.Add(-1)
			s.serveCall(c.ID, request)
		})
	}
	return nil
}

func (s *session) serveCall(id uint64, request []byte) {
	t := s.link.t
	response, served := t.opt.Serve(t.ctx, request)
	if !served || len(response) > peerwire.MaxCallBytes {
		response, served = nil, false
	}
	for !s.closing.Load() && !s.link.queue.putCall(peerwire.KindReply, peerwire.Call{ID: id, Declined: !served}, response) {
		t.sleep(replyRetryInterval)
	}
}

// putCall queues a CALL or REPLY if the queue has space.
func (q *sendQueue) putCall(k peerwire.Kind, c peerwire.Call, message []byte) bool {
	head := peerwire.AppendCall(nil, c)
	f := q.lockAndReserveFrame(callStream, int64(peerwire.HeaderLen+len(head)+len(message)), nil)
	if f == nil {
		return false
	}
	copy(f.head[peerwire.HeaderLen:], head)
	f.setHeaderAndBody(q.protocolVersion, k, len(head), message, nil)
	q.sendReservedAndUnlock()
	return true
}
