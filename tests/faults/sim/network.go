package sim

import (
	"bytes"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// network connects the nodes: each pair has a control connection, a bulk connection and one for each log. As over TCP,
// frames arrive in order or not at all. Only control messages, which nobody relies on, are also lost, doubled and reordered.
type network struct {
	w *world
	// blocked says who doesn't reach whom.
	blocked map[[2]replica.NodeID]bool
	conns   [3][3][firstLogConn + peerwire.MaxLogLinks]conn
	loss    float64 // of control messages
	jitter  time.Duration
}

// connIndex numbers the connections between two nodes.
type connIndex int

const (
	controlConn connIndex = iota
	bulkConn
	firstLogConn
)

func (i connIndex) lane() peerwire.Lane {
	return [...]peerwire.Lane{peerwire.Control, peerwire.Bulk, peerwire.Log}[min(i, firstLogConn)]
}

// maxQueuedFrames is how many frames a slow connection queues before it refuses rounds.
const maxQueuedFrames = 4

// conn is one direction of a connection.
type conn struct {
	up bool
	// life numbers the connections; what an ended one had under way is lost.
	life int
	last time.Duration // arrival of the newest frame
	// clockAt is the arrival of the newest clock report.
	clockAt time.Duration
	// A silent connection loses its frames, and cannot be replaced.
	silent bool
	// frameTime is how long each frame occupies a slow connection.
	frameTime time.Duration
	// delay is added to the time that each control message takes.
	delay time.Duration
	// writableAt is when the sender will be told that a full queue has space again.
	writableAt time.Duration
}

// What happens to messages of the control lane, as counted.
const (
	messageLost      = "message loss"
	messageDoubled   = "doubled message"
	messageOvertakes = "reordered messages"
)

// usualJitter is up to how long a frame takes.
const usualJitter = 200 * time.Microsecond

func newNetwork(w *world) *network {
	return &network{w: w, blocked: map[[2]replica.NodeID]bool{}, jitter: usualJitter}
}

func (n *network) conn(from, to replica.NodeID, i connIndex) *conn { return &n.conns[from-1][to-1][i] }

func logConn(log int) connIndex { return firstLogConn + connIndex(peerwire.LogLinkFor(log)) }

func (n *network) host(id replica.NodeID) *host { return n.w.hosts[id-1] }

// inContact reports whether two nodes run and hear each other promptly.
func (n *network) inContact(a, b *host) bool {
	const tolerableLoss = 0.05
	return n.conn(a.id, b.id, controlConn).up && !a.paused && !b.paused && n.loss < tolerableLoss &&
		!n.blocked[[2]replica.NodeID{a.id, b.id}] && !n.blocked[[2]replica.NodeID{b.id, a.id}]
}

// down ends the connections of a process that is gone.
func (n *network) down(h *host) {
	for _, o := range n.w.hosts {
		if o != h {
			n.hangUp(h.id, o.id)
		}
	}
}

// hangUp ends all connections between two nodes; both sides notice if they can.
func (n *network) hangUp(a, b replica.NodeID) {
	for i := range firstLogConn + peerwire.MaxLogLinks {
		n.hangUpConn(a, b, i)
	}
}

func (n *network) hangUpConn(a, b replica.NodeID, i connIndex) {
	for _, d := range [][2]replica.NodeID{{a, b}, {b, a}} {
		c := n.conn(d[0], d[1], i)
		if c.up {
			c.up = false
			c.life++
			if h := n.host(d[0]); h.node != nil {
				h.node.Disconnected(d[1], i.lane())
				h.wake()
			}
		}
	}
}

// connectAll connects what can be connected. A connection needs both directions.
func (n *network) connectAll() {
	for _, a := range n.w.hosts {
		for _, b := range n.w.hosts {
			if a.id >= b.id || a.node == nil || b.node == nil || n.blocked[[2]replica.NodeID{a.id, b.id}] || n.blocked[[2]replica.NodeID{b.id, a.id}] {
				continue
			}
			n.connect(a, b, controlConn)
			for log := range max(n.w.logs, 1) {
				n.connect(a, b, logConn(log))
			}
			n.connect(a, b, bulkConn)
		}
	}
}

func (n *network) connect(a, b *host, i connIndex) {
	if c := n.conn(a.id, b.id, i); c.up || c.silent || n.conn(b.id, a.id, i).silent {
		return
	}
	for _, d := range [][2]*host{{a, b}, {b, a}} {
		c := n.conn(d[0].id, d[1].id, i)
		// The queue of the previous connection ended with it, so new frames must not wait behind it.
		c.up, c.last, c.writableAt = true, 0, 0
		c.life++
		if i < firstLogConn {
			d[0].node.Connected(d[1].id, i.lane())
		} else {
			d[0].node.LogLinkConnected(d[1].id, peerwire.LogLink(i-firstLogConn))
		}
		d[0].wake()
	}
}

// block cuts a direction off, or both; frames vanish, and after a while the connection ends.
func (n *network) block(from, to replica.NodeID) {
	n.blocked[[2]replica.NodeID{from, to}] = true
	n.w.after(idleTimeout, func() {
		if n.blocked[[2]replica.NodeID{from, to}] {
			n.hangUp(from, to)
		}
	})
}

func (n *network) heal() {
	clear(n.blocked)
	for _, a := range n.w.hosts {
		for _, b := range n.w.hosts {
			for i := range firstLogConn + peerwire.MaxLogLinks {
				c := n.conn(a.id, b.id, i)
				c.silent, c.frameTime, c.delay = false, 0, 0
			}
			if a.id < b.id {
				// What was lost meanwhile is lost: TCP would send it again or end the connection.
				n.hangUp(a.id, b.id)
			}
		}
	}
	n.connectAll()
}

// send delivers a frame; false where there is no connection.
func (n *network) send(from, to replica.NodeID, i connIndex, do func(h *host)) bool {
	c := n.conn(from, to, i)
	if !c.up {
		return false
	}
	if c.silent || n.blocked[[2]replica.NodeID{from, to}] {
		return true
	}
	w := n.w
	if i == controlConn {
		if w.chance(n.loss) {
			w.count(messageLost)
			return true
		}
		if w.chance(n.loss) {
			w.count(messageDoubled)
			n.arrive(c, to, max(w.between(20*time.Microsecond, 20*n.jitter), c.clockAt+1-w.now), do)
		}
		d := max(w.between(20*time.Microsecond, n.jitter), c.clockAt+1-w.now) + c.delay
		if w.now+d < c.last {
			w.count(messageOvertakes)
		}
		c.last = max(c.last, w.now+d)
		n.arrive(c, to, d, do)
		return true
	}
	at := max(c.last+1, w.now+w.between(20*time.Microsecond, n.jitter)) + c.frameTime
	c.last = at
	n.arrive(c, to, at-w.now, do)
	return true
}

func (n *network) arrive(c *conn, to replica.NodeID, d time.Duration, do func(h *host)) {
	life := c.life
	n.w.after(d, func() { n.arrived(c, life, n.host(to), do) })
}

// arrived delivers a frame that a connection had under way in one of its lives.
func (n *network) arrived(c *conn, life int, h *host, do func(h *host)) {
	switch {
	case c.life != life || !c.up || h.node == nil:
	case h.paused:
		h.later(func() { n.arrived(c, life, h, do) })
	default:
		do(h)
		h.wake()
	}
}

// link is a node's end of the network.
type link struct {
	n *network
	h *host
}

// bytesOnWire is a payload that was copied, as a network does.
type bytesOnWire []byte

func (b bytesOnWire) Bytes() []byte { return b }
func (b bytesOnWire) Release()      {}

func onWire(b []byte) peerwire.Payload {
	if b == nil {
		return nil
	}
	return bytesOnWire(bytes.Clone(b))
}

// Message implements port.Peers.
func (l link) Message(to replica.NodeID, m *replica.Message) bool {
	return l.n.send(l.h.id, to, controlConn, func(h *host) {
		c := *m
		c.Ends, c.Commits = slices.Clone(m.Ends), slices.Clone(m.Commits)
		h.node.Message(l.h.id, &c)
	})
}

// Clock implements cluster.ClockPeers. As over TCP, a report is not lost, and no later message overtakes it.
func (l link) Clock(to replica.NodeID, report peerwire.Clock) {
	n, w := l.n, l.n.w
	c := n.conn(l.h.id, to, controlConn)
	if !c.up || n.blocked[[2]replica.NodeID{l.h.id, to}] {
		return
	}
	c.clockAt = max(c.clockAt+1, w.now+w.between(20*time.Microsecond, n.jitter))
	n.arrive(c, to, c.clockAt-w.now, func(h *host) { h.node.Clock(l.h.id, report) })
}

func (l link) sendForLog(to replica.NodeID, log uint16, do func(h *host)) bool {
	return l.n.send(l.h.id, to, logConn(int(log)), do)
}

// isFull reports whether a log's send queue refuses rounds. If so, it notifies the node once the queue is half empty.
func (l link) isFull(to replica.NodeID, log int) bool {
	n, w := l.n, l.n.w
	c := n.conn(l.h.id, to, logConn(log))
	if !c.up || c.frameTime == 0 || c.last-w.now < maxQueuedFrames*c.frameTime {
		return false
	}
	if c.writableAt <= w.now {
		w.count(shardLinkFull)
		c.writableAt = w.now + (c.last-w.now)/2
		n.arrive(c, l.h.id, c.writableAt-w.now, func(h *host) { h.node.LogLinkWritable(to, peerwire.LogLinkFor(log)) })
	}
	return true
}

// Append implements port.Peers.
func (l link) Append(to replica.NodeID, a *peerwire.Append, payload []byte, owner peerwire.Releaser) bool {
	frame, b := *a, onWire(payload)
	l.h.fileOrder.sent(a, payload)
	ok := !l.isFull(to, int(a.Log)) && l.sendForLog(to, a.Log, func(h *host) { h.node.Append(l.h.id, &frame, b) })
	if ok && owner != nil {
		owner.Release()
	}
	return ok
}

// Flushed implements port.Peers.
func (l link) Flushed(to replica.NodeID, f *peerwire.Flushed) bool {
	c := *f
	l.n.w.flushed(l.h, &c)
	return l.sendForLog(to, f.Log, func(h *host) { h.node.Flushed(l.h.id, &c) })
}

// Reject implements port.Peers.
func (l link) Reject(to replica.NodeID, r *peerwire.Reject) bool {
	c := *r
	return l.sendForLog(to, r.Log, func(h *host) { h.node.Reject(l.h.id, &c) })
}

// Bulk implements port.Peers.
func (l link) Bulk(to replica.NodeID, f peerwire.BulkFrame, payload []byte, owner peerwire.Releaser) bool {
	b := onWire(payload)
	ok := l.n.send(l.h.id, to, bulkConn, func(h *host) { h.node.Bulk(l.h.id, f, b) })
	if ok && owner != nil {
		owner.Release()
	}
	return ok
}
