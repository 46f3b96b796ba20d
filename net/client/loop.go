package client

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

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/protocol"
)

// loop is what belongs to one event loop of gnet.
type loop struct {
	srv  *Server
	gl   gnet.EventLoop
	bell *doorbell

	// Of the loop.
	ingress    Ingress
	batches    BatchIngress // ingress, if it takes batches
	submitted  bool         // ingress holds something
	now        time.Duration
	wheel      wheel
	ticked     time.Duration // when the timers were looked at last
	late       bool          // it was too late then, see tick
	conns      int
	written    int               // bytes since the last readable event, which proves a poll
	pub        protocol.Pub      // the PUB in hand
	pubBatch   protocol.PubBatch // the PUB_BATCH in hand
	iov        []unix.Iovec      // of one writev
	done       []coord.Releaser  // owners of what it sent
	plaintext  []byte            // of one read with TLS
	spare      []*conn
	stopping   bool
	generation uint64 // of the access rules that all connections were last checked against

	// Of any goroutine.
	pulse    loopwatch.Pulse
	waking   atomic.Int32 // calls of wake in progress
	mu       sync.Mutex
	list     []*conn // connections to look at
	tickDue  bool
	stopDue  bool
	lendDue  bool // the ingress asked for the loop's thread
	awake    bool // the loop has been told, and has not looked yet
	detached bool // gnet is ending: the loop cannot be woken any more
}

func newLoop(s *Server, gl gnet.EventLoop) *loop {
	l := &loop{
		srv: s, gl: gl, bell: s.bells[gl],
		ingress: s.opts.Handler.NewIngress(),
		now:     s.now(),
		iov:     make([]unix.Iovec, 0, maxIovecs),
	}
	l.batches, _ = l.ingress.(BatchIngress)
	if s.opts.TLS != nil {
		l.plaintext = make([]byte, readBufferBytes)
	}
	l.wheel.tick = s.tick
	l.wheel.current, l.ticked = int64(l.now/s.tick), l.now
	return l
}

// post has the loop look at c. Any goroutine.
func (l *loop) post(c *conn) {
	l.mu.Lock()
	l.list = append(l.list, c)
	l.wakeLocked()
}

// postFirst returns connections that have not had their turn to the front of the list.
func (l *loop) postFirst(conns []*conn) {
	l.mu.Lock()
	l.list = slices.Insert(l.list, 0, conns...)
	l.wakeLocked()
}

// resume continues a Run that rang the doorbell. As a task it runs after the other events of this poll.
func (l *loop) resume() {
	l.mu.Lock()
	l.awake = false
	l.wakeLocked()
}

// postTick has the loop serve its timers. Any goroutine.
func (l *loop) postTick() {
	l.mu.Lock()
	l.tickDue = true
	l.wakeLocked()
}

// postStop has the loop close its connections gracefully. Any goroutine.
func (l *loop) postStop() {
	l.mu.Lock()
	l.stopDue = true
	l.wakeLocked()
}

// wakeLocked unlocks l.mu and wakes the loop unless that was done already.
func (l *loop) wakeLocked() {
	wake := !l.awake && !l.detached
	if wake {
		l.awake = true
		l.waking.Add(1)
	}
	l.mu.Unlock()
	if wake {
		// The only error is that the engine is shutting down; there is nobody to wake then.
		_ = l.gl.Execute(context.Background(), l)
		l.waking.Add(-1)
	}
}

// detach ends the wake-ups before gnet closes the descriptor that they write to: its number may be another file's next.
func (l *loop) detach() {
	l.mu.Lock()
	l.detached = true
	l.mu.Unlock()
	for l.waking.Load() != 0 {
		runtime.Gosched()
	}
}

// Run implements gnet.Runnable: it serves what was posted. After turnBytes of writes it lets gnet poll before it continues.
func (l *loop) Run(context.Context) error {
	l.pulse.Beat()
	if l.written >= turnBytes {
		l.written = 0
		if l.bell.ring() {
			return nil // awake stays set, so no task is queued until resume
		}
	}
	l.now = l.srv.now()
	l.mu.Lock()
	list, tick, stop, lend := l.list, l.tickDue, l.stopDue, l.lendDue
	l.list = l.spare[:0]
	l.tickDue, l.stopDue, l.lendDue, l.awake = false, false, false, false
	l.mu.Unlock()

	for i, c := range list {
		if l.written >= turnBytes {
			l.postFirst(list[i:])
			break
		}
		c.queued.Store(false) // before looking: what is queued from now on posts again
		if c.gc != nil || c.kept {
			l.settleOrClose(c)
		}
	}
	clear(list)
	l.spare = list[:0]
	if stop && !l.stopping {
		l.stopping = true
		l.wheel.each(l.beginStop)
	}
	if tick {
		l.tick()
	}
	if l.submitted {
		l.flush()
	}
	if lend {
		l.ingress.Lend()
	}
	return nil
}

// awayTicks is after how many ticks without one the loop has been away: its thread was lent to a disk that hung, or the process was stopped.
const awayTicks = 20

// tick looks at the timers. Where the loop has been away what the clients have sent meanwhile is read first: gnet looks at the sockets
// before the next tick comes.
func (l *loop) tick() {
	l.late = !l.late && l.now-l.ticked > awayTicks*l.wheel.tick
	l.ticked = l.now
	l.followRules()
	if !l.late {
		l.wheel.advance(l.now, l.look)
	}
}

