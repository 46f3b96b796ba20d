package coord

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/wal"
)

// MaxRest is how long Run sleeps at most while something is due later.
const MaxRest = delivery.MaxRest

// maxPasses bounds how often one turn goes back for what was queued meanwhile.
const maxPasses = 8

// Run is the coordinator's goroutine. When ctx is done it handles what is queued, refuses what comes later and returns
// nil. It returns an error only if the coordinator cannot continue.
func (c *Coordinator) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, c.opts.Sleeper.Wake)()
	c.driving.Lock()
	defer c.driving.Unlock()
	c.Begin()
	stopLoops, inbox := c.runLoops(ctx), c.inboxes
	if c.concurrent {
		inbox = inbox[:1]
	}
	for {
		next, due := c.turn()
		c.clock.Rest(&c.resting, due)
		c.metaLog.flush()
		if ctx.Err() != nil {
			stopLoops()
			c.End()
			return nil
		}
		if due && next <= c.status.now || !inbox.Sleep() {
			continue
		}
		timeout := time.Duration(-1)
		c.wakeAt = wal.Never
		if due {
			timeout = min(max(next-c.status.now-(c.opts.Now()-c.status.real), 0), MaxRest)
			c.wakeAt = next
		}
		c.asleep = true
		c.driving.Unlock()
		c.opts.Sleeper.Sleep(timeout)
		c.driving.Lock()
		c.asleep = false
		inbox.Awake()
	}
}

// Lend runs a turn inline, on the caller's thread, if Run's goroutine sleeps: waking it takes longer than handling a
// few requests or a small round. It does the same for each delivery loop. The caller must wake the journals for what
// was proposed. Any goroutine may call it.
func (c *Coordinator) Lend() {
	if !c.mailbox.queue.Empty() {
		c.turnInline()
	}
	for _, l := range c.loops.Loops() {
		l.Lend()
	}
}

func (c *Coordinator) turnInline() {
	early := false
	if c.driving.TryLock() {
		if c.asleep {
			next, due := c.turn()
			c.metaLog.unflushed = false
			early = due && next < c.wakeAt
		}
		c.driving.Unlock()
	}
	if early {
		c.mailbox.queue.Rouse() // to shorten its sleep
	} else {
		c.mailbox.queue.Nudge() // for what is queued without a wake-up
	}
}

// Begin precedes the first turn.
func (c *Coordinator) Begin() {
	c.readClocks()
	c.trims.reapply()
	if c.status.standby {
		c.topics.Load(c.meta)
		c.trims.follow(c.host.RequestPause)
		c.pauser.paused().KafkaTransactions().Follow()
		return
	}
	c.proposeLeader()
}

// Turn handles everything that is queued or due, and returns the time until something is due next; negative: never.
func (c *Coordinator) Turn() (next time.Duration) {
	at, due := c.turn()
	c.metaLog.flush()
	if !due || at == wal.Never {
		return -1
	}
	return max(at-c.status.now, 0)
}

// End follows the last Turn. It handles what is queued and refuses what comes later.
func (c *Coordinator) End() {
	for _, in := range c.inboxes {
		in.Close()
	}
	c.turn()
	c.metaLog.flush()
	c.pauser.paused().Close()
	c.resumeLoops()
}

// Queued reports whether something waits for the next turn.
func (c *Coordinator) Queued() bool { return !c.inboxes.all(delivery.Inbox.Empty) }

// Inbox is what wakes a coordinator that is driven by Turn.
func (c *Coordinator) Inbox() interface {
	Sleep() bool
	Asleep() bool
	Awake()
} {
	return &c.inboxes
}

// Streaming reports whether consumers are receiving heavily. Nothing should run inline then, because deliveries would
// wait while a delivery loop's or an event loop's thread writes to the disk. Any goroutine may call it.
func (c *Coordinator) Streaming() bool { return c.loops.Streaming() }

func (c *Coordinator) readClocks() { c.status.real, c.status.now, _ = c.clock.Read() }

// turn handles everything that is queued or due, and returns when something is due next. Delivery loops without
// goroutines take their turns here, in journal order.
func (c *Coordinator) turn() (next time.Duration, due bool) {
	for range maxPasses {
		if next, due = c.ownTurn(); c.concurrent {
			break
		}
		for _, l := range c.loops.Loops() {
			if at := l.Step(); at != wal.Never && (!due || at-c.status.real+c.status.now < next) {
				next, due = at-c.status.real+c.status.now, true
			}
		}
		if !c.Queued() {
			break
		}
	}
	return next, due
}

// ownTurn is turn without the delivery loops.
func (c *Coordinator) ownTurn() (next time.Duration, due bool) {
	defer c.sessions.flush()
	defer c.resumeLoops()
	c.loops.HostPulse.Beat()
	c.readClocks()
	c.receive()
	if !c.status.isLeader() {
		return c.trims.tick()
	}
	c.features.proposeLevel()
	c.ids.recycle()
	next, due = c.members.tick()
	if at, settling := c.trimWriter.tick(); settling && (!due || at < next) {
		next, due = at, true
	}
	if at, limited := c.retention.tick(); limited && (!due || at < next) {
		next, due = at, true
	}
	if at, compacting := c.compaction.tick(); compacting && (!due || at < next) {
		next, due = at, true
	}
	if at, holding := c.held.tick(); holding && (!due || at < next) {
		next, due = at, true
	}
	return next, due && c.status.frozen == ""
}

// receive handles the queued events. It goes back for input that took a detour while it waited for a pause. Left for
// the next turn, that input would cause another pause, and so on for as long as the load lasts.
func (c *Coordinator) receive() {
	for range maxPasses {
		c.events, c.pauser.caughtUp = c.mailbox.queue.Drain(c.events), false
		for i := range c.events {
			c.loops.HostPulse.Beat()
			if c.handle(&c.events[i]); c.events[i].barrier {
				c.mailbox.barriers.Add(-1)
			}
		}
		if !c.loops.Paused() || !c.mailbox.Detouring() {
			return
		}
	}
}

// channelSleeper is the default Sleeper.
type channelSleeper chan struct{}

func (s channelSleeper) Wake() {
	select {
	case s <- struct{}{}:
	default:
	}
}

func (s channelSleeper) Sleep(timeout time.Duration) {
	var expired <-chan time.Time
	if timeout >= 0 {
		timer := time.NewTimer(timeout)
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-s:
	case <-expired:
	}
}
