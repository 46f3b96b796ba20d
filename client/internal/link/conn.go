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
	// maxKeptBufferSize is the largest receive buffer that is kept for the next frames.
	maxKeptBufferSize = 4 << 20
)

// Conn is one authenticated connection. Only one goroutine may read from it. Its owner is responsible for the order of
// the writes.
type Conn struct {
	netConn                net.Conn
	Addr                   string
	BrokerInfo             protocol.ConnectResult // the broker's response to CONNECT
	ReadTimeout            time.Duration          // the timeout of each read
	buf                    []byte
	smallBuffers           bool         // a copy of Config.UseSmallBuffers
	unreadStart, unreadEnd int          // the unread bytes in buf
	receivedAt             atomic.Int64 // time of the last receive, in Unix nanoseconds
	sentAt                 atomic.Int64 // time of the first send after receivedAt; older if there was none
	abortErr               atomic.Pointer[error]
	leaderCheck            leaderCheck
	tracker                *leaderTracker               // the Link's
	renewal                atomic.Pointer[tokenRenewal] // nil unless the login expires and has a token source
	tokenExpiry            time.Time                    // when CONNECT's token expires; zero if it is not renewed
	connectRoundTrip       time.Duration                // how long the response to CONNECT took
	defaultPort            string                       // a copy of Config.DefaultPort
	// MarkReady tells the Link that the node is serving the session, so that the Link can log the end of an outage. The
	// session calls it on the goroutine that runs Session.Serve.
	MarkReady func()
}

// Write writes directly to the connection.
func (c *Conn) Write(frames []byte) (int, error) { return c.netConn.Write(frames) }

// RemoteAddr returns the node's address after name resolution.
func (c *Conn) RemoteAddr() string { return c.netConn.RemoteAddr().String() }

// Close closes the connection. Nothing is lost: requests in flight are repeated on the next one.
func (c *Conn) Close() {
	_ = c.netConn.Close()
	if r := c.renewal.Load(); r != nil {
		r.stop()
	}
	if c.tracker != nil {
		c.tracker.onClosed(c)
	}
}

// Abort closes the connection and makes its reader fail with err.
func (c *Conn) Abort(err error) {
	c.abortErr.CompareAndSwap(nil, &err)
	c.Close()
}

// abortOnceSilent calls Abort when nothing has been received for the duration grace, but no later than maxDrainTime
// from now. Until then the reader still gets the responses that were on their way.
func (c *Conn) abortOnceSilent(grace time.Duration, err error) {
	deadline, receivedAt := time.Now().Add(maxDrainTime), c.receivedAt.Load()
	var check func()
	check = func() {
		previous := receivedAt
		receivedAt = c.receivedAt.Load()
		if receivedAt == previous || !time.Now().Before(deadline) {
			c.Abort(err)
		} else {
			time.AfterFunc(grace, check)
		}
	}
	time.AfterFunc(grace, check)
}

// MarkSent notes that a request is about to be sent.
func (c *Conn) MarkSent() {
	if c.sentAt.Load() <= c.receivedAt.Load() {
		c.sentAt.Store(time.Now().UnixNano())
	}
}

// SilentFor returns how long the node has been silent. It counts from the last receive or, if a request was sent after
// that, from the first such request.
func (c *Conn) SilentFor() time.Duration {
	return time.Since(time.Unix(0, max(c.receivedAt.Load(), c.sentAt.Load())))
}

// NextFrame returns the next frame. The payload is valid until the next read.
func (c *Conn) NextFrame() (protocol.Op, []byte, error) {
	for {
		op, payload, n, err := protocol.ParseFrameV2(c.buf[c.unreadStart:c.unreadEnd])
		if err != nil {
			if bytes.HasPrefix(c.buf[c.unreadStart:c.unreadEnd], []byte("HTTP/")) {
				return 0, nil, fmt.Errorf("%s responded with HTTP: is that a broker's admin port? "+
					"The client port is %s by default", c.Addr, c.defaultPort)
			}
			return 0, nil, fmt.Errorf("%s does not use the MortarMQ protocol: is that a broker's client port? (%s)",
				c.Addr, err.Error())
		}
		if n > 0 {
			c.unreadStart += n
			if isFenceRefusal(op, payload) && c.tracker != nil {
				c.tracker.nodes.onFenced(c.BrokerInfo.ClusterID)
			}
			r := c.renewal.Load()
			if (r != nil && r.consumeResponse(op, payload)) ||
				(op == protocol.OpErr && c.leaderCheck.consumeResponse(payload)) {
				// The token renewal or the leader check has taken this frame. Return a PING response in its place,
				// which sessions ignore. Reading another frame could block, although HasBufferedFrame has reported
				// true.
				return protocol.OpOK, pingResponse, nil
			}
			return op, payload, nil
		}
		if err := c.fillBuffer(); err != nil {
			return 0, nil, err
		}
	}
}

