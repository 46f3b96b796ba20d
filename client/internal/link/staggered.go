package link

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

// An attempt that has not ended after firstStagger and handshakeRoundTrips round trips gets company. Later delays
// double up to maxStagger, so that a node that is slow with handshakes does not get many more.
const (
	firstStagger        = 200 * time.Millisecond
	maxStagger          = 750 * time.Millisecond
	handshakeRoundTrips = 4
)

// openStaggered returns the first connection to one of addrs that accept likes, or nil. It tries them in order, but
// does not wait long for one before it also starts the next, because a host that has vanished never responds. After
// an attempt that has failed, it waits for the duration pause.
func (ln *Link) openStaggered(
	ctx context.Context, addrs []string, timeout, pause time.Duration, accept func(*Conn) bool,
) *Conn {
	ctx, cancel := netdial.WithTimeout(ctx, timeout)
	defer cancel()
	results := make(chan *Conn) // nil for a failure
	attempt := func(addr string) {
		conn, _ := ln.Open(ctx, addr, timeout) // the callers have other ways, which report their own errors
		select {
		case results <- conn:
		case <-ctx.Done():
			if conn != nil {
				conn.Close()
			}
		}
	}
	stagger, distance := firstStagger, handshakeRoundTrips*ln.leaders.shortestRoundTrip()
	for running := 0; len(addrs) > 0 || running > 0; {
		var overdue <-chan time.Time
		if len(addrs) > 0 {
			addr := addrs[0]
			ln.Go(func() { attempt(addr) })
			addrs, running, overdue = addrs[1:], running+1, time.After(stagger+distance)
		}
		select {
		case conn := <-results:
			running--
			if conn != nil && accept(conn) {
				return conn
			} else if conn != nil {
				conn.Close()
			}
			if len(addrs) > 0 && ctxtime.Sleep(ctx, pause) != nil {
				return nil
			}
		case <-overdue:
			stagger = min(2*stagger, maxStagger)
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// openWinner connects to the winner of e, and waits until it serves. It returns nil if that fails.
//
// The winner gets the whole dial timeout. All clients arrive there at once, and those that gave up early would only
// queue again.
func (ln *Link) openWinner(ctx context.Context, e *election) *Conn {
	timeout := ln.cfg.DialTimeout
	conn := ln.openStaggered(ctx, ln.leaders.winnerAddrs(e), timeout, 0, func(conn *Conn) bool {
		report := conn.BrokerInfo.Leadership
		return report != nil && report.NodeID == e.winner
	})
	if conn == nil {
		return nil
	}
	ln.Nodes.SetPresumedLeader(conn.Addr)
	defer context.AfterFunc(ctx, conn.Close)()
	// A follower names the winner as soon as it hears from it, but the winner first has to commit a round and load the
	// consumer groups. If that takes longer than the timeout, the session gets a refusal and searches as usual.
	if report := conn.BrokerInfo.Leadership; report.Epoch < e.epoch {
		wait := protocol.Watch{Epoch: report.Epoch, WaitMs: uint32(timeout.Milliseconds())}
		if _, err := conn.awaitLeadership(wait, timeout); err != nil {
			conn.Close()
			return nil
		}
	}
	return conn
}
