package peer

import (
	"sync"

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// frameHeadBytes is the space for a frame's header and the fixed fields before its payload.
const frameHeadBytes = peerwire.HeaderLen + 48

// outFrame is a frame on its way to a peer.
type outFrame struct {
	head     [frameHeadBytes]byte // the header and the start of the body
	headLen  int
	bodyTail []byte            // the rest of the body
	owner    peerwire.Releaser // owner of bodyTail; nil if it needs no release
}

func (f *outFrame) bytes() int64 { return int64(f.headLen + len(f.bodyTail)) }

func (f *outFrame) release() {
	if f.owner != nil {
		f.owner.Release()
	}
	f.bodyTail, f.owner = nil, nil
}

// kind returns the frame's kind.
func (f *outFrame) kind() peerwire.Kind { return peerwire.Kind(f.head[2]) }

// setHeaderAndBody writes the header and attaches rest as the end of the body. The start of the body, whose length is
// fixed, must already be in head.
func (f *outFrame) setHeaderAndBody(version uint8, k peerwire.Kind, fixed int, rest []byte, owner peerwire.Releaser) {
	peerwire.PutHeader(f.head[:], &peerwire.Header{Version: version, Kind: k, Len: fixed + len(rest)})
	f.headLen, f.bodyTail, f.owner = peerwire.HeaderLen+fixed, rest, owner
}

// sendQueue holds the outgoing frames of one lane to a peer. Any goroutine may add frames. The session's writer sends
// them, unless the sender writes a small one itself (direct.go). The queue refuses frames while there is no connection.
type sendQueue struct {
	wake  chan struct{} // signaled when the writer has work
	limit int64

	mu      sync.Mutex
	open    bool
	version uint8
	// writing gives one goroutine exclusive use of the connection for writing.
	writing bool
	direct  *directWriter // nil if the connection does not support direct writes
	pending []outFrame
	// bytes counts pending frames and those that are being written.
	bytes            int64
	hasRefusedFrames bool // a frame was refused, so Writable is due once the queue is half empty
	// pendingFlushedAcks holds the newest FLUSHED of each log, which supersedes any older one.
	pendingFlushedAcks []peerwire.Flushed
	// The timestamps of the PING and PONG to send, or 0 for none.
	pingTime, pongTime uint64
}

func newSendQueue(limit int64) *sendQueue {
	return &sendQueue{wake: make(chan struct{}, 1), limit: limit}
}

func (q *sendQueue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// start opens the queue for a connection that speaks version.
func (q *sendQueue) start(version uint8, d *directWriter) {
	q.mu.Lock()
	q.open, q.version, q.direct, q.writing = true, version, d, false
	q.mu.Unlock()
}

// stop closes the queue and drops its pending frames. Frames that are being written stay in q.bytes until their writer
// subtracts them.
func (q *sendQueue) stop() {
	q.mu.Lock()
	dropped := q.pending
	q.open, q.direct, q.hasRefusedFrames = false, nil, false
	q.pending, q.pendingFlushedAcks, q.pingTime, q.pongTime = nil, q.pendingFlushedAcks[:0], 0, 0
	for i := range dropped {
		q.bytes -= dropped[i].bytes()
	}
	q.mu.Unlock()
	for i := range dropped {
		dropped[i].release()
	}
}

// reserve appends a frame of n bytes and returns it with q.mu held; the caller fills it in and calls commit. If the
// queue is closed or full, it returns nil with q.mu released.
func (q *sendQueue) reserve(n int64) *outFrame {
	q.mu.Lock()
	return q.reserveLocked(n)
}

// reserveLocked is reserve for a caller that already holds the lock.
func (q *sendQueue) reserveLocked(n int64) *outFrame {
	if !q.open || len(q.pending) >= maxQueuedFrames || (q.bytes > 0 && q.bytes+n > q.limit) {
		q.hasRefusedFrames = q.open
		q.mu.Unlock()
		return nil
	}
	q.bytes += n
	if len(q.pending) < cap(q.pending) {
		q.pending = q.pending[:len(q.pending)+1]
	} else {
		q.pending = append(q.pending, outFrame{})
	}
	return &q.pending[len(q.pending)-1]
}

// commit releases q.mu, and either writes the new frame directly or wakes the writer.
func (q *sendQueue) commit() {
	if !q.writeDirectly() {
		q.mu.Unlock()
		q.signal()
	}
}

// put queues a frame that consists of a copy of body, followed by rest.
func (q *sendQueue) put(k peerwire.Kind, body, rest []byte, owner peerwire.Releaser) bool {
	f := q.reserve(int64(peerwire.HeaderLen + len(body) + len(rest)))
	if f == nil {
		return false
	}
	copy(f.head[peerwire.HeaderLen:], body)
	f.setHeaderAndBody(q.version, k, len(body), rest, owner)
	q.commit()
	return true
}

// putMessage queues a MESSAGE, encoded for the connection's version.
func (q *sendQueue) putMessage(m *replica.Message) bool {
	f := q.reserve(peerwire.HeaderLen)
	if f == nil {
		return false
	}
	body := peerwire.AppendMessage(nil, q.version, m)
	q.bytes += int64(len(body))
	f.setHeaderAndBody(q.version, peerwire.KindMessage, 0, body, nil)
	q.commit()
	return true
}

// putIfSupported queues a frame unless the connection's version is older than since. body must not change afterwards.
func (q *sendQueue) putIfSupported(since uint8, k peerwire.Kind, body []byte) {
	q.mu.Lock()
	if q.version < since {
		q.mu.Unlock()
		return
	}
	if f := q.reserveLocked(int64(peerwire.HeaderLen + len(body))); f != nil {
		f.setHeaderAndBody(q.version, k, 0, body, nil)
		q.commit()
	}
}

// putFlushedAck queues a FLUSHED, replacing any of the same log. It fails only if there is no connection.
func (q *sendQueue) putFlushedAck(f *peerwire.Flushed) bool {
	q.mu.Lock()
	if !q.open {
		q.mu.Unlock()
		return false
	}
	found := false
	for i := range q.pendingFlushedAcks {
		if q.pendingFlushedAcks[i].Log == f.Log {
			q.pendingFlushedAcks[i], found = *f, true
			break
		}
	}
	if !found {
		q.pendingFlushedAcks = append(q.pendingFlushedAcks, *f)
	}
	q.commit()
	return true
}

// putPing and putPong queue those frames; neither value is ever 0.
func (q *sendQueue) putPing(now uint64)  { q.putTimestamp(&q.pingTime, now) }
func (q *sendQueue) putPong(sent uint64) { q.putTimestamp(&q.pongTime, sent) }

func (q *sendQueue) putTimestamp(field *uint64, v uint64) {
	q.mu.Lock()
	if q.open {
		*field = v
	}
	q.mu.Unlock()
	q.signal()
}

// writeBatch holds the frames that the writer has taken from the queue.
type writeBatch struct {
	hasPartialWrite bool       // a frame was written in part; see directWriter
	unwritten       []byte     // the remainder of that frame
	controlFrames   []outFrame // PING, PONG and FLUSHED
	frames          []outFrame // all other frames
	// writable is set if the queue has space again after it refused frames.
	writable bool
}

func (b *writeBatch) empty() bool {
	return !b.hasPartialWrite && len(b.controlFrames)+len(b.frames) == 0
}

// hasWork reports whether the writer has something to do.
func (q *sendQueue) hasWork() bool {
	return len(q.pending)+len(q.pendingFlushedAcks) > 0 || q.pingTime+q.pongTime > 0 || q.hasRefusedFrames || (q.direct != nil && q.direct.hasPartialWrite)
}

// takeBatch moves everything queued into b, and reuses b's previous slices. Unless b is empty afterwards, finishBatch
// must be called next.
func (q *sendQueue) takeBatch(b *writeBatch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	b.hasPartialWrite, b.unwritten, b.controlFrames, b.frames = false, nil, b.controlFrames[:0], b.frames[:0]
	b.writable = q.hasRefusedFrames && q.bytes <= q.limit/2
	if b.writable {
		q.hasRefusedFrames = false
	}
	if q.writing {
		return // a direct write is in progress, and wakes the writer when it ends
	}
	if q.direct != nil {
		b.hasPartialWrite, b.unwritten = q.direct.hasPartialWrite, q.direct.unwritten
	}
	b.frames, q.pending = q.pending, b.frames
	if q.pongTime > 0 {
		setTimestampFrame(b.addControlFrame(), q.version, peerwire.KindPong, q.pongTime)
	}
	if q.pingTime > 0 {
		setTimestampFrame(b.addControlFrame(), q.version, peerwire.KindPing, q.pingTime)
	}
	for i := range q.pendingFlushedAcks {
		b.addControlFrame().setFlushed(q.version, &q.pendingFlushedAcks[i])
	}
	q.pendingFlushedAcks, q.pingTime, q.pongTime = q.pendingFlushedAcks[:0], 0, 0
	q.writing = !b.empty()
}

func (b *writeBatch) addControlFrame() *outFrame {
	b.controlFrames = append(b.controlFrames, outFrame{})
	return &b.controlFrames[len(b.controlFrames)-1]
}

func (f *outFrame) setFlushed(version uint8, flushed *peerwire.Flushed) {
	peerwire.PutFlushed(f.head[peerwire.HeaderLen:], flushed)
	f.setHeaderAndBody(version, peerwire.KindFlushed, peerwire.FlushedLen, nil, nil)
}

// finishBatch subtracts the n bytes of a written batch from the queue, and lets others write to the connection.
func (q *sendQueue) finishBatch(n int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.bytes -= n
	q.writing = false
	if q.direct != nil {
		q.direct.hasPartialWrite, q.direct.unwritten = false, nil
	}
}

// queuedBytes returns the bytes in the queue and at the writer.
func (q *sendQueue) queuedBytes() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes
}
