package client

import (
	"errors"
	"fmt"
	"log/slog"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// receive takes in the bytes of one readable event. It returns false if the client has closed or the socket is broken.
func (c *conn) receive(b []byte) bool {
	if c.tls != nil {
		return c.decrypt(b)
	}
	c.intake(b)
	return c.readInto()
}

// countIn counts n received bytes of frames.
func (c *conn) countIn(n int) {
	c.srv.bytesIn.Add(uint64(n))
	c.bytesIn.Add(uint64(n))
}

// intake takes the frames of one readable event apart. All of b is used before it returns: whole frames where they lie,
// the beginning of one that is not complete by copying it away, since b is the loop's buffer.
func (c *conn) intake(b []byte) {
	c.countIn(len(b))
	for len(b) > 0 && c.reading() {
		if c.part.active() {
			b = c.resume(b)
			continue
		}
		op, payload, n, err := c.parseFrame(b)
		switch {
		case err != nil:
			c.refuseFrame(b, err)
		case n == 0:
			c.partSince = c.loop.now
			c.begin(b)
			return
		default:
			b = b[n:]
			c.frame(op, payload, nil)
		}
	}
}

// refuseFrame answers a frame whose header broke the rules.
func (c *conn) refuseFrame(head []byte, err error) {
	code, ok := protocol.CodeOf(err)
	if !ok {
		code = protocol.CodeMalformedPayload
	}
	var op protocol.Op
	if len(head) >= protocol.HeaderSize {
		op = protocol.Op(head[protocol.LengthSize])
	}
	c.refuse(code, op, errorText(err, code))
}

// errorText is what went wrong, followed by what to do about it.
func errorText(err error, code protocol.ErrorCode) string {
	return err.Error() + " (" + code.Text() + ")"
}

// begin keeps the first bytes of a frame, fewer than the frame has; their header is known to be sound.
func (c *conn) begin(b []byte) {
	p := &c.part
	if len(b) < protocol.HeaderSize {
		p.n = copy(p.head[:], b)
		return
	}
	p.total, _, _ = protocol.FrameLen(b)
	if c.admits(protocol.Op(b[protocol.LengthSize]), p.total) {
		c.take(b)
	}
}

// resume adds the bytes at the start of b to the incomplete frame, handles it if it is complete, and returns the rest.
func (c *conn) resume(b []byte) []byte {
	p := &c.part
	if p.buf == nil {
		n := copy(p.head[p.n:], b)
		p.n += n
		b = b[n:]
		op, _, n, err := c.parseFrame(p.head[:p.n])
		switch {
		case err != nil:
			c.refuseFrame(p.head[:p.n], err)
			return nil
		case n > 0: // the smallest frame is a header
			p.n = 0
			c.frame(op, nil, nil)
			return b
		case p.n < protocol.HeaderSize:
			return b
		}
		p.total, _, _ = protocol.FrameLen(p.head[:])
		if !c.admits(protocol.Op(p.head[protocol.LengthSize]), p.total) {
			return nil
		}
		if len(b) == 0 {
			return nil // the buffer can wait for the byte behind the op
		}
	}
	b = c.take(b)
	c.complete()
	return b
}

// take moves bytes of b into the incomplete frame's buffer and returns the rest.
func (c *conn) take(b []byte) []byte {
	n := c.room(len(b))
	if n == 0 {
		return nil
	}
	buf := c.part.buf
	buf.b = append(buf.b, b[:n]...)
	return b[n:]
}

// room is partial.room; where there is none the connection is closed and 0 returned.
func (c *conn) room(arriving int) int {
	from := &c.srv.frames.partial
	if c.phase == phaseConnecting {
		from = &c.srv.frames.stranger
	}
	n := c.part.room(&c.srv.frames, from, arriving)
	if n == 0 {
		c.srv.warn(logevent.ClientFrameMemoryFull, "connection closed: memory limit for incomplete frames reached", slog.Int64("limit_bytes", from.limit))
		c.refuse(protocol.CodeBackpressure, 0, "the broker's memory limit for incomplete frames is reached: reconnect later or send smaller messages")
	}
	return n
}

// complete handles the incomplete frame if it is none any more.
func (c *conn) complete() {
	buf := c.part.buf
	if buf == nil || len(buf.b) < c.part.total {
		return
	}
	c.part = partial{}
	if !c.frame(protocol.Op(buf.b[protocol.LengthSize]), buf.b[protocol.HeaderSize:], buf) {
		buf.Release()
	}
}

// readInto continues a large frame straight from the socket into its buffer, which saves a copy. False: the client has
// closed, or the socket is broken.
func (c *conn) readInto() bool {
	p := &c.part
	for left := turnBytes; left > 0 && p.buf != nil && p.total-len(p.buf.b) >= readIntoMin; {
		if len(p.buf.b) == cap(p.buf.b) && c.room(1) == 0 {
			return true
		}
		n, err := unix.Read(c.fd, p.spare())
		switch {
		case errors.Is(err, unix.EAGAIN):
			return true
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil || n == 0:
			c.eof = err == nil
			return false
		}
		left -= n
		c.extend(n)
	}
	return true
}

// extend adds the n bytes that were read into part.spare to the incomplete frame.
func (c *conn) extend(n int) {
	buf := c.part.buf
	buf.b = buf.b[:len(buf.b)+n]
	c.countIn(n)
	c.complete()
}

// admits refuses what can't be right before CONNECT has succeeded. It is asked as soon as a frame's header is there: who has shown no
// token gets no memory for a frame that is refused in the end.
func (c *conn) admits(op protocol.Op, size int) bool {
	switch {
	case c.phase != phaseConnecting:
		return true
	case op != protocol.OpConnect && op != protocol.OpPing && op != protocol.OpErr:
		c.refuse(protocol.CodeNotAuthenticated, op, "")
		return false
	case size > maxConnectFrame:
		c.refuse(protocol.CodeMalformedPayload, op,
			fmt.Sprintf("a frame of %d bytes exceeds the limit of %d before CONNECT: fix the client", size, maxConnectFrame))
		return false
	default:
		return true
	}
}

// frame handles one complete frame. payload aliases buf's memory, if there is a buf; true says that buf was handed on.
func (c *conn) frame(op protocol.Op, payload []byte, buf *frameBuf) (kept bool) {
	c.heard = c.loop.now
	if !c.admits(op, protocol.HeaderSize+len(payload)) {
		return false
	}
	c.noteUse(op)
	switch op {
	case protocol.OpPub:
		return c.publish(payload, buf)
	case protocol.OpPubBatch:
		return c.publishBatch(payload, buf)
	case protocol.OpSub:
		c.subscribe(payload)
	case protocol.OpConnect:
		c.connect(payload)
	case protocol.OpPing:
		if err := protocol.DecodePing(payload); err != nil {
			c.refuse(protocol.CodeMalformedPayload, op, errorText(err, protocol.CodeMalformedPayload))
			return false
		}
		c.interruptPulls()
		if c.hasRoom(op) {
			c.Complete(c.request(), pong)
		}
	case protocol.OpPartitions:
		c.partitions(payload)
	case protocol.OpIdentify:
		c.identify(payload)
	case protocol.OpReauth:
		c.reauth(payload)
	case protocol.OpErr:
		c.logErr(payload)
	case protocol.OpOK, protocol.OpMsg, protocol.OpNotice, protocol.OpMsgBatch, protocol.OpRecords, protocol.OpTxCheck, protocol.OpMsgRef,
		protocol.OpLease:
		c.refuse(protocol.CodeMalformedPayload, op, "only the broker sends "+op.String()+": fix the client")
	case protocol.OpDeclare, protocol.OpAck, protocol.OpNack, protocol.OpPull, protocol.OpHeartbeat,
		protocol.OpControlAck, protocol.OpCredit, protocol.OpAckRanges, protocol.OpFetch, protocol.OpPrefetched,
		protocol.OpQuery, protocol.OpTrace, protocol.OpTxPrepare, protocol.OpTxEnd, protocol.OpTxList, protocol.OpTxListen,
		protocol.OpRoute, protocol.OpSetRoute, protocol.OpDefinition, protocol.OpBackup, protocol.OpTransfer, protocol.OpStats:
		c.control(op, payload)
	}
	return false
}

var (
	pong      = protocol.AppendOKEmpty(nil, protocol.OpPing)
	connected = protocol.AppendOKEmpty(nil, protocol.OpConnect)
)

// publish hands a PUB on, or answers that there is no room.
func (c *conn) publish(payload []byte, buf *frameBuf) (kept bool) {
	l := c.loop
	if err := l.pub.Decode(payload); err != nil {
		c.refuse(protocol.CodeMalformedPayload, protocol.OpPub, errorText(err, protocol.CodeMalformedPayload))
		return false
	}
	c.interruptPulls()
	if !c.hasRoom(protocol.OpPub) {
		return false
	}
	req := c.request()
	if c.grants != nil {
		ok, known := c.mayPublish(req, protocol.OpPub, uint32(l.pub.TopicID), protocol.UnknownIncarnation, len(payload))
		if !ok {
			return false
		}
		if !known {
			topicRef{field: payload[:2]}.invalidate()
			_ = l.pub.Decode(payload)
		}
	}
	c.uses.addID(l.pub.TopicID)
	c.publishes.note(req)
	own, ok := c.admitPublish(buf)
	switch {
	case !ok:
		c.completeBusy(req)
	case c.held.active():
		c.hold(req, protocol.OpPub, payload, own, false)
	default:
		c.announce()
		l.submitted = true
		c.submitPub(req, own)
	}
	return own != nil
}

// admitPublish reports whether the connection may have another publish in flight. own is buf if that is large enough to be handed over.
func (c *conn) admitPublish(buf *frameBuf) (own coord.Releaser, ok bool) {
	ok = c.pending() <= c.srv.opts.MaxPending
	if !ok || buf == nil || len(buf.b) < ownedFrameMin {
		return nil, ok
	}
	if !buf.own() {
		return nil, false
	}
	return buf, true
}

// submitPub gives the engine the PUB that the loop has decoded.
func (c *conn) submitPub(req uint64, own coord.Releaser) {
	if l := c.loop; own != nil {
		l.ingress.PublishOwned(c, req, &l.pub, own)
	} else {
		l.ingress.Publish(c, req, &l.pub)
	}
}

// control hands any other request on.
func (c *conn) control(op protocol.Op, payload []byte) {
	if op != protocol.OpPull {
		c.interruptPulls()
	}
	if !c.hasRoom(op) {
		return
	}
	req := c.request()
	if c.grants != nil && !c.mayRequest(req, op, payload) {
		return
	}
	c.uses.addRequest(op, payload)
	if op == protocol.OpBackup && !c.admitBackup(req, payload) {
		return
	}
	if op == protocol.OpDeclare {
		c.auditDeclare(req, payload)
	}
	if op == protocol.OpStats {
		c.stats(req, payload)
		return
	}
	if op == protocol.OpTransfer {
		c.auditTransfer(req, payload)
	}
	if op == protocol.OpSetRoute {
		c.auditSetRoute(req, payload)
	}
	if op == protocol.OpDefinition {
		c.auditDefinition(req, payload)
	}
	if op == protocol.OpTxPrepare || op == protocol.OpTxEnd {
		c.publishes.note(req)
	}
	if op == protocol.OpPull {
		c.pulled, c.pull = true, req
	}
	if c.held.active() {
		c.hold(req, op, payload, nil, false)
		return
	}
	c.announce()
	c.loop.submitted = true
	c.loop.ingress.Request(c, req, op, payload)
}

// announce notes that the engine knows the connection. Set once: other goroutines read it, see taken.
func (c *conn) announce() {
	if !c.announced {
		c.announced = true
	}
}

// interruptPulls ends the PULLs that are not answered yet, once: a request has arrived behind them. Whether they are
// waiting already is not asked: the PULL may be on its way to where that is known.
func (c *conn) interruptPulls() {
	if !c.pulled || c.interrupted == c.pull+1 || c.head.Load() > c.pull {
		return
	}
	c.interrupted = c.pull + 1
	if c.held.active() {
		c.held.last.interrupt = true
		return
	}
	c.loop.submitted = true
	c.loop.ingress.Interrupt(c)
}

// hasRoom ends a connection that goes on sending without minding that it gets no answers, or that they pile up before it has shown a
// token: what is queued for it then must not count among what all connections share.
func (c *conn) hasRoom(op protocol.Op) bool {
	if c.pending() < 2*c.srv.opts.MaxPending && (c.phase != phaseConnecting || c.Outstanding() < outboundGrain/2) {
		return true
	}
	c.Shut(protocol.CodeBackpressure, op, "too many requests in flight on this connection: read the responses and send fewer at a time")
	c.closing(c.loop.now + c.srv.opts.Linger)
	return false
}

// completeBusy answers a PUB with 0x4001 in its turn; the slot needs no memory for it.
func (c *conn) completeBusy(req uint64) {
	c.srv.busy.Add(1)
	c.mu.Lock()
	if !c.cut {
		c.answers.putBusy(req)
		c.drain()
	}
	c.mu.Unlock()
}

// connect checks version and token.
func (c *conn) connect(payload []byte) {
	if c.phase != phaseConnecting {
		c.refuse(protocol.CodeMalformedPayload, protocol.OpConnect, "duplicate CONNECT: send it only once")
		return
	}
	if len(payload) > 0 && !c.srv.speaks(payload[0]) { // another version's payload may look different
		c.refuse(protocol.CodeUnsupportedVersion, protocol.OpConnect, "")
		return
	}
	var m protocol.Connect
	if err := m.Decode(payload); err != nil {
		c.refuse(protocol.CodeMalformedPayload, protocol.OpConnect, errorText(err, protocol.CodeMalformedPayload))
		return
	}
	if !c.authenticate(m.Token, m.Version) {
		c.srv.authFailures.Add(1)
		c.phase = phaseDenied
		c.until = c.loop.now + c.srv.opts.AuthDelay
		return
	}
	c.phase, c.v2 = phaseOpen, m.Version == protocol.WireVersion2
	c.followsRoutes = m.Flags&protocol.ConnectFlagRoutes != 0
	c.direct.Store(true)
	c.Complete(c.request(), c.greeting())
}

// logErr notes what a client complains about; nothing answers an ERR.
func (c *conn) logErr(payload []byte) {
	var m protocol.ErrFrame
	if err := m.Decode(payload); err != nil {
		c.refuse(protocol.CodeMalformedPayload, protocol.OpErr, errorText(err, protocol.CodeMalformedPayload))
		return
	}
	c.srv.debug(c, "the client reports an error", slog.Any("error", m.Err()))
}
