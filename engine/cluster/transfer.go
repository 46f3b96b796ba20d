package cluster

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// This file implements planned leadership transfers. The leader nominates the target and keeps serving until the target
// is ready. Then it redirects new requests to the target, waits for the accepted ones to commit, and resigns. Meanwhile
// the target holds the first request of each redirected session until it serves, so that no client has to back off.

const (
	// nomineeTimeout is how long a leadership transfer waits for its target, the nominee, to become ready. A target
	// that has recently led needs a moment to become a follower again.
	nomineeTimeout = 2 * time.Second
	// prepareTransferTimeout is how long one TRANSFER request waits for NodeOptions.PrepareTransfer to succeed. After
	// that the request is refused, and the client repeats it.
	prepareTransferTimeout = 5 * time.Second
	// maxNomineeHeldRequests bounds the requests that the target of a leadership transfer holds until it serves.
	// Further ones are refused as on any follower.
	maxNomineeHeldRequests = 1 << 14
)

// leaderTransfer is the state of a planned leadership transfer on the leader. It belongs to the control loop, except
// for redirectAddress.
type leaderTransfer struct {
	target    replica.NodeID // 0 if no transfer is in progress
	epoch     replica.Epoch
	client    port.Client
	requestID uint64
	deadline  time.Duration
	// awaitingPrepareTransfer is set while the transfer waits for NodeOptions.PrepareTransfer to succeed. The target's
	// nomination is withdrawn meanwhile.
	awaitingPrepareTransfer bool
	// drain is set while the engine drains. An unfit leader drains too, without a target.
	drain *engineDrain

	// redirectAddress is the target's address, to which clients are redirected. It is set when draining starts. After
	// the leader has resigned, it is cleared once a new leader is known, or at redirectUntil.
	redirectAddress atomic.Pointer[nodeClientAddress]
	redirectUntil   time.Duration
}

// leaderHint returns where clients should look for the leader, nil if unknown. Any goroutine may call it.
func (n *Node) leaderHint() *nodeClientAddress {
	if h := n.leaderTransfer.redirectAddress.Load(); h != nil {
		return h
	}
	return n.leaderAddr.Load()
}

// redirectTo starts sending clients to the target of a transfer, or stops with nil.
func (n *Node) redirectTo(target *nodeClientAddress) {
	n.followerReadState.deliveryReplicaState.HandingOver.Store(target != nil)
	n.leaderTransfer.redirectAddress.Store(target)
}

// queueLeaderTransferRequest takes a TRANSFER request. Any goroutine may call it.
func (n *Node) queueLeaderTransferRequest(c port.Client, req uint64, payload []byte) {
	var m protocol.Transfer
	if err := m.Decode(payload); err != nil {
		c.CompleteLast(req, protocol.AppendErr(nil, protocol.CodeMalformedPayload, protocol.OpTransfer, err.Error()))
		c.Flush()
		return
	}
	if !n.inbox.Push(nodeEvent{kind: nodeEventRunFunc, run: func() { n.beginLeaderTransfer(c, req, m.NodeID) }}) {
		refuseLeaderTransfer(c, req, notLeaderRefusal(nil))
	}
}

func (n *Node) beginLeaderTransfer(c port.Client, req uint64, nodeID uint16) {
	t, to := &n.leaderTransfer, replica.NodeID(nodeID)+1
	_, epoch := n.stateMachine.Leader()
	switch {
	case !slices.Contains(n.cluster.Nodes, to):
		refuseLeaderTransfer(c, req, port.NewRefusal(protocol.CodeTransferRefused,
			fmt.Sprintf("there is no node %d: the cluster has the nodes %v",
				nodeID, n.cluster.NodeNames(n.cluster.Nodes))))
	case n.servingEngine.Load() == nil || n.shutdown.hasBegun():
		refuseLeaderTransfer(c, req, notLeaderRefusal(n.leaderHint()))
	case !n.stateMachine.Serving(n.now()):
		refuseLeaderTransfer(c, req, port.NewRefusal(protocol.CodeReadOnlyDegraded, noMajorityText+": try again later"))
	case t.target != 0:
		refuseLeaderTransfer(c, req, port.NewRefusal(protocol.CodeBackpressure,
			"a transfer to node "+n.nameOf(t.target)+" is in progress: try again"))
	case to == n.opts.Self:
		confirmLeaderTransfer(c, req, protocol.TransferResult{Epoch: uint32(epoch)})
	default:
		t.target, t.epoch, t.client, t.requestID, t.deadline = to, epoch, c, req, n.now()+nomineeTimeout
		n.stateMachine.Nominate(n.now(), to)
	}
}

