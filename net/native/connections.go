package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/detach"
	"github.com/mortarmq/mortarmq/protocol"
)

// The values of Connection.Transport.
const (
	transportTCP  = "tcp"
	transportTLS  = "tls"
	transportWS   = "ws"
	transportWSS  = "wss"
	transportHTTP = "http"

	transportRocketMQ = "rocketmq"
	transportKafka    = "kafka"
)

// Connection describes an open connection.
type Connection struct {
	ID   uint64
	Addr string
	// User is empty and Version 0 until CONNECT has succeeded.
	User    string
	Version uint8
	// Client is the name that the client has given itself, if any; see protocol.Identify.
	Client string
	// Transport is "tcp", "tls", "ws", "wss", or from within the process "http", "rocketmq" or "kafka".
	Transport string
	Age       time.Duration
	// BytesIn and BytesOut count protocol frames, without TLS or WebSocket overhead.
	BytesIn, BytesOut uint64
}

// loginInfo describes a client, as established by CONNECT and IDENTIFY.
type loginInfo struct {
	user            string
	clientName      string
	protocolVersion uint8
}

// connRegistry is the set of connections that the loops serve. Any goroutine.
type connRegistry struct {
	mu  sync.Mutex
	all map[*conn]struct{}
	// byTransport counts the elements of all, except the watchers.
	byTransport map[string]int64
	// localDials tracks the in-process connections that are waiting for an event loop to accept them.
	localDials detach.Group
}

func (r *connRegistry) add(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all == nil {
		r.all, r.byTransport = map[*conn]struct{}{}, map[string]int64{}
	}
	r.all[c] = struct{}{}
	r.byTransport[c.transport]++
}

func (r *connRegistry) remove(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.all[c]; ok {
		delete(r.all, c)
		r.byTransport[c.transport]--
	}
}

// setWatcher changes c.isWatcher, which must have the other value. c is in the registry.
func (r *connRegistry) setWatcher(c *conn, isWatcher bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c.isWatcher.Store(isWatcher)
	if isWatcher {
		r.byTransport[c.transport]--
	} else {
		r.byTransport[c.transport]++
	}
}

func (r *connRegistry) list() []*conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.AppendSeq(make([]*conn, 0, len(r.all)), maps.Keys(r.all))
}

// nameLargestUpload completes the usage of the budget for incomplete frames.
func (r *connRegistry) nameLargestUpload(u *budget.Usage) {
	if u.Used == 0 {
		return
	}
	for _, c := range r.list() {
		if n := c.uploadBytes.Load(); n > u.Held {
			u.Holder, u.Held = c.String(), n
		}
	}
}

// String names the client for operators. Any goroutine.
func (c *conn) String() string {
	if l := c.login.Load(); l != nil && l.clientName != "" {
		return fmt.Sprintf("client %q at %s", l.clientName, c.addr)
	}
	return "client at " + c.addr
}

// OpenConnections counts the connections to the client port and to the WebSocket port. Unlike Stats, it leaves out
// those from within the process. Both leave out watchers. Any goroutine.
func (s *Server) OpenConnections() (native, webSocket int64) {
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	n := s.registry.byTransport
	return n[transportTCP] + n[transportTLS], n[transportWS] + n[transportWSS]
}

// Connections lists the open connections except the watchers, oldest first. It does not involve the event loops. Any
// goroutine.
func (s *Server) Connections() []Connection {
	conns := slices.DeleteFunc(s.registry.list(), func(c *conn) bool { return c.isWatcher.Load() })
	now := s.now()
	list := make([]Connection, len(conns))
	for i, c := range conns {
		list[i] = Connection{ID: c.id, Addr: c.addr, Transport: c.transport, Age: now - c.openedAt, BytesIn: c.bytesIn.Load(), BytesOut: c.bytesOut.Load()}
		if l := c.login.Load(); l != nil {
			list[i].User, list[i].Client, list[i].Version = l.user, l.clientName, l.protocolVersion
		}
	}
	slices.SortFunc(list, func(a, b Connection) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// LocalDialer returns a function for the Go client's WithDialer that connects to this server within the process,
// whatever address it is given. Such a connection is checked and counted like any other, and the logs attribute it to
// remote, the address of an HTTP caller.
//
// It uses no TLS, so it also bypasses a required client certificate: where that is the only authentication, the caller
// must enforce it. The server must have been started.
func (s *Server) LocalDialer(remote string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return s.localDialer(transportHTTP, remote, transportCredentials{})
}

// RocketMQDialer is LocalDialer for the RocketMQ listener.
func (s *Server) RocketMQDialer(remote string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return s.localDialer(transportRocketMQ, remote, transportCredentials{})
}

// KafkaDialer is LocalDialer for a client that the Kafka listener has authenticated. The connection acts as session,
// whatever token its CONNECT has. A revocation closes it, but the caller must enforce the session's expiry.
func (s *Server) KafkaDialer(session *access.Session) func(context.Context, string, string) (net.Conn, error) {
	return s.localDialer(transportKafka, session.Identity().Addr, transportCredentials{session: session})
}

// localDialer returns a dialer that gives up when its context ends, even if the event loop that gets the connection
// hangs in a disk write.
func (s *Server) localDialer(
	transport, remote string, credentials transportCredentials,
) func(context.Context, string, string) (net.Conn, error) {
	dial := func() (net.Conn, error) {
		return s.dialLocal(&conn{addr: remote, transport: transport, credentials: credentials})
	}
	return func(ctx context.Context, _, _ string) (net.Conn, error) {
		return detach.Call(ctx, &s.registry.localDials, dial, func(nc net.Conn) { _ = nc.Close() })
	}
}

// dialLocal waits until an event loop serves c, and returns the other end of its socket pair.
func (s *Server) dialLocal(c *conn) (net.Conn, error) {
	s.localDialMu.RLock()
	defer s.localDialMu.RUnlock()
	if s.stopping.Load() {
		return nil, fmt.Errorf("the broker is shutting down: %w", net.ErrClosed)
	}
	// The gateways bound their own memory, and the HTTP API must be able to delete what has filled the broker's.
	if refusal := s.admitConnection(nil); refusal != "" {
		return nil, &protocol.Error{Code: protocol.CodeBackpressure, RequestOp: protocol.OpConnect, Message: refusal}
	}
	ours, theirs, err := socketPair()
	if err != nil {
		s.freeConnLimitSlot()
		return nil, err
	}
	s.enrollInLoop(theirs, c)
	if c.loop == nil {
		return nil, errors.Join(errors.New("cannot add the connection to an event loop"), ours.Close())
	}
	return ours, nil
}
