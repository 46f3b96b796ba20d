package peer

import (
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// Neighbor is the state of a peer, as this node sees it.
type Neighbor struct {
	ID replica.NodeID
	// Connected is true while every lane to the peer has a connection.
	Connected bool
	// Degraded is true if the peer is connected, but the connections of some logs are down; see Transport.LogStats.
	Degraded bool
	// Seen is true once the peer has been connected to this process.
	Seen bool
	// TooOld is true if the peer was refused for its release, and has not connected since.
	TooOld bool
	// MaxLevel is the highest feature level that the peer supports, or 0 without a connection.
	MaxLevel uint8
	// Status is the peer's latest report on the current connection, or nil. It is read-only.
	Status *peerwire.Status
}

// Neighbors returns the state of every peer, ordered by id.
func (t *Transport) Neighbors() []Neighbor {
	var list []Neighbor
	for _, id := range slices.Sorted(maps.Keys(t.links)) {
		list = append(list, t.links[id].neighbor())
	}
	return list
}

func (p *peerLinks) neighbor() Neighbor {
	control, logLinks := p.all[peerwire.Control], p.usedLogLinks()
	n := Neighbor{ID: control.peerID, Seen: true, TooOld: p.tooOld.Load()}
	for _, l := range p.all[:peerwire.Lanes] {
		n.Seen = n.Seen && l.stats.connectCount.Load() > 0
	}
	control.mu.Lock()
	s := control.currentSession
	control.mu.Unlock()
	if s == nil {
		return n
	}
	n.Status, n.MaxLevel = s.peerStatus.Load(), s.peer.MaxLevel
	n.Connected = !p.all[peerwire.Bulk].isDown() && slices.ContainsFunc(logLinks, func(l *link) bool { return !l.isDown() })
	n.Degraded = n.Connected && anyDown(logLinks)
	return n
}

// unhealthyReportsPerPing is how much more often an unhealthy node reports, so that its peers learn promptly of its
// recovery.
const unhealthyReportsPerPing = 5

// reportStatus sends STATUS to the peers every PingInterval until the transport is closed. A report that is lost is
// replaced by the next.
func (t *Transport) reportStatus() {
	tick := time.NewTicker(max(t.opt.PingInterval/unhealthyReportsPerPing, 1))
	defer tick.Stop()
	for {
		select {
		case <-t.ctx.Done():
			return
		case <-tick.C:
		}
		status := peerwire.Status{Healthy: t.opt.Healthy()}
		if status.Healthy {
			tick.Reset(t.opt.PingInterval)
		} else {
			tick.Reset(max(t.opt.PingInterval/unhealthyReportsPerPing, 1))
		}
		for _, n := range t.Neighbors() {
			if n.Connected && !n.Degraded {
				status.Connected = append(status.Connected, n.ID)
			}
		}
		body := peerwire.AppendStatus(nil, &status)
		for _, p := range t.links {
			p.all[peerwire.Control].queue.put(peerwire.KindStatus, nil, body, nil)
		}
	}
}