// advanceLeaderTransfer advances a leadership transfer in which this node is the leader or the target. It reports
// whether it must be called again without delay.
func (n *Node) advanceLeaderTransfer() (urgent bool) {
	t, now := &n.leaderTransfer, n.now()
	n.followerReadState.deliveryReplicaState.TakingOver.Store(n.stateMachine.Nomination().TakingOver(now))
	n.nomineeHeldRequests.setHolding(n, n.stateMachine.Nominated(now) && n.servingEngine.Load() == nil)
	if t.target == 0 && t.drain != nil {
		t.pollUnfitDrain(n, now)
		return true
	}
	if t.target == 0 {
		if t.redirectAddress.Load() != nil && (n.leaderAddr.Load() != nil || now >= t.redirectUntil) {
			n.redirectTo(nil)
		}
		return false
	}
	flushed, err := n.stateMachine.NomineeReady(now)
	switch _, epoch := n.stateMachine.Leader(); {
	case epoch != t.epoch || !n.stateMachine.Serving(now) || n.shutdown.hasBegun():
		n.abortLeaderTransfer(notLeaderRefusal(nil))
	case t.awaitingPrepareTransfer:
		t.pollPreparation(n, now)
	case t.drain == nil && err == nil && n.opts.PrepareTransfer != nil && n.opts.PrepareTransfer() != nil:
		t.awaitingPrepareTransfer, t.deadline = true, now+prepareTransferTimeout
		n.stateMachine.Nominate(now, 0) // withdraw the nomination, or the target would hold client requests meanwhile
	case t.drain == nil && err == nil:
		t.drain, t.deadline = startDrain(n, t.target), now+resignTimeout
	case t.drain != nil && (err != nil || now >= t.deadline || (flushed && t.drain.isDone())):
		n.finishLeaderTransfer()
	case now >= t.deadline:
		n.abortLeaderTransfer(n.nomineeNotReadyRefusal(err))
	}
	n.executeOutputs()
	return t.drain != nil
}

// beginUnfitDrain starts the drain of an unfit leader, which ends a transfer that still waits for its preparation.
func (t *leaderTransfer) beginUnfitDrain(n *Node, successor replica.NodeID) {
	if t.target != 0 {
		n.abortLeaderTransfer(notLeaderRefusal(n.clientAddrsByNode[successor]))
	}
	t.drain = startDrain(n, successor)
}

// pollUnfitDrain tells the state machine when the engine is drained, and ends the drain once the node has resigned.
func (t *leaderTransfer) pollUnfitDrain(n *Node, now time.Duration) {
	if t.drain.isDone() {
		n.stateMachine.Drained(now)
		n.executeOutputs()
	}
	if !n.stateMachine.Draining() {
		t.drain, t.redirectUntil = nil, now+resignTimeout
	}
}

func (t *leaderTransfer) pollPreparation(n *Node, now time.Duration) {
	switch err := n.opts.PrepareTransfer(); {
	case err == nil:
		t.awaitingPrepareTransfer, t.deadline = false, now+nomineeTimeout
		n.stateMachine.Nominate(now, t.target)
	case now >= t.deadline:
		n.abortLeaderTransfer(
			port.NewRefusal(protocol.CodeBackpressure, err.Error()+": try again, or stop that consumer"))
	}
}

