package kafka

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// When a leader's term ends, the engine refuses the requests that it holds. With a hung disk it cannot, and the thread
// that hangs may be a connection's own goroutine. The watchdog ends such requests from outside, whatever they wait for.
// It keeps watching after the term, because a later request can wait for memory or a lock that a hung one holds.

const (
	watchdogTick = 250 * time.Millisecond
	// leaderTicks gives the engine at least 500 ms after the end of a term to refuse a request.
	leaderTicks = 3
	// followerTicks is for requests that arrive outside a term. It outlasts api.Call.AwaitLeader.
	followerTicks = 16
	// probeTicks is how long a read waits on a leader before the watchdog tests the disk.
	probeTicks = 3
)

// watchdog is a clock that runs only while this node does not lead. It counts ticks rather than time, so a process that
// was paused does not find its requests overdue.
type watchdog struct {
	ticks atomic.Int64
	// abandoned are the connections that stay open until the next tick, for their last responses.
	abandoned []*conn
}

// tickDeadline is the tick at which a request is overdue, or 0 while it does not wait for the broker.
type tickDeadline struct{ atomic.Int64 }

// start begins the wait of a request. leads says whether the request found this node leading.
func (w *watchdog) start(due *tickDeadline, leads bool) {
	if leads {
		due.Store(w.ticks.Load() + leaderTicks)
	} else {
		due.Store(w.ticks.Load() + followerTicks)
	}
}

// extend restarts the wait of a request that may take the time given outside a term.
func (w *watchdog) extend(due *tickDeadline, d time.Duration) {
	due.Store(w.ticks.Load() + followerTicks + int64(d/watchdogTick))
}

func (d *tickDeadline) stop()         { d.Store(0) }
func (d *tickDeadline) started() bool { return d.Load() != 0 }

func (d *tickDeadline) reached(now int64) bool {
	at := d.Load()
	return at != 0 && at <= now
}

// readAge is 0 unless a connection waits for the engine to read, and then one more than the ticks since it began.
type readAge struct{ atomic.Int64 }

func (a *readAge) start() { a.Store(1) }
func (a *readAge) stop()  { a.Store(0) }

// tick returns how many ticks the current read has seen.
func (a *readAge) tick() int64 {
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

// tickWatchdog abandons the connections that have an overdue request. Their Produce requests time out, and a handler
// that heeds its context still responds.
func (s *Server) tickWatchdog() {
	w := &s.watchdog
	for _, c := range w.abandoned {
		go c.closeAbandoned()
	}
	w.abandoned = nil
	if s.opts.Broker.View().Writable {
		s.probeIfReadsHang()
		return
	}
	now := w.ticks.Add(1)
	s.eachConn(func(c *conn) {
		r := c.pipeline.oldest()
		if c.Context.Err() == nil && (c.watchdogDeadline.reached(now) || (r != nil && r.watchdogDeadline.reached(now))) {
			c.cancel(nil)
			go c.timeOutPipeline()
			w.abandoned = append(w.abandoned, c)
		}
	})
}

// probeIfReadsHang writes to the journal, once for a read that takes long. Only a write that hangs ends a term, and an
// idle leader makes none.
func (s *Server) probeIfReadsHang() {
	probe := false
	s.eachConn(func(c *conn) { probe = c.readAge.tick() == probeTicks || probe })
	if probe {
		go s.groups.WriteBarrier()
	}
}

// closeAbandoned resets the connection, so the client treats its remaining requests as having an unknown outcome. The
// connection keeps its memory and its slot until the engine has finished those requests.
func (c *conn) closeAbandoned() {
	if c.fetcher.usedFiles.Load() {
		_ = c.tcp.CloseWrite() // closing waits for a sendfile that hangs
	}
	c.closeWithReset()
	c.s.warn(logevent.KafkaRequestAbandoned, "Kafka connection closed: a request is stuck, and this node does not lead",
		c.remoteAttr())
}
