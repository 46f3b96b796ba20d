package link

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// ScoutEvery is the shortest time between two scans for another leader.
	ScoutEvery = time.Second
	// quietLimit is how long a node may be silent with requests in flight before the other nodes are asked. A leader
	// responds within its quorum timeout of 2 s, if only with a refusal.
	quietLimit = 2500 * time.Millisecond
	// maxScanGap is the longest gap between two scans of one search. It spans the heartbeats of an idle consumer.
	maxScanGap = 5 * time.Second
)

// symptom is the reason to doubt that a node still leads.
type symptom uint8

const (
	silent   symptom = iota // responses are overdue; it may only be slow
	noQuorum                // it refused a session's request for lack of a quorum
)

// leaderScanner looks for another leader while the one in use has no quorum or is silent. Suspicion alone is no reason
// to leave it: if the other nodes are down, consumers still get committed messages from it, and could not rejoin.
type leaderScanner struct {
	busy  atomic.Bool
	last  atomic.Int64 // Unix nanoseconds
	conns sync.Map     // *Conn: the connections of sessions

	// Owned by the goroutine that set busy.
	walk  *search
	ended time.Time // of the last scan
}

// Refused tells the Link that the broker refused a session's request with code. It does not block.
func (ln *Link) Refused(conn *Conn, code protocol.ErrorCode) {
	if IsNoQuorum(code) {
		ln.doubt(conn, noQuorum)
	}
}

// Waiting must be called periodically while a session has requests in flight. It does not block.
func (ln *Link) Waiting(conn *Conn) {
	if conn.Quiet() > quietLimit {
		ln.doubt(conn, silent)
	}
}

// doubt asks the other nodes in the background whether one of them leads, and abandons conn's node if so.
func (ln *Link) doubt(conn *Conn, why symptom) {
	now := time.Now().UnixNano()
	if now-ln.scanner.last.Load() < int64(ScoutEvery) || !ln.scanner.busy.CompareAndSwap(false, true) {
		return
	}
	ln.scanner.last.Store(now)
	ln.Go(func() {
		defer ln.scanner.busy.Store(false)
		if leader := ln.otherLeader(conn, why); leader != "" {
			ln.Nodes.Promote(leader)
			err := fmt.Errorf("the node at %s is no longer the leader; reconnecting to %s", conn.Addr, leader)
			ln.abandon(conn, err)
		}
	})
}

// abandon closes all connections to conn's node. Otherwise each session would need a scan of its own, and an idle one
// would not notice for a long time.
func (ln *Link) abandon(conn *Conn, why error) {
	conn.Abort(why)
	node := conn.RemoteAddr()
	ln.scanner.conns.Range(func(other, _ any) bool {
		if other := other.(*Conn); other.RemoteAddr() == node {
			other.Abort(why)
		}
		return true
	})
	ln.dropControl() // an old leader still responds to Lookup
}

// Watch takes the place of Waiting for a single blocking request. Call stop when the response has arrived.
func (ln *Link) Watch(conn *Conn) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		timer := time.NewTimer(quietLimit)
		defer timer.Stop()
		for {
			select {
			case <-timer.C:
				ln.doubt(conn, silent)
				timer.Reset(ScoutEvery)
			case <-stopped:
				return
			}
		}
	}()
	return func() { close(stopped) }
}

// otherLeader returns the address of a leader other than conn's node, or "" if it finds none.
func (ln *Link) otherLeader(conn *Conn, why symptom) string {
	if why == noQuorum && conn.check.confirms(ln.ctx) {
		return ""
	}
	if time.Since(ln.scanner.ended) > maxScanGap {
		ln.scanner.walk = ln.newSearch()
	}
	walk := ln.scanner.walk
	defer func() {
		walk.endRound()
		ln.scanner.ended = time.Now()
	}()
	// A lone address may be a load balancer, so a new connection to it may reach another node.
	if !slices.Equal(ln.Nodes.Given(), []string{conn.Addr}) {
		walk.tried = append(walk.tried, conn.Addr)
	}
	for addr := walk.next(); addr != "" && ln.ctx.Err() == nil; addr = walk.next() {
		remote, err := ln.ask(addr, walk.timeout())
		// A leader at conn's own network address is another node only if conn's node still does not lead.
		if err == nil && (remote != conn.RemoteAddr() || why == noQuorum && !conn.check.confirms(ln.ctx)) {
			walk.succeeded()
			return addr
		}
		walk.failed(addr, false, err)
	}
	return ""
}

// ask returns a nil error if the node at addr leads. remote is its address after name resolution.
func (ln *Link) ask(addr string, timeout time.Duration) (remote string, err error) {
	conn, err := ln.Open(ln.ctx, addr, timeout)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	stop := context.AfterFunc(ln.ctx, conn.Close)
	defer stop()
	conn.Silence = timeout
	return conn.RemoteAddr(), conn.CheckLeader()
}

// UntilLeader looks for a leader at the given interval while a session uses a node that does not lead. When it finds
// one, it aborts conn and cancels the returned context, both with ErrReconnect. Call it from Session.Serve.
func (ln *Link) UntilLeader(
	ctx context.Context, conn *Conn, every time.Duration,
) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	ln.wg.Go(func() {
		for walk := ln.newSearch(); ctxtime.Sleep(ctx, every) == nil; walk.endRound() {
			for addr := walk.next(); addr != "" && ctx.Err() == nil; addr = walk.next() {
				_, err := ln.ask(addr, walk.timeout())
				if err == nil {
					ln.Nodes.Promote(addr)
					cancel(ErrReconnect)
					conn.Abort(ErrReconnect)
					return
				}
				walk.failed(addr, false, err)
			}
		}
	})
	return ctx, cancel
}
