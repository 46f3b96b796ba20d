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

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/tlsio"
)

// link is one lane to one peer, over all its connections. A goroutine of its own makes or awaits a connection, serves it
// to its end, and begins again.
type link struct {
	t      *Transport
	id     replica.NodeID
	lane   peerwire.Lane
	queue  *queue
	budget *budget
	stats  linkStats
	health *health // of all lanes to the peer

	differ  string // what compareClients has logged last
	withTLS bool   // how this node calls next
	hangUps int    // consecutive calls that the peer ended during the TLS handshake

	// arrived has the newest connection that the peer has made, where it is the peer that dials.
	arrived chan *accepted

	mu      sync.Mutex
	current *session // nil without a connection
	trouble error    // why the last attempt to make one has failed
}

// linkStats are counted by the lane's goroutines and read by any.
type linkStats struct {
	sent, received      atomic.Uint64
	framesOut, framesIn atomic.Uint64
	refused, connects   atomic.Uint64
	roundTrip           atomic.Int64
	version             atomic.Uint32 // 0 without a connection
}

func newLink(t *Transport, id replica.NodeID, lane peerwire.Lane, h *health) *link {
	limit := [peerwire.Lanes]int64{peerwire.Control: controlQueue, peerwire.Log: t.opt.LogQueue, peerwire.Bulk: t.opt.BulkQueue}[lane]
	return &link{
		t: t, id: id, lane: lane, queue: newQueue(limit), budget: newBudget(t.opt.Unreleased),
		arrived: make(chan *accepted, 1), health: h, withTLS: t.opt.TLS,
	}
}

// dials reports whether it is this node that makes the connections: of two nodes the one with the lower number does.
func (l *link) dials() bool { return l.t.opt.Self < l.id }

// run keeps the lane connected until ctx ends.
func (l *link) run(ctx context.Context) {
	backoff := l.t.opt.BackoffMin
	var last string // the failure that was logged
	for ctx.Err() == nil {
		var c *accepted
		var err error
		if l.dials() {
			c, err = l.dial(ctx)
		} else {
			c, err = l.await(ctx)
		}
		if err != nil {
			if ctx.Err() != nil {
				return
			}
			l.mu.Lock()
			l.trouble = err
			l.mu.Unlock()
			level := slog.LevelDebug
			if text := reason(err); text != last && l.lane == peerwire.Control { // the others fail alike
				last, level = text, slog.LevelWarn
			}
			l.t.log.Log(ctx, level, "peer unreachable; retrying", logevent.PeerUnreachable.Attr(), "peer", l.t.name(l.id), "lane", l.lane.String(),
				"addr", l.addr(), "error", err)
			l.t.pause(backoff/2 + rand.N(backoff/2+1))
			backoff = min(2*backoff, l.t.opt.BackoffMax)
			continue
		}
		last = ""
		began := time.Now()
		l.serve(ctx, c)
		// A connection that ends at once, time after time, must not be made again without a pause.
		if time.Since(began) > l.t.opt.BackoffMax {
			backoff = l.t.opt.BackoffMin
		} else if l.dials() {
			l.t.pause(backoff/2 + rand.N(backoff/2+1))
			backoff = min(2*backoff, l.t.opt.BackoffMax)
		}
	}
}

// reason is what has gone wrong, without the addresses: this node's port is another one each time.
func reason(err error) string {
	var op *net.OpError
	if errors.As(err, &op) && op.Err != nil {
		return op.Op + ": " + op.Err.Error()
	}
	return err.Error()
}

// dial makes a connection and completes its handshake, with TLS where either node wants it.
func (l *link) dial(ctx context.Context) (*accepted, error) {
	c, err := l.call(ctx)
	if !l.withTLS && errors.Is(err, ErrPlain) {
		l.withTLS = true
		c, err = l.call(ctx)
	}
	return c, err
}

// persistentHangUps is how many TLS handshakes in a row a peer must end before its version is suspected. A node that is stopping ends
// a handshake in the same way as one without TLS, but then refuses connections.
const persistentHangUps = 3

var errNoTLS = errors.New("the other node keeps closing the connection: check that it is running, and its version; " +
	"a node of an older version does not speak TLS, which peer_tls requires")

