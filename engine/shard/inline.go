package shard

import (
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// This file implements inline execution. On an idle machine, the thread wake-ups for a single publish take as long as
// its disk write. So an event loop that has little work and finds the shard asleep runs the shard's turn on its own
// thread: it fills a round, writes it, commits it, responds and delivers. A delivery loop does the same for its ledger
// records. Requests that arrive meanwhile wait in the sockets and form the next round.
//
// A leader's inline turn never waits for the disk. It sends the round to the followers, and leaves the write to the
// shard's goroutine, which owns the ring. Further turns can run inline during that write, so the thread that reads a
// follower's acknowledgement also commits and delivers.
//
// Under heavy load the shards do not sleep, so nothing runs inline. At some lighter loads the shards sleep although
// inline execution is slower; flushPolicy detects those loads.

const (
	// maxInlineRequests and maxInlineBytes bound a batch that may run inline.
	maxInlineRequests = 32
	maxInlineBytes    = 32 << 10
	// Appends have higher limits. Their thread serves one connection, so its turn delays no other client's requests.
	maxInlineAppends     = 128
	maxInlineAppendBytes = wal.DefaultInlineRoundBytes
	// maxInlineTurns limits a shard's consecutive inline turns. maxInlinePasses limits how often one call of RunInline
	// alternates between the coordinator and the shards. An ACK needs three steps: the delivery loop, the shard, and
	// the delivery loop again. Any remaining work is left to the loops' own goroutines.
	maxInlineTurns  = 4
	maxInlinePasses = 3
)

// inlineExecutor is a Device that supports turns on other threads; see the methods of ring.Ring.
type inlineExecutor interface {
	Execute(op *ring.Op)
	Sleep(timeout time.Duration) error
}

// inlineTurnState holds the state of inline turns: turns of the shard that another thread runs while the shard sleeps.
// During such a turn it also serves as the journal's wal.Disk.
type inlineTurnState struct {
	// executor runs the operations. It is nil if the device cannot run them on other threads.
	executor inlineExecutor
	// queuedOps holds the journal's writes until Poll executes them, or the shard's goroutine submits them.
	queuedOps []*ring.Op
	// delegatedWriteCount counts the turns that left a write to the shard's goroutine.
	delegatedWriteCount atomic.Uint64
	// shardAsleep is set while the shard's goroutine sleeps and other threads may run turns.
	shardAsleep bool
	// journalStepAt is when the shard's goroutine must next call Journal.Step. wroteSinceJournalStep is set if an
	// inline turn has written since the last such call.
	journalStepAt         time.Duration
	wroteSinceJournalStep bool
	alarm                 movableAlarm
	// mustWakeCoordinator is set if an inline turn has committed something that the coordinator must see at once.
	mustWakeCoordinator bool
	// turnRunning is set while an inline turn runs. Other threads need not wake the shard then, because the turn's
	// thread checks the inbox again afterwards. It changes only under turnMu.
	turnRunning atomic.Bool
}

// movableAlarm is a sleeping goroutine's deadline, which other threads can move without a lock. Moving it later needs
// no wake-up: when the old timer expires, the sleeper reads the new deadline and goes back to sleep.
type movableAlarm struct {
	deadlineNs  atomic.Int64
	nextCheckAt atomic.Int64 // the latest time at which the sleeper reads deadlineNs again
}

// setDeadline sets the deadline, and reports whether the sleeper must be woken to meet it.
func (a *movableAlarm) setDeadline(due time.Duration) (wake bool) {
	a.deadlineNs.Store(int64(due))
	return int64(due) < a.nextCheckAt.Load()
}

// arm records when the sleeper will next wake, and returns that time. It reads deadlineNs twice, because a concurrent
// setDeadline may have compared with the previous nextCheckAt and decided not to wake the sleeper.
func (a *movableAlarm) arm() time.Duration {
	due := a.deadlineNs.Load()
	a.nextCheckAt.Store(due)
	return time.Duration(min(due, a.deadlineNs.Load()))
}

func (d *inlineTurnState) Submit(op *ring.Op) { d.queuedOps = append(d.queuedOps, op) }

func (d *inlineTurnState) Poll() (n int) {
	for ; len(d.queuedOps) > 0; n++ {
		op := d.queuedOps[0]
		d.queuedOps = append(d.queuedOps[:0], d.queuedOps[1:]...)
		d.executor.Execute(op)
	}
	return n
}

// submitQueuedOps passes the writes that inline turns have left to the shard's device. Only the shard's goroutine may
// call it.
func (d *inlineTurnState) submitQueuedOps(disk runloop.Device) {
	for _, op := range d.queuedOps {
		disk.Submit(op)
	}
	clear(d.queuedOps)
	d.queuedOps = d.queuedOps[:0]
}

// waitForWork sleeps until a disk operation completes, the shard is woken, or the deadline in the parameter next
// arrives. Other threads may run the shard's turns inline meanwhile, if allowsInlineTurns says so.
func (s *Shard) waitForWork(next time.Duration) (err error) {
	if timeout := s.sleepTimeout(next); timeout == 0 || !s.allowsInlineTurns() {
		_, err = s.disk.Wait(timeout)
		return err
	}
	l, idle := &s.inlineState, s.journal.Idle()
	l.shardAsleep, l.journalStepAt, l.wroteSinceJournalStep = true, next, false
	l.alarm.setDeadline(next)
	s.turnMu.Unlock()
	if idle {
		err = s.sleepUntilAlarm()
	} else {
		err = l.executor.Sleep(s.cfg.TimeoutUntil(l.alarm.arm())) // Wait would run completions without the lock
	}
	s.turnMu.Lock()
	l.shardAsleep = false
	l.submitQueuedOps(s.disk)
	if !idle {
		s.disk.Poll()
	}
	return err
}

// allowsInlineTurns reports whether other threads may run turns during the sleep that the shard is about to begin.
func (s *Shard) allowsInlineTurns() bool {
	if !s.inlineState.supported() || s.mustPoll() || (s.repl != nil && !s.repl.role.inSteadyState()) {
		return false
	}
	_, bytes := s.journal.Gathered()
	return s.journal.Idle() || (s.writesBehind && bytes <= wal.DefaultInlineRoundBytes)
}

// sleepUntilAlarm waits for a wake-up or for the alarm's deadline, without holding turnMu. If another thread moves the
// deadline, it goes back to sleep without taking the lock. Holding the lock even briefly would keep a publish from
// running inline.
func (s *Shard) sleepUntilAlarm() error {
	for {
		timeout := s.cfg.TimeoutUntil(s.inlineState.alarm.arm())
		if timeout == 0 {
			return nil
		}
		if n, err := s.disk.Wait(timeout); err != nil || n > 0 || !s.inbox.Asleep() {
			return err
		}
	}
}

func (d *inlineTurnState) supported() bool { return d.executor != nil }

// runInline runs turns on the caller's thread if the shard sleeps and has something queued, and leaves the rest to the
// shard's goroutine. It returns true if the coordinator must be woken at once for what was committed.
func (s *Shard) runInline() (urgent bool) {
	if !s.inlineState.supported() {
		s.inbox.Nudge()
		return false
	}
	for range maxInlineTurns {
		if s.inbox.Empty() {
			return urgent
		}
		if !s.turnMu.TryLock() {
			if !s.inlineState.turnRunning.Load() {
				s.inbox.Nudge()
			}
			return urgent
		}
		wake := s.inlineTurn()
		urgent = urgent || s.inlineState.mustWakeCoordinator
		s.inlineState.mustWakeCoordinator = false
		s.turnMu.Unlock()
		if wake {
			s.inbox.Rouse()
			return urgent
		}
	}
	s.inbox.Nudge()
	return urgent
}

// inlineTurn runs one turn of the shard on the caller's thread, which holds turnMu. It reports whether the shard's
// goroutine must be woken, because work is left or because its deadline has moved earlier.
func (s *Shard) inlineTurn() (wake bool) {
	l := &s.inlineState
	now := s.cfg.Now()
	if !l.shardAsleep || !s.decideFlush(now, 0).allowsInlineTurn() {
		return true
	}
	l.turnRunning.Store(true)
	defer l.turnRunning.Store(false)
	s.drainInbox()
	s.fillRound()
	if _, bytes := s.journal.Gathered(); !s.decideFlush(now, bytes).allowsInlineTurn() {
		return true
	}
	s.journal.SetDisk(l)
	s.submitRounds()
	s.flushClients() // send the OKs that need no flush before the write blocks
	wrote := !s.writesBehind && l.Poll() > 0
	s.journal.SetDisk(s.disk)
	began := now
	now = s.cfg.Now()
	if wrote {
		l.scheduleJournalStep(now, s.journal.Growing())
	}
	next := l.journalStepAt
	if s.repl != nil {
		next = min(next, s.repl.sendAfterDiskPoll(now))
	}
	s.flushClients()
	if s.wakeCoordAndStoreAt != 0 && now >= s.wakeCoordAndStoreAt {
		s.wakeCoordAndStore()
	}
	if s.wakeCoordAndStoreAt != 0 {
		next = min(next, s.wakeCoordAndStoreAt)
	}
	if wrote {
		s.flushPolicy.recordInlineTurn(began, now, s.cfg.Now(), s.repl.follower() != nil)
	}
	if len(l.queuedOps) > 0 {
		l.delegatedWriteCount.Add(1)
		return true
	}
	// The completion of a write in flight wakes the shard.
	wakesLater := s.writesBehind && s.journal.InFlight() > 0
	return l.alarm.setDeadline(next) || (!s.hasNoPendingWork() && !wakesLater) || s.mustPoll()
}

// decideFlush asks the policy about a round of the given size, and about any rounds that a peer has sent.
func (s *Shard) decideFlush(now time.Duration, bytes int) flushReason {
	f := s.repl.follower()
	return s.flushPolicy.decide(flushConditions{
		now: now, gatheredBytes: bytes, hasWrite: bytes > 0 || (f != nil && f.incomingRounds.Len() > 0),
		leads: s.writesBehind, recovering: s.repl != nil && !s.repl.role.inSteadyState(),
		streaming: s.coord.Streaming(),
	})
}

// countFlushReason counts the gathering round, which is about to be sealed.
func (s *Shard) countFlushReason() {
	reason := flushInline
	switch {
	case s.writesBehind:
		reason = flushLeader
	case !s.inlineState.turnRunning.Load():
		_, bytes := s.journal.Gathered()
		reason = s.decideFlush(s.cfg.Now(), bytes)
		if reason == flushInline {
			reason = flushShardAwake
		}
	}
	s.stats.RoundCountByFlushReason[reason].Add(1)
}

// scheduleJournalStep sets when the shard's goroutine must call Journal.Step after an inline write: at most
// maxWakeDelay from now. An earlier deadline normally stays. Only the first write since the last Journal.Step postpones
// it, because that deadline was for work that the journal does after a pause in the writes. If growing is set, the
// journal is preparing a new file, and the deadline is never postponed.
func (l *inlineTurnState) scheduleJournalStep(now time.Duration, growing bool) {
	if l.wroteSinceJournalStep || growing {
		l.journalStepAt = min(l.journalStepAt, now+maxWakeDelay)
	} else {
		l.journalStepAt = now + maxWakeDelay
	}
	l.wroteSinceJournalStep = true
}

// RunInline handles, on the caller's thread, work that was queued without a wake-up. The parameter control is true if
// work was also queued for the coordinator or a delivery loop.
//
// RunInline sleeps for the rest of the commit interval if the work committed a round, or left its write to the shard's
// thread. Requests accumulate in the sockets meanwhile and share the next flush. Holding the round open instead
// would wake a thread for each request.
func (set Set) RunInline(control bool, interval time.Duration) {
	cfg := set[0].cfg
	if interval == 0 || cfg.Simulated || cfg.Coordinator.Streaming() {
		set.runInline(control)
		return
	}
	began, before := cfg.Now(), set.roundActivity()
	set.runInline(control)
	if set.roundActivity() == before && !set[0].flushPolicy.contendedSince(began-2*interval-slowFlushThreshold) {
		return
	}
	// time.Sleep would round up to a millisecond.
	left := unix.NsecToTimespec(int64(max(interval-(cfg.Now()-began), 0)))
	for errors.Is(unix.Nanosleep(&left, &left), unix.EINTR) {
		continue
	}
}

// RunLogInline is RunInline for a peer's frame. It leaves the other logs' frames to their own readers, so that those
// write in parallel. Other shards take a turn only if the coordinator had work, which may concern any of them.
func (set Set) RunLogInline(log int) {
	if s := set[log]; s.coord.Streaming() {
		s.inbox.Nudge()
	} else if s.runInline() {
		set.runInline(true)
	}
}

func (set Set) runInline(control bool) {
	c := set[0].coord
	if c.Streaming() {
		c.Nudge()
		for _, s := range set {
			s.inbox.Nudge()
		}
		return
	}
	for range maxInlinePasses {
		if control {
			c.Lend()
		}
		control = false
		for _, s := range set {
			control = s.runInline() || control
		}
		if !control {
			return
		}
	}
	c.Nudge()
}

// roundActivity returns a number that grows whenever a shard commits a round, or a leader's inline turn starts one.
func (set Set) roundActivity() (n uint64) {
	for _, s := range set {
		n += s.stats.CommittedRoundCount.Load() + s.inlineState.delegatedWriteCount.Load()
	}
	return n
}

// queueForInlineTurn queues m for the shard. If small is set and the caller may run the shard's turn itself, a sleeping
// shard is not woken. The result inline is then true, and the caller must call Set.RunInline soon.
func (s *Shard) queueForInlineTurn(m inboxMessage, small bool) (ok, inline bool) {
	// Under contention the shard's thread does the write anyway, so it is woken at once. A follower's acknowledgement
	// needs no write and can still run inline. With a commit interval, RunInline wakes the shard.
	wake := s.flushPolicy.contended() && !s.cfg.HasCommitInterval &&
		(m.frame == nil || m.frame.kind != frameFlushed)
	if small && s.inlineState.supported() && !wake {
		return s.inbox.Offer(m)
	}
	return s.inbox.Push(m), false
}
