package native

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
	// relayBufferBytes is the buffer size for each direction: the payload of one TLS record.
	relayBufferBytes = 16 << 10
	// relaySocketBytes limits each direction of the socket pair, which counts toward a container's memory. The kernel
	// doubles it.
	relaySocketBytes = 32 << 10
	// relayDescriptors is the number of descriptors of a relayed connection: its socket and the socket pair.
	relayDescriptors = 3
)

// serveRelayed connects outer to an event loop through a socket pair, and returns when the connection is closed.
func (s *Server) serveRelayed(v *offLoopConn, outer *wsStream, transport string, credentials transportCredentials) {
	addr := v.nc.RemoteAddr().String()
	ours, theirs, err := socketPair()
	if err != nil {
		s.warnRateLimited(logevent.ClientSetupFailed, "connection closed: cannot create its socket pair", slog.String("remote", addr), slog.Any("error", err))
		_ = outer.Close()
		return
	}
	if !s.offLoopConns.markServed(v, ours) {
		_, _, _ = ours.Close(), theirs.Close(), outer.Close()
		return
	}
	_, _ = ours.SetWriteBuffer(relaySocketBytes), theirs.SetWriteBuffer(relaySocketBytes) // the default also works
	s.enrollInLoop(theirs, &conn{
		addr: addr, transport: transport, wsSocket: v.nc, wsBuffers: outer.buffers, credentials: credentials,
	})
	s.relay(outer, ours)
}

// relay copies bytes in both directions until both are shut down or one fails. The event loop bounds how long that
// takes; see loop.removeConn.
func (s *Server) relay(outer *wsStream, local *net.UnixConn) {
	outputDone := make(chan struct{})
	go func() {
		defer close(outputDone)
		if _, err := copyStream(outer, newSocketReader(local)); errors.Is(err, os.ErrDeadlineExceeded) {
			_ = outer.nc.Close() // a close frame would block too
		}
		_ = outer.CloseWrite()
		_ = outer.SetReadDeadline(time.Now().Add(s.opts.Linger)) // the client closes when it has read the end
	}()
	switch writeFailed, err := copyStream(local, outer); {
	case writeFailed:
		_, _ = copyStream(io.Discard, outer) // the loop reads no more, but its last responses are still being sent
	case err != nil:
		_ = outer.Close() // the input stream is broken
	}
	_ = local.CloseWrite()
	<-outputDone
	_, _ = local.Close(), outer.Close()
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
