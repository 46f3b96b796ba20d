package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// maxConcurrentHandshakes bounds the incoming handshakes in progress. A further one evicts another; see
	// addHandshake.
	maxConcurrentHandshakes = 64
	// wrongSecretRefusalDelay is how long a node with the wrong secret waits for its refusal.
	wrongSecretRefusalDelay = 100 * time.Millisecond
	// acceptRetryPause is the pause after a failure to accept, which is mostly a lack of descriptors.
	acceptRetryPause = 100 * time.Millisecond
	// refusalLogEvery is the shortest time between two log lines about refused connections.
	refusalLogEvery = 10 * time.Second
)

// Transport keeps this node connected with the others. All methods may be called from any goroutine.
type Transport struct {
	opt         Options
	tls         *tls.Config
	log         *slog.Logger
	listener    net.Listener
	links       map[replica.NodeID]*peerLinks
	addrs       atomic.Pointer[addresses]
	payloadPool payloadPool
	createdAt   time.Time
	logCount    atomic.Uint32 // the latest Identity.Logs that was not 0

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	pendingHandshakes struct {
		mu    sync.Mutex
		conns []net.Conn // connections in their handshake, oldest first
	}
	refusalLog struct {
		mu              sync.Mutex
		lastLoggedAt    time.Time
		suppressedCount int
	}
	refusedConns atomic.Uint64
}

// New returns a transport that is ready to Start. It reports every mistake in the options at once.
func New(o Options) (*Transport, error) {
	o.setDefaults()
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("peer transport: %w", err)
	}
	config, err := tlsConfig()
	if err != nil {
		return nil, fmt.Errorf("peer transport: cannot generate a certificate: %w", err)
	}
	t := &Transport{
		opt: o, tls: config, log: o.Logger, links: make(map[replica.NodeID]*peerLinks, len(o.Peers)), createdAt: time.Now(),
	}
	t.addrs.Store(&addresses{o.Peers, o.ClientAddrs})
	for id := range o.Peers {
		t.links[id] = newPeerLinks(t, id)
	}
	return t, nil
}