func (n *Node) finishLeaderTransfer() {
	t := &n.leaderTransfer
	if err := n.stateMachine.Transfer(n.now()); err != nil {
		n.abortLeaderTransfer(n.nomineeNotReadyRefusal(err))
		return
	}
	// Respond before the state machine's outputs are executed, because the next epoch closes this node's sessions.
	confirmLeaderTransfer(t.client, t.requestID, protocol.TransferResult{Epoch: uint32(t.epoch), Resigned: true})
	t.target, t.client, t.drain, t.redirectUntil = 0, nil, nil, n.now()+resignTimeout
}

// abortLeaderTransfer ends the transfer. A node that still leads takes requests again.
func (n *Node) abortLeaderTransfer(why *port.Refusal) {
	t := &n.leaderTransfer
	if leader, epoch := n.stateMachine.Leader(); t.drain != nil && leader == n.opts.Self && epoch == t.epoch {
		n.servingEngine.Store(n.engine.Load())
	}
	n.redirectTo(nil)
	n.stateMachine.Nominate(n.now(), 0)
	refuseLeaderTransfer(t.client, t.requestID, why)
	t.target, t.client, t.drain, t.awaitingPrepareTransfer = 0, nil, nil, false
}

func (n *Node) nomineeNotReadyRefusal(why error) *port.Refusal {
	return port.NewRefusal(protocol.CodeTransferRefused,
		fmt.Sprintf("node %s %v; node %s remains the leader: see 'mortarmq cluster status'",
			n.nameOf(n.leaderTransfer.target), why, n.nameOf(n.opts.Self)))
}

func confirmLeaderTransfer(c port.Client, req uint64, result protocol.TransferResult) {
	c.Complete(req, result.AppendOK(nil))
	c.Flush()
}

func refuseLeaderTransfer(c port.Client, req uint64, f *port.Refusal) {
	c.Complete(req, protocol.AppendErr(nil, f.Code, protocol.OpTransfer, f.Text))
	c.Flush()
}

// nomineeHeldRequests holds requests that reach the target of a leadership transfer, the nominee, before it serves. Any
// goroutine may use it.
type nomineeHeldRequests struct {
	holding  atomic.Bool
	mu       sync.Mutex
	requests []nomineeHeldRequest
}

type nomineeHeldRequest struct {
	client    port.Client
	requestID uint64
	op        protocol.Op
	payload   []byte
}

// canHoldRequest reports whether a nominee may hold this request until it serves. A held request can be overtaken by
// later ones on its connection. That is harmless for TRANSFER, and for the topic lookups with which sessions begin.
func canHoldRequest(op protocol.Op, payload []byte) bool {
	if op == protocol.OpTransfer {
		return new(protocol.Transfer).Decode(payload) == nil
	}
	var m protocol.Declare
	return op == protocol.OpDeclare && m.Decode(payload) == nil && (m.Flags == protocol.DeclareFlagLookup || m.Flags == protocol.DeclareFlagIncarnation)
}

// tryHold holds a copy of the request if this node is a nominee and the request may wait. It reports whether it did.
// payload is borrowed.
func (q *nomineeHeldRequests) tryHold(c port.Client, req uint64, op protocol.Op, payload []byte) bool {
	if !q.holding.Load() || !canHoldRequest(op, payload) {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.holding.Load() || len(q.requests) >= maxNomineeHeldRequests {
		return false
	}
	q.requests = append(q.requests, nomineeHeldRequest{c, req, op, slices.Clone(payload)})
	return true
}

// setHolding starts or stops holding back new requests. When it stops, the held requests are served or refused like new
// ones.
func (q *nomineeHeldRequests) setHolding(n *Node, on bool) {
	if q.holding.Load() == on {
		return
	}
	q.mu.Lock()
	// Hold the lock until the requests are submitted, so that the engine learns of a closed connection after its
	// requests.
	defer q.mu.Unlock()
	q.holding.Store(on)
	in := n.NewIngress()
	for _, r := range q.requests {
		in.Request(r.client, r.requestID, r.op, r.payload)
	}
	q.requests = nil
	if in.Flush() {
		in.Lend()
	}
}

// dropClient forgets the requests of a closed connection.
func (q *nomineeHeldRequests) dropClient(c port.Client) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.requests = slices.DeleteFunc(q.requests, func(r nomineeHeldRequest) bool { return r.client == c })
}
