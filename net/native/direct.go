package native

import (
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
)

// A goroutine that flushes a connection writes small output to the socket itself. Going through the event loop costs
// two more wake-ups, a large part of the latency of a single publish. Larger output goes through the loop, so that it
// does not delay a shard's journal writes.
const (
	maxDirectWriteBytes  = 16 << 10
	maxDirectWriteIovecs = 8
)

// beginDirectWrite gathers the whole output queue, n bytes, into iov. If ok is true, the bytes can be written without
// the loop, and the caller now holds writeMu. Any goroutine.
func (c *conn) beginDirectWrite(iov []unix.Iovec) (_ []unix.Iovec, n int, ok bool) {
	if !c.directWritesAllowed.Load() || !c.writeMu.TryLock() {
		return nil, 0, false
	}
	if !c.socketFull && (c.tls == nil || !c.tls.session.Unsent()) {
		c.mu.Lock()
		iov, n = c.out.gatherIovecs(iov, maxDirectWriteBytes)
		ok = !c.closed && !c.lastFrameQueued && n == c.out.unsentBytes && n <= maxDirectWriteBytes
		c.mu.Unlock()
	}
	if !ok {
		c.writeMu.Unlock()
	}
	return iov, n, ok
}

// tryDirectWrite writes what is queued and reports whether nothing is left for the loop to do. Any goroutine.
func (c *conn) tryDirectWrite() bool {
	var iovs [maxDirectWriteIovecs]unix.Iovec
	iov, n, ok := c.beginDirectWrite(iovs[:0])
	if !ok {
		return false
	}
	defer c.writeMu.Unlock()
	if n == 0 {
		return true
	}
	sent, _ := c.writev(iov) // the loop gets any error again on its own write, and handles it
	if sent > 0 {
		var owners [maxDirectWriteIovecs]port.Releaser
		c.dequeueSentBytes(sent, &c.srv.sentBytes.borrowed, owners[:0])
	}
	return sent == n
}

// dequeueSentBytes removes sent bytes from the queue and releases their owners, with done as scratch space. Bytes that
// were not copied into the queue are added to uncopied. writeMu is held.
func (c *conn) dequeueSentBytes(sent int, uncopied *atomic.Uint64, done []port.Releaser) []port.Releaser {
	writable := false
	c.mu.Lock()
	copied := c.out.unsentCopiedBytes
	done = c.out.consume(sent, done)
	copied -= c.out.unsentCopiedBytes
	c.updateOutboundTotal(outboundCountStepBytes)
	left, _ := c.queuedBytes()
	c.queuedOutputBytes.Store(int64(left))
	if c.outputAbovePauseLimit && left <= port.OutboundPause/2 {
		c.outputAbovePauseLimit, writable = false, true
	}
	c.mu.Unlock()
	c.bytesOut.Add(uint64(sent))
	c.socketBuffers.CountWrite(sent)
	c.srv.sentBytes.copied.Add(uint64(copied))
	if sent > copied {
		uncopied.Add(uint64(sent - copied))
	}
	for i, owner := range done {
		owner.Release()
		done[i] = nil
	}
	if writable && c.knownToEngine {
		c.srv.opts.Handler.ClientWritable(c)
	}
	return done
}
