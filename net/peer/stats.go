package peer

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// LaneStats is the state of one lane to one peer, summed over its connections. Counters run from the start.
type LaneStats struct {
	Peer replica.NodeID
	Lane peerwire.Lane
	// Version is the version of the protocol, or 0 while any connection that the lane needs is down.
	Version                    uint8
	SentBytes, ReceivedBytes   uint64
	SentFrames, ReceivedFrames uint64
	// Connects counts the connections that were made, Refused the frames that were not queued.
	Connects, Refused uint64
	// QueuedBytes counts the bytes that are waiting to be written.
	QueuedBytes int64
	// RoundTrip is the latest measured round-trip time, or 0 before the first PONG.
	RoundTrip time.Duration
}

// Missing describes each peer without a control connection, with its address and the reason, ordered by id.
func (t *Transport) Missing() (list []string) {
	for _, id := range slices.Sorted(maps.Keys(t.links)) {
		l := t.link(id, peerwire.Control)
		l.mu.Lock()
		connected, dialErr := l.currentSession != nil, l.lastDialErr
		l.mu.Unlock()
		switch {
		case connected:
		case t.links[id].tooOld.Load():
			list = append(list, TooOldMessage(t.nodeName(id)))
		case dialErr != nil:
			list = append(list, fmt.Sprintf("node %s (%s): %v", t.nodeName(id), l.addr(), dialErr))
		case l.isDialer():
			list = append(list, fmt.Sprintf("node %s (%s): connecting", t.nodeName(id), l.addr()))
		default:
			list = append(list, fmt.Sprintf("node %s (%s) has not connected to this one: check that it is running, and its log", t.nodeName(id), l.addr()))
		}
	}
	return list
}

// Stats returns the state of every lane, ordered by peer and lane, and how many connections were refused.
func (t *Transport) Stats() (lanes []LaneStats, refused uint64) {
	for _, id := range slices.Sorted(maps.Keys(t.links)) {
		for lane := range peerwire.Lanes {
			lanes = append(lanes, t.links[id].laneStats(lane))
		}
	}
	return lanes, t.refusedConns.Load()
}

func (p *peerLinks) laneStats(lane peerwire.Lane) LaneStats {
	first := p.all[lane]
	sum := LaneStats{
		Peer: first.peerID, Lane: lane, Version: uint8(first.stats.protocolVersion.Load()),
		RoundTrip: time.Duration(first.stats.roundTripNanos.Load()),
	}
	if lane == peerwire.Log && anyDown(p.usedLogLinks()) {
		sum.Version = 0
	}
	for _, l := range p.all {
		if l.lane != lane {
			continue
		}
		sum.SentBytes += l.stats.sentBytes.Load()
		sum.ReceivedBytes += l.stats.receivedBytes.Load()
		sum.SentFrames += l.stats.framesOut.Load()
		sum.ReceivedFrames += l.stats.framesIn.Load()
		sum.Connects += l.stats.connectCount.Load()
		sum.Refused += l.stats.refusedFrames.Load()
		sum.QueuedBytes += l.queue.queuedBytes()
	}
	return sum
}

// LogStats is the state of the connection that carries one log to one peer.
type LogStats struct {
	Peer      replica.NodeID
	Log       int
	Connected bool
}

// LogStats returns the state of each of this node's logs, ordered by peer and log.
func (t *Transport) LogStats() (list []LogStats) {
	for _, id := range slices.Sorted(maps.Keys(t.links)) {
		for log := range int(t.logCount.Load()) {
			list = append(list, LogStats{Peer: id, Log: log, Connected: !t.links[id].forLog(log).isDown()})
		}
	}
	return list
}

// RoundTrip returns the latest round-trip time to a node, or 0 if it is unknown. It is that of the control lane, where
// no rounds are queued.
func (t *Transport) RoundTrip(to replica.NodeID) time.Duration {
	l := t.link(to, peerwire.Control)
	if l == nil {
		return 0
	}
	return time.Duration(l.stats.roundTripNanos.Load())
}

// SinceBulkData returns how long ago bytes of a payload last arrived on the bulk lane from a node, even if their frame
// is incomplete. If none have, it returns the age of the transport.
func (t *Transport) SinceBulkData(from replica.NodeID) time.Duration {
	var arrivedAt time.Duration
	if l := t.link(from, peerwire.Bulk); l != nil {
		arrivedAt = time.Duration(l.stats.payloadArrivedAtNanos.Load())
	}
	return t.uptime() - arrivedAt
}
