package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/peer"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// successionTimeout is how long a leader that stops tries to transfer its leadership. It includes the wait for
	// share consumers.
	successionTimeout = 10 * time.Second
	// successionPollInterval is how often it checks the state of the cluster meanwhile.
	successionPollInterval = 5 * time.Millisecond
	// The preferred successor is asked last if its flushes take longer than minSlowFlushTime, and slowFlushFactor times
	// as long as the other follower's.
	minSlowFlushTime = 50 * time.Millisecond
	slowFlushFactor  = 4
)

var (
	// errPeerAway ends a succession, because no node could serve once this one has stopped.
	errPeerAway          = errors.New("another node is not connected")
	errSuccessionTimeout = fmt.Errorf("not finished within %v", successionTimeout)
)

// succession is the planned transfer with which a leader begins to stop. The next leader would take a mere resignation
// for a failure, and wait only briefly for the workers of work queues.
type succession struct {
	node       *node
	candidates []int // node ids, the preferred leader first
}

// run returns when another node leads. It does nothing unless this node leads and all others are connected.
func (s succession) run(timeout time.Duration) error {
	if !s.node.Status().Serving || s.peerAway() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	// Every refusal may be temporary: a follower lags, a share consumer holds a record, or the lease has lapsed. After
	// a transfer, this node stays until the election ends, because the successor needs its vote.
	var refusal error
	candidates := s.orderedCandidates()
	for turn := 0; !s.anotherLeads(); {
		id := candidates[turn%len(candidates)]
		switch err := s.await(ctx, s.request(id)); {
		case errors.Is(err, errPeerAway):
			return nil
		case errors.Is(err, errSuccessionTimeout):
			return errors.Join(err, refusal)
		case err != nil:
			refusal = fmt.Errorf("transfer to node %d: %w", id, err)
			if errors.Is(err, protocol.CodeTransferRefused) {
				turn++
			}
		}
	}
	return nil
}

// orderedCandidates returns the followers in the order in which they are asked to take over.
func (s succession) orderedCandidates() []int {
	if len(s.candidates) != 2 {
		return s.candidates
	}
	preferred := s.node.FollowerFlushTime(config.ReplicaID(s.candidates[0]))
	other := s.node.FollowerFlushTime(config.ReplicaID(s.candidates[1]))
	if other != 0 && preferred > max(minSlowFlushTime, slowFlushFactor*other) {
		return []int{s.candidates[1], s.candidates[0]}
	}
	return s.candidates
}

// request submits TRANSFER as the client port would.
func (s succession) request(id int) <-chan error {
	caller := &transferCaller{response: make(chan error, 1)}
	frame := (&protocol.Transfer{NodeID: uint16(id)}).AppendFrame(nil)
	in := s.node.NewIngress()
	in.Request(caller, 0, protocol.OpTransfer, frame[protocol.HeaderSize:])
	in.Flush()
	return caller.response
}

// await returns the response to a request, or nil if another node leads before that.
func (s succession) await(ctx context.Context, response <-chan error) error {
	for ctxtime.Sleep(ctx, successionPollInterval) == nil {
		switch {
		case s.anotherLeads():
			return nil
		case s.peerAway():
			return errPeerAway
		case len(response) > 0:
			return <-response
		}
	}
	return errSuccessionTimeout
}

func (s succession) anotherLeads() bool {
	leader := s.node.Status().LeaderName
	return leader != "" && leader != config.NodeName(s.node.id)
}

func (s succession) peerAway() bool {
	return slices.ContainsFunc(s.node.transport.Neighbors(), func(p peer.Neighbor) bool { return !p.Connected })
}

// transferCaller receives the response to one well-formed TRANSFER, for which a node calls only Complete and Flush.
type transferCaller struct {
	port.Client
	response chan error
}

// Complete implements port.Client.
func (c *transferCaller) Complete(_ uint64, frame []byte) {
	op, payload, _, err := protocol.ParseFrameV2(frame)
	if err == nil && op == protocol.OpErr {
		var refusal protocol.ErrFrame
		if err = refusal.Decode(payload); err == nil {
			err = refusal.Err()
		}
	}
	c.response <- err
}

// Flush implements port.Client.
func (c *transferCaller) Flush() {}
