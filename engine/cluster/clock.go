package cluster

import (
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// ClockPeers is the optional interface of a port.Peers that can send clock reports; *peer.Transport implements it.
// Without it, the node exchanges no clock reports, and keeps time as if it could not reach its peers.
type ClockPeers interface {
	// Clock sends a clock report, in order with the replica.Messages to the same node. Any goroutine may call it.
	Clock(to replica.NodeID, c peerwire.Clock)
}

// clusterTimekeeper is the timekeeper of a cluster node. It also exchanges clock reports with the peers, by which the
// nodes agree on the time and measure their round-trip times.
type clusterTimekeeper struct {
	*engine.Timekeeper
	log               *slog.Logger
	cluster           *port.Cluster
	clockReportSender ClockPeers // nil if the transport cannot send clock reports
	// maxRoundTrip is the longest acceptable round-trip time to a peer, which is one heartbeat interval. With a longer
	// one, elections can fail repeatedly. Above three intervals, every pre-vote fails.
	maxRoundTrip time.Duration

	// Owned by the node's control loop.
	nextReportAt          time.Duration
	loggedRoundTripByPeer map[uint16]time.Duration // by peer, the last round trip that was logged as too long
}

func newClusterTimekeeper(o *NodeOptions, cluster *port.Cluster, log *slog.Logger) *clusterTimekeeper {
	peers, _ := o.Peers.(ClockPeers)
	return &clusterTimekeeper{
		Timekeeper: engine.NewNodeTimekeeper(&o.Engine, log, !cluster.Alone()), log: log, cluster: cluster,
		clockReportSender: peers, loggedRoundTripByPeer: map[uint16]time.Duration{}, maxRoundTrip: o.heartbeat(),
	}
}

// ClockStatus returns the state of the node's time. Any goroutine may call it.
func (n *Node) ClockStatus() engine.ClockStatus {
	st := n.clusterTimekeeper.Status()
	st.MaxRoundTrip = n.clusterTimekeeper.maxRoundTrip
	return st
}

// WallClock returns the broker's time.
func (n *Node) WallClock() *wallclock.Clock { return n.clusterTimekeeper.Clock() }

// AcceptClock makes a single-node cluster adopt its host's clock at once; see Engine.AcceptClock. A node with peers
// returns ErrClusterTime.
func (n *Node) AcceptClock(dryRun bool) (step time.Duration, err error) {
	return n.clusterTimekeeper.AcceptHostClock(dryRun)
}

// onTurn sends the clock reports that are due. In a simulation it also updates the clock. It runs in every turn of the
// control loop. e may be nil.
func (t *clusterTimekeeper) onTurn(now time.Duration, e *engine.Engine, hasLeader bool) {
	t.OnNodeTurn(now, e, hasLeader)
	if now < t.nextReportAt {
		return
	}
	t.nextReportAt = now + wallclock.Interval
	for _, id := range t.cluster.Nodes {
		if id != t.cluster.Self {
			t.sendClockReport(id)
		}
	}
	t.logLongRoundTrips()
}

// sendClockReport sends this node's clock readings to one peer. Any goroutine may call it.
func (t *clusterTimekeeper) sendClockReport(to replica.NodeID) {
	if t.clockReportSender != nil {
		t.clockReportSender.Clock(to, peerwire.Clock(t.Clock().Report(uint16(to))))
	}
}

// receiveClockReport passes a peer's clock report to the clock, and sends one back if the peer needs it at once. Any
// goroutine may call it.
func (t *clusterTimekeeper) receiveClockReport(from replica.NodeID, c peerwire.Clock) {
	if t.Clock().Receive(uint16(from), wallclock.Report(c)) {
		t.sendClockReport(from)
	}
}

func (t *clusterTimekeeper) logLongRoundTrips() {
	for _, p := range t.LastTick().Peers {
		switch {
		case p.RoundTrip > t.maxRoundTrip && p.RoundTrip > t.loggedRoundTripByPeer[p.ID]*5/4: // log again if it rises
			t.loggedRoundTripByPeer[p.ID] = p.RoundTrip
			t.log.Warn("the round trip to a node is too long for the lease settings, so an election may never finish; "+
				"raise lease_heartbeat_ms above the round trip, and lease_ms by the same factor",
				logevent.RoundTripTooLong.Attr(), "peer", t.cluster.NodeName(replica.NodeID(p.ID)),
				"round_trip", p.RoundTrip.Round(time.Millisecond), "limit", t.maxRoundTrip)
		case p.RoundTrip != 0 && p.RoundTrip < t.maxRoundTrip/2:
			delete(t.loggedRoundTripByPeer, p.ID)
		}
	}
}
