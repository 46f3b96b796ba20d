package native

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
)

// sendTimer measures how long output waits for a full socket. It follows one byte at a time: the last one that was
// queued when the socket filled. The event loop owns it, and uses it with conn.writeMu held.
type sendTimer struct {
	since time.Duration
	// end is the value of outQueue.consumedBytes at which that byte is sent, or 0 if none is followed.
	end uint64
}

// start is called when the socket is full.
func (t *sendTimer) start(c *conn) {
	if t.end == 0 {
		c.mu.Lock()
		t.since, t.end = c.loop.now, c.out.consumedBytes+uint64(c.out.unsentBytes)
		c.mu.Unlock()
	}
}

// stopIfSent is called after a write. writeMu keeps consumedBytes from changing.
func (t *sendTimer) stopIfSent(c *conn) {
	if t.end != 0 && c.out.consumedBytes >= t.end {
		t.end = 0
		c.srv.opts.SendWaits.Add(consumerOf(c), sendwait.Connection, "", c.loop.now-t.since, 1)
	}
}

// noteUnsent is called at intervals while the socket is full, because the client may never read again.
func (t *sendTimer) noteUnsent(c *conn) {
	if t.end > c.out.consumedBytes {
		c.srv.opts.SendWaits.AddUnsent(consumerOf(c), sendwait.Connection, "", c.loop.now-t.since, 1)
	}
}

func consumerOf(c *conn) sendwait.Consumer {
	client, user := c.Names()
	return sendwait.Consumer{User: user, Client: client}
}
