package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/tlsio"
)

// linkID tells the links to one peer apart. Only the log lane has indexes above 0.
type linkID struct {
	lane  peerwire.Lane
	index uint8
}

// String returns the link's name for logs and errors.
func (id linkID) String() string {
	if id.index == 0 {
		return id.lane.String()
	}
	return fmt.Sprintf("%v-%d", id.lane, id.index)
}

// exists reports whether the protocol has such a link.
func (id linkID) exists() bool {
	if id.lane == peerwire.Log {
		return id.index < peerwire.MaxLogLinks
	}
	return id.lane < peerwire.Lanes && id.index == 0
}

// link is a series of connections to one peer, each of which replaces the last. Its goroutine dials or awaits a
// connection, serves it until it ends, and repeats.
type link struct {
	linkID
	t             *Transport
	siblings      *peerLinks
	peerID        replica.NodeID
	queue         *sendQueue
	receiveBudget *receiveBudget
	stats         linkStats
	wakeDialer    chan struct{} // see peerLinks.awaitDialable

	loggedAddrMismatch string // the difference that warnOnClientAddrMismatch last found
	dialWithTLS        bool   // whether the next dial uses TLS

	// incomingConns holds the newest connection from the peer, if the peer is the dialer.
	incomingConns chan *authenticatedConn

	mu             sync.Mutex
	currentSession *session // nil without a connection
	lastDialErr    error    // why the last dial failed; nil once connected
}

// linkStats are counted by the lane's goroutines and read by any.
type linkStats struct {
	sentBytes, receivedBytes    atomic.Uint64
	framesOut, framesIn         atomic.Uint64
	refusedFrames, connectCount atomic.Uint64
	payloadArrivedAtNanos       atomic.Int64 // the uptime at which bytes of a payload last arrived; bulk lane only
	roundTripNanos              atomic.Int64
	protocolVersion             atomic.Uint32 // 0 without a connection
}

func newLink(siblings *peerLinks, peerID replica.NodeID, id linkID) *link {
	t := siblings.t
	limits := [peerwire.Lanes]int64{
		peerwire.Control: controlQueueBytes, peerwire.Log: t.opt.LogQueue, peerwire.Bulk: t.opt.BulkQueue,
	}
	return &link{
		linkID: id, t: t, siblings: siblings, peerID: peerID, dialWithTLS: t.opt.TLS,
		queue: newSendQueue(limits[id.lane]), receiveBudget: newReceiveBudget(t.opt.Unreleased),
		incomingConns: make(chan *authenticatedConn, 1), wakeDialer: make(chan struct{}, 1),
	}
}

func (l *link) isDown() bool { return l.stats.protocolVersion.Load() == 0 }

// isDialer reports whether this node dials the peer, which the one with the lower id does.
func (l *link) isDialer() bool { return l.t.opt.Self < l.peerID }

// run keeps the lane connected until ctx ends.
func (l *link) run(ctx context.Context) {
	backoff := l.t.opt.BackoffMin
	var last string // the last failure that was logged as a warning
	for ctx.Err() == nil {
		var c *authenticatedConn
		var err error
		if l.isDialer() {
			c, err = l.dial(ctx)
		} else {
			c, err = l.awaitIncoming(ctx)
		}
		if err != nil {
			if ctx.Err() != nil {
				return
			}
			l.mu.Lock()
			l.lastDialErr = err
			l.mu.Unlock()
			level := slog.LevelDebug
			if text := errorWithoutAddrs(err); text != last && l.lane == peerwire.Control { // warn for one lane only
				last, level = text, slog.LevelWarn
			}
			l.t.log.Log(ctx, level, "peer unreachable; retrying", logevent.PeerUnreachable.Attr(), "peer", l.t.nodeName(l.peerID), "lane", l.String(),
				"addr", l.addr(), "error", err)
			l.t.sleep(backoff/2 + rand.N(backoff/2+1))
			backoff = min(2*backoff, l.t.opt.BackoffMax)
			continue
		}
		last = ""
		began := time.Now()
		l.serve(ctx, c)
		// Reset the backoff only after a lasting connection, so that ones that fail at once are not redialed in a tight
		// loop.
		if time.Since(began) > l.t.opt.BackoffMax {
			backoff = l.t.opt.BackoffMin
		} else if l.isDialer() {
			l.t.sleep(backoff/2 + rand.N(backoff/2+1))
			backoff = min(2*backoff, l.t.opt.BackoffMax)
		}
	}
}

// errorWithoutAddrs returns the text of err without socket addresses, since the local port differs on each attempt.
func errorWithoutAddrs(err error) string {
	var op *net.OpError
	if errors.As(err, &op) && op.Err != nil {
		return op.Op + ": " + op.Err.Error()
	}
	return err.Error()
}

// dial makes a connection and completes its handshake, with TLS if either node requires it.
func (l *link) dial(ctx context.Context) (*authenticatedConn, error) {
	if err := l.siblings.awaitDialable(ctx, l); err != nil {
		return nil, err
	}
	c, err := l.dialOnce(ctx)
	if !l.dialWithTLS && errors.Is(err, ErrPlain) {
		l.dialWithTLS = true
		c, err = l.dialOnce(ctx)
	}
	return c, err
}

