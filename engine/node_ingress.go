package engine

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// nodeIngress receives the requests of one event loop. It passes them to the serving engine, or redirects the client to
// the leader. A healthy node that does not lead accepts reads.
type nodeIngress struct {
	n         *Node
	eng       *Engine
	in        *Ingress
	scratch   []byte
	needFlush []coord.Client
}

// NodeIngress is the type that Node.NewIngress returns.
type NodeIngress = *nodeIngress

// NewIngress is Engine.NewIngress for a cluster node.
func (n *Node) NewIngress() *nodeIngress { return &nodeIngress{n: n} }

// servingIngress returns the Ingress of the serving engine, or nil if the node does not serve.
func (i *nodeIngress) servingIngress() *Ingress {
	if i.n.Sidelined() {
		return i.switchEngine(nil)
	}
	return i.switchEngine(i.n.servingEngine.Load())
}

// switchEngine returns the Ingress for e, or nil if e is nil. If the engine has changed, it first flushes the old
// one's.
func (i *nodeIngress) switchEngine(e *Engine) *Ingress {
	if e != i.eng {
		if i.in != nil && i.in.Flush() { // the old engine handles or refuses them
			i.in.Lend()
		}
		i.eng, i.in = e, nil
		if e != nil {
			i.in = e.NewIngress()
		}
	}
	return i.in
}

func (i *nodeIngress) refuse(c coord.Client, req uint64, op protocol.Op) {
	leader := i.n.leaderHint()
	if i.n.Sidelined() && i.n.isFrozen() {
		leader = nil // the hint is stale, and may name this node
	}
	f := notLeaderRefusal(leader)
	i.scratch = protocol.AppendErr(i.scratch[:0], f.Code, op, f.Text)
	c.Complete(req, i.scratch)
	if k := len(i.needFlush); k == 0 || i.needFlush[k-1] != c {
		i.needFlush = append(i.needFlush, c)
	}
}

// Publish takes a PUB, see Ingress.Publish.
func (i *nodeIngress) Publish(c coord.Client, req uint64, p *protocol.Pub) {
	if in := i.servingIngress(); in != nil {
		in.Publish(c, req, p)
		return
	}
	i.refuse(c, req, protocol.OpPub)
}

// PublishOwned takes a PUB, see Ingress.PublishOwned.
func (i *nodeIngress) PublishOwned(c coord.Client, req uint64, p *protocol.Pub, own coord.Releaser) {
	if in := i.servingIngress(); in != nil {
		in.PublishOwned(c, req, p, own)
		return
	}
	i.refuse(c, req, protocol.OpPub)
	own.Release()
}

// PublishBatch takes a PUB_BATCH, see Ingress.PublishBatch.
func (i *nodeIngress) PublishBatch(c coord.Client, req uint64, p *protocol.PubBatch, own coord.Releaser) {
	if in := i.servingIngress(); in != nil {
		in.PublishBatch(c, req, p, own)
		return
	}
	i.refuse(c, req, protocol.OpPubBatch)
	if own != nil {
		own.Release()
	}
}

// Backdate is Ingress.Backdate.
func (i *nodeIngress) Backdate(waited time.Duration) {
	if in := i.servingIngress(); in != nil {
		in.Backdate(waited)
	}
}

// Request takes any other request, see Ingress.Request.
func (i *nodeIngress) Request(c coord.Client, req uint64, op protocol.Op, payload []byte) {
	if i.n.Sidelined() {
		i.refuse(c, req, op)
		return
	}
	if i.n.nomineeHeldRequests.add(c, req, op, payload) {
		return
	}
	if port.OwnerOf(op) == port.Node {
		i.n.requestTransfer(c, req, payload)
		return
	}
	e := i.n.servingEngine.Load()
	if e == nil && port.IsRead(op, payload) {
		e = i.n.engineForReads()
	}
	if in := i.switchEngine(e); in != nil {
		in.Request(c, req, op, payload)
		return
	}
	i.refuse(c, req, op)
}

// Interrupt ends c's waiting PULLs, see Ingress.Interrupt.
func (i *nodeIngress) Interrupt(c coord.Client) {
	if in := i.servingIngress(); in != nil {
		in.Interrupt(c)
	}
}

// Lend runs the work that Flush has deferred; see Ingress.Lend.
func (i *nodeIngress) Lend() {
	if i.in != nil {
		i.in.Lend()
	}
}

// Flush submits the received requests and sends the refusals; see Ingress.Flush.
func (i *nodeIngress) Flush() (lend bool) {
	if i.in != nil {
		lend = i.in.Flush()
	}
	for k, c := range i.needFlush {
		c.Flush()
		i.needFlush[k] = nil
	}
	i.needFlush = i.needFlush[:0]
	return lend
}

// ClientClosed reports that a connection is gone; see Engine.ClientClosed.
func (n *Node) ClientClosed(c coord.Client) {
	n.nomineeHeldRequests.drop(c)
	if e := n.engine.Load(); e != nil {
		e.ClientClosed(c)
	}
}

// ClientWritable reports that a connection's outstanding bytes have drained; see Engine.ClientWritable.
func (n *Node) ClientWritable(c coord.Client) {
	if e := n.engine.Load(); e != nil {
		e.ClientWritable(c)
	}
}

// Stopping is Engine.Stopping.
func (n *Node) Stopping() {
	if e := n.engine.Load(); e != nil {
		e.Stopping()
	}
}
