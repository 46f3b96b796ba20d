package portpause

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

// Listener is a TCP listener that a Pauser can close and reopen. Its address stays bound meanwhile. Accept waits
// through a pause, and returns a *net.TCPConn. Any goroutine may call its methods.
type Listener struct {
	addr net.Addr
	lost atomic.Bool

	mu      sync.Mutex
	changed sync.Cond
	socket  net.Listener // nil during a pause and after Close
	// reservation is nil unless the port is paused, and may be nil even then.
	reservation *reservation
	closed      bool
}

// Listen opens a TCP port. Port 0 picks a free one, which the Listener reopens after each pause.
func Listen(addr string) (*Listener, error) {
	socket, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	l := &Listener{addr: socket.Addr(), socket: socket}
	l.changed.L = &l.mu
	return l, nil
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return l.addr }

// Lost reports whether the last attempt to reopen the port has failed. It never blocks.
func (l *Listener) Lost() bool { return l.lost.Load() }

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for socket := l.awaitSocket(); socket != nil; socket = l.awaitSocket() {
		conn, err := socket.Accept()
		if !errors.Is(err, net.ErrClosed) {
			return conn, err
		}
	}
	return nil, net.ErrClosed
}

// awaitSocket waits for the end of a pause. It returns nil after Close.
func (l *Listener) awaitSocket() net.Listener {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.socket == nil && !l.closed {
		l.changed.Wait()
	}
	return l.socket
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.changed.Broadcast()
	l.releaseReservationLocked()
	return l.closeSocketLocked()
}

func (l *Listener) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket == nil {
		return
	}
	_ = l.closeSocketLocked() // the descriptor is released even after an error
	// A failure matters only if the port cannot be reopened, and is reported then.
	l.reservation, _ = reserve(l.addr.(*net.TCPAddr).AddrPort())
}

func (l *Listener) releaseReservationLocked() {
	if l.reservation != nil {
		l.reservation.release()
		l.reservation = nil
	}
}

func (l *Listener) closeSocketLocked() error {
	socket := l.socket
	if socket == nil {
		return nil
	}
	l.socket = nil
	return socket.Close()
}

// resume reopens the port if it is paused.
func (l *Listener) resume() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket != nil || l.closed {
		return nil
	}
	if r := l.reservation; r != nil {
		r.share(true)
	}
	socket, err := net.Listen("tcp", l.addr.String())
	l.lost.Store(err != nil)
	if err != nil {
		if r := l.reservation; r != nil {
			r.share(false)
		}
		return err
	}
	l.releaseReservationLocked()
	l.socket = socket
	l.changed.Broadcast()
	return nil
}

// LostAddrs returns the addresses of the listeners that are Lost. It skips those that are nil.
func LostAddrs(listeners ...*Listener) (addrs []string) {
	for _, l := range listeners {
		if l != nil && l.Lost() {
			addrs = append(addrs, l.addr.String())
		}
	}
	return addrs
}
