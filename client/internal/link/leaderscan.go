package link

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// MinLeaderScanInterval is the shortest time between two scans for another leader.
	MinLeaderScanInterval = time.Second
	// responseTimeout is how long a node may be silent with requests in flight before the client looks for another
	// leader. A leader responds within its quorum timeout of 2 s, if only with a refusal.
	responseTimeout = 2500 * time.Millisecond
	// maxScanGap is how long after a scan the next one may continue its nodeSearch, instead of starting a new one. It
	// exceeds the heartbeat interval of an idle consumer.
	maxScanGap = 5 * time.Second
)

// scanReason is the reason to doubt that a node still leads.
type scanReason uint8

const (
	nodeSilent scanReason = iota // responses are overdue, although the node may only be slow
	noQuorum                     // the node refused a session's request for lack of a quorum
)

// leaderScanner looks for another leader while the node in use has no quorum or is silent. The client leaves that node
// only once another leader is found. If the other nodes are down, consumers still get committed messages from the
// current node, and could not rejoin their groups after leaving it.
type leaderScanner struct {
	scanning      atomic.Bool
	lastScanStart atomic.Int64 // Unix nanoseconds
	sessionConns  sync.Map     // *Conn: the connections of sessions

	// Owned by the goroutine that set scanning.
	search      *nodeSearch
	lastScanEnd time.Time // when the last scan ended
}

// OnRefused tells the Link that the broker refused a session's request with code. It does not block.
func (ln *Link) OnRefused(conn *Conn, code protocol.ErrorCode) {
	if IsNoQuorum(code) {
		ln.startLeaderScan(conn, noQuorum)
	}
}

// ScanIfOverdue starts to look for another leader if the responses on conn are overdue. A session must call it
// periodically while it has requests in flight. It does not block.
func (ln *Link) ScanIfOverdue(conn *Conn) {
	if conn.SilentFor() > responseTimeout {
		ln.startLeaderScan(conn, nodeSilent)
	}
}

// startLeaderScan checks in the background whether another node leads, and disconnects from conn's node if so. It does
// nothing while a scan is running, or within MinLeaderScanInterval of the last one's start.
func (ln *Link) startLeaderScan(conn *Conn, why scanReason) {
	now := time.Now().UnixNano()
	if now-ln.leaderScanner.lastScanStart.Load() < int64(MinLeaderScanInterval) ||
		!ln.leaderScanner.scanning.CompareAndSwap(false, true) {
		return
	}
	ln.leaderScanner.lastScanStart.Store(now)
	ln.Go(func() {
		defer ln.leaderScanner.scanning.Store(false)
		leader := ln.findOtherLeader(conn, why)
		if leader == "" {
			return
		}
		ln.Nodes.SetPresumedLeader(leader)
		// A program that was paused reads its overdue responses during the scan. If they come from a follower, another
		// node leads although nothing has changed.
		if why == nodeSilent && conn.SilentFor() <= responseTimeout {
			return
		}
		err := fmt.Errorf("the node at %s is no longer the leader; reconnecting to %s", conn.Addr, leader)
		ln.disconnectNode(conn, err)
	})
}

// disconnectNode closes the sessions' connections to conn's node, and the idle connections for calls. Otherwise each
// session would need its own scan, and an idle session would not notice the new leader for a long time.
func (ln *Link) disconnectNode(conn *Conn, why error) {
	conn.Abort(why)
	ln.leaderScanner.sessionConns.Range(func(other, _ any) bool {
		if other := other.(*Conn); other.mayBeSameNode(conn) {
			other.Abort(why)
		}
		return true
	})
	ln.closeIdleConns() // a former leader would still respond to lookups on them
}

// mayBeSameNode compares the ids of the nodes and their clusters or, for standalone brokers, their addresses.
func (c *Conn) mayBeSameNode(other *Conn) bool {
	if ours, theirs := c.BrokerInfo.Leadership, other.BrokerInfo.Leadership; ours != nil && theirs != nil {
		return ours.NodeID == theirs.NodeID && c.BrokerInfo.ClusterID == other.BrokerInfo.ClusterID
	}
	return c.RemoteAddr() == other.RemoteAddr()
}

