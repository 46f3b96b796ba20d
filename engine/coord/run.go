package coord

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/wal"
)

// MaxRest is the longest that Run sleeps at a time while a timer is pending.
const MaxRest = delivery.MaxSleep

// maxInboxDrainsPerTurn bounds how often one turn drains the inboxes, which may fill again while it runs.
const maxInboxDrainsPerTurn = 8

// Run is the coordinator's goroutine. When ctx is done it handles what is queued, refuses what comes later and returns
// nil. It returns an error only if the coordinator cannot continue.
func (c *Coordinator) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, c.opts.Sleeper.Wake)()
	c.turnMu.Lock()
	defer c.turnMu.Unlock()
	c.Begin()
	stopLoops, inbox := c.startLoops(ctx), c.inboxes
	if c.loopsHaveGoroutines {
		inbox = inbox[:1]
	}
	for {
		next, due := c.runTurn()
		c.clock.PromiseNextRead(&c.nextTurnScheduled, due)
		c.metaLog.wakeJournals()
		if ctx.Err() != nil {
			stopLoops()
			c.End()
			return nil
		}
		if (due && next <= c.nodeStatus.leaseNow) || !inbox.Sleep() {
			continue
		}
		timeout := time.Duration(-1)
		c.wakeAt = wal.Never
		if due {
			timeout = min(max(next-c.nodeStatus.leaseNow-(c.opts.Now()-c.nodeStatus.monotonicNow), 0), MaxRest)
			c.wakeAt = next
		}
		c.runGoroutineAsleep = true
		c.turnMu.Unlock()
		c.opts.Sleeper.Sleep(timeout)
		c.turnMu.Lock()
		c.runGoroutineAsleep = false
		inbox.Awake()
	}
}

// Lend runs a turn of the coordinator on the caller's thread, if Run's goroutine is asleep. That is faster than waking
// the goroutine for a few requests or a small round. Lend does the same for each delivery loop. Afterwards the caller
// must wake the journals, in case a turn has proposed records. Any goroutine may call it.
func (c *Coordinator) Lend() {
	if !c.mailbox.queue.Empty() {
		c.tryInlineTurn()
	}
	for _, l := range c.loops.Loops() {
		l.Lend()
	}
}

func (c *Coordinator) tryInlineTurn() {
	dueEarlier := false
	if c.turnMu.TryLock() {
		// A callback may walk through all cursors. The caller would be silent meanwhile, and count as stalled.
		if c.runGoroutineAsleep && c.mailbox.queuedCallbackCount.Load() == 0 {
			next, due := c.runTurn()
			c.metaLog.journalsNeedWake = false
			dueEarlier = due && next < c.wakeAt
		}
		c.turnMu.Unlock()
	}
	if dueEarlier {
		c.mailbox.queue.Wake() // wake Run's goroutine, so that it shortens its sleep
	} else {
		c.mailbox.queue.Nudge() // wake it only if events are still queued
	}
}

// Begin applies the recovered trims and starts to lead or to follow. Call it before the first turn.
func (c *Coordinator) Begin() {
	c.readClocks()
	c.trims.reapplyAll()
	if c.nodeStatus.isFollower {
		c.topics.Load(c.meta)
		c.trims.watchTrimRows(c.loopHost.RequestPause)
		c.pauser.ensurePaused().KafkaTransactions().StartFollowing()
		return
	}
	c.proposeLeaderChange()
}

// Turn handles everything that is queued or due. It returns the time until the next timer is due, or a negative
// duration if there is none.
func (c *Coordinator) Turn() (next time.Duration) {
	at, due := c.runTurn()
	c.metaLog.wakeJournals()
	if !due || at == wal.Never {
		return -1
	}
	return max(at-c.nodeStatus.leaseNow, 0)
}

// End handles what is queued and refuses what comes later. Call it after the last Turn.
func (c *Coordinator) End() {
	for _, in := range c.inboxes {
		in.Close()
	}
	c.runTurn()
	c.metaLog.wakeJournals()
	c.pauser.ensurePaused().Close()
	c.resumeLoops()
}

// Queued reports whether the coordinator or a delivery loop has input waiting for the next turn.
func (c *Coordinator) Queued() bool { return !c.inboxes.all(delivery.Inbox.Empty) }

// Inbox returns the inboxes of the coordinator and its delivery loops as one. A caller that drives the coordinator with
// Turn uses it to sleep until there is input; see mpsc.Queue for the methods.
func (c *Coordinator) Inbox() interface {
	Sleep() bool
	Asleep() bool
	Awake()
} {
	return &c.inboxes
}

// Streaming reports whether consumers are receiving messages at a high rate. While they are, a delivery loop or event
// loop should not run another component's turn on its own thread, because deliveries would wait for that turn's disk
// writes. Any goroutine may call it.
func (c *Coordinator) Streaming() bool { return c.loops.SendingInBulk() }

func (c *Coordinator) readClocks() {
	c.nodeStatus.monotonicNow, c.nodeStatus.leaseNow, _ = c.clock.Read()
}

// runTurn handles everything that is queued or due, and returns when something is due next. If the delivery loops have
// no goroutines of their own, it also runs their turns, in journal order.
func (c *Coordinator) runTurn() (next time.Duration, due bool) {
	for range maxInboxDrainsPerTurn {
		if next, due = c.runCoordinatorTurn(); c.loopsHaveGoroutines {
			break
		}
		for _, l := range c.loops.Loops() {
			if at := l.Step(); at != wal.Never && (!due || at-c.nodeStatus.monotonicNow+c.nodeStatus.leaseNow < next) {
				next, due = at-c.nodeStatus.monotonicNow+c.nodeStatus.leaseNow, true
			}
		}
		if !c.Queued() {
			break
		}
	}
	return next, due
}

// runCoordinatorTurn handles the coordinator's own events and timers, and returns when the next timer is due.
func (c *Coordinator) runCoordinatorTurn() (next time.Duration, due bool) {
	defer c.sessions.flush()
	defer c.resumeLoops()
	c.loops.CoordinatorPulse.Beat()
	c.readClocks()
	c.handleQueuedEvents()
	c.admission.report()
	if !c.nodeStatus.isLeader() {
		return c.trims.tick()
	}
	c.features.proposePersistedLevel()
	c.topicIDs.recycleIDs()
	next, due = c.membership.tick()
	if at, settling := c.trimWriter.tick(); settling && (!due || at < next) {
		next, due = at, true
	}
	if at, limited := c.retention.tick(); limited && (!due || at < next) {
		next, due = at, true
	}
	if at, compacting := c.compaction.tick(); compacting && (!due || at < next) {
		next, due = at, true
	}
	if at, holding := c.heldDeliveries.tick(); holding && (!due || at < next) {
		next, due = at, true
	}
	return next, due && c.nodeStatus.frozenReason == ""
}

// handleQueuedEvents drains the inbox. While the delivery loops are paused, it repeats that as long as the inbox holds
// a barrier (see mailbox), because input for the loops is then being diverted here. Leaving that input for the next
// turn would cause another pause, and the pauses would repeat for as long as the load lasts.
func (c *Coordinator) handleQueuedEvents() {
	for range maxInboxDrainsPerTurn {
		c.events, c.pauser.pausedAndDrained = c.mailbox.queue.Drain(c.events), false
		for i := range c.events {
			c.loops.CoordinatorPulse.Beat()
			c.handleEvent(&c.events[i])
			if c.events[i].isBarrier {
				c.mailbox.queuedBarrierCount.Add(-1)
			}
		}
		if !c.loops.Paused() || !c.mailbox.HoldsBarrier() {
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
