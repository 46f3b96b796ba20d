package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

const (
	shardLinkReset  = "one shard's connection is reset"
	shardLinkSilent = "one shard's connection is silent"
	shardLinkSlow   = "one shard's connection is slow"
	shardLinkFull   = "one shard's send queue is full"

	// idleTimeout is how long the transport keeps a silent connection.
	idleTimeout = 3 * time.Second
)

var shardLinkSituations = []string{shardLinkReset, shardLinkSilent, shardLinkSlow, shardLinkFull}

// shardLink is the connection that carries one log between two nodes.
type shardLink struct {
	net      *network
	from, to replica.NodeID
	index    connIndex
}

func (n *network) shardLink(from, to *host, log int) shardLink {
	return shardLink{n, from.id, to.id, logConn(log)}
}

// disturbShardLinks hits one shard's connections from a node to one or both of its peers, and repeats until the faults
// end.
func (s *scenario) disturbShardLinks() {
	w := s.w
	if s.quiet {
		return
	}
	w.after(w.between(500*time.Millisecond, 4*time.Second), s.disturbShardLinks)
	from := s.serving()
	if from == nil || w.chance(0.3) {
		from = w.hosts[w.rng.IntN(len(w.hosts))]
	}
	log, spared, kind := w.rng.IntN(w.logs), w.hosts[w.rng.IntN(len(w.hosts))], w.rng.IntN(3)
	for _, to := range w.hosts {
		if to == from || to == spared {
			continue
		}
		l, length := w.net.shardLink(from, to, log), w.between(50*time.Millisecond, 4*time.Second)
		switch kind {
		case 0:
			l.reset(length / 8)
		case 1:
			l.silence(length)
		default:
			l.slowDown(w.between(time.Millisecond, 100*time.Millisecond), length)
		}
	}
}

func (l shardLink) conn() *conn { return l.net.conn(l.from, l.to, l.index) }

func (l shardLink) hangUp() { l.net.hangUpConn(l.from, l.to, l.index) }

func (l shardLink) record(situation string, length time.Duration) {
	l.net.w.count(situation)
	l.net.w.note("%s for %v: number %d from node %d to node %d", situation, length, l.index, l.from, l.to)
}

// reset ends the connection, and allows a new one after a while.
func (l shardLink) reset(length time.Duration) {
	l.record(shardLinkReset, length)
	l.dropFrames(length)
	l.hangUp()
}

// silence drops the frames of one direction, which neither node notices before idleTimeout.
func (l shardLink) silence(length time.Duration) {
	l.record(shardLinkSilent, length)
	l.dropFrames(length)
	l.net.w.after(idleTimeout, func() {
		if l.conn().silent {
			l.hangUp()
		}
	})
}

func (l shardLink) dropFrames(length time.Duration) {
	l.conn().silent = true
	l.net.w.after(length, func() {
		if l.conn().silent {
			l.conn().silent = false
			l.hangUp() // a connection that has lost frames cannot continue
			l.net.connectAll()
		}
	})
}

// slowDown makes each frame of one direction occupy the connection for perFrame, so that its queue fills.
func (l shardLink) slowDown(perFrame, length time.Duration) {
	l.record(shardLinkSlow, length)
	l.conn().frameTime = perFrame
	l.net.w.after(length, func() { l.conn().frameTime = 0 })
}
