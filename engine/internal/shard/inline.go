package shard

import (
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// Inline execution. On an idle machine, the thread wake-ups for a single publish take as long as its disk write. So an
// event loop that has little work and finds the shard asleep runs the shard's turn on its own thread: it gathers,
// writes, commits, responds and delivers. A delivery loop does the same for its ledger records. Requests that arrive
// meanwhile wait in the sockets and form the next round. Under load the shards do not sleep, and nothing runs inline.
// contention.go covers the loads under which the shards sleep although inline execution is slower.

const (
	// maxInlineRequests and maxInlineBytes bound a batch that may run inline.
	maxInlineRequests = 32
	maxInlineBytes    = 32 << 10
	// maxInlineTurns limits a shard's consecutive inline turns. maxInlinePasses limits how often one call alternates
	// between the coordinator and the shards; an ACK needs three steps: delivery loop, shard, delivery loop. Remaining
	// work is left to the loops' own goroutines.
	maxInlineTurns  = 4
	maxInlinePasses = 3
	// If inline writes average more than slowInlineWriteThreshold, inline execution pauses for slowWriteInlinePause.
	// One write counts for at most maxInlineWriteSample.
	slowInlineWriteThreshold = time.Millisecond
	maxInlineWriteSample     = 4 * time.Millisecond
	slowWriteInlinePause     = 200 * time.Millisecond
)

// executor is a Device that can run an operation on any thread, see ring.Ring.Execute.
type executor interface {
	Execute(op *ring.Op)
}

// inlineDisk is the journal's wal.Disk during inline turns, and holds their state.
type inlineDisk struct {
	// executor runs the operations. It is nil if the device cannot run them on other threads.
	executor executor
	ops      []*ring.Op
	// shardAsleep is set while the shard's goroutine sleeps with no I/O in flight, so that other threads may run turns.
	shardAsleep bool
	// journalStepAt is when that goroutine must next call Journal.Step. wroteSinceJournalStep is set if an inline turn
	// has written since the last such call.
	journalStepAt         time.Duration
	wroteSinceJournalStep bool
	alarm                 alarm
	// averageWriteTime is the recent duration of inline writes. No turn runs inline before pausedUntil.
	averageWriteTime, pausedUntil time.Duration
	backlog                       socketBacklog
	// mustWakeCoordinator is set if an inline turn has committed something that the coordinator must see at once.
	mustWakeCoordinator bool
	// turnRunning is set while an inline turn runs; its thread checks the inbox again afterwards. It changes under
	// turnMu.
	turnRunning atomic.Bool
}

// alarm is a sleeping goroutine's deadline, which other threads move without a lock. Moving it later costs no wake-up:
// the sleeper finds out when its timer expires, and sleeps on.
type alarm struct {
	deadlineNs  atomic.Int64
	nextCheckAt atomic.Int64 // when the sleeper looks at due next, at the latest
}

// setDeadline sets the deadline, and reports whether the sleeper must be woken to meet it.
func (a *alarm) setDeadline(due time.Duration) (wake bool) {
	a.deadlineNs.Store(int64(due))
	return int64(due) < a.nextCheckAt.Load()
}

// arm returns when the sleeper must wake. It reads deadlineNs again in case a concurrent setDeadline saw the previous
// timer.
func (a *alarm) arm() time.Duration {
	due := a.deadlineNs.Load()
	a.nextCheckAt.Store(due)
	return time.Duration(min(due, a.deadlineNs.Load()))
}

func (d *inlineDisk) Submit(op *ring.Op) { d.ops = append(d.ops, op) }

func (d *inlineDisk) Poll() (n int) {
	for ; len(d.ops) > 0; n++ {
		op := d.ops[0]
		d.ops = append(d.ops[:0], d.ops[1:]...)
		d.executor.Execute(op)
	}
	return n
}

// wait sleeps until a completion, a wake-up or next. Unless the shard waits for the disk, other threads may run its
// turns meanwhile.
func (s *Shard) wait(next time.Duration) error {
	due := min(next, s.gatheringHold.deadline(s.cfg.Now()))
	timeout := s.sleepTimeout(due)
	allowInline := s.canInline() && s.journal.Idle() && timeout != 0 && !s.mustPoll() &&
		(s.repl == nil || s.repl.inSteadyState())
	if !allowInline {
		_, err := s.disk.Wait(timeout)
		return err
	}
	l := &s.inline
	l.shardAsleep, l.journalStepAt, l.wroteSinceJournalStep = true, next, false
	l.alarm.setDeadline(due)
	s.turnMu.Unlock()
	err := s.sleep()
	s.turnMu.Lock()
	l.shardAsleep = false
	return err
}

// sleep waits for a wake-up or the alarm, without holding turnMu. If it took that lock only to learn that the deadline
// has moved, a publish that arrived at that moment could not run inline.
func (s *Shard) sleep() error {
	for {
		timeout := s.cfg.Until(s.inline.alarm.arm())
		if timeout == 0 {
			return nil
		}
		if n, err := s.disk.Wait(timeout); err != nil || n > 0 || !s.inbox.Asleep() {
			return err
		}
	}
}

func (s *Shard) canInline() bool { return s.inline.executor != nil }

// runInline runs turns on the caller's thread if the shard sleeps and has something queued, and leaves the rest to the
// shard's goroutine. It reports whether the coordinator must see what was committed at once.
func (s *Shard) runInline() (urgent bool) {
	if !s.canInline() {
		s.inbox.Nudge()
		return false
	}
	for range maxInlineTurns {
		if s.inbox.Empty() {
			return urgent
		}
		if !s.turnMu.TryLock() {
			if !s.inline.turnRunning.Load() {
				s.inbox.Nudge()
			}
			return urgent
		}
		wake := s.inlineTurn()
		urgent = urgent || s.inline.mustWakeCoordinator
		s.inline.mustWakeCoordinator = false
		s.turnMu.Unlock()
		if wake {
			s.inbox.Rouse()
			return urgent
		}
	}
	s.inbox.Nudge()
	return urgent
}

// inlineTurn is turn on the caller's thread. It reports whether to wake the shard's goroutine, because work is left or
// an earlier deadline is due.
func (s *Shard) inlineTurn() (wake bool) {
	l := &s.inline
	now := s.cfg.Now()
	if !l.shardAsleep || now < l.pausedUntil || s.cfg.slowDisk.active.Load() {
		return true
	}
	l.turnRunning.Store(true)
	defer l.turnRunning.Store(false)
	s.drainInbox()
	s.fillRound()
	if !s.mayWriteInline() {
		return true
	}
	s.journal.SetDisk(l)
	s.submitRounds()
	s.flushClients() // for publishes that do not wait for the disk
	wrote := l.Poll() > 0
	s.journal.SetDisk(s.disk)
	began := now
	now = s.cfg.Now()
	if wrote {
		l.recordWrite(now, now-began)
		l.scheduleJournalStep(now, s.journal.Growing())
	}
	next := min(l.journalStepAt, s.gatheringHold.deadline(now))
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
		waited := s.cfg.contention.recordWrite(s.id, began, s.cfg.Now(), true)
		l.backlog.addInlineWrite(waited && s.repl != nil && !s.repl.leading)
	}
	return l.alarm.setDeadline(next) || (!s.idle() && !s.gatheringHold.active) || s.mustPoll()
}