// flush hands over what the ingress has. It may want the loop's thread, but not before the other connections that have sent
// something were looked at: what they bring is to be part of it.
func (l *loop) flush() {
	l.submitted = false
	switch lend := l.ingress.Flush(); {
	case lend && l.conns == 1:
		l.ingress.Lend()
	case lend:
		l.mu.Lock()
		l.lendDue = true
		l.wakeLocked()
	}
}

// open takes a connection in.
func (l *loop) open(c *conn) {
	l.pulse.Beat()
	l.now = l.srv.now()
	l.conns++
	l.srv.served.Add(1)
	c.opened, c.heard, c.progress = l.now, l.now, l.now
	l.srv.roster.add(c)
	switch c.transport {
	case transportTCP, transportTLS:
		l.srv.limit.unauthenticated.Add(c.evictor(), c.addr)
	case transportHTTP, transportRocketMQ, transportKafka:
		l.srv.limit.local.Add(1)
	}
	l.wheel.schedule(c, c.due())
	if l.stopping {
		l.beginStop(c)
	}
}

// traffic serves a readable event.
func (l *loop) traffic(c *conn, b []byte) gnet.Action {
	l.pulse.Beat()
	l.now = l.srv.now()
	listed := c.queued.Swap(true) // answers that come meanwhile need no wake-up
	c.followRules()
	c.followExpiry()
	alive := c.receive(b)
	c.publishes.share()
	if l.submitted {
		l.flush()
	}
	c.queued.Store(listed) // a second entry in the list would be a second turn
	alive = alive && l.settle(c)
	l.written = 0
	if !alive {
		return gnet.Close
	}
	return gnet.None
}

// settle submits what the validators have finished, writes what c has to send and sees to its timers. False: c is to be destroyed.
func (l *loop) settle(c *conn) bool {
	if c.held.active() {
		if c.submitHeld(); l.submitted {
			l.flush()
		}
	}
	if c.evicted.Load() || !c.write() {
		return false
	}
	l.wheel.schedule(c, c.due())
	return true
}

func (l *loop) settleOrClose(c *conn) {
	if !l.settle(c) {
		l.destroy(c)
	}
}

// destroy closes c's socket at once. Errors of close(2) on a socket tell nothing that could be acted on.
func (l *loop) destroy(c *conn) {
	if !c.kept {
		_ = l.gl.Close(c.gc)
		return
	}
	fd := c.fd
	l.closed(c)
	_ = unix.Close(fd)
}

// keepWriting is called when gnet is about to close c because the client has shut its side, or closed the connection:
// which of the two can't be told before something is written. What was asked is still answered, through a duplicate of the
// descriptor. It returns false where nothing is owed.
func (l *loop) keepWriting(c *conn) bool {
	c.mu.Lock()
	owed := c.next != c.answers.head || c.out.bytes > 0
	c.mu.Unlock()
	if !owed || c.phase != phaseOpen && c.phase != phaseClosing {
		return false
	}
	fd, err := unix.FcntlInt(uintptr(c.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		l.srv.warn(logevent.ClientResponsesDropped, "dropping responses to a half-closed connection: cannot duplicate its socket", slog.Any("error", err))
		return false
	}
	l.now = l.srv.now()
	l.srv.poller.forget(c)
	c.writing.Lock()
	c.mu.Lock()
	c.fd, c.gc, c.kept, c.polled, c.blocked = fd, nil, true, false, false
	c.mu.Unlock()
	c.writing.Unlock()
	c.interruptPulls()
	if l.submitted {
		l.flush()
	}
	c.closing(l.now + l.srv.opts.AnswerGrace)
	l.settleOrClose(c)
	return true
}

// destroyKept closes the connections that gnet doesn't know any more.
func (l *loop) destroyKept() {
	l.wheel.each(func(c *conn) {
		if c.kept {
			l.destroy(c)
		}
	})
}

// closed lets go of c; its socket is closed afterwards.
func (l *loop) closed(c *conn) {
	l.conns--
	l.srv.served.Add(-1)
	l.srv.roster.remove(c)
	l.srv.limit.unauthenticated.Remove(c.evictor())
	if c.transport == transportHTTP || c.transport == transportRocketMQ || c.transport == transportKafka {
		l.srv.limit.local.Add(-1)
	}
	l.wheel.remove(c)
	l.srv.poller.forget(c)
	c.release()
	c.gc, c.kept = nil, false
	if c.announced {
		l.srv.opts.Handler.ClientClosed(c)
	}
	if c.outer != nil { // the relays go on with what they have, but not for good: the client may read nothing
		_ = c.outer.SetWriteDeadline(time.Now().Add(l.srv.opts.AnswerGrace))
	}
	l.srv.discount(c)
}

// look serves c's timers; c has just left the wheel.
func (l *loop) look(c *conn) {
	if c.expire() {
		l.settleOrClose(c)
	} else {
		l.destroy(c)
	}
}

// beginStop closes c gracefully: what it has asked is answered.
func (l *loop) beginStop(c *conn) {
	c.interruptPulls()
	c.closing(l.now + maxStop)
	l.settleOrClose(c)
}
