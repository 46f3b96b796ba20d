package shard

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// inlineExecutor is a Device that supports turns on other threads; see the methods of ring.Ring.
type inlineExecutor interface {
	Execute(op *ring.Op)
	Sleep(timeout time.Duration) error
}

// inlineTurns passes a sleeping shard between its own goroutine and the threads that run its turns inline. During such
// a turn it also serves as the journal's wal.Disk. The shard calls it, and it never calls the shard.
type inlineTurns struct {
	// This group is all that it sees of the shard.
	cfg     *Config
	turnMu  *sync.Mutex
	inbox   *mpsc.Queue[inboxMessage]
	policy  *flushPolicy
	journal *wal.Journal
	disk    runloop.Device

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

// attach supplies the journal and its device, once both are open.
func (t *inlineTurns) attach(journal *wal.Journal, disk runloop.Device) {
	t.journal, t.disk = journal, disk
	t.executor, _ = disk.(inlineExecutor)
}

func (t *inlineTurns) supported() bool { return t.executor != nil }

// running reports whether an inline turn is under way.
func (t *inlineTurns) running() bool { return t.turnRunning.Load() }

// queue queues m for the shard. If small is set and the caller may run the shard's turn itself, a sleeping
// shard is not woken. The result inline is then true, and the caller must call Set.RunInline soon.
func (t *inlineTurns) queue(m inboxMessage, small bool) (ok, inline bool) {
	// Under contention the shard's thread does the write anyway, so it is woken at once. A follower's acknowledgement
	// needs no write and can still run inline. With a commit interval, RunInline wakes the shard.
	wake := t.policy.contended() && !t.cfg.HasCommitInterval &&
		(m.frame == nil || m.frame.kind != frameFlushed)
	if small && t.supported() && !wake {
		return t.inbox.Offer(m)
	}
	return t.inbox.Push(m), false
}

// allowedDuringSleep reports whether other threads may run turns during the sleep that the shard is about to begin.
func (t *inlineTurns) allowedDuringSleep() bool {
	if !t.supported() || t.policy.recovering() {
		return false
	}
	_, bytes := t.journal.Gathered()
	return t.journal.Idle() || (t.policy.writesBehind && bytes <= wal.DefaultInlineRoundBytes)
}

// sleep releases turnMu to other threads until a disk operation completes, the shard is woken, or the deadline in the
// parameter next arrives. Only the shard's goroutine may call it.
func (t *inlineTurns) sleep(next time.Duration) (err error) {
	idle := t.journal.Idle()
	t.shardAsleep, t.journalStepAt, t.wroteSinceJournalStep = true, next, false
	t.alarm.setDeadline(next)
	t.turnMu.Unlock()
	if idle {
		err = t.sleepUntilAlarm()
	} else {
		err = t.executor.Sleep(t.cfg.TimeoutUntil(t.alarm.arm())) // Wait would run completions without the lock
	}
	t.turnMu.Lock()
	t.shardAsleep = false
	t.submitQueuedOps()
	if !idle {
		t.disk.Poll()
	}
	return err
}

// sleepUntilAlarm waits for a wake-up or for the alarm's deadline, without holding turnMu. If another thread moves the
// deadline, it goes back to sleep without taking the lock. Holding the lock even briefly would keep a publish from
// running inline.
func (t *inlineTurns) sleepUntilAlarm() error {
	for {
		timeout := t.cfg.TimeoutUntil(t.alarm.arm())
		if timeout == 0 {
			return nil
		}
		if n, err := t.disk.Wait(timeout); err != nil || n > 0 || !t.inbox.Asleep() {
			return err
		}
	}
}

// tryLock takes turnMu for a thread that has just run the given number of turns, if there is work for another one. If
// it returns false, whatever is queued is left to the shard's goroutine or to the thread that holds the lock.
func (t *inlineTurns) tryLock(turnCount int) bool {
	switch {
	case !t.supported() || turnCount == maxInlineTurns:
		t.inbox.Nudge()
	case t.inbox.Empty():
	case t.turnMu.TryLock():
		return true
	case !t.running():
		t.inbox.Nudge()
	}
	return false
}

// unlock releases turnMu, and reports whether the coordinator must be woken at once for what the turn committed.
func (t *inlineTurns) unlock() (urgent bool) {
	urgent, t.mustWakeCoordinator = t.mustWakeCoordinator, false
	t.turnMu.Unlock()
	return urgent
}

// begin reports whether a turn may run now. If so, the caller must call end after the turn.
func (t *inlineTurns) begin(now time.Duration) bool {
	if !t.shardAsleep || !t.policy.reasonFor(now, 0).allowsInlineTurn() {
		return false
	}
	t.turnRunning.Store(true)
	return true
}

func (t *inlineTurns) end() { t.turnRunning.Store(false) }

// interceptWrites reports whether the turn may go on with the round that it has filled. If so, the journal's writes
// are queued here until finishWrites.
func (t *inlineTurns) interceptWrites(now time.Duration) bool {
	if _, bytes := t.journal.Gathered(); !t.policy.reasonFor(now, bytes).allowsInlineTurn() {
		return false
	}
	t.journal.SetDisk(t)
	return true
}

// finishWrites executes the queued writes, except on a leader, and returns the journal to its device. It reports
// whether it wrote anything, and the time afterwards.
func (t *inlineTurns) finishWrites() (wrote bool, now time.Duration) {
	wrote = !t.policy.writesBehind && t.Poll() > 0
	t.journal.SetDisk(t.disk)
	now = t.cfg.Now()
	if wrote {
		t.scheduleJournalStep(now, t.journal.Growing())
	}
	return wrote, now
}

// scheduleJournalStep sets when the shard's goroutine must call Journal.Step after an inline write: at most
// maxWakeDelay from now. An earlier deadline normally stays. Only the first write since the last Journal.Step postpones
// it, because that deadline was for work that the journal does after a pause in the writes. If growing is set, the
// journal is preparing a new file, and the deadline is never postponed.
func (t *inlineTurns) scheduleJournalStep(now time.Duration, growing bool) {
	if t.wroteSinceJournalStep || growing {
		t.journalStepAt = min(t.journalStepAt, now+maxWakeDelay)
	} else {
		t.journalStepAt = now + maxWakeDelay
	}
	t.wroteSinceJournalStep = true
}

// handBack tells the sleeping shard when its next turn is due, and reports whether it must be woken instead. The
// parameter workLeft is true if a backlog or a round remains.
func (t *inlineTurns) handBack(next time.Duration, workLeft bool) (wake bool) {
	if len(t.queuedOps) > 0 {
		t.delegatedWriteCount.Add(1)
		return true
	}
	// The completion of a write in flight wakes the shard.
	wakesLater := t.policy.writesBehind && t.journal.InFlight() > 0
	return t.alarm.setDeadline(min(next, t.journalStepAt)) || (workLeft && !wakesLater)
}

func (t *inlineTurns) Submit(op *ring.Op) { t.queuedOps = append(t.queuedOps, op) }

func (t *inlineTurns) Poll() (n int) {
	for ; len(t.queuedOps) > 0; n++ {
		op := t.queuedOps[0]
		t.queuedOps = append(t.queuedOps[:0], t.queuedOps[1:]...)
		t.executor.Execute(op)
	}
	return n
}

// submitQueuedOps passes the writes that inline turns have left to the shard's device. Only the shard's goroutine may
// call it.
func (t *inlineTurns) submitQueuedOps() {
	for _, op := range t.queuedOps {
		t.disk.Submit(op)
	}
	clear(t.queuedOps)
	t.queuedOps = t.queuedOps[:0]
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