// ScanWhileOverdue looks for another leader while the response to one blocking request on conn is overdue. It replaces
// periodic calls of ScanIfOverdue. Call stop when the response has arrived.
func (ln *Link) ScanWhileOverdue(conn *Conn) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		timer := time.NewTimer(responseTimeout)
		defer timer.Stop()
		for {
			select {
			case <-timer.C:
				ln.startLeaderScan(conn, nodeSilent)
				timer.Reset(MinLeaderScanInterval)
			case <-stopped:
				return
			}
		}
	}()
	return func() { close(stopped) }
}

// findOtherLeader returns the address of a leader other than conn's node, or "" if it finds none.
func (ln *Link) findOtherLeader(conn *Conn, why scanReason) string {
	if why == noQuorum && conn.leaderCheck.confirmLeader(ln.ctx) {
		return ""
	}
	if time.Since(ln.leaderScanner.lastScanEnd) > maxScanGap {
		ln.leaderScanner.search = ln.newSearch()
	}
	search := ln.leaderScanner.search
	defer func() {
		search.endPass()
		ln.leaderScanner.lastScanEnd = time.Now()
	}()
	// A lone address may be a load balancer, so a new connection to it may reach another node.
	if !slices.Equal(ln.Nodes.ConfiguredAddrs(), []string{conn.Addr}) {
		search.triedAddrs = append(search.triedAddrs, conn.Addr)
	}
	for addr := search.nextAddr(); addr != "" && ln.ctx.Err() == nil; addr = search.nextAddr() {
		leader, err := ln.probeLeader(addr, search.attemptTimeout())
		if err == nil && ln.isOtherNode(leader, conn, why) {
			search.recordSuccess()
			return addr
		}
		search.recordFailure(addr, false, err)
	}
	return ""
}

// isOtherNode reports whether the leader that a probe has reached is another node than that of conn.
func (ln *Link) isOtherNode(leader, conn *Conn, why scanReason) bool {
	if theirs, ours := leader.BrokerInfo.Leadership, conn.BrokerInfo.Leadership; theirs != nil && ours != nil {
		return theirs.NodeID != ours.NodeID || leader.BrokerInfo.ClusterID != conn.BrokerInfo.ClusterID
	}
	// A standalone broker has no node id, and behind a load balancer all brokers have the same remote address. A leader
	// at conn's remote address therefore counts as another node only if conn's own node fails the leader check.
	return leader.RemoteAddr() != conn.RemoteAddr() || (why == noQuorum && !conn.leaderCheck.confirmLeader(ln.ctx))
}

// probeLeader returns a nil error if the node at addr leads. The connection that it returns is closed.
func (ln *Link) probeLeader(addr string, timeout time.Duration) (*Conn, error) {
	conn, err := ln.Open(ln.ctx, addr, timeout)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ln.ctx, conn.Close)
	defer stop()
	conn.ReadTimeout = timeout
	return conn, conn.CheckLeader()
}

// ReconnectWhenLeaderFound looks for a leader at the given interval, and after each election, while a session uses a
// node that does not lead. When it finds one, it aborts conn and cancels the returned context, both with ErrReconnect.
// Call it from Session.Serve.
func (ln *Link) ReconnectWhenLeaderFound(
	ctx context.Context, conn *Conn, every time.Duration,
) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	ln.wg.Go(func() {
		for search := ln.newSearch(); ; search.endPass() {
			if _, err := search.sleep(ctx, every); err != nil {
				return
			}
			for addr := search.nextAddr(); addr != "" && ctx.Err() == nil; addr = search.nextAddr() {
				_, err := ln.probeLeader(addr, search.attemptTimeout())
				if err == nil {
					ln.Nodes.SetPresumedLeader(addr)
					cancel(ErrReconnect)
					conn.Abort(ErrReconnect)
					return
				}
				search.recordFailure(addr, false, err)
			}
		}
	})
	return ctx, cancel
}
