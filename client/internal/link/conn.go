package link

import (
	"bytes"
	"errors"
	"fmt"
	"math/bits"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// readBufferSize is the size of a connection's receive buffer. It grows for a larger frame.
	readBufferSize = 64 << 10
	// readAheadBytes is how much is read beyond the end of a frame that is larger than readBufferSize.
	readAheadBytes = 4 << 10
	// maxKeptBuffer is the largest receive buffer that is kept for the next frames.
	maxKeptBuffer = 4 << 20
)

// Conn is one authenticated connection. One goroutine reads it; its owner orders the writes.
type Conn struct {
	nc          net.Conn
	Addr        string
	V2          bool                   // the connection uses protocol version 2
	Broker      protocol.ConnectResult // zero on version 1
	Silence     time.Duration          // the timeout of each read
	buf         []byte
	lean        bool         // see Config
	start, end  int          // the unread bytes in buf
	receivedAt  atomic.Int64 // time of the last receive, in Unix nanoseconds
	sentAt      atomic.Int64 // time of the first send after that; older if there was none
	abortErr    atomic.Pointer[error]
	leaderCheck leaderCheck
	renewal     atomic.Pointer[tokenRenewal] // nil unless the login expires and has a token source
	tokenExpiry time.Time                    // when the token in CONNECT expires; zero unless it is to be renewed
	defaultPort string                       // see Config
	Ready       func()                       // the session calls it, on the goroutine of Serve, once the node serves it
}

// Write writes directly to the connection.
func (c *Conn) Write(frames []byte) (int, error) { return c.nc.Write(frames) }

// RemoteAddr returns the node's address after name resolution.
func (c *Conn) RemoteAddr() string { return c.nc.RemoteAddr().String() }

// Close closes the connection. Nothing is lost: requests in flight are repeated on the next one.
func (c *Conn) Close() {
	_ = c.nc.Close()
	if r := c.renewal.Load(); r != nil {
		r.stop()
	}
}

// Abort closes the connection and makes its reader fail with err.
func (c *Conn) Abort(err error) {
	c.abortErr.CompareAndSwap(nil, &err)
	c.Close()
}

// MarkSent notes that a request is about to be sent.
func (c *Conn) MarkSent() {
	if c.sentAt.Load() <= c.receivedAt.Load() {
		c.sentAt.Store(time.Now().UnixNano())
	}
}

// Quiet returns the time since the last receive, or since the first send after it.
func (c *Conn) Quiet() time.Duration {
	return time.Since(time.Unix(0, max(c.receivedAt.Load(), c.sentAt.Load())))
}

// Next returns the next frame. The payload is valid until the next read.
func (c *Conn) Next() (protocol.Op, []byte, error) {
	for {
		op, payload, n, err := protocol.ParseFrameV2(c.buf[c.start:c.end])
		if err != nil {
			if bytes.HasPrefix(c.buf[c.start:c.end], []byte("HTTP/")) {
				return 0, nil, fmt.Errorf("%s responded with HTTP: is that a broker's admin port? "+
					"The client port is %s by default", c.Addr, c.defaultPort)
			}
			return 0, nil, fmt.Errorf("%s does not use the MortarMQ protocol: is that a broker's client port? (%s)",
				c.Addr, err.Error())
		}
		if n > 0 {
			c.start += n
			r := c.renewal.Load()
			if (r != nil && r.consumeResponse(op, payload)) ||
				(op == protocol.OpErr && c.leaderCheck.consumeResponse(payload)) {
				return protocol.OpOK, pong, nil // not skipped: after Buffered, Next must not block
			}
			return op, payload, nil
		}
		if err := c.fillBuffer(); err != nil {
			return 0, nil, err
		}
	}
}

// Buffered reports whether Next can return without reading from the network.
func (c *Conn) Buffered() bool {
	total, ok, err := protocol.FrameLen(c.buf[c.start:c.end])
	return err != nil || (ok && total <= c.end-c.start)
}

// BufferSize returns the capacity of the receive buffer.
func (c *Conn) BufferSize() int { return cap(c.buf) }

// Exchange returns the receive buffer, with the payload of the latest frame, and continues with spare. The capacity of
// spare is at least BufferSize.
func (c *Conn) Exchange(spare []byte) []byte {
	old := c.buf
	c.buf = spare[:cap(spare)]
	c.start, c.end = 0, copy(c.buf, old[c.start:c.end])
	return old
}

// bufferSizeFor returns the size of the receive buffer for a frame of n bytes. Powers of two suit the pools of
// Exchange's callers.
func bufferSizeFor(n int) int {
	if n > maxKeptBuffer {
		return n + readAheadBytes
	}
	return 1 << bits.Len(uint(n-1))
}

// fillBuffer reads more bytes after an incomplete frame.
func (c *Conn) fillBuffer() error {
	need := protocol.HeaderSize
	if total, ok, _ := protocol.FrameLen(c.buf[c.start:c.end]); ok { // its error was reported by ParseFrame
		need = total
	}
	switch {
	case c.lean && len(c.buf) != max(need, leanBufferSize):
		c.resizeBuffer(max(need, leanBufferSize))
	case need > len(c.buf):
		c.resizeBuffer(max(bufferSizeFor(need), readBufferSize))
	case c.start == c.end && len(c.buf) > maxKeptBuffer:
		c.buf, c.start, c.end = make([]byte, readBufferSize), 0, 0
	case c.start > 0:
		c.end = copy(c.buf, c.buf[c.start:c.end])
		c.start = 0
	}
	if err := c.nc.SetReadDeadline(time.Now().Add(c.Silence)); err != nil {
		return err
	}
	// What is read beyond a large frame has to be moved afterward, so it is kept short.
	n, err := c.nc.Read(c.buf[c.end:min(len(c.buf), max(need+readAheadBytes, readBufferSize))])
	c.end += n
	if n > 0 {
		c.receivedAt.Store(time.Now().UnixNano())
		return nil
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("read from %s: the broker sent nothing for %v: %w", c.Addr, c.Silence, os.ErrDeadlineExceeded)
	}
	if err == nil {
		return nil
	}
	if cause := c.abortErr.Load(); cause != nil {
		return *cause
	}
	return fmt.Errorf("read from %s: %w", c.Addr, err)
}

// RoundTrip sends a request and calls Await.
func (c *Conn) RoundTrip(op protocol.Op, frame []byte) ([]byte, error) {
	if _, err := c.nc.Write(frame); err != nil {
		return nil, err
	}
	return c.Await(op)
}

// Await reads up to the response to op and returns its result, which is valid until the next read. It drops other
// frames, so no other kind of request may be in flight.
func (c *Conn) Await(op protocol.Op) ([]byte, error) {
	for {
		got, payload, err := c.Next()
		if err != nil {
			return nil, err
		}
		result, answered, err := MatchResponse(op, got, payload)
		if err != nil || answered {
			return result, err
		}
	}
}

// MatchResponse reports whether a frame is the response to op. An ERR for another request is an error only if it closes
// the connection. An ERR for no request always is: that is how a leader tells its clients that it steps down.
func MatchResponse(op, got protocol.Op, payload []byte) (result []byte, answered bool, err error) {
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