// Start listens and begins to connect. The context is for the listening only; Close ends the transport.
func (t *Transport) Start(ctx context.Context) error {
	t.listener = t.opt.Listener
	if t.listener == nil {
		var lc net.ListenConfig
		l, err := lc.Listen(ctx, "tcp", t.opt.Addr)
		if err != nil {
			return fmt.Errorf("listening for peers: %w", err)
		}
		t.listener = l
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.running.Go(t.accept)
	t.running.Go(t.followLogCount)
	if t.opt.Healthy != nil {
		t.running.Go(t.reportStatus)
	}
	for _, p := range t.links {
		for _, l := range p.all {
			t.running.Go(func() { l.run(t.ctx) })
		}
	}
	return nil
}

// Addr returns the address that the transport listens on.
func (t *Transport) Addr() net.Addr { return t.listener.Addr() }

// Close ends all connections and returns when no goroutine of the transport runs any more. What is queued is dropped.
func (t *Transport) Close() error {
	if t.cancel == nil {
		return nil
	}
	t.cancel()
	err := t.listener.Close()
	t.running.Wait()
	for _, p := range t.links {
		for _, l := range p.all {
			select {
			case c := <-l.incomingConns:
				_ = c.conn.Close() // never served
			default:
			}
		}
	}
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Reconnect closes all connections, so that new handshakes announce the current Identity.
func (t *Transport) Reconnect() {
	for _, p := range t.links {
		for _, l := range p.all {
			l.closeSession(errIdentityChanged)
		}
	}
}

var errIdentityChanged = errors.New("reconnecting because this node's cluster id changed")

// nodeName returns a node's name for logs and errors.
func (t *Transport) nodeName(id replica.NodeID) string {
	if t.opt.Name != nil {
		return t.opt.Name(id)
	}
	return strconv.Itoa(int(id))
}

// uptime is the time since the transport was made, never 0.
func (t *Transport) uptime() time.Duration { return time.Since(t.createdAt) + 1 }

// sleep waits, or returns when the transport is closed.
func (t *Transport) sleep(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.ctx.Done():
	}
}

// accept accepts incoming connections until the transport is closed.
func (t *Transport) accept() {
	lastLogged := time.Time{}
	for {
		conn, err := t.listener.Accept()
		if err != nil {
			if t.ctx.Err() != nil {
				return
			}
			if time.Since(lastLogged) > time.Minute {
				lastLogged = time.Now()
				t.log.Warn("cannot accept peer connections; retrying", logevent.PeerAcceptFailed.Attr(), "error", err)
			}
			t.sleep(acceptRetryPause)
			continue
		}
		t.addHandshake(conn)
		t.running.Go(func() { t.serveIncoming(conn) })
	}
}

// addHandshake registers an incoming handshake. Beyond maxConcurrentHandshakes it closes the oldest one from the source
// that has the most. A real peer needs only milliseconds, so an attacker can lock it out neither by holding every slot
// nor by connecting so fast that all handshakes are evicted.
func (t *Transport) addHandshake(conn net.Conn) {
	h := &t.pendingHandshakes
	h.mu.Lock()
	defer h.mu.Unlock()
	h.conns = append(h.conns, conn)
	if len(h.conns) <= maxConcurrentHandshakes {
		return
	}
	perSource := make(map[netip.Prefix]int)
	for _, c := range h.conns {
		perSource[sourcePrefix(c)]++
	}
	victim := 0
	for i, c := range h.conns {
		if perSource[sourcePrefix(c)] > perSource[sourcePrefix(h.conns[victim])] {
			victim = i
		}
	}
	_ = h.conns[victim].Close() // this ends its serveIncoming
	h.conns = slices.Delete(h.conns, victim, victim+1)
}

// sourcePrefix returns the IPv4 address that conn comes from, or its IPv6 /64, since one host can use a whole /64.
func sourcePrefix(conn net.Conn) netip.Prefix {
	from, _ := conn.RemoteAddr().(*net.TCPAddr)
	addr, bits := from.AddrPort().Addr().Unmap(), 64
	if addr.Is4() {
		bits = 32
	}
	network, _ := addr.WithZone("").Prefix(bits)
	return network
}

// removeHandshake unregisters conn. It returns false if conn was evicted.
func (t *Transport) removeHandshake(conn net.Conn) bool {
	h := &t.pendingHandshakes
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.Index(h.conns, conn)
	if i >= 0 {
		h.conns = slices.Delete(h.conns, i, i+1)
	}
	return i >= 0
}

// serveIncoming completes the handshake of a connection and hands it to its link.
func (t *Transport) serveIncoming(conn net.Conn) {
	a, err := t.runHandshake(conn, func() (*authenticatedConn, error) { return t.acceptHandshake(conn) })
	if !t.removeHandshake(conn) {
		err = errors.New("too many handshakes in progress; closed the oldest from the busiest address")
	}
	if err != nil {
		_ = conn.Close() // the handshake's error is the one to report
		t.recordRefusal(conn, err)
		return
	}
	t.links[a.from].find(a.link).offerIncoming(a)
}

// runHandshake calls f with HandshakeTimeout as conn's deadline, and closes conn if the transport closes meanwhile.
func (t *Transport) runHandshake(conn net.Conn, f func() (*authenticatedConn, error)) (*authenticatedConn, error) {
	stop := context.AfterFunc(t.ctx, func() { _ = conn.Close() })
	defer stop()
	if err := conn.SetDeadline(time.Now().Add(t.opt.HandshakeTimeout)); err != nil {
		return nil, err
	}
	a, err := f()
	if err != nil {
		return nil, fmt.Errorf("handshake: %w", classifyConnError(err))
	}
	return a, conn.SetDeadline(time.Time{})
}

// recordRefusal logs a connection that was refused, not more often than refusalLogEvery.
func (t *Transport) recordRefusal(conn net.Conn, err error) {
	if t.ctx.Err() != nil {
		return
	}
	t.refusedConns.Add(1)
	r := &t.refusalLog
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.lastLoggedAt) >= refusalLogEvery {
		t.log.Warn("a connection to the peer port was refused", logevent.PeerRefused.Attr(), "addr", conn.RemoteAddr().String(), "error", err,
			"not_logged", r.suppressedCount)
		r.lastLoggedAt, r.suppressedCount = now, 0
	} else {
		r.suppressedCount++
	}
}

// link returns the first link of a lane, or nil if to is not a peer.
func (t *Transport) link(to replica.NodeID, lane peerwire.Lane) *link {
	if p := t.links[to]; p != nil {
		return p.all[lane]
	}
	return nil
}

