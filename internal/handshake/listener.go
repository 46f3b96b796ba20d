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
	queue   *Queue
	config  *tls.Config
	timeout time.Duration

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
// it and respond to a client that speaks plain HTTP.
func (q *Queue) NewListener(inner net.Listener, config *tls.Config, timeout time.Duration) net.Listener {
	l := &listener{Listener: inner, queue: q, config: config, timeout: timeout, results: make(chan accepted)}
	l.open, l.cancel = context.WithCancel(context.Background())
	go l.run()
	return l
}

func (l *listener) run() {
	for l.open.Err() == nil {
		if conn, err := l.Listener.Accept(); err != nil {
			l.deliver(accepted{err: err}) // this blocks, so the caller's backoff paces the retries
		} else {
			go l.secure(conn.(Observed))
		}
	}
}

func (l *listener) secure(socket Observed) {
	stop := context.AfterFunc(l.open, func() { _ = socket.Close() })
	c := l.queue.Begin(socket, time.Now().Add(l.timeout), socket.SetWaiting)
	secured := tls.Server(c, l.config)
	_ = secured.Handshake() // see NewListener
	c.Finish()
	_ = socket.SetDeadline(time.Time{})
	if stop() && !l.deliver(accepted{conn: secured}) {
		_ = socket.Close()
	}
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
