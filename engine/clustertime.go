package engine

import (
	"cmp"
	"errors"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// ClockPeers are Peers that also carry clock reports; *peer.Transport is one. With other Peers, a node keeps its time
// as if it were isolated.
type ClockPeers interface {
	// Clock sends a report, in order with the messages. Any goroutine calls it.
	Clock(to replica.NodeID, c peerwire.Clock)
}

// clusterTime is a node's timekeeper, with the exchange of clock reports that feeds it. The reports also measure the
// round trip to each peer.
type clusterTime struct {
	*timekeeper
	cluster *port.Cluster
	peers   ClockPeers // nil if the transport has none
	// maxRoundTrip is one heartbeat. With a longer round trip, elections can fail repeatedly. Above three heartbeats,
	// every pre-vote fails.
	maxRoundTrip time.Duration

	// Owned by the node's control loop.
	nextReportAt     time.Duration
	loggedRoundTrips map[uint16]time.Duration // by peer, the last one logged as too long
}

func newClusterTime(o *NodeOptions, cluster *port.Cluster, log *slog.Logger) *clusterTime {
	peers, _ := o.Peers.(ClockPeers)
	k := newTimekeeper(&o.Engine, log, wallclock.New)
	k.clustered = !cluster.Alone()
	return &clusterTime{
		timekeeper: k, cluster: cluster, peers: peers, loggedRoundTrips: map[uint16]time.Duration{},
		maxRoundTrip: cmp.Or(o.Heartbeat, replica.DefaultHeartbeat),
	}
}

// ClockStatus returns the state of the node's time. Any goroutine may call it.
func (n *Node) ClockStatus() ClockStatus {
	st := n.time.status()
	st.MaxRoundTrip = n.time.maxRoundTrip
	return st
}

// WallClock returns the broker's time.
func (n *Node) WallClock() *wallclock.Clock { return n.time.clock }

// ErrClusterTime is the error of AcceptClock on a node that has peers.
var ErrClusterTime = errors.New("a cluster uses the time on which two of its nodes agree: correct the hosts' clocks")

// AcceptClock is Engine.AcceptClock for a cluster of one. Any other node returns ErrClusterTime.
func (n *Node) AcceptClock(dryRun bool) (step time.Duration, err error) { return n.time.accept(dryRun) }

// step sends the reports that are due. It runs in every turn of the control loop; e may be nil.
func (t *clusterTime) step(now time.Duration, e *Engine, hasLeader bool) {
	t.hasLeader.Store(hasLeader)
	if !t.latestStatus.Load().Confirmed && (t.clock.IsConfirmed() || (hasLeader && t.clock.MarkInUse())) {
		// The node is about to store messages. After a crash, only the stored time shows that its clock has jumped.
		t.tickSoon()
	}
	if t.stepped {
		t.tickIfDue(now, e)
	}
	if now < t.nextReportAt {
		return
	}
	t.nextReportAt = now + wallclock.Interval
	for _, id := range t.cluster.Nodes {
		if id != t.cluster.Self {
			t.send(id)
		}
	}
	t.checkRoundTrips()
}

// send sends one peer a report. Any goroutine may call it.
func (t *clusterTime) send(to replica.NodeID) {
	if t.peers != nil {
		t.peers.Clock(to, peerwire.Clock(t.clock.Report(uint16(to))))
	}
}

// receive takes a peer's report. Any goroutine may call it.
func (t *clusterTime) receive(from replica.NodeID, c peerwire.Clock) {
	if t.clock.Receive(uint16(from), wallclock.Report(c)) {
		t.send(from)
	}
}

func (t *clusterTime) checkRoundTrips() {
	for _, p := range t.latestStatus.Load().Peers {
		switch {
		case p.RoundTrip > t.maxRoundTrip && p.RoundTrip > t.loggedRoundTrips[p.ID]*5/4: // log again if it rises
			t.loggedRoundTrips[p.ID] = p.RoundTrip
			t.log.Warn("the round trip to a node is too long for the lease settings, so an election may never finish; "+
				"stop all nodes, raise lease_heartbeat_ms above the round trip, and lease_ms by the same factor",
				logevent.RoundTripTooLong.Attr(), "peer", t.cluster.Name(replica.NodeID(p.ID)),
				"round_trip", p.RoundTrip.Round(time.Millisecond), "limit", t.maxRoundTrip)
		case p.RoundTrip != 0 && p.RoundTrip < t.maxRoundTrip/2:
			delete(t.loggedRoundTrips, p.ID)
		}
	}
}