// mayWriteInline reports whether an inline turn may write what it has taken in, if anything.
func (s *Shard) mayWriteInline() bool {
	_, bytes := s.journal.Gathered()
	switch {
	case bytes > wal.DefaultInlineRoundBytes || (s.repl != nil && !s.repl.inSteadyState()):
		return false
	case bytes == 0 && (s.repl == nil || s.repl.incomingRounds.Len() == 0):
		return true // there is nothing to write, as after a follower's acknowledgement
	}
	return !s.cfg.contention.exceedsWakeupCost.Load() && !s.inline.backlog.active()
}

// scheduleJournalStep is called after an inline write, after which the shard's goroutine must step the journal within
// maxWakeDelay. The first write may postpone a step that was due earlier, because the journal is no longer idle and
// need not write its idle mark yet. A growing journal keeps the earlier step.
func (l *inlineDisk) scheduleJournalStep(now time.Duration, growing bool) {
	if l.wroteSinceJournalStep || growing {
		l.journalStepAt = min(l.journalStepAt, now+maxWakeDelay)
	} else {
		l.journalStepAt = now + maxWakeDelay
	}
	l.wroteSinceJournalStep = true
}

// recordWrite adds a write's duration to the average.
func (l *inlineDisk) recordWrite(now, took time.Duration) {
	l.averageWriteTime += (min(took, maxInlineWriteSample) - l.averageWriteTime) / 8
	if l.averageWriteTime > slowInlineWriteThreshold {
		l.averageWriteTime, l.pausedUntil = 0, now+slowWriteInlinePause
	}
}

// RunInline handles, on the caller's thread, work that was queued without a wake-up. control means that work was queued
// for the coordinator too.
//
// If that work commits a round, or contention leaves the write to the shard's thread, RunInline pauses for the rest of
// interval. Requests gather in the sockets meanwhile and share the next flush. Holding the round open instead would
// wake a thread for each of them.
func (set Set) RunInline(control bool, interval time.Duration) {
	cfg := set[0].cfg
	if interval == 0 || cfg.Stepped || cfg.Coordinator.Streaming() {
		set.runInline(control)
		return
	}
	began, before := cfg.Now(), set.committedRounds()
	set.runInline(control)
	// Only writes lower the contention, so it is out of date once they have stopped.
	writing := began-time.Duration(cfg.contention.lastWriteEndedNs.Load()) < 2*interval+slowFlushThreshold
	if set.committedRounds() == before && !(writing && cfg.contention.exceedsWakeupCost.Load()) {
		return
	}
	// time.Sleep would round up to a millisecond.
	left := unix.NsecToTimespec(int64(max(interval-(cfg.Now()-began), 0)))
	for errors.Is(unix.Nanosleep(&left, &left), unix.EINTR) {
		continue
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

// committedRounds returns the number of rounds that all shards have committed.
func (set Set) committedRounds() (n uint64) {
	for _, s := range set {
		n += s.stats.Rounds.Load()
	}
	return n
}

// queueForInlineTurn queues a small message without waking a sleeping shard, if turns can run inline. It then reports
// inline, and the caller must call Set.RunInline soon.
func (s *Shard) queueForInlineTurn(m message, small bool) (ok, inline bool) {
	// Under contention, the shard's thread writes anyway. Only a follower's acknowledgement needs no write.
	wake := s.cfg.contention.exceedsWakeupCost.Load() && !s.cfg.Paced && (m.frame == nil || m.frame.kind != frameFlushed)
	if small && s.canInline() && !wake {
		return s.inbox.Offer(m)
	}
	return s.inbox.Push(m), false
}
