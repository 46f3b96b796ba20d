package cluster

import (
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// The peer transport calls these methods, on any goroutine.

// Connected tells the node that its control or bulk lane to a peer is connected.
func (n *Node) Connected(from replica.NodeID, lane peerwire.Lane) {
	if lane == peerwire.Control { // lost bulk requests are repeated after a timeout
		// before any message, so that a node knows the time before it can be elected
		n.clusterTimekeeper.sendClockReport(from)
		n.inbox.Push(nodeEvent{kind: nodeEventPeerConnected, from: from})
	}
}

// LogLinkConnected is like Connected for one connection of the log lane.
func (n *Node) LogLinkConnected(from replica.NodeID, link peerwire.LogLink) {
	for log, s := range n.shards() {
		if link.Carries(log) {
			s.OnPeerConnected(from)
		}
	}
}

// LogLinkWritable is like Writable for one connection of the log lane.
func (n *Node) LogLinkWritable(to replica.NodeID, link peerwire.LogLink) {
	for log, s := range n.shards() {
		if link.Carries(log) {
			s.OnPeerWritable(to, peerwire.Log)
		}
	}
}

// Disconnected tells the node that one of its connections (lanes) to a peer is lost.
func (n *Node) Disconnected(from replica.NodeID, lane peerwire.Lane) {
	switch lane {
	case peerwire.Control:
		n.clusterTimekeeper.Clock().Disconnected(uint16(from))
		n.inbox.Push(nodeEvent{kind: nodeEventPeerDisconnected, from: from})
	case peerwire.Bulk:
		n.runOnLoop(func() { n.catchupSource.endTransfers(func(s *catchupSender) bool { return s.peer == from }) })
	case peerwire.Log, peerwire.Lanes: // what was in flight is resent
	}
}

// Writable tells the node that its control or bulk lane to a peer has capacity again after it refused a send.
func (n *Node) Writable(to replica.NodeID, lane peerwire.Lane) {
	if lane == peerwire.Bulk { // control messages are repeated anyway
		for _, s := range n.shards() {
			s.OnPeerWritable(to, lane)
		}
	}
}

// Message takes a message from another node's replica.Node, and takes ownership of m.
func (n *Node) Message(from replica.NodeID, m *replica.Message) {
	n.inbox.Push(nodeEvent{kind: nodeEventPeerMessage, from: from, message: m})
}

// Clock handles a peer's report of its clock readings.
func (n *Node) Clock(from replica.NodeID, c peerwire.Clock) {
	n.clusterTimekeeper.receiveClockReport(from, c)
}

// Append handles an APPEND frame, which carries a round from the leader. A nil payload means a probe, which only checks
// how far the logs match. The node takes ownership of payload, but does not keep the pointer a.
func (n *Node) Append(from replica.NodeID, a *peerwire.Append, payload peerwire.Payload) {
	switch shards := n.shards(); {
	case int(a.Log) >= len(shards):
		if payload != nil {
			payload.Release()
		}
	case shards[a.Log].QueuePeerRound(from, a, payload):
		shards.RunLogInline(int(a.Log))
	}
}

// Flushed handles a follower's report that it has flushed a log's rounds. It does not keep f.
func (n *Node) Flushed(from replica.NodeID, f *peerwire.Flushed) {
	if shards := n.shards(); int(f.Log) < len(shards) && shards[f.Log].QueueFollowerAck(from, f) {
		shards.RunLogInline(int(f.Log))
	}
}

// Reject handles a follower's refusal of an APPEND frame. It does not keep r.
func (n *Node) Reject(from replica.NodeID, r *peerwire.Reject) {
	if shards := n.shards(); int(r.Log) < len(shards) && shards[r.Log].QueueRejection(from, r) {
		shards.RunLogInline(int(r.Log))
	}
}

// Bulk handles a frame from the connection for long transfers, such as catch-ups. It takes ownership of f and payload.
func (n *Node) Bulk(from replica.NodeID, f peerwire.BulkFrame, payload peerwire.Payload) {
	if fetch, ok := f.(*peerwire.Fetch); ok {
		if shards := n.shards(); int(fetch.Log) < len(shards) && shards[fetch.Log].QueueBulkFrame(from, f, nil) {
			shards.RunLogInline(int(fetch.Log))
		}
		return
	}
	if !n.inbox.Push(nodeEvent{kind: nodeEventBulkFrame, from: from, frame: f, payload: payload}) && payload != nil {
		payload.Release()
	}
}

func (n *Node) dispatchBulkFrame(ev *nodeEvent) {
	switch f := ev.frame.(type) {
	case *peerwire.Fetched, *peerwire.FetchEnd:
		n.onElectionFetchResponse(ev)
	case *peerwire.Behind:
		if f.ID != 0 {
			n.onElectionFetchResponse(ev)
		} else {
			n.onBehindFrame(ev.from, f)
		}
	case *peerwire.Trimmed:
		if e := n.engine.Load(); e != nil {
			n.diskMonitor.applyLeaderTrims(ev.from, f, e.Control().Coordinator)
		}
	default:
		n.dispatchCatchupFrame(ev)
	}
	if ev.payload != nil {
		ev.payload.Release()
	}
}
