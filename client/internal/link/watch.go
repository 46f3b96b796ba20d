package link

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// watchDelay is how long a call or session must last before a watch starts, so that a short program opens none.
	watchDelay = 100 * time.Millisecond
	// minWatchWaitMs bounds the rate of WATCH requests, whatever a node asks for.
	minWatchWaitMs = 100
	// watchResponseGrace is how long the response to a WATCH may be overdue before another node is watched instead.
	watchResponseGrace = 2 * time.Second
	// The pause between attempts to find a node to watch doubles from firstWatchPause to maxWatchPause.
	firstWatchPause = 50 * time.Millisecond
	maxWatchPause   = 30 * time.Second
	// maxFutileWatchPause replaces maxWatchPause while attempts reach only the leader, as through one forwarded port.
	maxFutileWatchPause = 10 * time.Minute
	// watchYield is the pause after an attempt that reached the wrong node. Without it, a search for the leader could
	// alternate with this one, and a load balancer that takes two nodes in turn would give each the node that the other
	// wants.
	watchYield = 50 * time.Millisecond
	// The watchers that must leave a node do so within 1/moveSpreadDivisor of the wait that it asked for, which grows
	// with their number. If it has become the leader, they first wait for as long.
	moveSpreadDivisor = 4
)

// watchDialKey marks the context with which the watch dials.
type watchDialKey struct{}

// IsWatchDial reports whether Config.Dial has been given ctx for the connection of the watch.
func IsWatchDial(ctx context.Context) bool { return ctx.Value(watchDialKey{}) != nil }

// leaderWatch waits at a node other than the leader to hear of the next election, and passes it to the leaderTracker.
// All sessions and calls of a Link share it. Its failures never disturb them. It is safe for concurrent use.
type leaderWatch struct {
	link *Link

	mu         sync.Mutex
	holders    int
	releasedAt time.Time
	started    bool // run is running, or scheduled
}

// hold keeps the watch running until IdleTimeout after release is called.
func (w *leaderWatch) hold() (release func()) {
	w.mu.Lock()
	w.holders++
	w.mu.Unlock()
	w.startIfNeeded()
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.holders--
		w.releasedAt = time.Now()
	}
}

// startIfNeeded schedules the watch if somebody holds it and the nodes offer it.
func (w *leaderWatch) startIfNeeded() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.started && w.holders > 0 && w.link.leaders.canWatch() {
		w.started = true
		w.link.Go(w.run)
	}
}

// stopIfUnused reports whether nobody has held the watch for the duration linger, or the Link has moved to a broker
// that offers none. run must then return.
func (w *leaderWatch) stopIfUnused(linger time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = w.link.leaders.canWatch() && (w.holders > 0 || time.Since(w.releasedAt) < linger)
	return !w.started
}

func (w *leaderWatch) run() {
	ln := w.link
	if ctxtime.Sleep(ln.ctx, watchDelay) != nil || w.stopIfUnused(0) || w.followLocalNode() {
		return
	}
	for failures := 0; ln.ctx.Err() == nil; failures++ {
		before := ln.leaders.latestElection()
		conn, reachedLeader := w.open()
		pause := backoff(firstWatchPause, maxWatchPause, failures)
		switch {
		case conn != nil:
			openedAt := time.Now()
			wait, err := w.watchAt(conn)
			conn.Close()
			if errors.Is(err, errWatchUnused) {
				return
			}
			if errors.Is(err, errOtherCluster) { // the Link has moved
				failures = -1
				continue
			}
			// A node that ends each watch at once is full or stopping, and is asked less and less often.
			if err == nil || time.Since(openedAt) >= watchResponseGrace {
				failures, pause = -1, rand.N(wait/moveSpreadDivisor+1)
			}
			if err == nil {
				pause += wait / moveSpreadDivisor // the sessions of all clients are reconnecting, and go first
			}
			before = ln.leaders.latestElection()
		case reachedLeader:
			pause = backoff(firstWatchPause, maxFutileWatchPause, failures)
		}
		paused, cancel := before.untilNext(ln.ctx)
		if ctxtime.Sleep(paused, pause) != nil {
			failures = -1 // the cluster has changed
		}
		cancel()
		if w.stopIfUnused(IdleTimeout) {
			return
		}
	}
}

