package native

import (
	"context"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/internal/sockmem"
	"github.com/mortarmq/mortarmq/protocol"
)

// loop is the server's state for one gnet event loop.
type loop struct {
	srv        *Server
	gnetLoop   gnet.EventLoop
	wakeSocket *wakeSocket
	readSwitch readSwitch

	// Owned by the event loop.
	ingress               Ingress
	batchIngress          BatchIngress // ingress, if it supports batches
	ingressNeedsFlush     bool         // ingress has requests that are not flushed
	now                   time.Duration
	wheel                 timerWheel
	lastTickAt            time.Duration // time of the last tick
	lastTickSkippedTimers bool          // the last tick followed a stall and ran no timers
	connCount             int
	bytesWrittenSincePoll int               // bytes written since gnet last polled
	currentPub            protocol.Pub      // the PUB being handled
	currentPubBatch       protocol.PubBatch // the PUB_BATCH being handled
	iov                   []unix.Iovec      // scratch space for writev
	releaserScratch       []port.Releaser   // scratch space for dequeueSentBytes
	plaintextScratch      []byte            // scratch space for decrypt
	blockReader           blockReader
	sparePostedList       []*conn
	stopping              bool
	rulesGeneration       uint64 // of the access rules that all connections were last checked against

	// Safe for any goroutine; mu guards the fields after it.
	pulse               loopwatch.Pulse
	wakeCallsInProgress atomic.Int32 // calls of gnet's Execute in progress
	mu                  sync.Mutex
	postedConns         []*conn // connections that are waiting to be served
	probe               loopProbe
	tickDue             bool
	stopDue             bool
	ingressLendDue      bool // Ingress.Lend must be called
	wakePending         bool // the loop has been woken and has not yet taken the posted work
	wakeupsDisabled     bool // gnet is stopping, so the loop must not be woken
}

func newLoop(s *Server, gl gnet.EventLoop) *loop {
	l := &loop{
		srv: s, gnetLoop: gl, wakeSocket: s.wakeSockets[gl], readSwitch: newReadSwitch(gl),
		ingress: s.opts.Handler.NewIngress(),
		now:     s.now(),
		iov:     make([]unix.Iovec, 0, maxIovecs),
	}
	l.blockReader.budget = s.framePool.engineOwnedBudget
	l.batchIngress, _ = l.ingress.(BatchIngress)
	if s.opts.TLS != nil {
		l.plaintextScratch = make([]byte, decryptChunkBytes)
	}
	l.wheel.tickInterval = s.timerTickInterval
	l.wheel.lastServedTick, l.lastTickAt = int64(l.now/s.timerTickInterval), l.now
	return l
}

// post asks the loop to serve c. Any goroutine.
func (l *loop) post(c *conn) {
	l.mu.Lock()
	l.postedConns = append(l.postedConns, c)
	l.wakeLocked()
}

// requeueAtFront puts connections that have not had their turn back at the front of the posted list.
func (l *loop) requeueAtFront(conns []*conn) {
	l.mu.Lock()
	l.postedConns = slices.Insert(l.postedConns, 0, conns...)
	l.wakeLocked()
}

// rescheduleRun schedules Run again after Run has signaled the wakeSocket. Run is queued as a gnet task, so it follows
// the other events of the current poll.
func (l *loop) rescheduleRun() {
	l.mu.Lock()
	l.wakePending = false
	l.wakeLocked()
}

// postTick asks the loop to run its timers. Any goroutine.
func (l *loop) postTick() {
	l.mu.Lock()
	l.tickDue = true
	l.wakeLocked()
}

// postStop asks the loop to close its connections gracefully. Any goroutine.
func (l *loop) postStop() {
	l.mu.Lock()
	l.stopDue = true
	l.wakeLocked()
}

// wakeLocked unlocks l.mu and wakes the loop, unless a wake-up is already pending or the loop is detached.
func (l *loop) wakeLocked() {
	wake := !l.wakePending && !l.wakeupsDisabled
	if wake {
		l.wakePending = true
		l.wakeCallsInProgress.Add(1)
	}
	l.mu.Unlock()
	if wake {
		// Execute fails only if gnet is shutting down, and then there is no loop to wake.
		_ = l.gnetLoop.Execute(context.Background(), l)
		l.wakeCallsInProgress.Add(-1)
	}
}

// disableWakeups stops wake-ups and waits for those in progress. It must precede gnet's close of the descriptor that
// they write to, whose number may be reused.
func (l *loop) disableWakeups() {
	l.mu.Lock()
	l.wakeupsDisabled = true
	l.mu.Unlock()
	for l.wakeCallsInProgress.Load() != 0 {
		runtime.Gosched()
	}
}

