package kafka

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// When a leader's term ends, the engine normally fails the requests that it holds. With a hung disk it cannot, and the
// goroutine that hangs may be a connection's own. The watchdog ends such requests from its own goroutine, whatever they
// are waiting for. It keeps running after the term, because a later request may wait for memory or a lock that a hung
// request holds.

const (
	watchdogTick = 250 * time.Millisecond
	// leaderTimeoutTicks is the timeout, in watchdog ticks, of a request that arrived while this node led. It gives the
	// engine at least 500 ms after the node stops leading to fail the request itself.
	leaderTimeoutTicks = 3
	// followerTimeoutTicks is the timeout, in watchdog ticks, of a request that arrived while this node did not lead.
	// It is longer than the wait of api.Call.AwaitLeader.
	followerTimeoutTicks = 16
	// ticksBeforeDiskProbe is how many watchdog ticks a read waits on a leader before the watchdog tests the disk.
	ticksBeforeDiskProbe = 3
)

// watchdog times out stuck requests. Its clock runs only while this node does not lead. It counts ticks rather than
// time, so a process that was paused does not find its requests overdue.
type watchdog struct {
	tickCount atomic.Int64
	// abandonedConns lists the connections that were abandoned at the last tick. They stay open until the next tick, so
	// that their last responses can be written.
	abandonedConns []*conn
}

// tickDeadline is the watchdog tick at which a request becomes overdue. It is 0 while the request is not waiting for
// the broker.
type tickDeadline struct{ atomic.Int64 }

// startDeadline sets the deadline of a request that begins to wait. leads says whether this node was the leader when
// the request arrived.
func (w *watchdog) startDeadline(due *tickDeadline, leads bool) {
	if leads {
		due.Store(w.tickCount.Load() + leaderTimeoutTicks)
	} else {
		due.Store(w.tickCount.Load() + followerTimeoutTicks)
	}
}

// extendDeadline lets a request wait for the duration d from now, plus the usual timeout on a follower.
func (w *watchdog) extendDeadline(due *tickDeadline, d time.Duration) {
	due.Store(w.tickAfter(d))
}

// extendIfStarted is extendDeadline for another goroutine than the request's. It leaves a stopped deadline stopped.
func (w *watchdog) extendIfStarted(due *tickDeadline, d time.Duration) {
	if at := due.Load(); at != 0 {
		due.CompareAndSwap(at, w.tickAfter(d))
	}
}

func (w *watchdog) tickAfter(d time.Duration) int64 {
	return w.tickCount.Load() + followerTimeoutTicks + int64(d/watchdogTick)
}

func (d *tickDeadline) stop()         { d.Store(0) }
func (d *tickDeadline) started() bool { return d.Load() != 0 }

func (d *tickDeadline) reached(now int64) bool {
	at := d.Load()
	return at != 0 && at <= now
}

// readWaitTicks measures how long a connection has been waiting for a read. It is 0 if no read is in progress, and
// otherwise one more than the number of watchdog ticks since the read began.
type readWaitTicks struct{ atomic.Int64 }

func (a *readWaitTicks) start() { a.Store(1) }
func (a *readWaitTicks) stop()  { a.Store(0) }

// tick counts one watchdog tick. It returns how many ticks have passed since the current read began, or 0 if there is
// none.
func (a *readWaitTicks) tick() int64 {
	if age := a.Load(); age > 0 && a.CompareAndSwap(age, age+1) {
		return age
	}
	return 0
}

func (s *Server) runWatchdog() {
	for ctxtime.Sleep(s.ctx, watchdogTick) == nil {
		s.tickWatchdog()
	}
}

// tickWatchdog abandons the connections that have an overdue request. It cancels their context, and responds to their
// Produce requests with REQUEST_TIMED_OUT. A handler that returns when its context ends can still send its response.
func (s *Server) tickWatchdog() {
	w := &s.watchdog
	for _, c := range w.abandonedConns {
		go c.closeAbandoned()
	}
	w.abandonedConns = nil
	if s.opts.Broker.View().Writable {
		s.probeDiskIfReadsHang()
		return
	}
	now := w.tickCount.Add(1)
	s.eachConn(func(c *conn) {
		r := c.pipeline.oldest()
		if c.Context.Err() == nil && (c.watchdogDeadline.reached(now) || (r != nil && r.watchdogDeadline.reached(now))) {
			c.cancel(nil)
			go c.timeOutPipeline()
			w.abandonedConns = append(w.abandonedConns, c)
		}
	})
}

// probeDiskIfReadsHang makes the leader write to the journal when a read has been waiting for ticksBeforeDiskProbe. A
// leader detects a hung disk and steps down only if a write hangs, and an idle leader writes nothing.
func (s *Server) probeDiskIfReadsHang() {
	probe := false
	s.eachConn(func(c *conn) { probe = c.readWaitTicks.tick() == ticksBeforeDiskProbe || probe })
	if probe {
		go s.groupCoordinator.ProbeDisk()
	}
}

// closeAbandoned resets the connection, so the client treats its remaining requests as having an unknown outcome. The
// connection keeps its memory and its slot until the engine has finished those requests.
func (c *conn) closeAbandoned() {
	c.abort()
	c.s.warnRateLimited(logevent.KafkaRequestAbandoned,
		"Kafka connection closed: a request is stuck, and this node does not lead", c.remoteAttr())
}
