package native

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// waitQueue orders the connections that wait for one budget. Any goroutine may use it.
type waitQueue struct {
	length atomic.Int32
	mu     sync.Mutex
	conns  list.List
}

func (q *waitQueue) add(c *conn) *list.Element {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.length.Add(1)
	return q.conns.PushBack(c)
}

func (q *waitQueue) remove(place *list.Element) {
	q.mu.Lock()
	q.length.Add(-1)
	q.conns.Remove(place)
	q.mu.Unlock()
	q.wakeFirst()
}

// first returns the connection that has waited longest, or nil.
func (q *waitQueue) first() *conn {
	if q.length.Load() == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if front := q.conns.Front(); front != nil {
		return front.Value.(*conn)
	}
	return nil
}

// isNext reports whether no connection waits ahead of c.
func (q *waitQueue) isNext(c *conn) bool {
	first := q.first()
	return first == nil || first == c
}

func (q *waitQueue) wakeFirst() {
	if c := q.first(); c != nil {
		c.postToLoop()
	}
}

// memoryWait is the state of a connection that is not read, because its partial frame is a publish that waits for
// memory. It belongs to the loop, which retries at each tick and whenever the queue wakes the connection.
//
// The publish is refused after Options.HalfFrame, or if the waiting connections have too much input. That input is
// mostly in their sockets, which a container's limit counts too.
type memoryWait struct {
	conn  *conn
	queue *waitQueue
	place *list.Element
	since time.Duration
	// unparsed was read before the pause, and follows the bytes of the partial frame.
	unparsed []byte
	// inputBytes is this connection's part of framePool.waitingInputBytes.
	inputBytes int64
}

// beginMemoryWait stops reading c. If that fails, it refuses the publish.
func beginMemoryWait(c *conn, queue *waitQueue) {
	if c.loop.readSwitch.pause(c.fd) != nil {
		c.refusePartialPublish()
		return
	}
	c.memoryWait = &memoryWait{conn: c, queue: queue, place: queue.add(c), since: c.loop.now}
}

// retry ends the wait if the publish has its memory or must be refused, and then handles the unparsed input. It returns
// false if the client has closed.
func (w *memoryWait) retry() bool {
	c := w.conn
	c.enforceReloadedRules()
	c.enforceTokenExpiry()
	if c.memoryWait == nil { // one of those has begun to close the connection
		return true
	}
	granted := w.tryAcquire()
	if !granted && c.loop.now-w.since < c.srv.opts.HalfFrame && w.chargeInput() {
		return true
	}
	w.end()
	if !granted {
		c.refusePartialPublish()
	} else if c.partialFrame.isComplete() {
		c.handleCompletedFrame()
	}
	c.beginPartialFrame(c.handleWholeFrames(w.unparsed, nil))
	c.lastPublish.shareWithGoroutines()
	if c.loop.ingressNeedsFlush {
		c.loop.flushIngress()
	}
	return !c.clientHalfClosed || c.memoryWait != nil
}

func (w *memoryWait) tryAcquire() bool {
	c := w.conn
	if c.partialFrame.isComplete() {
		return c.srv.framePool.mayHandOver(c)
	}
	return c.growPartialFrame(max(len(w.unparsed), 1)) > 0
}

// chargeInput counts the input that has gathered. It returns false if that has grown beyond the common limit.
func (w *memoryWait) chargeInput() bool {
	pool := &w.conn.srv.framePool
	growth := int64(cap(w.unparsed)+w.conn.kernelQueueBytes(unix.SIOCINQ)) - w.inputBytes
	w.inputBytes += growth
	return pool.waitingInputBytes.Add(growth) <= pool.maxWaitingInputBytes() || growth <= 0
}

// end resumes reading. The time of the wait does not count against the client.
func (w *memoryWait) end() {
	c := w.conn
	c.memoryWait = nil
	c.partialFrameSince += c.loop.now - w.since
	c.lastFrameAt += c.loop.now - w.since
	c.srv.framePool.waitingInputBytes.Add(-w.inputBytes)
	w.queue.remove(w.place)
	if c.gnetConn != nil {
		_ = c.loop.readSwitch.resume(c.fd) // if it fails, the keepalive closes the connection
	}
}