// Run implements gnet.Runnable. It serves the posted connections and runs the other pending work. After
// maxConnBytesPerTurn of writes it lets gnet poll before it continues.
func (l *loop) Run(context.Context) error {
	l.pulse.Beat()
	if l.bytesWrittenSincePoll >= maxConnBytesPerTurn {
		l.bytesWrittenSincePoll = 0
		if l.wakeSocket.signal() {
			return nil // wakePending stays set, so no task is queued until rescheduleRun
		}
	}
	l.now = l.srv.now()
	l.mu.Lock()
	l.probe.finish(l.now)
	list, tick, stop, runInline := l.postedConns, l.tickDue, l.stopDue, l.ingressLendDue
	l.postedConns = l.sparePostedList[:0]
	l.tickDue, l.stopDue, l.ingressLendDue, l.wakePending = false, false, false, false
	l.mu.Unlock()

	for i, c := range list {
		if l.bytesWrittenSincePoll >= maxConnBytesPerTurn {
			l.requeueAtFront(list[i:])
			break
		}
		c.postedToLoop.Store(false) // first, so that output queued from now on posts c again
		if c.gnetConn != nil || c.ownsDuplicateFD {
			l.serviceOrClose(c)
		}
	}
	clear(list)
	l.sparePostedList = list[:0]
	if stop && !l.stopping {
		l.stopping = true
		l.wheel.each(l.beginStop)
	}
	if tick {
		l.tick()
	}
	if l.ingressNeedsFlush {
		l.flushIngress()
	}
	if runInline {
		l.ingress.Lend()
	}
	return nil
}

// missedTicksForStall is the number of missed ticks that counts as a stall: an inline disk write hung, or the process
// was stopped.
const missedTicksForStall = 20

// tick runs the timers that are due. After a stall it skips them once, so that gnet first reads what the clients have
// sent meanwhile and they do not time out.
func (l *loop) tick() {
	l.lastTickSkippedTimers = !l.lastTickSkippedTimers && l.now-l.lastTickAt > missedTicksForStall*l.wheel.tickInterval
	l.lastTickAt = l.now
	l.enforceReloadedRules()
	if !l.lastTickSkippedTimers {
		l.wheel.advance(l.now, l.handleTimer)
	}
}

// flushIngress passes the buffered requests to the engine. If the engine asks to run inline on this thread, that waits
// until the other readable connections have been served, so that their requests join the same write.
func (l *loop) flushIngress() {
	l.ingressNeedsFlush = false
	switch runInline := l.ingress.Flush(); {
	case runInline && l.connCount == 1:
		l.ingress.Lend()
	case runInline:
		l.mu.Lock()
		l.ingressLendDue = true
		l.wakeLocked()
	}
}

// addConn registers a new connection with the loop.
func (l *loop) addConn(c *conn) {
	l.pulse.Beat()
	l.now = l.srv.now()
	l.connCount++
	l.srv.connsOnLoops.Add(1)
	c.openedAt, c.lastFrameAt, c.lastOutputProgressAt = l.now, l.now, l.now
	l.srv.registry.add(c)
	switch c.transport {
	case transportTCP, transportTLS:
		l.srv.connLimit.unauthenticatedConns.Add(c.evictionHandle(), c.addr)
		c.socketBuffers = l.srv.opts.Sockets.Track(sockmem.Descriptor(c.fd))
	case transportHTTP, transportRocketMQ, transportKafka:
		l.srv.connLimit.localConns.Add(1)
	}
	l.wheel.schedule(c, c.nextDeadline())
	if l.stopping {
		l.beginStop(c)
	}
}

// handleReadable serves a readable event.
func (l *loop) handleReadable(c *conn, b []byte) gnet.Action {
	l.pulse.Beat()
	l.now = l.srv.now()
	wasPosted := c.postedToLoop.Swap(true) // responses that arrive meanwhile need no wake-up
	c.enforceReloadedRules()
	c.enforceTokenExpiry()
	alive := c.receive(b)
	c.lastPublish.shareWithGoroutines()
	if l.ingressNeedsFlush {
		l.flushIngress()
	}
	c.postedToLoop.Store(wasPosted) // a second entry in the list would be a second turn
	alive = alive && l.serviceConn(c)
	l.bytesWrittenSincePoll = 0
	if !alive {
		return gnet.Close
	}
	return gnet.None
}

