package engine

import (
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// The peer transport calls these methods, on any goroutine.

// Speaks does nothing.
//
// Deprecated: what a node writes depends on the cluster's feature level, not on the protocol version of a connection.
func (n *Node) Speaks(replica.NodeID, uint8) {}

// Connected reports that a lane to a peer is connected again.
func (n *Node) Connected(from replica.NodeID, lane peerwire.Lane) {
	switch lane {
	case peerwire.Control:
		n.clusterTime.sendReport(from) // before any message, so that a node knows the time before it can be elected
		n.inbox.Push(nodeEvent{kind: nodeConnected, from: from})
	case peerwire.Log:
		for _, s := range n.shards() {
			s.Connected(from)
		}
	case peerwire.Bulk, peerwire.Lanes: // lost bulk requests are repeated after a timeout
	}
}

// Disconnected reports that a lane to a peer is gone.
func (n *Node) Disconnected(from replica.NodeID, lane peerwire.Lane) {
	switch lane {
	case peerwire.Control:
		n.clusterTime.clock.Disconnected(uint16(from))
		n.inbox.Push(nodeEvent{kind: nodeDisconnected, from: from})
	case peerwire.Bulk:
		n.runOnLoop(func() { n.catchupSource.endTransfers(func(s *catchupSender) bool { return s.peer == from }) })
	case peerwire.Log, peerwire.Lanes: // what was in flight is resent
	}
}

// Writable reports that a lane has capacity again after a send was refused.
func (n *Node) Writable(to replica.NodeID, lane peerwire.Lane) {
	switch lane {
	case peerwire.Log, peerwire.Bulk:
		for _, s := range n.shards() {
			s.Writable(to, lane)
		}
	case peerwire.Control, peerwire.Lanes: // control messages are repeated anyway
	}
}

// Message takes a message from another node's replica.Node, and takes ownership of m.
func (n *Node) Message(from replica.NodeID, m *replica.Message) {
	n.inbox.Push(nodeEvent{kind: nodeMessage, from: from, message: m})
}

// Clock takes another node's report of its clocks.
func (n *Node) Clock(from replica.NodeID, c peerwire.Clock) { n.clusterTime.receiveReport(from, c) }

// Append takes a round, or a probe if payload is nil. a is borrowed, payload is handed over.
func (n *Node) Append(from replica.NodeID, a *peerwire.Append, payload peerwire.Payload) {
	switch shards := n.shards(); {
	case int(a.Log) >= len(shards):
		if payload != nil {
			payload.Release()
		}
	case shards[a.Log].Round(from, a, payload):
		shards.RunInline(false, 0)
	}
}

// Flushed takes a follower's acknowledgement, which is borrowed.
func (n *Node) Flushed(from replica.NodeID, f *peerwire.Flushed) {
	if shards := n.shards(); int(f.Log) < len(shards) && shards[f.Log].Flushed(from, f) {
		shards.RunInline(false, 0)
	}
}

// Reject takes a follower's refusal, which is borrowed.
func (n *Node) Reject(from replica.NodeID, r *peerwire.Reject) {
	if shards := n.shards(); int(r.Log) < len(shards) && shards[r.Log].Reject(from, r) {
		shards.RunInline(false, 0)
	}
}

// Bulk takes a frame of the bulk lane; frame and payload are handed over.
func (n *Node) Bulk(from replica.NodeID, f peerwire.BulkFrame, payload peerwire.Payload) {
	if fetch, ok := f.(*peerwire.Fetch); ok {
		if shards := n.shards(); int(fetch.Log) < len(shards) && shards[fetch.Log].Bulk(from, f, nil) {
			shards.RunInline(false, 0)
		}
		return
	}
	if !n.inbox.Push(nodeEvent{kind: nodeBulkFrame, from: from, frame: f, payload: payload}) && payload != nil {
		payload.Release()
	}
}

func (n *Node) dispatchBulkFrame(ev *nodeEvent) {
	switch f := ev.frame.(type) {
	case *peerwire.Fetched, *peerwire.FetchEnd:
		n.onFetchResponse(ev)
	case *peerwire.Behind:
		if f.ID != 0 {
			n.onFetchResponse(ev)
		} else {
			n.onBehindFrame(ev.from, f)
		}
	case *peerwire.Trimmed:
		if e := n.engine.Load(); e != nil {
			n.diskMonitor.applyLeaderTrims(ev.from, f, e.coord)
		}
	default:
		n.dispatchCatchupFrame(ev)
	}
	if ev.payload != nil {
		ev.payload.Release()
	}
}