// logLink returns the link that carries a log, or nil if to is not a peer.
func (t *Transport) logLink(to replica.NodeID, log uint16) *link {
	if p := t.links[to]; p != nil {
		return p.forLog(int(log))
	}
	return nil
}

// Message sends a message of replica.Node, and does not keep m. It returns false if there is no connection or the queue
// is full.
func (t *Transport) Message(to replica.NodeID, m *replica.Message) bool {
	l := t.link(to, peerwire.Control)
	return l != nil && l.countIfRefused(l.queue.put(peerwire.KindMessage, nil, peerwire.AppendMessage(nil, m), nil))
}

// Append sends a round. If it returns true, the transport has taken over one reference to owner, which keeps payload
// valid, and releases it once the round is written or dropped. If it returns false, the caller keeps the reference:
// there is no connection or the queue is full, and Connected or Writable reports when to retry.
func (t *Transport) Append(to replica.NodeID, a *peerwire.Append, payload []byte, owner peerwire.Releaser) bool {
	l := t.logLink(to, a.Log)
	if l == nil {
		return false
	}
	f := l.queue.lockAndReserveFrame(streamID(a.Log), int64(peerwire.HeaderLen+peerwire.AppendLen+len(payload)), owner)
	if f == nil {
		return l.countIfRefused(false)
	}
	peerwire.PutAppend(f.head[peerwire.HeaderLen:], a)
	f.setHeaderAndBody(l.queue.protocolVersion, peerwire.KindAppend, peerwire.AppendLen, payload, owner)
	l.queue.sendReservedAndUnlock()
	return true
}

// AppendScattered is Append for a payload in several pieces, which it writes without joining them. The follower
// receives the same frame.
func (t *Transport) AppendScattered(to replica.NodeID, a *peerwire.Append, payload peerwire.ScatteredPayload) bool {
	l := t.logLink(to, a.Log)
	if l == nil {
		return false
	}
	size := int64(peerwire.HeaderLen + peerwire.AppendLen + payload.PayloadLen())
	f := l.queue.lockAndReserveFrame(streamID(a.Log), size, payload)
	if f == nil {
		return l.countIfRefused(false)
	}
	peerwire.PutAppend(f.head[peerwire.HeaderLen:], a)
	f.setHeaderAndScatteredBody(l.queue.protocolVersion, peerwire.KindAppend, peerwire.AppendLen, payload)
	l.queue.sendReservedAndUnlock()
	return true
}

// Flushed reports to a leader how far a log is durable on this node. It replaces any queued FLUSHED of the same log,
// and returns false only if there is no connection.
func (t *Transport) Flushed(to replica.NodeID, f *peerwire.Flushed) bool {
	l := t.logLink(to, f.Log)
	return l != nil && l.queue.putFlushedAck(f)
}

// Reject notifies a leader that an APPEND was rejected. It does not keep r.
func (t *Transport) Reject(to replica.NodeID, r *peerwire.Reject) bool {
	l := t.logLink(to, r.Log)
	if l == nil {
		return false
	}
	f := l.queue.lockAndReserveFrame(streamID(r.Log), peerwire.HeaderLen+peerwire.RejectLen, nil)
	if f == nil {
		return l.countIfRefused(false)
	}
	peerwire.PutReject(f.head[peerwire.HeaderLen:], r)
	f.setHeaderAndBody(l.queue.protocolVersion, peerwire.KindReject, peerwire.RejectLen, nil, nil)
	l.queue.sendReservedAndUnlock()
	return true
}

// Bulk sends f, which is borrowed, on the bulk lane. payload and owner are as in Append; owner may be nil if the
// payload never changes.
func (t *Transport) Bulk(to replica.NodeID, f peerwire.BulkFrame, payload []byte, owner peerwire.Releaser) bool {
	l := t.link(to, peerwire.Bulk)
	if l == nil {
		return false
	}
	body := f.AppendBody(make([]byte, 0, frameHeadBytes))
	if !peerwire.HasPayload(f.Kind()) {
		return l.countIfRefused(l.queue.put(f.Kind(), nil, body, nil))
	}
	return l.countIfRefused(l.queue.put(f.Kind(), body, payload, owner))
}

// countIfRefused counts a frame that was not queued, and returns queued.
func (l *link) countIfRefused(queued bool) bool {
	if !queued {
		l.stats.refusedFrames.Add(1)
	}
	return queued
}