// serviceConn retries c's waiting publish, submits its validated requests, ends its WATCH if that is due, writes its
// output and schedules its timer. It returns false if c must be destroyed.
func (l *loop) serviceConn(c *conn) bool {
	if c.memoryWait != nil && !c.memoryWait.retry() {
		return false
	}
	if c.heldRequests.hasRequests() {
		c.submitHeldRequests()
		if l.ingressNeedsFlush {
			l.flushIngress()
		}
	}
	c.endWatchIfDue()
	if c.evicted.Load() || !c.writeAndAdvanceClose() {
		return false
	}
	l.wheel.schedule(c, c.nextDeadline())
	return true
}

func (l *loop) serviceOrClose(c *conn) {
	if !l.serviceConn(c) {
		l.destroyConn(c)
	}
}

// destroyConn closes c's socket at once. Errors from closing a socket are not actionable, and are ignored.
func (l *loop) destroyConn(c *conn) {
	if !c.ownsDuplicateFD {
		_ = l.gnetLoop.Close(c.gnetConn)
		return
	}
	fd := c.fd
	l.removeConn(c)
	_ = unix.Close(fd)
}

// adoptHalfClosed is called when gnet is about to close c after EOF. Only a write can distinguish a half-close from a
// full close, so outstanding responses are still sent, through a duplicate of the descriptor. It returns false if there
// are none, or if they cannot be sent.
func (l *loop) adoptHalfClosed(c *conn) bool {
	c.mu.Lock()
	outputPending := c.nextRequestNumber != c.responses.nextRequestToAnswer || c.out.unsentBytes > 0
	c.mu.Unlock()
	if !outputPending || (c.phase != phaseOpen && c.phase != phaseClosing) {
		return false
	}
	fd, err := unix.FcntlInt(uintptr(c.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		l.srv.warnRateLimited(logevent.ClientResponsesDropped, "dropping responses to a half-closed connection: cannot duplicate its socket", slog.Any("error", err))
		return false
	}
	l.now = l.srv.now()
	l.srv.poller.forget(c)
	c.socketBuffers.SetHandle(sockmem.Descriptor(fd))
	c.writeMu.Lock()
	c.mu.Lock()
	c.fd, c.gnetConn, c.ownsDuplicateFD, c.inWritePoller, c.socketFull = fd, nil, true, false, false
	c.mu.Unlock()
	c.writeMu.Unlock()
	c.interruptPulls()
	if l.ingressNeedsFlush {
		l.flushIngress()
	}
	c.beginClosing(l.now + l.srv.opts.AnswerGrace)
	l.serviceOrClose(c)
	return true
}

// destroyHalfClosedConns closes the connections that adoptHalfClosed has taken over from gnet.
func (l *loop) destroyHalfClosedConns() {
	l.wheel.each(func(c *conn) {
		if c.ownsDuplicateFD {
			l.destroyConn(c)
		}
	})
}

// removeConn unregisters c and frees its resources. The caller closes the socket afterwards.
func (l *loop) removeConn(c *conn) {
	l.connCount--
	l.srv.connsOnLoops.Add(-1)
	c.setWatcher(false)
	l.srv.registry.remove(c)
	l.srv.connLimit.unauthenticatedConns.Remove(c.evictionHandle())
	if c.transport == transportHTTP || c.transport == transportRocketMQ || c.transport == transportKafka {
		l.srv.connLimit.localConns.Add(-1)
	}
	l.wheel.remove(c)
	l.srv.poller.forget(c)
	c.releaseResources()
	c.socketBuffers.Release()
	c.gnetConn, c.ownsDuplicateFD = nil, false
	if c.knownToEngine {
		l.srv.opts.Handler.ClientClosed(c)
	}
	if c.wsSocket != nil { // bound the relay's remaining writes: the client may never read
		_ = c.wsSocket.SetWriteDeadline(time.Now().Add(l.srv.opts.AnswerGrace))
	}
	l.srv.releaseConnSlot(c)
}

// handleTimer handles c's deadlines. c has just been removed from the timer wheel.
func (l *loop) handleTimer(c *conn) {
	if c.handleDeadlines() {
		l.serviceOrClose(c)
	} else {
		l.destroyConn(c)
	}
}

// beginStop closes c gracefully, after responding to the requests that it has received.
func (l *loop) beginStop(c *conn) {
	wasOpen := c.phase == phaseOpen
	c.interruptPulls()
	c.beginClosing(l.now + maxShutdownWait)
	// From this error a worker learns that the end is planned, so it keeps its running jobs.
	switch {
	case wasOpen && l.srv.opts.Clustered && c.hasSubscribed:
		c.failAndClose(protocol.CodeStaleLeaderEpoch, 0, "this node is stopping: connect to another one")
	case wasOpen && c.joinsWorkQueue:
		c.failAndClose(protocol.CodeStaleLeaderEpoch, 0, "the broker is stopping: connect again when it is back")
	}
	l.serviceOrClose(c)
}
