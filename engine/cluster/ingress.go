package cluster

import (
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// NodeIngress receives the requests of one event loop. It passes them to the serving engine, or redirects the client to
// the leader. A healthy node that does not lead accepts reads.
type NodeIngress struct {
	node           *Node
	currentEngine  *engine.Engine
	engineIngress  *engine.Ingress
	errFrameBuffer []byte
	clientsToFlush []port.Client
}

// NewIngress returns the entry point for the requests of one event loop; see Engine.NewIngress.
func (n *Node) NewIngress() *NodeIngress { return &NodeIngress{node: n} }

// servingEngineIngress returns the Ingress of the serving engine, or nil if the node does not serve.
func (i *NodeIngress) servingEngineIngress() *engine.Ingress {
	if i.node.Sidelined() {
		return i.switchEngine(nil)
	}
	return i.switchEngine(i.node.servingEngine.Load())
}

// switchEngine makes e the engine that receives requests, and returns its Ingress, or nil if e is nil. If the engine
// has changed, it first flushes the previous engine's Ingress.
func (i *NodeIngress) switchEngine(e *engine.Engine) *engine.Ingress {
	if e != i.currentEngine {
		if i.engineIngress != nil && i.engineIngress.Flush() { // the old engine handles or refuses its requests
			i.engineIngress.Lend()
		}
		i.currentEngine, i.engineIngress = e, nil
		if e != nil {
			i.engineIngress = e.NewIngress()
		}
	}
	return i.engineIngress
}

func (i *NodeIngress) refuseNotLeader(c port.Client, req uint64, op protocol.Op) {
	leader := i.node.leaderHint()
	if i.node.Sidelined() && i.node.isFrozen() {
		leader = nil // the hint is stale, and may name this node
	}
	f := notLeaderRefusal(leader)
	i.errFrameBuffer = protocol.AppendErr(i.errFrameBuffer[:0], f.Code, op, f.Text)
	c.Complete(req, i.errFrameBuffer)
	if k := len(i.clientsToFlush); k == 0 || i.clientsToFlush[k-1] != c {
		i.clientsToFlush = append(i.clientsToFlush, c)
	}
}

// Publish takes a PUB, see Ingress.Publish.
func (i *NodeIngress) Publish(c port.Client, req uint64, p *protocol.Pub) {
	if in := i.servingEngineIngress(); in != nil {
		in.Publish(c, req, p)
		return
	}
	i.refuseNotLeader(c, req, protocol.OpPub)
}

// PublishOwned takes a PUB, see Ingress.PublishOwned.
func (i *NodeIngress) PublishOwned(c port.Client, req uint64, p *protocol.Pub, own port.Releaser) {
	if in := i.servingEngineIngress(); in != nil {
		in.PublishOwned(c, req, p, own)
		return
	}
	i.refuseNotLeader(c, req, protocol.OpPub)
	own.Release()
}

// PublishBatch takes a PUB_BATCH, see Ingress.PublishBatch.
func (i *NodeIngress) PublishBatch(c port.Client, req uint64, p *protocol.PubBatch, own port.Releaser) {
	if in := i.servingEngineIngress(); in != nil {
		in.PublishBatch(c, req, p, own)
		return
	}
	i.refuseNotLeader(c, req, protocol.OpPubBatch)
	if own != nil {
		own.Release()
	}
}

// Backdate records how long the next publish has already waited in its listener; see Ingress.Backdate.
func (i *NodeIngress) Backdate(waited time.Duration) {
	if in := i.servingEngineIngress(); in != nil {
		in.Backdate(waited)
	}
}

// Request takes any other request, see Ingress.Request.
func (i *NodeIngress) Request(c port.Client, req uint64, op protocol.Op, payload []byte) {
	if i.node.Sidelined() {
		i.refuseNotLeader(c, req, op)
		return
	}
	if i.node.nomineeHeldRequests.tryHold(c, req, op, payload) {
		return
	}
	if port.OwnerOf(op) == port.OwnerNode {
		i.node.queueLeaderTransferRequest(c, req, payload)
		return
	}
	e := i.node.servingEngine.Load()
	if e == nil && port.FollowerMayServe(op, payload) {
		e = i.node.engineForReads()
	}
	if in := i.switchEngine(e); in != nil {
		in.Request(c, req, op, payload)
		return
	}
	i.refuseNotLeader(c, req, op)
}

// Interrupt ends c's waiting PULLs, see Ingress.Interrupt.
func (i *NodeIngress) Interrupt(c port.Client) {
	if in := i.servingEngineIngress(); in != nil {
		in.Interrupt(c)
	}
}

// Lend runs the work that Flush has deferred; see Ingress.Lend.
func (i *NodeIngress) Lend() {
	if i.engineIngress != nil {
		i.engineIngress.Lend()
	}
}

// Flush submits the received requests and sends the refusals; see Ingress.Flush.
func (i *NodeIngress) Flush() (lend bool) {
	if i.engineIngress != nil {
		lend = i.engineIngress.Flush()
	}
	for k, c := range i.clientsToFlush {
		c.Flush()
		i.clientsToFlush[k] = nil
	}
	i.clientsToFlush = i.clientsToFlush[:0]
	return lend
}

// ClientClosed tells the node that a connection is gone; see Engine.ClientClosed.
func (n *Node) ClientClosed(c port.Client) {
	n.nomineeHeldRequests.dropClient(c)
	if e := n.engine.Load(); e != nil {
		e.ClientClosed(c)
	}
}

// ClientWritable tells the node that a connection can take more output; see Engine.ClientWritable.
func (n *Node) ClientWritable(c port.Client) {
	if e := n.engine.Load(); e != nil {
		e.ClientWritable(c)
	}
}

// Stopping tells the node that its clients' connections are about to be closed; see Engine.Stopping.
func (n *Node) Stopping() {
	if e := n.engine.Load(); e != nil {
		e.Stopping()
	}
}
