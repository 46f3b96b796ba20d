package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/s2"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

const (
	// readBufferBytes is the size of a connection's read buffer. Larger bodies are read directly into their own
	// buffers.
	readBufferBytes = 64 << 10
	// maxInitialBodyAllocBytes bounds what is allocated for a body before it arrives. The buffer doubles each time it
	// fills.
	maxInitialBodyAllocBytes = 1 << 20
	// minCompressBytes is the smallest body in bytes that the bulk lane tries to compress.
	minCompressBytes = 4 << 10
	pingLen          = 8
)

var (
	errIdle   = errors.New("idle timeout: no data from the other node")
	errClosed = errors.New("the transport was closed")
)

// session is one connection of a link, after its handshake. Its reader runs on the link's goroutine, its writer on
// another one.
type session struct {
	link      *link
	conn      net.Conn
	peer      Peer
	checksums struct{ out, in peerwire.Hasher }
	done      chan struct{} // closed with the connection

	peerStatus atomic.Pointer[peerwire.Status] // the peer's latest report
	calls      callTable

	closing     atomic.Bool
	closeReason error // why it was closed; set before done is closed

	// Owned by the reader.
	readBuf            []byte
	readStart, readEnd int
	decodedAppend      peerwire.Append
	decodedFlushed     peerwire.Flushed
	decodedReject      peerwire.Reject

	// Owned by the writer.
	batch                            writeBatch
	iov, unwrittenIov                net.Buffers
	uncompressedBody, compressedBody []byte // a body before and after its compression
}

func newSession(l *link, c *authenticatedConn) *session {
	s := &session{link: l, conn: c.conn, peer: c.peer, done: make(chan struct{}), readBuf: make([]byte, readBufferBytes)}
	s.checksums.out.Seed(c.checksumSeeds.out)
	s.checksums.in.Seed(c.checksumSeeds.in)
	if c.peer.TLS { // TLS authenticates every byte
		s.checksums.out.SkipBodies()
		s.checksums.in.SkipBodies()
	}
	return s
}

// close ends the connection; the first reason counts. Any goroutine may call it.
func (s *session) close(reason error) {
	if s.closing.Swap(true) {
		return
	}
	s.closeReason = reason
	_ = s.conn.Close()
	s.link.receiveBudget.close()
	close(s.done) // last, because it lets the link's next connection begin
}

// run serves the connection until it ends and returns why.
func (s *session) run() error {
	writer := make(chan struct{})
	go func() {
		defer close(writer)
		s.close(s.writeLoop())
	}()
	s.close(s.readLoop())
	<-writer
	<-s.done // another goroutine may still be in close
	return s.closeReason
}

// fillReadBuffer reads until the buffer holds n bytes, which must not exceed its size.
func (s *session) fillReadBuffer(n int) error {
	if s.readEnd-s.readStart >= n {
		return nil
	}
	if s.readStart > 0 {
		copy(s.readBuf, s.readBuf[s.readStart:s.readEnd])
		s.readStart, s.readEnd = 0, s.readEnd-s.readStart
	}
	for s.readEnd < n {
		got, err := s.read(s.readBuf[s.readEnd:])
		s.readEnd += got
		if err != nil && s.readEnd < n {
			return err
		}
	}
	return nil
}

// idleRecheckTimeout bounds one more read after IdleTimeout has passed. If this process was stopped for that long, the
// deadline expires although data has arrived.
const idleRecheckTimeout = 10 * time.Millisecond

// read reads at least one byte, or fails with errIdle if none arrives within IdleTimeout.
func (s *session) read(b []byte) (int, error) {
	n, err := s.readWithin(s.link.t.opt.IdleTimeout, b)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		n, err = s.readWithin(idleRecheckTimeout, b)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errIdle
	}
	s.link.stats.receivedBytes.Add(uint64(n))
	return n, err
}

func (s *session) readWithin(d time.Duration, b []byte) (int, error) {
	if err := s.conn.SetReadDeadline(time.Now().Add(d)); err != nil {
		return 0, err
	}
	return s.conn.Read(b)
}

