package native

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// Sending the connection-limit error takes a descriptor, a goroutine and perhaps a TLS handshake, when the broker can
// least afford them.
const (
	// maxConcurrentRefusals is how many connections over the limit may stay open to receive the error. Further ones are
	// closed at once.
	maxConcurrentRefusals = 16
	// refusalSlotCooldown is how long a refusal's slot stays taken after its connection has closed. It caps handshakes
	// at 160 a second.
	refusalSlotCooldown = 100 * time.Millisecond
)

// connLimit holds the connection limit, and counts the connections that are being refused. Any goroutine.
type connLimit struct {
	maxConns           atomic.Int64
	refusalsInProgress atomic.Int32
	// localConns counts the connections of LocalDialer, whose second end is a descriptor of this process too.
	localConns           atomic.Int64
	unauthenticatedConns connlimit.Evictable
	slotFreed            chan struct{} // signaled when a connection has closed
	// memory has every connection, and relayMemory what a WebSocket takes in addition.
	memory, relayMemory *headroom.Connections
}

// These estimate the heap of an idle connection, and what TLS and a WebSocket's relay add.
const (
	idleConnBytes  = 2 << 10
	idleTLSBytes   = 10 << 10
	idleRelayBytes = 32 << 10
)

func (l *connLimit) openAccounts(o *Options) {
	heapBytes := int64(idleConnBytes)
	if o.TLS != nil {
		heapBytes += idleTLSBytes
	}
	l.memory = o.Headroom.OpenConnections(heapBytes, headroom.SocketBytes)
	l.relayMemory = o.Headroom.OpenConnections(idleRelayBytes, (relayDescriptors-1)*headroom.SocketBytes)
}

// beginRefusal takes one of the maxConcurrentRefusals slots. If it returns true, the caller must call endRefusal.
func (l *connLimit) beginRefusal() bool {
	if l.refusalsInProgress.Add(1) > maxConcurrentRefusals {
		l.refusalsInProgress.Add(-1)
		return false
	}
	return true
}

func (l *connLimit) endRefusal() {
	time.AfterFunc(refusalSlotCooldown, func() { l.refusalsInProgress.Add(-1) })
}

// refusalText is the error text for a refused client. It must fit the 123 bytes of a WebSocket close reason.
func (l *connLimit) refusalText() string {
	return fmt.Sprintf("connection limit reached (%d connections): close unused clients, raise the broker's open-file limit, or retry later", l.maxConns.Load())
}

// maxDescriptorBudget bounds SetDescriptorBudget, for processes without a limit on open files.
const maxDescriptorBudget = 1 << 22

// SetDescriptorBudget sets the connection limit to the number of connections that fit into n file descriptors, and
// returns it. Open connections stay open. Outside the budget the server holds its listeners, 16 descriptors for
// connections that it is refusing, 4 for each event loop (5 with RingSends) and 2 for full sockets. Any goroutine,
// before or after Start.
func (s *Server) SetDescriptorBudget(n int) int {
	n = s.opts.maxConnsForDescriptors(min(n, maxDescriptorBudget))
	s.connLimit.maxConns.Store(int64(n))
	return n
}

// maxConnsForDescriptors returns how many connections fit into a number of file descriptors, at least 1.
func (o *Options) maxConnsForDescriptors(descriptors int) int {
	if o.usesRelays() {
		descriptors /= relayDescriptors
	}
	return max(descriptors, 1)
}

// usesRelays reports whether connections may need relays, as WebSockets do.
func (o *Options) usesRelays() bool { return o.WSAddr != "" }

// admitConnection takes a slot for a new connection, evicting another if necessary. If the limit is
// reached or memory is full, it returns the error text for the client instead.
func (s *Server) admitConnection(memory *headroom.Connections) (refusal string) {
	lacksMemory := memory.Full()
	if (!lacksMemory && s.tryTakeConnSlot()) || s.evictForNewConn() {
		s.acceptedConns.Add(1)
		return ""
	}
	s.rejectedConns.Add(1)
	if lacksMemory {
		s.warnRateLimited(logevent.ClientLimitReached, "connection refused: "+headroom.ConnectionRefusal)
		return headroom.ConnectionRefusal
	}
	limit := s.connLimit.maxConns.Load()
	s.warnRateLimited(logevent.ClientLimitReached, "connection refused: connection limit reached", slog.Int64("limit", limit))
	return s.connLimit.refusalText()
}

// availableConnLimit returns the connection limit, less what the second ends of local connections take.
func (s *Server) availableConnLimit() int64 {
	limit := s.connLimit.maxConns.Load()
	if !s.opts.usesRelays() { // otherwise every connection is budgeted with enough descriptors
		limit -= s.connLimit.localConns.Load()
	}
	return limit
}

// tryTakeConnSlot counts a connection unless that would exceed the limit. freeConnLimitSlot undoes it.
func (s *Server) tryTakeConnSlot() bool {
	if s.openConnCount.Add(1) > s.availableConnLimit() {
		s.openConnCount.Add(-1)
		return false
	}
	s.connLimit.memory.Add(1)
	return true
}

func (s *Server) freeConnLimitSlot() {
	s.connLimit.memory.Add(-1)
	s.openConnCount.Add(-1)
	select {
	case s.connLimit.slotFreed <- struct{}{}:
	default:
	}
}

// refuseOverLimit responds to the CONNECT of a connection over the limit with a retriable error, and closes it. It does
// not block.
func (s *Server) refuseOverLimit(nc *net.TCPConn, refusal string) {
	frame := protocol.AppendErr(nil, protocol.CodeBackpressure, protocol.OpConnect, refusal)
	deadline := time.Now().Add(s.opts.AuthTimeout)
	_ = nc.SetDeadline(deadline)
	if s.opts.TLS == nil {
		_, _ = nc.Write(frame) // fits the empty socket buffer, so it needs no slot
	}
	v := &offLoopConn{nc: nc}
	if !s.connLimit.beginRefusal() || !s.offLoopConns.add(v) { // add fails only during shutdown, when slots no longer matter
		_ = nc.Close()
		return
	}
	go func() {
		defer s.offLoopConns.remove(v)
		defer s.connLimit.endRefusal()
		if s.opts.TLS != nil {
			var out net.Conn = nc
			if first, _ := peekFirstByte(nc); first == tlsHandshakeByte {
				gated := s.tlsHandshakes.Begin(nc, deadline, nil)
				secured := tls.Server(gated, s.opts.TLS)
				_ = secured.Handshake() // if it fails, so does the write
				gated.Finish()
				out = secured
			}
			_, _ = out.Write(frame)
		}
		s.lingerAndClose(nc)
	}()
}
