package link

import (
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/tlsio"
)

const (
	ChunkSize          = 64 << 10 // frames are gathered into buffers of this size; a larger frame gets one of its own
	maxFreeChunks      = 128      // empty buffers kept for reuse
	maxBuffersPerWrite = 16       // buffers per write
)

// Chunk is a buffer of whole frames. Its array never moves, so the writer can send one part while senders append to it.
// It is reused when it has no references.
type Chunk struct {
	Buf        []byte
	takenBytes int // how much of Buf the writer has taken
	refCount   int // one for each frame kept for resending, and one while the writer writes it
}

// NewChunk returns a chunk that holds only a copy of frame, with one reference.
func NewChunk(frame []byte) *Chunk {
	return &Chunk{Buf: append(make([]byte, 0, len(frame)), frame...), refCount: 1}
}

// TakenByWriter reports whether the writer has taken the byte at off.
func (c *Chunk) TakenByWriter(off int) bool { return c.takenBytes > off }

// Outbox is a session's stream of outgoing frames. Every method except Init and StartWriter must be called with the
// session's lock held. Each connection has one writer goroutine, which sends the accumulated frames together in one
// system call.
type Outbox struct {
	mu            *sync.Mutex // the session's lock
	cond          sync.Cond   // the writer waits on it
	conn          *Conn
	writerIdle    bool     // the writer is waiting for frames
	stopRequested bool     // the writer must end
	queue         []*Chunk // chunks with unwritten bytes, oldest first; the last may be the current chunk
	current       *Chunk   // the chunk that new frames are appended to
	freeChunks    []*Chunk
	writeCount    uint64 // writes begun
	writeBuffers  net.Buffers

	// appendBatchedFrames appends frames that the session has been batching. The writer calls it under the lock after
	// RequestFill.
	appendBatchedFrames func()
	fillRequested       bool

	smallBuffers atomic.Bool // see Config.UseSmallBuffers
}

// Init sets the session's lock, and the function `fill`, which appends the frames that the session has been batching.
// fill may be nil if RequestFill is never called.
func (o *Outbox) Init(mu *sync.Mutex, fill func()) {
	o.mu, o.appendBatchedFrames = mu, fill
	o.cond.L = mu
}

// Reserve returns a chunk with space for a frame of up to n bytes. The caller must append the frame to Chunk.Buf, where
// it will begin at offset off. The caller also gets a reference to the chunk. It drops the reference with FinishFrame.
// If it keeps the frame for resending, it calls Release later instead.
func (o *Outbox) Reserve(n int) (c *Chunk, off int) {
	if o.current == nil || cap(o.current.Buf)-len(o.current.Buf) < n {
		full := o.current
		o.current = o.allocChunk(n)
		if full != nil {
			o.recycle(full)
		}
	}
	c = o.current
	if c.takenBytes == len(c.Buf) { // the chunk is fully written, so it is not in the queue
		o.queue = append(o.queue, c)
	}
	c.refCount++
	return c, len(c.Buf)
}

// FinishFrame drops the reference to c that Reserve returned, and wakes the writer. Use it after appending a frame that
// need not be kept for resending.
func (o *Outbox) FinishFrame(c *Chunk) {
	c.refCount--
	o.Wake()
}

// Send copies a frame to the stream.
func (o *Outbox) Send(frame []byte) {
	c, _ := o.Reserve(len(frame))
	c.Buf = append(c.Buf, frame...)
	o.FinishFrame(c)
}

// Stats describes the writer.
func (o *Outbox) Stats() OutboxStats {
	return OutboxStats{WriteCount: o.writeCount, QueuedChunks: len(o.queue), Idle: o.writerIdle}
}

// OutboxStats is the result of Outbox.Stats.
type OutboxStats struct {
	WriteCount   uint64 // begun so far
	QueuedChunks int    // chunks with unwritten bytes
	Idle         bool   // the writer waits for frames
}

func (o *Outbox) allocChunk(n int) *Chunk {
	if n > o.chunkSize() {
		return &Chunk{Buf: make([]byte, 0, n)}
	}
	if last := len(o.freeChunks) - 1; last >= 0 {
		c := o.freeChunks[last]
		o.freeChunks = o.freeChunks[:last]
		return c
	}
	return &Chunk{Buf: make([]byte, 0, o.chunkSize())}
}