// readLoop decodes frames and passes them to the handler.
func (s *session) readLoop() error {
	for {
		if err := s.fillReadBuffer(peerwire.HeaderLen); err != nil {
			return err
		}
		head := s.readBuf[s.readStart : s.readStart+peerwire.HeaderLen]
		h, err := peerwire.ParseHeader(head)
		switch {
		case err != nil:
			return err
		case h.Version != s.peer.Version:
			return fmt.Errorf("a frame has version %d, but version %d was negotiated", h.Version, s.peer.Version)
		case !s.link.lane.Carries(h.Kind):
			return fmt.Errorf("%v does not belong on the lane %v", h.Kind, s.link.lane)
		case h.Flags&peerwire.FlagS2 != 0 && s.link.lane != peerwire.Bulk:
			return fmt.Errorf("%v is compressed, which this lane does not allow", h.Kind)
		}
		if peerwire.HasPayload(h.Kind) || h.Flags&peerwire.FlagS2 != 0 || peerwire.HeaderLen+h.Len > len(s.readBuf) {
			err = s.readIntoPayload(&h)
		} else {
			err = s.readInPlace(&h)
		}
		if err != nil {
			return err
		}
		s.link.stats.framesIn.Add(1)
	}
}

// readInPlace handles a frame that fits in the read buffer, without copying it.
func (s *session) readInPlace(h *peerwire.Header) error {
	size := peerwire.HeaderLen + h.Len
	if err := s.fillReadBuffer(size); err != nil {
		return err
	}
	frame := s.readBuf[s.readStart : s.readStart+size]
	s.readStart += size
	if s.checksums.in.Sum(frame, frame[peerwire.HeaderLen:], nil) != h.Sum {
		return fmt.Errorf("%v: %w", h.Kind, peerwire.ErrChecksum)
	}
	return s.dispatch(h.Kind, frame[peerwire.HeaderLen:], nil)
}

// readIntoPayload handles a frame whose body gets memory of its own.
func (s *session) readIntoPayload(h *peerwire.Header) error {
	p, err := s.readBody(h)
	if err != nil {
		return err
	}
	body := p.buf[:h.Len]
	if h.Flags&peerwire.FlagS2 != 0 {
		if p, body, err = s.decompress(p, body); err != nil {
			return err
		}
	}
	if !peerwire.HasPayload(h.Kind) {
		err = s.dispatch(h.Kind, body, nil)
		p.data = body
		p.Release()
		return err
	}
	return s.dispatch(h.Kind, body, p)
}

// allocPayload charges the budget for a body of n bytes, waiting if necessary, and returns a buffer for at least its
// first min(n, first) bytes.
func (s *session) allocPayload(n, first int) (*Payload, error) {
	charge := max(int64(n), 1<<minPayloadSizeLog2) // at least the size of the smallest buffer
	if !s.link.receiveBudget.acquire(charge) {
		return nil, errClosed
	}
	p := s.link.t.payloadPool.get(min(n, first))
	p.budget, p.chargedBytes = s.link.receiveBudget, charge
	return p, nil
}

// discard releases a payload that was not passed to the handler.
func (p *Payload) discard() {
	p.data = p.buf
	p.Release()
}

// readBody reads a body into a payload's buffer and checks it.
func (s *session) readBody(h *peerwire.Header) (*Payload, error) {
	head := [peerwire.HeaderLen]byte(s.readBuf[s.readStart:])
	s.readStart += peerwire.HeaderLen
	p, err := s.allocPayload(h.Len, maxInitialBodyAllocBytes)
	if err != nil {
		return nil, err
	}
	n := copy(p.buf[:min(h.Len, len(p.buf))], s.readBuf[s.readStart:s.readEnd])
	s.readStart += n
	s.notePayloadArrival()
	for n < h.Len {
		if n == len(p.buf) {
			p = s.link.t.payloadPool.grow(p, min(h.Len, 2*n))
		}
		got, err := s.read(p.buf[n:min(h.Len, len(p.buf))])
		n += got
		if err != nil && n < h.Len {
			p.discard()
			return nil, err
		}
		s.notePayloadArrival()
	}
	if s.checksums.in.Sum(head[:], p.buf[:h.Len], nil) != h.Sum {
		p.discard()
		return nil, fmt.Errorf("%v: %w", h.Kind, peerwire.ErrChecksum)
	}
	return p, nil
}