// HasBufferedFrame reports whether NextFrame can return without reading from the network.
func (c *Conn) HasBufferedFrame() bool {
	total, ok, err := protocol.FrameLen(c.buf[c.unreadStart:c.unreadEnd])
	return err != nil || (ok && total <= c.unreadEnd-c.unreadStart)
}

// BufferSize returns the capacity of the receive buffer.
func (c *Conn) BufferSize() int { return cap(c.buf) }

// SwapBuffer hands the receive buffer, which holds the payload of the latest frame, over to the caller. The connection
// continues with the slice `spare` as its buffer. The capacity of spare must be at least BufferSize.
func (c *Conn) SwapBuffer(spare []byte) []byte {
	old := c.buf
	c.buf = spare[:cap(spare)]
	c.unreadStart, c.unreadEnd = 0, copy(c.buf, old[c.unreadStart:c.unreadEnd])
	return old
}

// bufferSizeFor returns the size of the receive buffer for a frame of n bytes. Up to maxKeptBufferSize it is a power of
// two, so that the callers of SwapBuffer can pool the buffers.
func bufferSizeFor(n int) int {
	if n > maxKeptBufferSize {
		return n + readAheadBytes
	}
	return 1 << bits.Len(uint(n-1))
}

// fillBuffer reads more bytes after an incomplete frame.
func (c *Conn) fillBuffer() error {
	need := protocol.HeaderSize
	if total, ok, _ := protocol.FrameLen(c.buf[c.unreadStart:c.unreadEnd]); ok { // NextFrame reports a malformed header
		need = total
	}
	switch {
	case c.smallBuffers && len(c.buf) != max(need, smallBufferSize):
		c.resizeBuffer(max(need, smallBufferSize))
	case need > len(c.buf):
		c.resizeBuffer(max(bufferSizeFor(need), readBufferSize))
	case c.unreadStart == c.unreadEnd && len(c.buf) > maxKeptBufferSize:
		c.buf, c.unreadStart, c.unreadEnd = make([]byte, readBufferSize), 0, 0
	case c.unreadStart > 0:
		c.unreadEnd = copy(c.buf, c.buf[c.unreadStart:c.unreadEnd])
		c.unreadStart = 0
	}
	if err := c.netConn.SetReadDeadline(time.Now().Add(c.ReadTimeout)); err != nil {
		return err
	}
	// Bytes that are read beyond the end of a large frame must be copied later, so the read stops soon after that end.
	n, err := c.netConn.Read(c.buf[c.unreadEnd:min(len(c.buf), max(need+readAheadBytes, readBufferSize))])
	c.unreadEnd += n
	if n > 0 {
		c.receivedAt.Store(time.Now().UnixNano())
		return nil
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("read from %s: the broker sent nothing for %v: %w",
			c.Addr, c.ReadTimeout, os.ErrDeadlineExceeded)
	}
	if err == nil {
		return nil
	}
	if cause := c.abortErr.Load(); cause != nil {
		return *cause
	}
	return fmt.Errorf("read from %s: %w", c.Addr, err)
}

// RoundTrip sends a request and waits for its response, as AwaitResponse does.
func (c *Conn) RoundTrip(op protocol.Op, frame []byte) ([]byte, error) {
	if _, err := c.netConn.Write(frame); err != nil {
		return nil, err
	}
	return c.AwaitResponse(op)
}

// AwaitResponse reads frames until the response to op arrives, and returns its result, which is valid until the next
// read. It drops all other frames, so no other kind of request may be in flight.
func (c *Conn) AwaitResponse(op protocol.Op) ([]byte, error) {
	for {
		got, payload, err := c.NextFrame()
		if err != nil {
			return nil, err
		}
		result, answered, err := MatchResponse(op, got, payload)
		if err != nil || answered {
			return result, err
		}
	}
}

// MatchResponse reports whether a received frame is the OK response to a request with the given op. The parameters got
// and payload are the op and the payload of that frame. It returns an ERR for op as an error. An ERR for another
// request is an error only if its code closes the connection. An ERR that names no request is always an error, because
// a leader uses one to tell its clients that it is stepping down.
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
	default: // the broker pushed a frame that is not a response
	}
	return nil, false, nil
}
