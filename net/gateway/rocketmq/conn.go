package rocketmq

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/gateway"
)

const (
	// defaultMaxConnections applies until SetDescriptorBudget.
	defaultMaxConnections = 1024
	// These two bound the memory of connections that have not made a call with a valid token. The bytes allow for a
	// TLS handshake and one full stream window, so that a large send with a wrong token gets its refusal.
	maxUnauthenticated      = 512
	maxUnauthenticatedBytes = streamWindow + 32<<10
	acceptRetryPause        = 50 * time.Millisecond
	// Fewer unauthenticated connections than this are ordinary clients that are logging in.
	minEvictableForMemory = 16
	// idleConnBytes estimates the heap and the stacks of an idle connection.
	idleConnBytes = 40 << 10
)

var errTooMuchBeforeLogin = errors.New("the client sent too much without a valid token")

// listener bounds the connections. At a limit, a new connection evicts an unauthenticated one.
type listener struct {
	net.Listener
	counters        *counters
	log             *warnings
	limit, open     atomic.Int64
	conns           sync.Map // the keys are the open *conn
	unauthenticated connlimit.Evictable
	unread          connlimit.Shares
	memory          *gateway.Memory
	connMemory      *headroom.Connections
	accepting       context.Context // ends with Close
	stopAccepting   context.CancelFunc
}

func newListener(tcp net.Listener, memory *gateway.Memory, n *counters, log *warnings) *listener {
	l := &listener{memory: memory, Listener: tcp, counters: n, log: log}
	l.limit.Store(defaultMaxConnections)
	l.accepting, l.stopAccepting = context.WithCancel(context.Background())
	return l
}

// Close implements net.Listener. It also closes the connections that have made no call. They may be in their
// handshakes, and gRPC waits for every handshake before it stops, even if the stop is forced.
func (l *listener) Close() error {
	l.stopAccepting()
	return l.Listener.Close()
}

// Accept implements net.Listener. It fails only after Close.
func (l *listener) Accept() (net.Conn, error) {
	for {
		tcp, err := l.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		if err != nil {
			l.log.warn(logevent.ClientAcceptFailed, "accepting a RocketMQ connection failed", "error", err)
			time.Sleep(acceptRetryPause)
			continue
		}
		l.unauthenticated.Trim(maxUnauthenticated - 1)
		if l.full() || (l.unauthenticated.Len() >= minEvictableForMemory && l.connMemory.Full()) {
			l.unauthenticated.Evict()
		}
		if !l.admit() {
			l.counters.rejected.Add(1)
			_ = tcp.Close()
			continue
		}
		c := &conn{Conn: tcp, listener: l, remote: tcp.RemoteAddr().String()}
		c.memory = l.memory
		c.unread = &unread{shares: &l.unread, responses: l.memory.Responses, byUser: map[string]int{}}
		c.alive, c.closed = context.WithCancel(context.Background())
		c.cancelCloseOnStop = context.AfterFunc(l.accepting, func() { _ = tcp.Close() })
		l.counters.accepted.Add(1)
		l.open.Add(1)
		l.connMemory.Add(1)
		l.conns.Store(c, nil)
		l.unauthenticated.Add(c, c.remote)
		return c, nil
	}
}

// admit reports whether there is space for another connection. If not, it logs the reason.
func (l *listener) admit() bool {
	switch {
	case l.full():
		l.log.warn(logevent.ClientLimitReached, "RocketMQ connection refused: connection limit reached",
			"limit", l.limit.Load())
	case l.connMemory.Full():
		l.log.warn(logevent.ClientLimitReached, "RocketMQ connection refused: "+headroom.ConnectionRefusal)
	default:
		return true
	}
	return false
}

func (l *listener) disconnectAll() {
	for c := range l.conns.Range {
		_ = c.(*conn).Close()
	}
}

func (l *listener) full() bool { return l.open.Load() >= l.limit.Load() }

// conn is a client's connection, below TLS.
type conn struct {
	net.Conn
	listener *listener
	remote   string
	alive    context.Context // ends with Close
	closed   context.CancelFunc
	closing  sync.Once
	memory   *gateway.Memory
	unread   *unread
	// cancelCloseOnStop keeps listener.Close from closing the connection. It may be called repeatedly.
	cancelCloseOnStop func() bool

	// The rest belongs to the goroutine that reads the connection.
	peeked        []byte // read by the handshaker and not yet by gRPC or TLS
	received      int
	authenticated bool
	wrongTokens   int
	// session is that of token, the latest valid one.
	session *access.Session
	token   string
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	if len(c.peeked) > 0 {
		n := copy(b, c.peeked)
		c.peeked = c.peeked[n:]
		return n, nil
	}
	if !c.authenticated && c.received > maxUnauthenticatedBytes {
		c.drop(errTooMuchBeforeLogin)
		return 0, errTooMuchBeforeLogin
	}
	n, err := c.Conn.Read(b)
	c.received += n
	return n, err
}

// SyscallConn implements syscall.Conn.
func (c *conn) SyscallConn() (syscall.RawConn, error) { return c.Conn.(syscall.Conn).SyscallConn() }

// setWaiting exempts the connection from maxUnauthenticated while its handshake waits, because it reads nothing then.
func (c *conn) setWaiting(waiting bool) {
	c.listener.unauthenticated.SetWaiting(c, waiting)
	if !waiting {
		c.listener.unauthenticated.Trim(maxUnauthenticated)
	}
}

// drop closes the connection of a client that has exceeded a limit.
func (c *conn) drop(cause error) {
	if c.alive.Err() == nil {
		c.reportBad("closing a RocketMQ connection", cause)
		_ = c.Close()
	}
}

func (c *conn) reportBad(action string, cause error) {
	c.listener.counters.badRequests.Add(1)
	c.listener.log.warn(logevent.RocketMQBadRequest, action, "remote", c.remote, "error", cause)
}

// loggedIn lifts the limits on an unauthenticated connection.
func (c *conn) loggedIn(session *access.Session, token string) {
	c.authenticated, c.session, c.token = true, session, token
	c.listener.unauthenticated.Remove(c)
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.closing.Do(func() {
		c.closed()
		c.cancelCloseOnStop()
		c.unread.close()
		c.listener.unauthenticated.Remove(c)
		c.listener.conns.Delete(c)
		c.listener.open.Add(-1)
		c.listener.connMemory.Add(-1)
	})
	return c.Conn.Close()
}

// AuthType implements credentials.AuthInfo, which is how a call finds its connection.
func (*conn) AuthType() string { return "mortarmq" }
