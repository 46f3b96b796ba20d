package client

import (
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// Whoever flushes a connection writes to its socket itself where that is a matter of one short system call: handing the
// connection to its loop costs two wake-ups more, which is a good part of the latency of a lone publish. Larger batches
// go through the loop, so that a shard is not kept from its journal.
const (
	directBytes  = 16 << 10
	directIovecs = 8
)

// beginDirect returns the whole queue, n bytes, if it can be written without the loop. The caller then holds the
// writing mutex. Any goroutine.
func (c *conn) beginDirect(iov []unix.Iovec) (_ []unix.Iovec, n int, ok bool) {
	if !c.direct.Load() || !c.writing.TryLock() {
		return nil, 0, false
	}
	if !c.blocked && (c.tls == nil || !c.tls.session.Unsent()) {
		c.mu.Lock()
		iov, n = c.out.gather(iov, directBytes)
		ok = !c.closed && !c.cut && n == c.out.bytes && n <= directBytes
		c.mu.Unlock()
	}
	if !ok {
		c.writing.Unlock()
	}
	return iov, n, ok
}

// tryWrite writes what is queued and reports whether nothing is left for the loop to do. Any goroutine.
func (c *conn) tryWrite() bool {
	var iovs [directIovecs]unix.Iovec
	iov, n, ok := c.beginDirect(iovs[:0])
	if !ok {
		return false
	}
	defer c.writing.Unlock()
	if n == 0 {
		return true
	}
	sent, _ := c.writev(iov) // the loop meets an error again, and handles it
	if sent > 0 {
		var owners [directIovecs]coord.Releaser
		c.taken(sent, &c.srv.sent.borrowed, owners[:0])
	}
	return sent == n
}

// taken takes sent bytes off the queue. The writing mutex is held; done is memory for the owners to release.
// Bytes that were not copied into the queue are counted in uncopied.
func (c *conn) taken(sent int, uncopied *atomic.Uint64, done []coord.Releaser) []coord.Releaser {
	writable := false
	c.mu.Lock()
	copied := c.out.copied
	done = c.out.consume(sent, done)
	copied -= c.out.copied
	c.count(outboundGrain)
	left, _ := c.toSend()
	c.outstanding.Store(int64(left))
	if c.above && left <= coord.OutboundPause/2 {
		c.above, writable = false, true
	}
	c.mu.Unlock()
	c.bytesOut.Add(uint64(sent))
	c.srv.sent.copied.Add(uint64(copied))
	if sent > copied {
		uncopied.Add(uint64(sent - copied))
	}
	for i, owner := range done {
		owner.Release()
		done[i] = nil
	}
	if writable && c.announced {
		c.srv.opts.Handler.ClientWritable(c)
	}
	return done
}