// Release drops a reference.
func (o *Outbox) Release(c *Chunk) {
	c.refCount--
	o.recycle(c)
}

// recycle keeps c for reuse if nobody needs it any more.
func (o *Outbox) recycle(c *Chunk) {
	if c.refCount != 0 || c == o.current || c.takenBytes != len(c.Buf) {
		return
	}
	if cap(c.Buf) == o.chunkSize() && len(o.freeChunks) < maxFreeChunks &&
		(!o.usesSmallBuffers() || len(o.freeChunks) == 0) {
		c.Buf, c.takenBytes = c.Buf[:0], 0
		o.freeChunks = append(o.freeChunks, c)
	}
}

// Wake makes the writer look for unwritten bytes.
func (o *Outbox) Wake() {
	if o.writerIdle {
		o.writerIdle = false
		o.conn.MarkSent()
		o.cond.Signal()
	}
}

// RequestFill makes the writer call appendBatchedFrames before its next write.
func (o *Outbox) RequestFill() {
	o.fillRequested = true
	o.Wake()
}

// Reset discards all unwritten bytes, to prepare for a new connection. Chunks that still have references stay valid.
// The writer must not be running.
func (o *Outbox) Reset() {
	for _, c := range o.queue {
		c.takenBytes = len(c.Buf)
	}
	clear(o.queue)
	o.queue = o.queue[:0]
	o.current = nil
	o.stopRequested = false
	o.writerIdle = false
}

// writeLoop writes the queued chunks to w until StopWriter is called or a write fails.
func (o *Outbox) writeLoop(w io.Writer) error {
	var taken [maxBuffersPerWrite]*Chunk
	o.mu.Lock()
	defer o.mu.Unlock()
	for {
		for len(o.queue) == 0 && !o.fillRequested && !o.stopRequested {
			o.writerIdle = true
			o.cond.Wait()
			if !o.stopRequested { // yield so that other senders can append, and one write carries all their frames
				o.mu.Unlock()
				runtime.Gosched()
				o.mu.Lock()
			}
		}
		o.writerIdle = false
		if o.stopRequested {
			return nil
		}
		if o.fillRequested {
			o.fillRequested = false
			o.appendBatchedFrames()
		}
		n := min(len(o.queue), maxBuffersPerWrite)
		if n == 0 {
			continue
		}
		o.writeBuffers = o.writeBuffers[:0]
		for i, c := range o.queue[:n] {
			taken[i] = c
			c.refCount++
			o.writeBuffers = append(o.writeBuffers, c.Buf[c.takenBytes:])
			c.takenBytes = len(c.Buf)
		}
		rest := copy(o.queue, o.queue[n:])
		clear(o.queue[rest:])
		o.queue = o.queue[:rest]
		o.writeCount++
		whole := o.writeBuffers
		o.mu.Unlock()
		var err error
		if n == 1 {
			_, err = w.Write(whole[0])
		} else {
			rest := whole // WriteTo consumes it
			_, err = tlsio.WriteTo(w, &rest)
		}
		o.mu.Lock()
		for i, c := range taken[:n] {
			o.Release(c)
			taken[i] = nil
		}
		clear(whole)
		o.dropLargeChunk()
		if err != nil {
			return err
		}
	}
}

// StartWriter writes to conn on a new goroutine until StopWriter or an error. An error closes conn, so that its reader
// reports it. The returned channel is closed when the goroutine has ended.
func (o *Outbox) StartWriter(conn *Conn) (written chan struct{}) {
	o.conn = conn
	o.smallBuffers.Store(conn.smallBuffers)
	written = make(chan struct{})
	conn.leaderCheck.send = func(frame []byte) {
		o.mu.Lock()
		defer o.mu.Unlock()
		select {
		case <-written: // the outbox may serve another connection by now
		default:
			o.Send(frame)
		}
	}
	go func() {
		defer close(written)
		if err := o.writeLoop(conn.netConn); err != nil {
			conn.Close()
		}
	}()
	return written
}

// StopWriter ends the writer after its current write.
func (o *Outbox) StopWriter() {
	o.stopRequested = true
	o.cond.Broadcast()
}
