package native

import (
	"cmp"
	"log/slog"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxShutdownWait bounds how long a connection may wait for its last responses during a shutdown; the context of
// Shutdown usually ends it earlier.
const maxShutdownWait = time.Hour

// progressSamplesPerTimeout is how often a full socket's progress is measured within Options.SlowConsumer.
const progressSamplesPerTimeout = 8

// AllowSilence lengthens the timeouts that a worker with a blocked thread would run into. Only the coordinator calls it.
func (c *conn) AllowSilence(d time.Duration) { c.allowedSilence.Store(int64(c.timeout(d))) }

// timeout returns a configured timeout, or the allowed silence if that is longer.
func (c *conn) timeout(configured time.Duration) time.Duration {
	return max(configured, time.Duration(c.allowedSilence.Load()))
}

// slowConsumerTimeout returns how long the client may read nothing.
func (c *conn) slowConsumerTimeout() time.Duration {
	if c.queuedOutputBytes.Load() > port.LargeOutput && c.srv.outputBudget.Contended() {
		return c.timeout(c.srv.opts.SlowConsumer / contendedTimeoutDivisor)
	}
	return c.timeout(c.srv.opts.SlowConsumer)
}

// nextDeadline returns the earliest time at which handleDeadlines may have work to do.
func (c *conn) nextDeadline() time.Duration {
	o := &c.srv.opts
	var due time.Duration
	switch c.phase {
	case phaseConnecting:
		due = c.openedAt + o.AuthTimeout
	case phaseOpen:
		due = c.lastFrameAt + c.timeout(o.Keepalive)
		if c.grants != nil {
			due = min(due, c.grants.expiry.deadline)
		}
	case phaseDenied, phaseClosing, phaseLinger:
		due = c.phaseDeadline
	}
	if c.watch.waiting.Load() {
		due = min(due, c.watch.deadline)
	}
	if c.partialFrame.inProgress() {
		due = min(due, c.partialFrameSince+c.timeout(o.HalfFrame))
	}
	if c.socketFull && c.phase < phaseClosing {
		due = min(due, c.kernelUnsentSampledAt+o.SlowConsumer/progressSamplesPerTimeout)
	}
	if c.socketFull {
		due = min(due, c.nextBorrowedCopyAt)
	}
	if c.deliveriesPaused() || c.outputAccount.needsTicks() || c.memoryWait != nil {
		due = min(due, c.loop.now)
	}
	return due
}

// sampleOutputProgress records whether the client has read anything since the last sample. Waiting for the socket to
// become writable is not enough, because that needs a third of the kernel's buffer to be free, which can take a slow
// reader minutes.
func (c *conn) sampleOutputProgress() {
	c.kernelUnsentSampledAt = c.loop.now
	if n := c.kernelUnsentBytes(); n != c.sampledKernelUnsentBytes {
		c.sampledKernelUnsentBytes, c.lastOutputProgressAt = n, c.loop.now
	}
}

// kernelUnsentBytes returns the bytes in the send buffers between the loop and the client.
func (c *conn) kernelUnsentBytes() int { return c.kernelQueueBytes(unix.SIOCOUTQ) }

// kernelQueueBytes sums one queue, SIOCOUTQ or SIOCINQ, of the sockets between the loop and the client.
func (c *conn) kernelQueueBytes(queue uint) int {
	n := kernelQueueBytes(c.fd, queue)
	if c.wsSocket == nil {
		return n
	}
	if raw, err := c.wsSocket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { n += kernelQueueBytes(int(fd), queue) }) // a closed one holds nothing
	}
	return n
}

// handleDeadlines acts on the deadlines that have passed. It returns false if the connection must be destroyed.
func (c *conn) handleDeadlines() bool {
	o, now := &c.srv.opts, c.loop.now
	c.enforceTokenExpiry()
	c.resumeDeliveries()
	c.advanceOutputTurn()
	stuck := c.socketFull && c.phase < phaseClosing
	if stuck {
		c.sampleOutputProgress()
	}
	if c.socketFull && now >= c.nextBorrowedCopyAt {
		c.copyBorrowedOutput()
	}
	idle := now - c.lastOutputProgressAt
	if stuck && idle >= c.slowConsumerTimeout() && !cmp.Or(c.socketBuffers, c.wsBuffers).MayPause(idle) {
		// The ERR is unlikely to get through the full socket, but it is queued anyway.
		c.srv.slowConsumersClosed.Add(1)
		c.srv.warnRateLimited(logevent.ClientTooSlow, "slow consumer disconnected: it stopped reading", slog.String("remote", c.addr),
			slog.String("client", c.String()), slog.Duration("for", idle))
		c.Shut(protocol.CodeSlowConsumer, 0, "")
		c.beginClosing(now + o.Linger)
		return true
	}
	if c.memoryWait != nil { // the client is silent because it is not read
		return true
	}
	if c.partialFrame.inProgress() && now-c.partialFrameSince >= c.timeout(o.HalfFrame) {
		c.srv.debug(c, "closed: a frame stayed incomplete")
		return false
	}
	switch c.phase {
	case phaseConnecting:
		if now-c.openedAt >= o.AuthTimeout {
			c.srv.debug(c, "closed: no valid CONNECT in time")
			c.failAndClose(protocol.CodeAuthTimeout, 0, "")
		}
	case phaseDenied:
		if now >= c.phaseDeadline {
			c.refuseLogin()
		}
	case phaseOpen:
		if now-c.lastFrameAt >= c.timeout(o.Keepalive) {
			c.srv.debug(c, "closed: silent for longer than the keepalive")
			return false
		}
		c.shrinkIdleBuffers()
	case phaseClosing:
		if now >= c.phaseDeadline {
			return c.abandonResponses()
		}
	case phaseLinger:
		return now < c.phaseDeadline
	}
	return true
}

// abandonResponses stops waiting for missing responses at the end of phaseClosing. If the final error is not queued
// yet, it queues it and returns true, so that the connection stays open for Linger.
func (c *conn) abandonResponses() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastFrameQueued || c.finalError == nil {
		return false
	}
	c.queueLastFrame(c.finalError)
	c.phaseDeadline = c.loop.now + c.srv.opts.Linger
	return true
}
