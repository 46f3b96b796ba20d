package peer

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// logCountPollInterval is how often a transport asks for its node's number of logs, until the node has any.
const logCountPollInterval = 10 * time.Millisecond

// peerLinks holds all links to one peer, and decides how many of them the log lane needs.
type peerLinks struct {
	t *Transport
	// all has the first link of each lane, indexed by lane, followed by the other links of the log lane.
	all      []*link
	logLinks [peerwire.MaxLogLinks]*link

	// peerLogCount comes from the latest handshake on any link.
	peerLogCount atomic.Uint32
	tooOld       atomic.Bool // see Neighbor.TooOld

	mu sync.Mutex
	// loggedAsConnected lets the peer's arrival and departure be logged once, not for each link.
	loggedAsConnected bool
}

func newPeerLinks(t *Transport, id replica.NodeID) *peerLinks {
	p := &peerLinks{t: t}
	for lane := range peerwire.Lanes {
		p.all = append(p.all, newLink(p, id, linkID{lane: lane}))
	}
	p.logLinks[0] = p.all[peerwire.Log]
	for index := uint8(1); index < peerwire.MaxLogLinks; index++ {
		p.logLinks[index] = newLink(p, id, linkID{peerwire.Log, index})
	}
	p.all = append(p.all, p.logLinks[1:]...)
	return p
}

func (p *peerLinks) find(id linkID) *link {
	if id.lane == peerwire.Log {
		return p.logLinks[id.index]
	}
	return p.all[id.lane]
}

// forLog returns the link that carries a log.
func (p *peerLinks) forLog(log int) *link {
	return p.logLinks[peerwire.LogLinkFor(log)]
}

// logLinkCount returns how many links of the log lane carry the given number of logs.
func logLinkCount(logs uint32) int {
	return int(min(max(logs, 1), peerwire.MaxLogLinks))
}

// usedLogLinks returns the links that carry this node's logs.
func (p *peerLinks) usedLogLinks() []*link { return p.logLinks[:logLinkCount(p.t.logCount.Load())] }

// wantedLogLinkCount returns how many links of the log lane either node uses. Their numbers of logs can differ until
// both have joined the cluster.
func (p *peerLinks) wantedLogLinkCount() int {
	return logLinkCount(max(p.t.logCount.Load(), p.peerLogCount.Load()))
}

// awaitDialable waits until l is worth dialing. The further links of the log lane wait for the control lane, which
// shows that the peer is running.
func (p *peerLinks) awaitDialable(ctx context.Context, l *link) error {
	for l.index > 0 && (p.all[peerwire.Control].isDown() || int(l.index) >= p.wantedLogLinkCount()) {
		select {
		case <-l.wakeDialer:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (p *peerLinks) wakeDialers() {
	for _, l := range p.logLinks[1:] {
		select {
		case l.wakeDialer <- struct{}{}:
		default:
		}
	}
}

// linkUp notes a new connection, before the handler learns of it.
func (p *peerLinks) linkUp(l *link, peer *Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tooOld.Store(false)
	p.peerLogCount.Store(uint32(peer.Logs))
	p.wakeDialers()

	name := p.t.nodeName(l.peerID)
	p.t.log.Debug("a lane is connected", "peer", name, "lane", l.String(), "addr", peer.Addr,
		"version", peer.Version, "tls", peer.TLS)
	if p.loggedAsConnected || anyDown(p.all[:peerwire.Lanes]) || anyDown(p.usedLogLinks()) {
		return
	}
	p.loggedAsConnected = true
	p.t.log.Info("peer connected", logevent.PeerConnected.Attr(), "peer", name, "addr", l.addr(),
		"version", peer.Version, "tls", peer.TLS)
}

// linkDown notes the end of a connection.
func (p *peerLinks) linkDown(l *link, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	name := p.t.nodeName(l.peerID)
	p.t.log.Debug("a lane's connection ended", "peer", name, "lane", l.String(), "error", err)
	if int(l.index) >= len(p.usedLogLinks()) {
		return
	}
	if p.loggedAsConnected && !errors.Is(err, errClosed) {
		p.t.log.Warn("peer disconnected", logevent.PeerDisconnected.Attr(), "peer", name, "addr", l.addr(),
			"lane", l.String(), "error", err)
	}
	p.loggedAsConnected = false
}

func anyDown(links []*link) bool { return slices.ContainsFunc(links, (*link).isDown) }

// followLogCount keeps t.logCount up to date until the transport is closed.
func (t *Transport) followLogCount() {
	for t.ctx.Err() == nil {
		t.identity()
		if t.logCount.Load() == 0 {
			t.sleep(logCountPollInterval)
		} else {
			t.sleep(t.opt.PingInterval)
		}
	}
}

// identity returns the node's identity, and notes its number of logs. A node reports none while it reopens them, which
// is no reason to change its connections.
func (t *Transport) identity() Identity {
	me := t.opt.Identity()
	if logs := uint32(me.Logs); logs > 0 && t.logCount.Swap(logs) != logs {
		for _, p := range t.links {
			p.wakeDialers()
		}
	}
	return me
}
