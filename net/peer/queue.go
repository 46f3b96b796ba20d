package peer

import (
	"sync"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
)

// frameHeadBytes is the space for a frame's header and the fixed fields before its payload.
const frameHeadBytes = peerwire.HeaderLen + 48

// outFrame is a frame on its way to a peer.
type outFrame struct {
	head          [frameHeadBytes]byte // the header and the start of the body
	headLen       int
	bodyTail      []byte            // the rest of the body
	bodyTailOwner peerwire.Releaser // owner of bodyTail; nil if it needs no release
	// scatteredTail takes the place of bodyTail if that is in several pieces.
	scatteredTail peerwire.ScatteredPayload

	stream      streamID
	pinnedBytes int64 // what the frame counts against its stream's limit
}

// pinnedBy returns the memory that a frame of n bytes keeps in use. A small round pins a whole disk block.
func pinnedBy(owner peerwire.Releaser, n int64) int64 {
	if sized, ok := owner.(interface{ MemoryBytes() int }); ok {
		return max(n, int64(sized.MemoryBytes()))
	}
	return n
}

func (f *outFrame) sizeBytes() int64 {
	if f.scatteredTail != nil {
		return int64(f.headLen + f.scatteredTail.PayloadLen())
	}
	return int64(f.headLen + len(f.bodyTail))
}

func (f *outFrame) release() {
	if f.bodyTailOwner != nil {
		f.bodyTailOwner.Release()
	}
	f.bodyTail, f.bodyTailOwner, f.scatteredTail = nil, nil, nil
}

// kind returns the frame's kind.
func (f *outFrame) kind() peerwire.Kind { return peerwire.Kind(f.head[2]) }

// setHeaderAndBody writes the header and attaches rest as the end of the body. The start of the body, whose length is
// fixed, must already be in head.
func (f *outFrame) setHeaderAndBody(version uint8, k peerwire.Kind, fixed int, rest []byte, owner peerwire.Releaser) {
	peerwire.PutHeader(f.head[:], &peerwire.Header{Version: version, Kind: k, Len: fixed + len(rest)})
	f.headLen, f.bodyTail, f.bodyTailOwner = peerwire.HeaderLen+fixed, rest, owner
}

// setHeaderAndScatteredBody is setHeaderAndBody for a rest in several pieces.
func (f *outFrame) setHeaderAndScatteredBody(version uint8, k peerwire.Kind, fixed int, rest peerwire.ScatteredPayload) {
	peerwire.PutHeader(f.head[:], &peerwire.Header{Version: version, Kind: k, Len: fixed + rest.PayloadLen()})
	f.headLen, f.scatteredTail, f.bodyTailOwner = peerwire.HeaderLen+fixed, rest, rest
}

// sendQueue holds the outgoing frames of one link to a peer. Any goroutine may add frames. The session's writer sends
// them, unless the sender writes a small one itself (direct.go). The queue refuses frames while there is no connection.
type sendQueue struct {
	wakeWriter chan struct{} // signaled when the writer has work

	mu              sync.Mutex
	open            bool
	protocolVersion uint8
	// writeInProgress gives one goroutine exclusive use of the connection for writing.
	writeInProgress bool
	directWriter    *directWriter // nil if the connection does not support direct writes
	pending         streamSet
	// unsentBytes counts pending frames and those that are being written.
	unsentBytes int64
	// pendingFlushedAcks holds the newest FLUSHED of each log, which supersedes any older one.
	pendingFlushedAcks []peerwire.Flushed
	// The timestamps of the PING and PONG to send, or 0 for none.
	pendingPingTimestamp, pendingPongTimestamp uint64
}

func newSendQueue(limit int64) *sendQueue {
	return &sendQueue{wakeWriter: make(chan struct{}, 1), pending: streamSet{limitBytes: limit}}
}

func (q *sendQueue) signalWriter() {
	select {
	case q.wakeWriter <- struct{}{}:
	default:
	}
}

// start opens the queue for a connection that speaks version.
func (q *sendQueue) start(version uint8, d *directWriter) {
	q.mu.Lock()
	q.open, q.protocolVersion, q.directWriter, q.writeInProgress = true, version, d, false
	q.mu.Unlock()
}

// stop closes the queue and drops its pending frames. Frames that are being written stay in q.unsentBytes until their
// writer subtracts them.
func (q *sendQueue) stop() {
	q.mu.Lock()
	var dropped []outFrame
	for q.pending.frameCount > 0 {
		dropped = q.pending.takeTurns(dropped)
	}
	q.pending.unpin(dropped)
	q.pending.takeWritable() // Handler.Connected takes the place of Writable
	q.open, q.directWriter = false, nil
	q.pendingFlushedAcks, q.pendingPingTimestamp, q.pendingPongTimestamp = q.pendingFlushedAcks[:0], 0, 0
	for i := range dropped {
		q.unsentBytes -= dropped[i].sizeBytes()
	}
	q.mu.Unlock()
	for i := range dropped {
		dropped[i].release()
	}
}

// lockAndReserveFrame appends a frame of n bytes and returns it with q.mu held; the caller fills it in and calls
// sendReservedAndUnlock. If the queue is closed or full, it returns nil with q.mu released.
func (q *sendQueue) lockAndReserveFrame(id streamID, n int64, owner peerwire.Releaser) *outFrame {
	q.mu.Lock()
	return q.reserveFrameLocked(id, n, owner)
}

