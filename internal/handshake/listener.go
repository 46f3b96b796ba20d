package handshake

import (
	"context"
	"crypto/tls"
	"net"
	"time"
)

// Observed is a Socket that wants to know when its handshake waits for a place.
type Observed interface {
	Socket
	SetWaiting(waiting bool)
}

// listener runs handshakes before Accept returns, because net/http does not say when one has ended.
type listener struct {
	net.Listener
	queue     *Queue
	config    *tls.Config
	timeout   time.Duration
	startsTLS func(Socket) (bool, error)

	results chan accepted
	open    context.Context // ends with Close
	cancel  context.CancelFunc
}

type accepted struct {
	conn net.Conn
	err  error
}

// NewListener is tls.NewListener for handshakes that compute only with a place, and may take timeout apart from their
// waits. inner must bound its connections, which must implement Observed.
//
// Accept also returns a *tls.Conn whose handshake has failed. Its Handshake repeats the error, so that net/http can log
// it.
//
// startsTLS may wait for a connection's first bytes, but must not consume them. If it reports false, Accept returns the
// connection as it is.
func (q *Queue) NewListener(inner net.Listener, config *tls.Config, timeout time.Duration,
	startsTLS func(Socket) (bool, error),
) net.Listener {
	l := &listener{
		Listener: inner, queue: q, config: config, timeout: timeout, startsTLS: startsTLS, results: make(chan accepted),
	}
	l.open, l.cancel = context.WithCancel(context.Background())
	go l.run()
	return l
}

func (l *listener) run() {
	for l.open.Err() == nil {
		if conn, err := l.Listener.Accept(); err != nil {
			l.deliver(accepted{err: err}) // this blocks, so the caller's backoff paces the retries
		} else {
			go l.prepare(conn.(Observed))
		}
	}
}

// prepare hands a connection to Accept, after its handshake if it starts one.
func (l *listener) prepare(socket Observed) {
	stop := context.AfterFunc(l.open, func() { _ = socket.Close() })
	deadline := time.Now().Add(l.timeout)
	_ = socket.SetDeadline(deadline) // a closed connection fails the first read
	conn := net.Conn(socket)
	isTLS, err := l.startsTLS(socket)
	if isTLS {
		conn = l.secure(socket, deadline)
	}
	_ = socket.SetDeadline(time.Time{})
	if stop() && (err != nil || !l.deliver(accepted{conn: conn})) {
		_ = socket.Close()
	}
}

func (l *listener) secure(socket Observed, deadline time.Time) *tls.Conn {
	c := l.queue.Begin(socket, deadline, socket.SetWaiting)
	defer c.Finish()
	secured := tls.Server(c, l.config)
	_ = secured.Handshake() // see NewListener
	return secured
}

// deliver reports whether Accept has taken the result.
func (l *listener) deliver(result accepted) bool {
	select {
	case l.results <- result:
		return true
	case <-l.open.Done():
		return false
	}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case result := <-l.results:
		return result.conn, result.err
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It also closes the connections that Accept has not returned.
func (l *listener) Close() error {
	l.cancel()
	return l.Listener.Close()
}