// followLocalNode takes the reports of the node in whose process the client runs, until the Link stops. It returns
// false if there is no such node, or if it belongs to another replica group.
func (w *leaderWatch) followLocalNode() bool {
	ln := w.link
	for ln.cfg.LocalLeaders != nil {
		state := ln.cfg.LocalLeaders.Current()
		if state.Leadership.Epoch != 0 && !ln.leaders.onReport(state.ClusterID, &state.Leadership) {
			break
		}
		select {
		case <-state.Replaced():
		case <-ln.ctx.Done():
			return true
		}
	}
	return false
}

// open connects to a node that does not lead. If it returns nil, reachedLeader says whether the only address has led to
// the leader.
func (w *leaderWatch) open() (conn *Conn, reachedLeader bool) {
	ln := w.link
	ctx, addrs := context.WithValue(ln.ctx, watchDialKey{}, true), ln.leaders.followerAddrs()
	conn = ln.openStaggered(ctx, addrs, ln.cfg.DialTimeout, watchYield, func(conn *Conn) bool {
		if conn.BrokerInfo.Leadership == nil {
			return false
		}
		reachedLeader = w.leads(conn)
		return !reachedLeader && ln.leaders.useForWatch(conn)
	})
	return conn, reachedLeader && len(addrs) == 1
}

// leads reports whether conn's node has won the latest election.
func (w *leaderWatch) leads(conn *Conn) bool {
	latest := w.link.leaders.latestElection()
	return latest.epoch != 0 && latest.winner == conn.BrokerInfo.Leadership.NodeID
}

var (
	errWatchUnused  = errors.New("nobody needs the watch")
	errOtherCluster = errors.New("the node belongs to another cluster")
)

// watchAt repeats WATCH on conn. It returns a nil error when that node has become the leader, which cannot report its
// own failure. wait is the last one that the node asked for.
func (w *leaderWatch) watchAt(conn *Conn) (wait time.Duration, err error) {
	ln := w.link
	defer context.AfterFunc(ln.ctx, conn.Close)()
	conn.smallBuffers = true
	for report := conn.BrokerInfo.Leadership; ; {
		request := protocol.Watch{Epoch: report.Epoch, Flags: protocol.WatchFlagDedicated}
		request.WaitMs = min(max(report.WaitMs, minWatchWaitMs), protocol.MaxWatchWaitMs)
		wait = time.Duration(request.WaitMs) * time.Millisecond
		if w.leads(conn) {
			return wait, nil
		}
		if w.stopIfUnused(IdleTimeout) {
			return wait, errWatchUnused
		}
		report, err = conn.awaitLeadership(request, watchResponseGrace+ln.leaders.shortestRoundTrip())
		if errors.Is(err, errOtherCluster) {
			return wait, err
		} else if err != nil {
			ln.leaders.onNodeFailed(conn.BrokerInfo.Leadership.NodeID)
			return wait, err
		}
		if !ln.leaders.onReport(conn.BrokerInfo.ClusterID, report) {
			return wait, errOtherCluster
		}
	}
}

// awaitLeadership sends a WATCH and returns its result, which may be overdue by the duration grace. No other request
// may be in flight.
func (c *Conn) awaitLeadership(request protocol.Watch, grace time.Duration) (*protocol.Leadership, error) {
	defer func(was time.Duration) { c.ReadTimeout = was }(c.ReadTimeout)
	c.ReadTimeout = time.Duration(request.WaitMs)*time.Millisecond + grace
	result, err := c.RoundTrip(protocol.OpWatch, request.AppendFrame(nil))
	if err != nil {
		return nil, err
	}
	report := new(protocol.Leadership)
	return report, report.Decode(result)
}
