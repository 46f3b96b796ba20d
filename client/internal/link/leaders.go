package link

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// minDrainTime is how long a connection to a failed leader must be silent before it is closed, in addition to a
	// round trip. It lets a client that was paused read the responses that it has already received.
	minDrainTime = 25 * time.Millisecond
	// maxDrainTime is how long a replaced leader gets at most. One that has handed over gets all of it, because its own
	// redirect tells the client exactly which requests were not served.
	maxDrainTime = time.Second
	// recentElectionAge is how long after an election new searches still begin with its winner.
	recentElectionAge = 10 * time.Second
)

// election is the start of an epoch, as a Link heard of it. It never changes.
type election struct {
	epoch  uint32 // 0 if no leader is known
	winner uint16
	// heardAt is zero for the leader that a Link finds at its start, which has replaced none.
	heardAt time.Time
	over    context.Context // ends with the next election
}

func (e *election) isRecent() bool { return time.Since(e.heardAt) < recentElectionAge }

func (e *election) isOver() bool { return e.over.Err() != nil }

// untilNext returns a context that also ends with the next election.
func (e *election) untilNext(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(e.over, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// leaderTracker collects what the nodes report of their leader, when a connection opens and in response to WATCH. When
// it hears of a later epoch, it closes the connections to the replaced leader. Node ids and epochs mean something only
// within one cluster, so it takes reports only from the cluster that Nodes has chosen. It is safe for concurrent use.
type leaderTracker struct {
	nodes *Nodes

	mu          sync.Mutex
	clusterID   clusterID
	latest      *election
	endLatest   context.CancelFunc
	directory   nodeDirectory
	conns       map[*Conn]struct{} // the open ones
	watchConn   *Conn              // the last one that leaderWatch has used
	offersWatch bool               // a node has offered WATCH
	roundTrip   time.Duration      // the shortest of a CONNECT
}

func (t *leaderTracker) init(nodes *Nodes) {
	t.nodes, t.conns, t.latest = nodes, map[*Conn]struct{}{}, new(election)
	t.latest.over, t.endLatest = context.WithCancel(context.Background())
}

func (t *leaderTracker) latestElection() *election {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.latest
}

func (t *leaderTracker) canWatch() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.offersWatch
}

func (t *leaderTracker) shortestRoundTrip() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.roundTrip
}

// onOpened takes in the response to a connection's CONNECT.
func (t *leaderTracker) onOpened(conn *Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.roundTrip == 0 || conn.connectRoundTrip < t.roundTrip {
		t.roundTrip = conn.connectRoundTrip
	}
	if report := conn.BrokerInfo.Leadership; t.follows(conn.BrokerInfo.ClusterID) && report != nil {
		t.offersWatch = true
		// A restore from a backup may lower the epoch, and breaks every connection.
		mayBeRestored := len(t.conns) == 0 && report.Epoch < t.latest.epoch && !t.latest.isRecent()
		if report.Epoch != 0 && mayBeRestored {
			t.startOver()
		}
		t.directory.record(conn.Addr, report, t.nodes.ConfiguredAddrs())
		t.advance(report)
	}
	t.conns[conn] = struct{}{}
}

func (t *leaderTracker) onClosed(conn *Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.conns, conn)
}

// onReport takes in a node's response to WATCH. It returns false if the node belongs to another cluster.
func (t *leaderTracker) onReport(cluster [16]byte, report *protocol.Leadership) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.follows(cluster) {
		return false
	}
	t.directory.advertised = report.Nodes
	t.advance(report)
	return true
}

// useForWatch records conn as the watch's connection. It returns false if conn does not reach the Link's cluster.
func (t *leaderTracker) useForWatch(conn *Conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.follows(conn.BrokerInfo.ClusterID) {
		return false
	}
	t.watchConn = conn
	return true
}

// follows reports whether cluster is the Link's. If the Link has moved since the last call, it first starts over, and
// makes the watch leave the former cluster.
func (t *leaderTracker) follows(cluster clusterID) bool {
	current := t.nodes.ClusterID()
	if current == t.clusterID {
		return cluster == current
	}
	if t.clusterID != (clusterID{}) {
		t.endLatest() // the watch may be in a long pause
		t.latest = new(election)
		t.latest.over, t.endLatest = context.WithCancel(context.Background())
	}
	if t.watchConn != nil {
		t.watchConn.abortOnceSilent(0, errOtherCluster)
	}
	t.clusterID, t.watchConn, t.offersWatch = current, nil, false
	t.startOver()
	return cluster == current
}

// startOver forgets the leader and the nodes.
func (t *leaderTracker) startOver() {
	t.directory, t.latest = nodeDirectory{}, &election{over: t.latest.over}
}

// advance acts on a report if its epoch is later than any before.
func (t *leaderTracker) advance(report *protocol.Leadership) {
	former := t.latest
	if report.Epoch <= former.epoch {
		return
	}
	t.latest = &election{epoch: report.Epoch, winner: report.LeaderID, over: former.over}
	if former.epoch == 0 {
		return
	}
	endFormer := t.endLatest
	defer endFormer() // last, so that the searches that it wakes find the addresses in their new order
	t.latest.heardAt = time.Now()
	t.latest.over, t.endLatest = context.WithCancel(context.Background())
	if former.winner == report.LeaderID {
		return
	}
	t.directory.setFailed(former.winner)
	for _, addr := range t.directory.addrsOf(former.winner, t.nodes.KnownAddrs()) {
		t.nodes.tryOthersFirst(addr)
	}
	grace := min(minDrainTime+t.roundTrip, maxDrainTime)
	if report.Flags&protocol.LeadershipFlagHandover != 0 {
		grace = maxDrainTime
	}
	for conn := range t.conns {
		// A session may still be at the cluster that the Link has moved from.
		if at := conn.BrokerInfo.Leadership; at != nil && at.NodeID == former.winner &&
			conn.BrokerInfo.ClusterID == t.clusterID {
			conn.abortOnceSilent(grace,
				fmt.Errorf("%s: %w: node %d, in epoch %d", conn.Addr, errLeaderReplaced, report.LeaderID, report.Epoch))
		}
	}
}

// winnerAddrs returns the addresses at which to look for the winner of e, in order.
func (t *leaderTracker) winnerAddrs(e *election) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.directory.candidatesFor(e.winner, t.nodes.ConfiguredAddrs())
}

// followerAddrs returns the addresses at which to look for a node other than the leader, in order.
func (t *leaderTracker) followerAddrs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.directory.candidatesExcept(t.latest, t.nodes.ConfiguredAddrs())
}

// usableAddrs returns all addresses at which to look for a node.
func (t *leaderTracker) usableAddrs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.directory.usableAddrs(t.nodes.ConfiguredAddrs())
}

// onNodeFailed notes that a connection to a node has broken or timed out.
func (t *leaderTracker) onNodeFailed(node uint16) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.directory.setFailed(node)
}