func (s *session) notePayloadArrival() {
	if s.link.lane == peerwire.Bulk {
		s.link.stats.payloadArrivedAtNanos.Store(int64(s.link.t.uptime()))
	}
}

// decompress decodes body into a new payload, and releases compressed.
func (s *session) decompress(compressed *Payload, body []byte) (*Payload, []byte, error) {
	defer compressed.discard()
	n, err := s2.DecodedLen(body)
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("a compressed frame: %w", err)
	case n > peerwire.MaxBody:
		return nil, nil, fmt.Errorf("a compressed frame: %w: %d bytes", peerwire.ErrLen, n)
	}
	// The compressed body is still charged, so waiting for the budget here could deadlock.
	s.link.receiveBudget.forceAcquire(int64(n))
	p := s.link.t.payloadPool.get(n)
	p.budget, p.chargedBytes = s.link.receiveBudget, int64(n)
	plain, err := s2.Decode(p.buf[:n], body)
	if err != nil {
		p.discard()
		return nil, nil, fmt.Errorf("a compressed frame: %w", err)
	}
	return p, plain, nil
}

// dispatch decodes a frame and handles it, or passes it to the handler. If p is not nil, it owns body.
func (s *session) dispatch(k peerwire.Kind, body []byte, p *Payload) error {
	h, from := s.link.t.opt.Handler, s.link.peerID
	switch k {
	case peerwire.KindPing, peerwire.KindPong:
		if len(body) != pingLen {
			return fmt.Errorf("%v has %d bytes", k, len(body))
		}
		s.handlePingOrPong(k, binary.BigEndian.Uint64(body))
	case peerwire.KindMessage:
		m := new(replica.Message)
		if err := peerwire.DecodeMessage(body, m); err != nil {
			return err
		}
		h.Message(from, m)
	case peerwire.KindStatus:
		status, err := peerwire.DecodeStatus(body)
		if err != nil {
			return err
		}
		s.peerStatus.Store(status)
	case peerwire.KindClock:
		return s.receiveClock(body)
	case peerwire.KindCall, peerwire.KindReply:
		return s.receiveCall(k, body)
	case peerwire.KindAppend:
		data, err := peerwire.DecodeAppend(body, &s.decodedAppend)
		if err != nil {
			p.discard()
			return err
		}
		p.data = data
		h.Append(from, &s.decodedAppend, p)
	case peerwire.KindFlushed:
		if err := peerwire.DecodeFlushed(body, &s.decodedFlushed); err != nil {
			return err
		}
		h.Flushed(from, &s.decodedFlushed)
	case peerwire.KindReject:
		if err := peerwire.DecodeReject(body, &s.decodedReject); err != nil {
			return err
		}
		h.Reject(from, &s.decodedReject)
	default:
		f, data, err := peerwire.DecodeBulk(k, body)
		if err != nil {
			if p != nil {
				p.discard()
			}
			return err
		}
		if p == nil {
			h.Bulk(from, f, nil)
			break
		}
		p.data = data
		h.Bulk(from, f, p)
	}
	return nil
}

// handlePingOrPong answers a PING and learns the round-trip time from a PONG.
func (s *session) handlePingOrPong(k peerwire.Kind, sent uint64) {
	if k == peerwire.KindPing {
		s.link.queue.putPong(sent)
		return
	}
	if took := int64(s.link.t.uptime()) - int64(sent); took > 0 {
		s.link.stats.roundTripNanos.Store(took)
	}
}

