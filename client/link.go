package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// readBuffer is the size of a connection's receive buffer. It grows for a larger frame.
	readBuffer = 64 << 10
	// keepBuffer is the largest receive buffer that is kept for the next frames.
	keepBuffer = 4 << 20
)

// link is one authenticated connection. One goroutine reads it; writes are up to its owner.
type link struct {
	nc         net.Conn
	addr       string
	v2         bool                   // the connection uses protocol version 2
	broker     protocol.ConnectResult // zero on version 1
	silence    time.Duration
	buf        []byte
	start, end int          // the received bytes not yet taken
	heard      atomic.Int64 // when something was received last, in Unix nanoseconds
	asked      atomic.Int64 // when something was first sent after that, likewise; older if nothing was
	left       atomic.Pointer[error]
	check      leadCheck
	ready      func() // called by the session when the node serves it, on the goroutine that serve runs on
}

// secure begins to speak TLS on a connection, which is closed if that fails.
func secure(ctx context.Context, c *tls.Config, nc net.Conn, addr string) (net.Conn, error) {
	if c.ServerName == "" {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			host = addr
		}
		c = c.Clone()
		c.ServerName = host
	}
	conn := tls.Client(nc, c)
	err := conn.HandshakeContext(ctx)
	if err == nil {
		return conn, nil
	}
	_ = nc.Close()
	var other tls.RecordHeaderError
	if errors.As(err, &other) {
		return nil, fmt.Errorf("%w: %w", ErrNoTLS, err)
	}
	return nil, fmt.Errorf("TLS: %w", err)
}

func (l *link) close() { _ = l.nc.Close() } // nothing to save: unanswered requests are repeated elsewhere

// leave closes the connection; its reader gets err.
func (l *link) leave(err error) {
	l.left.CompareAndSwap(nil, &err)
	l.close()
}

// asks notes that something is about to be sent.
func (l *link) asks() {
	if l.asked.Load() <= l.heard.Load() {
		l.asked.Store(time.Now().UnixNano())
	}
}

// quiet returns for how long nothing was received although something had been sent.
func (l *link) quiet() time.Duration {
	return time.Since(time.Unix(0, max(l.heard.Load(), l.asked.Load())))
}

// next returns the next frame. payload is valid until the next call of next.
func (l *link) next() (protocol.Op, []byte, error) {
	for {
		op, payload, n, err := protocol.ParseFrameV2(l.buf[l.start:l.end])
		if err != nil {
			if bytes.HasPrefix(l.buf[l.start:l.end], []byte("HTTP/")) {
				return 0, nil, fmt.Errorf("%s responded with HTTP: is that a broker's admin port? The client port is %s by default", l.addr, DefaultPort)
			}
			return 0, nil, fmt.Errorf("%s does not use the MortarMQ protocol: is that a broker's client port? (%s)", l.addr, err.Error())
		}
		if n > 0 {
			l.start += n
			if op == protocol.OpErr && l.check.takes(payload) {
				return protocol.OpOK, pong, nil // not skipped: after buffered, next must not block
			}
			return op, payload, nil
		}
		if err := l.fill(); err != nil {
			return 0, nil, err
		}
	}
}

// buffered reports whether next has a whole frame without reading.
func (l *link) buffered() bool {
	total, ok, err := protocol.FrameLen(l.buf[l.start:l.end])
	return err != nil || (ok && total <= l.end-l.start)
}

// fill reads more bytes behind an incomplete frame.
func (l *link) fill() error {
	need := protocol.HeaderSize
	if total, ok, _ := protocol.FrameLen(l.buf[l.start:l.end]); ok { // its error was reported by ParseFrame
		need = total
	}
	switch {
	case need > len(l.buf):
		larger := make([]byte, need+readBuffer)
		l.end = copy(larger, l.buf[l.start:l.end])
		l.buf, l.start = larger, 0
	case l.start == l.end && len(l.buf) > keepBuffer:
		l.buf, l.start, l.end = make([]byte, readBuffer), 0, 0
	case l.start > 0:
		l.end = copy(l.buf, l.buf[l.start:l.end])
		l.start = 0
	}
	if err := l.nc.SetReadDeadline(time.Now().Add(l.silence)); err != nil {
		return err
	}
	n, err := l.nc.Read(l.buf[l.end:])
	l.end += n
	if n > 0 {
		l.heard.Store(time.Now().UnixNano())
		return nil
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("read from %s: the broker sent nothing for %v: %w", l.addr, l.silence, os.ErrDeadlineExceeded)
	}
	if err == nil {
		return nil
	}
	if left := l.left.Load(); left != nil {
		return *left
	}
	return fmt.Errorf("read from %s: %w", l.addr, err)
}

// roundTrip sends a request and reads its result, as answer does.
func (l *link) roundTrip(op protocol.Op, frame []byte) ([]byte, error) {
	if _, err := l.nc.Write(frame); err != nil {
		return nil, err
	}
	return l.answer(op)
}