func (l *link) call(ctx context.Context) (*accepted, error) {
	hangUps := l.hangUps
	l.hangUps = 0 // any other outcome ends the series
	conn, err := l.t.opt.Dial(ctx, l.addr())
	if err != nil {
		return nil, err
	}
	c, err := l.t.handshake(conn, func() (*accepted, error) {
		if !l.withTLS {
			return l.t.dialHandshake(conn, l.id, l.lane)
		}
		c, err := l.t.encrypt(tlsio.Client(context.Background(), conn, l.t.tls))
		if err != nil {
			l.withTLS = l.t.opt.TLS // it may be another version that answers now
			if !errors.Is(err, errPeerClosed) && !errors.Is(err, errPeerGone) {
				return nil, err
			}
			if l.hangUps = hangUps + 1; l.hangUps < persistentHangUps {
				return nil, errPeerClosed
			}
			return nil, errNoTLS
		}
		return l.t.dialHandshake(c, l.id, l.lane)
	})
	if err != nil {
		_ = conn.Close() // the handshake's error counts
		return nil, err
	}
	return c, nil
}

// await waits for the peer to make a connection.
func (l *link) await(ctx context.Context) (*accepted, error) {
	select {
	case c := <-l.arrived:
		return c, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// errReplaced ends a connection in whose place the peer has made a new one: it knows nothing of this one any more.
var errReplaced = errors.New("the other node has made a new connection")

// offer hands over a connection that the peer has made. It takes the place of an older one. The lock keeps the link from
// making it the current one before the older one is closed.
func (l *link) offer(c *accepted) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != nil {
		l.current.close(errReplaced)
	}
	select {
	case old := <-l.arrived:
		_ = old.conn.Close() // never served
	default:
	}
	l.arrived <- c // has room: only this function fills it
}

// serve runs a connection to its end.
func (l *link) serve(ctx context.Context, c *accepted) {
	tune(c.conn)
	s := newSession(l, c)
	l.budget.set(false)
	l.mu.Lock()
	l.current, l.trouble = s, nil
	l.mu.Unlock()
	stop := context.AfterFunc(ctx, func() { s.close(errClosed) })
	defer stop()

	l.stats.connects.Add(1)
	l.stats.version.Store(uint32(c.peer.Version))
	l.queue.start(c.peer.Version, newDirect(s))
	l.health.up(l, &c.peer)
	if l.lane == peerwire.Control { // the others say the same
		l.compareClients(c.clients)
	}
	h := l.t.opt.Handler
	h.Connected(l.id, l.lane, c.peer)
	err := describe(s.run())
	l.queue.stop()
	l.stats.version.Store(0)
	l.mu.Lock()
	l.current = nil
	l.mu.Unlock()
	h.Disconnected(l.id, l.lane, err)
	l.health.down(l, err)
}

// health counts a peer's connected lanes, so that a log has one line when a node comes and one when it goes, not one per
// lane.
type health struct {
	mu        sync.Mutex
	connected peerwire.Lane
}

func (h *health) up(l *link, p *Peer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.connected++
	l.t.log.Debug("a lane is connected", "peer", l.t.name(l.id), "lane", l.lane.String(), "addr", p.Addr, "version", p.Version, "tls", p.TLS)
	if h.connected == peerwire.Lanes {
		l.t.log.Info("peer connected", logevent.PeerConnected.Attr(), "peer", l.t.name(l.id), "addr", l.addr(), "version", p.Version, "tls", p.TLS)
	}
}

func (h *health) down(l *link, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l.t.log.Debug("a lane's connection ended", "peer", l.t.name(l.id), "lane", l.lane.String(), "error", err)
	if h.connected == peerwire.Lanes && !errors.Is(err, errClosed) {
		l.t.log.Warn("peer disconnected", logevent.PeerDisconnected.Attr(), "peer", l.t.name(l.id), "addr", l.addr(), "error", err)
	}
	h.connected--
}

// end closes the current connection, if there is one; another one takes its place.
func (l *link) end(reason error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != nil {
		l.current.close(reason)
	}
}

var (
	errPeerClosed = errors.New("the other node closed the connection")
	errPeerGone   = errors.New("the other node is gone")
)

// describe says in plain words how a connection ended.
func describe(err error) error {
	switch {
	case err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return errPeerClosed
	case errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE):
		return fmt.Errorf("%w: %s", errPeerGone, reason(err))
	default:
		return err
	}
}

// unsentBytes is how much the kernel takes of a connection that has not been sent yet. More would only wait there, in
// front of what is queued later.
const unsentBytes = 256 << 10

// socketOf returns the kernel's socket under a connection, if it has one.
func socketOf(conn net.Conn) (*net.TCPConn, bool) {
	if c, ok := conn.(*encrypted); ok {
		conn = c.NetConn()
	}
	tcp, ok := conn.(*net.TCPConn)
	return tcp, ok
}

// tune sets a connection's options. What can't be set costs speed only.
func tune(conn net.Conn) {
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
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes)
		// Where little is under way, as on the control lane, what was lost is sent again at even intervals at first, not ever more rarely:
		// heartbeats must get through as soon as a network is back, or an interruption that is shorter than the lease costs it all the same.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS, 1)
	})
}