func (l *link) dialOnce(ctx context.Context) (*authenticatedConn, error) {
	conn, err := l.t.opt.Dial(ctx, l.addr())
	if err != nil {
		return nil, err
	}
	c, err := l.t.runHandshake(conn, func() (*authenticatedConn, error) {
		if !l.dialWithTLS {
			return l.t.dialHandshake(conn, l.peerID, l.linkID)
		}
		c, err := l.t.newEncryptedConn(tlsio.Client(context.Background(), conn, l.t.tls))
		if err != nil {
			l.dialWithTLS = l.t.opt.TLS // the peer may have been restarted without peer_tls
			return nil, err
		}
		return l.t.dialHandshake(c, l.peerID, l.linkID)
	})
	if err != nil {
		_ = conn.Close() // the handshake's error is the one to report
		return nil, err
	}
	return c, nil
}

// awaitIncoming waits for the peer to make a connection.
func (l *link) awaitIncoming(ctx context.Context) (*authenticatedConn, error) {
	select {
	case c := <-l.incomingConns:
		return c, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// errConnReplaced ends a connection that the peer has abandoned for a new one.
var errConnReplaced = errors.New("the other node has made a new connection")

// offerIncoming passes a connection from the peer to the link, and closes any older one. Holding l.mu keeps the link
// from making c current before the older one is closed.
func (l *link) offerIncoming(c *authenticatedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.currentSession != nil {
		l.currentSession.close(errConnReplaced)
	}
	select {
	case old := <-l.incomingConns:
		_ = old.conn.Close() // never served
	default:
	}
	l.incomingConns <- c // cannot block: only this function sends, under l.mu
}

// serve makes c the link's current connection, and returns when it has ended.
func (l *link) serve(ctx context.Context, c *authenticatedConn) {
	setSocketOptions(c.conn)
	s := newSession(l, c)
	l.receiveBudget.open(l.receiveLimit(&c.peer))
	l.mu.Lock()
	l.currentSession, l.lastDialErr = s, nil
	l.mu.Unlock()
	stop := context.AfterFunc(ctx, func() { s.close(errClosed) })
	defer stop()

	l.stats.connectCount.Add(1)
	l.stats.protocolVersion.Store(uint32(c.peer.Version))
	l.siblings.linkUp(l, &c.peer)
	l.queue.start(c.peer.Version, newDirectWriter(s))
	if l.lane == peerwire.Control { // every lane carries the same addresses
		l.warnOnClientAddrMismatch(c.clientAddrs)
	}
	l.reportConnected(&c.peer)
	err := classifyConnError(s.run())
	l.queue.stop()
	l.stats.protocolVersion.Store(0)
	l.mu.Lock()
	l.currentSession = nil
	l.mu.Unlock()
	l.t.opt.Handler.Disconnected(l.peerID, l.lane, err)
	l.siblings.linkDown(l, err)
}

// receiveLimit returns the link's part of Options.Unreleased. Each link of the log lane has its own, so that a log whose
// disk has stopped cannot take the memory of the others.
func (l *link) receiveLimit(p *Peer) int64 {
	total := l.t.opt.Unreleased
	if l.lane != peerwire.Log {
		return total
	}
	logs := max(int64(l.t.logCount.Load()), int64(p.Logs), 1)
	return max(total/min(logs, peerwire.MaxLogLinks), min(total, minUnreleasedBytes))
}

func (l *link) reportConnected(p *Peer) {
	if l.lane == peerwire.Log {
		l.t.opt.Handler.LogLinkConnected(l.peerID, peerwire.LogLink(l.index))
	} else {
		l.t.opt.Handler.Connected(l.peerID, l.lane, *p)
	}
}

func (l *link) reportWritable() {
	if l.lane == peerwire.Log {
		l.t.opt.Handler.LogLinkWritable(l.peerID, peerwire.LogLink(l.index))
	} else {
		l.t.opt.Handler.Writable(l.peerID, l.lane)
	}
}

// closeSession closes the current connection, if any. The link then reconnects.
func (l *link) closeSession(reason error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.currentSession != nil {
		l.currentSession.close(reason)
	}
}

var (
	errPeerClosed = errors.New("the other node closed the connection")
	errPeerGone   = errors.New("the other node is gone")
)

// classifyConnError maps EOF and nil to errPeerClosed, and a reset or broken pipe to errPeerGone.
func classifyConnError(err error) error {
	switch {
	case err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return errPeerClosed
	case errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE):
		return fmt.Errorf("%w: %s", errPeerGone, errorWithoutAddrs(err))
	default:
		return err
	}
}

// maxKernelUnsentBytes bounds the unsent bytes in a socket's buffer. More would only delay frames that are queued
// later.
const maxKernelUnsentBytes = 256 << 10

// socketOf returns the kernel's socket under a connection, if it has one.
func socketOf(conn net.Conn) (*net.TCPConn, bool) {
	if c, ok := conn.(*encryptedConn); ok {
		conn = c.NetConn()
	}
	tcp, ok := conn.(*net.TCPConn)
	return tcp, ok
}

// setSocketOptions tunes a connection for latency. It ignores errors, which affect only performance.
func setSocketOptions(conn net.Conn) {
	tcp, ok := socketOf(conn)
	if !ok {
		return
	}
	_ = tcp.SetNoDelay(true)
	raw, err := tcp.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxKernelUnsentBytes)
		// With few packets in flight, as on the control lane, retransmit at even intervals before backing off.
		// Heartbeats must get through as soon as the network is back, or an outage shorter than the lease would still
		// lose the lease.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS, 1)
	})
}
