package handshake

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// ErrAbandoned ends a handshake whose other side has given up, without computing anything for it.
var ErrAbandoned = errors.New("the other side hung up before its handshake was served")

// IsHangUp reports whether a handshake ended with err because the other side left without a TLS alert. That is no
// failure: a healthy client leaves if its program exits, or if an attempt at another node succeeds first.
func IsHangUp(err error) bool {
	return errors.Is(err, ErrAbandoned) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// Socket is a connection with access to its descriptor. It may wrap a TCP connection.
type Socket interface {
	net.Conn
	syscall.Conn
}

// Conn is the connection underneath TLS. Until Finish, only the goroutine that runs the handshake may read it.
// It takes a place whenever bytes have arrived, and gives it up at the next read or write, either of which could block.
// crypto/tls does all its expensive work between a read and the following read or write.
type Conn struct {
	net.Conn
	socket   syscall.Conn
	queue    *Queue
	deadline time.Time
	onWait   func(waiting bool)

	begun  bool // it has had a place
	waited time.Duration
	// Write uses these, and closing a tls.Conn writes from any goroutine.
	holding, wrote, finished, wasAbandoned atomic.Bool
}

// Begin returns the connection to run a handshake on. Finish must follow.
//
// It sets the socket's deadline, which may be zero, and postpones it by every wait for a place. onWait, unless nil, is
// called before and after each wait. Closing the socket ends a wait.
func (q *Queue) Begin(socket Socket, deadline time.Time, onWait func(waiting bool)) *Conn {
	_ = socket.SetDeadline(deadline) // a closed connection fails the first read
	return &Conn{Conn: socket, socket: socket, queue: q, deadline: deadline, onWait: onWait}
}

// Finish ends the handshake, successful or not, and returns how long it waited for places. From then on c only passes
// reads and writes through. The socket keeps its postponed deadline.
func (c *Conn) Finish() time.Duration {
	c.release()
	if !c.finished.Swap(true) && c.wasAbandoned.Load() {
		c.queue.gate.abandoned.Add(1)
	}
	return c.waited
}

// NetConn returns the socket.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	if c.finished.Load() {
		return c.Conn.Read(b)
	}
	c.release()
	n, err := c.Conn.Read(b)
	if n > 0 {
		if err := c.acquire(); err != nil {
			return 0, err
		}
	}
	if c.begun && IsHangUp(err) { // a port probe has not begun
		c.wasAbandoned.Store(true)
	}
	return n, err
}

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	if c.finished.Load() {
		return c.Conn.Write(b)
	}
	c.release()
	isFirst := !c.wrote.Swap(true)
	n, err := c.Conn.Write(b)
	if isFirst && IsHangUp(err) { // a later write may be the alert that ends a failed handshake
		c.wasAbandoned.Store(true)
	}
	return n, err
}

func (c *Conn) release() {
	if c.holding.Swap(false) {
		c.queue.gate.release()
	}
}

// acquire returns with a place, or with an error if the connection has ended.
func (c *Conn) acquire() error {
	raw, err := c.socket.SyscallConn()
	if err != nil {
		return err
	}
	w := &waiter{begun: c.begun, wake: c.interrupt}
	if c.queue.enter(w) {
		c.holding.Store(true)
	} else {
		err = c.wait(raw, w)
	}
	if c.holding.Load() { // the client may have left just now, or while it was in the kernel's accept queue
		gone := false
		if err = raw.Control(func(fd uintptr) { gone = c.abandoned(fd) }); gone {
			err = ErrAbandoned
		}
	}
	if err != nil {
		c.wasAbandoned.Store(true)
		c.release()
		return err
	}
	c.begun = true
	return nil
}

// wait blocks until w has a place or the connection ends. Its error matters only in the second case.
//
// It waits in the runtime's network poller rather than on a channel. That notices a hang-up or a Close at once, without
// a second goroutine or a timer. The gate ends the wait through the read deadline.
func (c *Conn) wait(raw syscall.RawConn, w *waiter) error {
	start := time.Now()
	c.reportWait(true)
	_ = c.SetReadDeadline(time.Time{}) // this may undo an early interrupt, so the callback checks granted too
	err := raw.Read(func(fd uintptr) bool { return w.granted.Load() || c.abandoned(fd) })
	waited := time.Since(start)
	c.holding.Store(c.queue.leave(w, waited))
	c.reportWait(false)

	c.waited += waited
	if !c.deadline.IsZero() {
		c.deadline = c.deadline.Add(waited)
	}
	_ = c.SetDeadline(c.deadline)
	if err == nil {
		return ErrAbandoned
	}
	return err
}

func (c *Conn) interrupt() { _ = c.SetReadDeadline(time.Unix(1, 0)) }

func (c *Conn) reportWait(waiting bool) {
	if c.onWait != nil {
		c.onWait(waiting)
	}
}

// abandoned reports whether the handshake can no longer succeed. Once this side has written, a hang-up proves nothing:
// the other may have sent the rest of the handshake and its requests, or an alert that belongs in the log.
func (c *Conn) abandoned(fd uintptr) bool { return !c.wrote.Load() && hungUp(fd) }
