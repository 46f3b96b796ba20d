package client

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/tlsio"
	"github.com/mortarmq/mortarmq/protocol"
)

// helloByte begins a TLS connection. The first byte of a frame is lower, see protocol.MaxFrameLen.
const helloByte = 0x16

// welcome has an accepted connection served in the way that it speaks.
func (s *Server) welcome(nc *net.TCPConn) {
	v := &guest{nc: nc}
	if !s.guests.add(v) {
		_ = nc.Close()
		s.freeSlot()
		return
	}
	s.limit.unauthenticated.Add(nc, nc.RemoteAddr().String())
	go func() {
		defer s.guests.leave(v)
		defer s.limit.unauthenticated.Remove(nc)
		if !s.receive(v) {
			s.freeSlot()
		}
	}()
}

// receive finds out whether a connection speaks TLS. It returns true where an event loop has taken the connection itself, and false when it is
// closed.
func (s *Server) receive(v *guest) bool {
	deadline := time.Now().Add(s.opts.AuthTimeout)
	_ = v.nc.SetDeadline(deadline)
	first, err := peek(v.nc)
	switch {
	case err != nil: // it is gone, or says nothing
		_ = v.nc.Close()
	case first == helloByte:
		return s.serveTLS(v, deadline)
	case !s.opts.TLSOptional:
		s.refusePlain(v.nc)
	default:
		return s.admit(v, &conn{transport: transportTCP})
	}
	return false
}

// admit passes a guest to an event loop as c. If the server is stopping, it closes the guest and returns false.
func (s *Server) admit(v *guest, c *conn) bool {
	// One at a time, because a connection has a second descriptor until its loop has taken it.
	s.enrolling.Lock()
	defer s.enrolling.Unlock()
	if !s.guests.admit(v, nil) {
		_ = v.nc.Close()
		return false
	}
	c.addr = v.nc.RemoteAddr().String()
	s.enroll(v.nc, c)
	return true
}

// peek returns the first byte that a connection sends, and leaves it there.
func peek(nc *net.TCPConn) (first byte, err error) {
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

// refusePlain tells a client that doesn't speak TLS what to do.
func (s *Server) refusePlain(nc *net.TCPConn) {
	s.warn(logevent.ClientTLSRequired, "connection refused: TLS is required", slog.String("remote", nc.RemoteAddr().String()))
	_, _ = nc.Write(protocol.AppendErr(nil, protocol.CodeUnsupportedVersion, protocol.OpConnect, // it is refused whether or not it hears of it
		"this broker requires TLS: enable it in the client (mortarmq --tls, or client.WithTLS)"))
	s.dismiss(nc)
}

// dismiss closes a connection after its last word. Closed with unread bytes, a socket would take that away from the client.
func (s *Server) dismiss(nc *net.TCPConn) {
	_ = nc.CloseWrite()
	_ = nc.SetReadDeadline(time.Now().Add(s.opts.Linger))
	_, _ = io.Copy(io.Discard, io.LimitReader(nc, maxConnectFrame))
	_ = nc.Close()
}

func (s *Server) handshakeFailed(addr string, err error) {
	s.tlsFailures.Add(1)
	s.warn(logevent.ClientTLSFailed, "TLS handshake failed", slog.String("remote", addr), slog.Any("error", err))
}

// serveTLS performs the handshake, which is too slow for an event loop, and reports whether one has the connection now.
func (s *Server) serveTLS(v *guest, deadline time.Time) bool {
	gated := s.handshakes.Begin(v.nc, deadline, func(waiting bool) { s.limit.unauthenticated.SetWaiting(v.nc, waiting) })
	session, err := tlsio.Accept(gated, s.opts.TLS)
	gated.Finish()
	if err != nil {
		s.handshakeFailed(v.nc.RemoteAddr().String(), err)
		s.dismiss(v.nc)
		return false
	}
	shown := proof{certificate: access.CertificateNames(session.ConnectionState())}
	return s.admit(v, &conn{transport: transportTLS, tls: &recordLayer{session: session}, proof: shown})
}
