package client

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// Where more than TCP lies between client and broker (TLS, WebSocket), two goroutines per connection, one for each direction, hand the plain bytes on
// through a pair of local sockets. An event loop serves the other end of the pair like any connection: bounds, half-closed sides and full sockets
// work as they do without relays.

const (
	// relayBytes is what a direction moves at once: the content of a TLS record.
	relayBytes = 16 << 10
	// relayDescriptors are those of a connection with relays: its socket and the pair.
	relayDescriptors = 3
)

// stream is the client's side of a connection with relays.
type stream interface {
	io.ReadWriteCloser
	// CloseWrite tells the client that nothing more comes.
	CloseWrite() error
	SetReadDeadline(t time.Time) error
	// NetConn is the client's socket.
	NetConn() net.Conn
}

// guest is a connection that is asked what it speaks, or is served through relays.
type guest struct {
	nc     *net.TCPConn
	local  *net.UnixConn // the relays' end of the pair; nil without them
	served bool          // by a loop
}

// guests are the connections that no event loop has itself, until they are closed.
type guests struct {
	mu    sync.Mutex
	all   map[*guest]struct{}
	ended bool
	wg    sync.WaitGroup
}

// add reports whether v may be served; leave follows then.
func (g *guests) add(v *guest) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended {
		return false
	}
	if g.all == nil {
		g.all = make(map[*guest]struct{})
	}
	g.all[v] = struct{}{}
	g.wg.Add(1)
	return true
}

func (g *guests) leave(v *guest) {
	g.mu.Lock()
	delete(g.all, v)
	g.mu.Unlock()
	g.wg.Done()
}

// admit reports whether a loop may serve v, behind local if that isn't nil.
func (g *guests) admit(v *guest, local *net.UnixConn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended {
		return false
	}
	v.served, v.local = true, local
	return true
}

// stop closes those that no loop serves yet; none will from now on.
func (g *guests) stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	for v := range g.all {
		if !v.served {
			_ = v.nc.Close()
		}
	}
}

// close closes what is left and waits for its goroutines.
func (g *guests) close() {
	g.mu.Lock()
	for v := range g.all {
		if v.local != nil {
			_, _ = v.local.Close(), v.nc.Close()
		}
	}
	g.mu.Unlock()
	g.wg.Wait()
}

// serveRelayed has an event loop serve a connection whose bytes go through outer, and returns when it is closed.
func (s *Server) serveRelayed(v *guest, outer stream, transport string) {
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
	s.enroll(theirs, &conn{addr: addr, transport: transport, outer: v.nc})
	s.relay(outer, ours)
}

// relay moves the bytes of a connection until both of its sides are shut, or one fails. The loop that serves it bounds how long that takes,
// see loop.closed.
func (s *Server) relay(outer stream, local *net.UnixConn) {
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		if _, err := move(outer, local); errors.Is(err, os.ErrDeadlineExceeded) {
			_ = outer.NetConn().Close() // it would not take the end either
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
