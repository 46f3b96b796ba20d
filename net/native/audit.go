package native

import (
	"encoding/binary"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// responseObserver is called with the response to a request before the client gets it, and returns the frame to send.
// If the connection closes first, it is called with nil.
type responseObserver func(response []byte) []byte

// responseObservers holds a connection's observers by request. Any goroutine.
type responseObservers struct {
	observerCount atomic.Int32 // so that other responses need no lock
	mu            sync.Mutex
	byReq         map[uint64]responseObserver
}

func (o *responseObservers) add(req uint64, f responseObserver) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byReq == nil {
		o.byReq = map[uint64]responseObserver{}
	}
	if first := o.byReq[req]; first != nil {
		second := f
		f = func(response []byte) []byte { return second(first(response)) }
	}
	o.byReq[req] = f
	o.observerCount.Store(int32(len(o.byReq)))
}

// observeResponse passes a response through its observer, if it has one.
func (o *responseObservers) observeResponse(req uint64, response []byte) []byte {
	if o.observerCount.Load() == 0 {
		return response
	}
	o.mu.Lock()
	f := o.byReq[req]
	delete(o.byReq, req)
	o.observerCount.Store(int32(len(o.byReq)))
	o.mu.Unlock()
	if f == nil {
		return response
	}
	return f(response)
}

// notifyClosed calls the remaining observers with nil, because the connection has closed.
func (o *responseObservers) notifyClosed() {
	o.mu.Lock()
	left := o.byReq
	o.byReq = nil
	o.observerCount.Store(0)
	o.mu.Unlock()
	for _, f := range left {
		f(nil)
	}
}

// errorCode returns the code of an ERR frame, and 0 for anything else.
func errorCode(frame []byte) protocol.ErrorCode {
	if len(frame) < protocol.HeaderSize+2 || protocol.Op(frame[protocol.LengthSize]) != protocol.OpErr {
		return 0
	}
	return protocol.ErrorCode(binary.BigEndian.Uint16(frame[protocol.HeaderSize:]))
}

// auditDeclare arranges for the change that a DECLARE makes to be logged once its outcome is known.
func (c *conn) auditDeclare(req uint64, payload []byte) {
	var m protocol.Declare
	if m.Decode(payload) != nil {
		return
	}
	need, op := classifyDeclare(&m)
	if op == "" {
		return
	}
	change := access.Change{Op: op, Topic: need.Topic, Group: need.Group, Detail: describeDeclare(&m, op)}
	if c.grants == nil {
		c.claimTemporaryGroup(req, protocol.OpDeclare, need) // full rights have no limit, so it succeeds
	}
	c.responseObservers.add(req, func(response []byte) []byte {
		if response != nil && errorCode(response) == 0 {
			c.forgetDeletedGroups(op, need)
		}
		switch code := errorCode(response); {
		case response == nil:
			change.Unconfirmed = "the connection closed before the response"
		case mayHaveCommitted(op, code):
			change.Unconfirmed = code.Name()
		case code != 0 || !declareHadEffect(op, response):
			return response
		case op == createGroup && c.grants != nil:
			c.grants.lastCreatedGroup.Store(&need)
		}
		c.session.Changed(change)
		return response
	})
}

// mayHaveCommitted reports whether a change that was refused with this code can still take effect, because the node
// lost its quorum or the lead while the change was in flight.
func mayHaveCommitted(op string, code protocol.ErrorCode) bool {
	if code == protocol.CodeStaleLeaderEpoch && (op == createTopic || op == createGroup) {
		return false // followers respond like this to every application's startup
	}
	return code == protocol.CodeMetadataReadOnly || code >= protocol.CodeQuorumLost
}

// declareHadEffect reports whether a successful DECLARE did anything. Creating what exists and deleting what does not
// both succeed.
func declareHadEffect(op string, response []byte) bool {
	var ok protocol.OKFrame
	var result protocol.DeclareResult
	if ok.Decode(response[protocol.HeaderSize:]) != nil || result.Decode(ok.Result) != nil {
		return true
	}
	switch op {
	case createTopic, createGroup:
		return !result.Existed
	case deleteTopic, deleteGroup:
		return result.Existed
	default:
		return true
	}
}

// describeDeclare formats the arguments of a DECLARE for the audit log.
func describeDeclare(m *protocol.Declare, op string) string {
	var words []string
	if (op == createTopic && m.Partitions != 0) || op == growTopic {
		words = append(words, fmt.Sprintf("partitions=%d", m.Partitions))
	}
	if m.Flags&protocol.DeclareFlagForce != 0 {
		words = append(words, "force")
	}
	if op == resetGroup {
		words = append(words, "to="+describeResetTarget(m.Reset))
		if m.Reset.Partition != protocol.AnyPartition {
			words = append(words, fmt.Sprintf("partition=%d", m.Reset.Partition))
		}
		if m.Reset.Options&protocol.ResetForce != 0 {
			words = append(words, "force")
		}
	}
	if len(m.Bounds) > 0 {
		words = append(words, access.DescribeBounds(m.Bounds))
	}
	if len(m.Settings) > 0 {
		words = append(words, fmt.Sprintf("settings=%.1024s", m.Settings))
	}
	return strings.Join(words, " ")
}

func describeResetTarget(r protocol.Reset) string {
	switch r.To {
	case protocol.ResetEarliest:
		return "earliest"
	case protocol.ResetLatest:
		return "latest"
	case protocol.ResetSequence:
		return fmt.Sprintf("sequence:%d", r.Value)
	default:
		return fmt.Sprintf("unix_ms:%d", r.Value)
	}
}