// reserveFrameLocked is lockAndReserveFrame for a caller that already holds the lock.
func (q *sendQueue) reserveFrameLocked(id streamID, n int64, owner peerwire.Releaser) *outFrame {
	if q.open {
		if f := q.pending.push(id, pinnedBy(owner, n)); f != nil {
			q.unsentBytes += n
			return f
		}
	}
	q.mu.Unlock()
	return nil
}

// sendReservedAndUnlock releases q.mu, and either writes the new frame directly or wakes the writer.
func (q *sendQueue) sendReservedAndUnlock() {
	if !q.writeDirectly() {
		q.mu.Unlock()
		q.signalWriter()
	}
}

// put queues a frame that consists of a copy of body, followed by rest.
func (q *sendQueue) put(k peerwire.Kind, body, rest []byte, owner peerwire.Releaser) bool {
	f := q.lockAndReserveFrame(mainStream, int64(peerwire.HeaderLen+len(body)+len(rest)), owner)
	if f == nil {
		return false
	}
	copy(f.head[peerwire.HeaderLen:], body)
	f.setHeaderAndBody(q.protocolVersion, k, len(body), rest, owner)
	q.sendReservedAndUnlock()
	return true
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
	q.sendReservedAndUnlock()
	return true
}

// putPing and putPong queue those frames; neither value is ever 0.
func (q *sendQueue) putPing(now uint64)  { q.putTimestamp(&q.pendingPingTimestamp, now) }
func (q *sendQueue) putPong(sent uint64) { q.putTimestamp(&q.pendingPongTimestamp, sent) }

func (q *sendQueue) putTimestamp(field *uint64, v uint64) {
	q.mu.Lock()
	if q.open {
		*field = v
	}
	q.mu.Unlock()
	q.signalWriter()
}

// writeBatch holds the frames that the writer has taken from the queue.
type writeBatch struct {
	hasPartialWrite  bool       // a frame was written in part; see directWriter
	partialFrameRest []byte     // the remainder of that frame
	controlFrames    []outFrame // PING, PONG and FLUSHED
	frames           []outFrame // all other frames
	// queueWritableAgain is set if the queue has space again after it refused frames.
	queueWritableAgain bool
}

func (b *writeBatch) empty() bool {
	return !b.hasPartialWrite && len(b.controlFrames)+len(b.frames) == 0
}

// hasWork reports whether the writer has something to do.
func (q *sendQueue) hasWork() bool {
	return q.pending.frameCount+len(q.pendingFlushedAcks) > 0 || q.pendingPingTimestamp+q.pendingPongTimestamp > 0 ||
		q.pending.refusingCount > 0 || (q.directWriter != nil && q.directWriter.hasPartialWrite)
}

// takeBatch moves the next frames into b, and reuses b's previous slices. Unless b is empty afterwards, finishBatch
// must be called next.
func (q *sendQueue) takeBatch(b *writeBatch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	b.hasPartialWrite, b.partialFrameRest, b.controlFrames, b.frames = false, nil, b.controlFrames[:0], b.frames[:0]
	b.queueWritableAgain = q.pending.takeWritable()
	if q.writeInProgress {
		return // a direct write is in progress, and wakes the writer when it ends
	}
	if q.directWriter != nil {
		b.hasPartialWrite, b.partialFrameRest = q.directWriter.hasPartialWrite, q.directWriter.unwritten
	}
	b.frames = q.pending.takeTurns(b.frames)
	if q.pendingPongTimestamp > 0 {
		setTimestampFrame(b.addControlFrame(), q.protocolVersion, peerwire.KindPong, q.pendingPongTimestamp)
	}
	if q.pendingPingTimestamp > 0 {
		setTimestampFrame(b.addControlFrame(), q.protocolVersion, peerwire.KindPing, q.pendingPingTimestamp)
	}
	for i := range q.pendingFlushedAcks {
		b.addControlFrame().setFlushedAck(q.protocolVersion, &q.pendingFlushedAcks[i])
	}
	q.pendingFlushedAcks, q.pendingPingTimestamp, q.pendingPongTimestamp = q.pendingFlushedAcks[:0], 0, 0
	q.writeInProgress = !b.empty()
}

func (b *writeBatch) addControlFrame() *outFrame {
	b.controlFrames = append(b.controlFrames, outFrame{})
	return &b.controlFrames[len(b.controlFrames)-1]
}

func (f *outFrame) setFlushedAck(version uint8, flushed *peerwire.Flushed) {
	peerwire.PutFlushed(f.head[peerwire.HeaderLen:], flushed)
	f.setHeaderAndBody(version, peerwire.KindFlushed, peerwire.FlushedLen, nil, nil)
}

// finishBatch subtracts the n bytes of a written batch from the queue, and lets others write to the connection.
func (q *sendQueue) finishBatch(b *writeBatch, n int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unsentBytes -= n
	q.pending.unpin(b.frames)
	if len(b.frames) > 0 {
		q.pending.yieldTurn(b.frames[len(b.frames)-1].stream)
	}
	q.writeInProgress = false
	if q.directWriter != nil {
		q.directWriter.hasPartialWrite, q.directWriter.unwritten = false, nil
	}
}

// queuedBytes returns the bytes in the queue and at the writer.
func (q *sendQueue) queuedBytes() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.unsentBytes
}
