package native

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/tlsio"
	"github.com/mortarmq/mortarmq/protocol"
)

// tlsHandshakeByte is the first byte of a TLS connection. The first byte of a frame is always lower; see
// protocol.MaxFrameLen.
const tlsHandshakeByte = 0x16

// dispatchAccepted starts a goroutine that serves a new connection on a TLS port, with or without TLS.
func (s *Server) dispatchAccepted(nc *net.TCPConn) {
	v := &offLoopConn{nc: nc}
	if !s.offLoopConns.add(v) {
		_ = nc.Close()
		s.freeConnLimitSlot()
		return
	}
	s.connLimit.unauthenticatedConns.Add(nc, nc.RemoteAddr().String())
	go func() {
		defer s.offLoopConns.remove(v)
		defer s.connLimit.unauthenticatedConns.Remove(nc)
		if !s.detectTLSAndServe(v) {
			s.freeConnLimitSlot()
		}
	}()
}

// detectTLSAndServe chooses TLS or plain TCP by the first byte. It returns true if it has passed the connection to
// enrollInLoop, and false if it has closed the connection.
func (s *Server) detectTLSAndServe(v *offLoopConn) bool {
	deadline := time.Now().Add(s.opts.AuthTimeout)
	_ = v.nc.SetDeadline(deadline)
	first, err := peekFirstByte(v.nc)
	switch {
	case err != nil: // closed, or silent until the deadline
		_ = v.nc.Close()
	case first == tlsHandshakeByte:
		return s.serveTLS(v, deadline)
	case !s.opts.TLSOptional:
		s.refusePlaintext(v.nc)
	default:
		return s.handToLoop(v, &conn{transport: transportTCP})
	}
	return false
}

// handToLoop passes v to an event loop as c. If the server is stopping, it closes v and returns false.
func (s *Server) handToLoop(v *offLoopConn, c *conn) bool {
	// Enroll one connection at a time, because each has a second descriptor until its loop has taken it.
	s.loopEnrollMu.Lock()
	defer s.loopEnrollMu.Unlock()
	if !s.offLoopConns.markServed(v, nil) {
		_ = v.nc.Close()
		return false
	}
	c.addr = v.nc.RemoteAddr().String()
	s.enrollInLoop(v.nc, c)
	return true
}

// peekFirstByte returns the first byte that a connection sends, without consuming it.
func peekFirstByte(nc *net.TCPConn) (first byte, err error) {
	raw, err := nc.SyscallConn()
	if err != nil {
		return 0, err
	}
	var b [1]byte
	n := 0
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		n, _, failed = unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK)
		return !errors.Is(failed, unix.EAGAIN)
	})
	if err = errors.Join(err, failed); err == nil && n == 0 {
		err = io.EOF
	}
	return b[0], err
}

// refusePlaintext sends an error to a client that does not use TLS, and closes the connection.
func (s *Server) refusePlaintext(nc *net.TCPConn) {
	s.warnRateLimited(logevent.ClientTLSRequired, "connection refused: TLS is required", slog.String("remote", nc.RemoteAddr().String()))
	_, _ = nc.Write(protocol.AppendErr(nil, protocol.CodeUnsupportedVersion, protocol.OpConnect, // best effort
		"this broker requires TLS: enable it in the client (mortarmq --tls, or client.WithTLS)"))
	s.lingerAndClose(nc)
}

// lingerAndClose shuts down the write side, discards input for up to Linger and closes nc. Closing with unread input
// would reset the connection, and the client could lose the error that it was sent.
func (s *Server) lingerAndClose(nc *net.TCPConn) {
	_ = nc.CloseWrite()
	_ = nc.SetReadDeadline(time.Now().Add(s.opts.Linger))
	_, _ = io.Copy(io.Discard, io.LimitReader(nc, maxConnectFrameBytes))
	_ = nc.Close()
}

func (s *Server) handshakeFailed(addr string, err error) {
	if handshake.IsHangUp(err) || s.stopping.Load() { // a broker that stops closes the connection itself
		return
	}
	s.tlsFailures.Add(1)
	s.warnRateLimited(logevent.ClientTLSFailed, "TLS handshake failed", slog.String("remote", addr), slog.Any("error", err))
}

// serveTLS performs the handshake, which is too slow for an event loop. Its result is that of detectTLSAndServe.
func (s *Server) serveTLS(v *offLoopConn, deadline time.Time) bool {
	gated := s.tlsHandshakes.Begin(v.nc, deadline, func(waiting bool) { s.connLimit.unauthenticatedConns.SetWaiting(v.nc, waiting) })
	session, err := tlsio.Accept(gated, s.opts.TLS)
	gated.Finish()
	if err != nil {
		s.handshakeFailed(v.nc.RemoteAddr().String(), err)
		s.lingerAndClose(v.nc)
		return false
	}
	credentials := transportCredentials{certificateNames: access.CertificateNames(session.ConnectionState())}
	return s.handToLoop(v, &conn{transport: transportTLS, tls: &tlsRecordLayer{session: session}, credentials: credentials})
}
