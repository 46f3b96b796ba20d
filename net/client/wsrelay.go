package client

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// A WebSocket has a relay: two goroutines, one for each direction, that pass its payload through a socket pair. An
// event loop serves the other end of the pair like any connection.

const (
	// relayBytes is what a direction moves at once: the content of a TLS record.
	relayBytes = 16 << 10
	// relayDescriptors are those of a connection with relays: its socket and the pair.
	relayDescriptors = 3
)

// serveRelayed has an event loop serve a connection whose bytes go through outer, and returns when it is closed.
func (s *Server) serveRelayed(v *guest, outer *wsStream, transport string, shown proof) {
	addr := v.nc.RemoteAddr().String()
	ours, theirs, err := socketPair()
	if err != nil {
		s.warn(logevent.ClientSetupFailed, "connection closed: cannot create its socket pair", slog.String("remote", addr), slog.Any("error", err))
		_ = outer.Close()
		return
	}
	if !s.guests.admit(v, ours) {
		_, _, _ = ours.Close(), theirs.Close(), outer.Close()
		return
	}
	s.enroll(theirs, &conn{addr: addr, transport: transport, outer: v.nc, proof: shown})
	s.relay(outer, ours)
}

// relay moves the bytes of a connection until both of its sides are shut, or one fails. The loop that serves it bounds how long that takes,
// see loop.closed.
func (s *Server) relay(outer *wsStream, local *net.UnixConn) {
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		if _, err := move(outer, local); errors.Is(err, os.ErrDeadlineExceeded) {
			_ = outer.nc.Close() // it would not take the end either
		}
		_ = outer.CloseWrite()
		_ = outer.SetReadDeadline(time.Now().Add(s.opts.Linger)) // the client closes when it has read the end
	}()
	switch refused, err := move(local, outer); {
	case refused:
		_, _ = io.Copy(io.Discard, outer) // the loop takes no more, but its last answers are still on their way
	case err != nil:
		_ = outer.Close() // nothing can be understood any more
	}
	_ = local.CloseWrite()
	<-answered
	_, _ = local.Close(), outer.Close()
}

// move copies until from ends, or one of them fails; refused says that it was to.
func move(to io.Writer, from io.Reader) (refused bool, err error) {
	buf := make([]byte, relayBytes)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			if _, err := to.Write(buf[:n]); err != nil {
				return true, err
			}
		}
		if errors.Is(err, io.EOF) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
}

// socketPair returns the ends of a local connection.
func socketPair() (a, b *net.UnixConn, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	var ends [2]*net.UnixConn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "socketpair")
		nc, connErr := net.FileConn(f) // with a descriptor of its own
		err = errors.Join(err, connErr, f.Close())
		ends[i], _ = nc.(*net.UnixConn)
	}
	if err != nil {
		for _, end := range ends {
			if end != nil {
				_ = end.Close()
			}
		}
		return nil, nil, err
	}
	return ends[0], ends[1], nil
}