// answer reads frames up to the answer to op, for connections on which nothing else is going on. The result is valid
// until the next read.
func (l *link) answer(op protocol.Op) ([]byte, error) {
	for {
		got, payload, err := l.next()
		if err != nil {
			return nil, err
		}
		result, answered, err := answerTo(op, got, payload)
		if err != nil || answered {
			return result, err
		}
	}
}

// errOtherTopic ends a session whose topic is another one now.
var errOtherTopic = errors.New("the topic was deleted or replaced")

// otherTopic is errOtherTopic and ErrUnknownTopic, whose own text would say that there is no such topic.
type otherTopic struct{ text string }

func (e *otherTopic) Error() string { return e.text }
func (*otherTopic) Unwrap() []error { return []error{errOtherTopic, ErrUnknownTopic} }

// checkTopic asks, on a connection on which nothing else is going on yet, whether a topic has the id by which it is known here. Messages
// carry nothing else. On a broker that was restored from a backup, or was made anew, another topic may have it.
func (c *Client) checkTopic(l *link, t *Topic) error {
	result, err := c.lookUpOn(l, t, protocol.DeclareFlagLookup)
	if err != nil {
		return err
	}
	var r protocol.DeclareResult
	if err := r.Decode(result); err != nil {
		return err
	}
	if r.TopicID != t.ID && l.leads() != nil {
		// This node may be a former leader with outdated metadata.
		return fmt.Errorf("topic %q has id %d at %s, expected %d", t.Name, r.TopicID, l.addr, t.ID)
	}
	if r.TopicID != t.ID || r.Partitions != t.Partitions {
		return &otherTopic{fmt.Sprintf("topic %q was recreated, or the broker's data was replaced: it has id %d and %d partitions, expected id %d and %d partitions",
			t.Name, r.TopicID, r.Partitions, t.ID, t.Partitions)}
	}
	return nil
}

// lookUpOn sends a DECLARE with flags for a session's topic and returns the result.
func (c *Client) lookUpOn(l *link, t *Topic, flags uint16) ([]byte, error) {
	defer func(was time.Duration) { l.silence = was }(l.silence)
	l.silence = min(l.silence, c.cfg.dialTimeout)
	defer c.doubtFrom(quietLimit, l)()
	m := protocol.Declare{Topic: []byte(t.Name), Flags: flags}
	result, err := l.roundTrip(protocol.OpDeclare, m.AppendFrame(nil))
	if errors.Is(err, ErrUnknownTopic) {
		return nil, fmt.Errorf("topic %q no longer exists: %w: %w", t.Name, errOtherTopic, err)
	}
	if err != nil {
		return nil, fmt.Errorf("look up %q: %w", t.Name, err)
	}
	return result, nil
}

// answerTo looks whether a frame is the answer to op. An ERR that answers something else is an error too if it closes the
// connection, and one that answers nothing always: a node that gives the lead up says so to all its clients.
func answerTo(op, got protocol.Op, payload []byte) (result []byte, answered bool, err error) {
	switch got {
	case protocol.OpOK:
		var ok protocol.OKFrame
		if err := ok.Decode(payload); err != nil {
			return nil, false, err
		}
		return ok.Result, ok.RequestOp == op, nil
	case protocol.OpErr:
		var refusal protocol.ErrFrame
		if err := refusal.Decode(payload); err != nil {
			return nil, false, err
		}
		if refusal.RequestOp == op || !refusal.RequestOp.ValidV2() || refusal.Code.Closes() {
			return nil, false, refusal.Err()
		}
	default: // a push that nobody waits for
	}
	return nil, false, nil
}

// backoff is the pause before attempt n (from 0): first * 2^n with up to a quarter added at random, at most longest.
func (c *config) backoff(n int) time.Duration { return backoff(c.backoffMin, c.backoffMax, n) }

// electionBackoff is the pause before attempt n while a cluster elects a leader. For as long as that takes as a rule the pauses
// stay short: one that had doubled a few times would be longer than what is left of the election.
func (c *config) electionBackoff(n int) time.Duration {
	first, longest := min(c.backoffMin, electionPause), min(c.backoffMax, maxElectionPause)
	if n >= quickElections {
		return backoff(first, longest, n-quickElections+2)
	}
	d := min(2*first, longest)
	if n == 0 {
		d = first
	}
	return d + rand.N(d/4+1)
}

// maxRefusalPause bounds the pause behind a refusal. The broker is there, and takes the request again as soon as it has room.
const maxRefusalPause = 2 * time.Second

// refusalBackoff is the pause before a request that was refused with code is sent again, for the time n.
func (c *config) refusalBackoff(code protocol.ErrorCode, n int) time.Duration {
	if withoutQuorum(code) {
		return c.electionBackoff(n) // as long as a new leader opens its epoch
	}
	return backoff(c.backoffMin, min(c.backoffMax, maxRefusalPause), n)
}

func backoff(first, longest time.Duration, n int) time.Duration {
	d := longest
	if n < 32 && first<<n < longest && first<<n > 0 {
		d = first << n
	}
	return min(d+rand.N(d/4+1), longest)
}

// sleep waits for d or the end of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