// writeLoop writes the queued frames until the connection ends. While it is idle, it queues a PING every PingInterval.
func (s *session) writeLoop() error {
	ticker := time.NewTicker(s.link.t.opt.PingInterval)
	defer ticker.Stop()
	q := s.link.queue
	for {
		q.takeBatch(&s.batch)
		if s.batch.queueWritableAgain {
			s.link.reportWritable()
		}
		if !s.batch.empty() {
			if err := s.writeCurrentBatch(); err != nil {
				return err
			}
			continue
		}
		select {
		case <-q.wakeWriter:
		case <-s.done:
			return nil
		case <-ticker.C:
			q.putPing(uint64(s.link.t.uptime()))
		}
	}
}

// writeCurrentBatch writes the frames that were taken from the queue and releases them, whether or not it succeeds.
func (s *session) writeCurrentBatch() error {
	b := &s.batch
	if len(b.partialFrameRest) > 0 {
		s.iov = append(s.iov, b.partialFrameRest)
	}
	for i := range b.controlFrames {
		s.encodeIntoIov(&b.controlFrames[i])
	}
	var taken int64
	err := error(nil)
	for i := range b.frames {
		f := &b.frames[i]
		taken += f.sizeBytes()
		if err != nil {
			continue
		}
		s.encodeIntoIov(f)
		if s.link.lane == peerwire.Bulk {
			err = s.flush() // one at a time, because they share the compression buffer
		}
	}
	if err == nil {
		err = s.flush()
	}
	for i := range b.frames {
		b.frames[i].release()
	}
	s.link.stats.framesOut.Add(uint64(len(b.controlFrames) + len(b.frames)))
	s.link.queue.finishBatch(b, taken)
	return err
}

// flush writes the frames that encodeIntoIov has added to iov.
func (s *session) flush() error {
	var n int64
	var err error
	s.unwrittenIov = s.iov // consumed by the write
	if c, ok := s.conn.(*encryptedConn); ok {
		n, err = c.WriteBuffers(&s.unwrittenIov)
	} else {
		n, err = s.unwrittenIov.WriteTo(s.conn)
	}
	s.link.stats.sentBytes.Add(uint64(n))
	clear(s.iov)
	s.iov = s.iov[:0]
	return err
}

// encodeIntoIov computes a frame's checksum and adds the frame to iov. On the bulk lane it first tries to compress the
// frame.
func (s *session) encodeIntoIov(f *outFrame) {
	head, rest := f.head[:f.headLen], f.bodyTail
	if s.link.lane == peerwire.Bulk && len(rest) >= minCompressBytes {
		head, rest = s.compress(f)
	}
	s.iov = append(s.iov, head)
	restIndex := len(s.iov)
	if f.scatteredTail != nil {
		s.iov = f.scatteredTail.AppendPieces(s.iov)
	} else if len(rest) > 0 {
		s.iov = append(s.iov, rest)
	}
	peerwire.PutSum(head, s.checksums.out.SumPieces(head, head[peerwire.HeaderLen:], s.iov[restIndex:]))
}

// compress returns the frame compressed if that saves at least an eighth, and otherwise unchanged.
func (s *session) compress(f *outFrame) (head, rest []byte) {
	s.uncompressedBody = append(append(s.uncompressedBody[:0], f.head[peerwire.HeaderLen:f.headLen]...), f.bodyTail...)
	if n := s2.MaxEncodedLen(len(s.uncompressedBody)); cap(s.compressedBody) < n {
		s.compressedBody = make([]byte, n)
	}
	packed := s2.Encode(s.compressedBody[:cap(s.compressedBody)], s.uncompressedBody)
	if len(packed) > len(s.uncompressedBody)-len(s.uncompressedBody)/8 {
		return f.head[:f.headLen], f.bodyTail
	}
	peerwire.PutHeader(f.head[:], &peerwire.Header{
		Version: s.peer.Version, Kind: f.kind(), Flags: peerwire.FlagS2, Len: len(packed),
	})
	return f.head[:peerwire.HeaderLen], packed
}

func setTimestampFrame(f *outFrame, version uint8, k peerwire.Kind, v uint64) {
	binary.BigEndian.PutUint64(f.head[peerwire.HeaderLen:], v)
	f.setHeaderAndBody(version, k, pingLen, nil, nil)
}
