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
// contention.go covers the loads under which they would.

const (
	// inlineRequests and inlineBytes bound a batch that may run inline.
	inlineRequests = 32
	inlineBytes    = 32 << 10
	// inlineTurns bounds a shard's consecutive inline turns. inlinePasses bounds the alternations between coordinator
	// and shards; an ACK takes delivery, shard, delivery. The loops' own goroutines do the rest.
	inlineTurns  = 4
	inlinePasses = 3
	// If inline writes average more than slowWrite, inline execution pauses for inlinePause. One write counts for at
	// most worstWrite.
	slowWrite   = time.Millisecond
	worstWrite  = 4 * time.Millisecond
	inlinePause = 200 * time.Millisecond
)

// executor is a Device that can run an operation on any thread, see ring.Ring.Execute.
type executor interface {
	Execute(op *ring.Op)
}

// inlineDisk is the journal's wal.Disk during inline turns, and holds their state.
type inlineDisk struct {
	// on runs the operations. It is nil if the device cannot run them on other threads.
	on  executor
	ops []*ring.Op
	// available: the shard's goroutine sleeps, and has nothing at the disk.
	available bool
	// stepAt is when that goroutine must step the journal. wrote: an inline turn has written since it last did.
	stepAt time.Duration
	wrote  bool
	alarm  alarm
	// average is the recent duration of inline writes. No turn runs inline before pausedUntil.
	average, pausedUntil time.Duration
	backlog              socketBacklog
	// urgent: an inline turn has committed something that the coordinator must see at once.
	urgent bool
	// active: an inline turn is running, and its thread checks the inbox again afterwards. It is set under driving.
	active atomic.Bool
}

// alarm is a sleeping goroutine's deadline, which other threads move without a lock. Moving it later costs no wake-up:
// the sleeper finds out when its timer expires, and sleeps on.
type alarm struct {
	due   atomic.Int64
	timer atomic.Int64 // when the sleeper looks at due next, at the latest
}

// move sets the deadline, and reports whether the sleeper must be woken to meet it.
func (a *alarm) move(due time.Duration) (wake bool) {
	a.due.Store(int64(due))
	return int64(due) < a.timer.Load()
}

// arm returns when the sleeper must wake. It reads due again in case a concurrent move saw the previous timer.
func (a *alarm) arm() time.Duration {
	due := a.due.Load()
	a.timer.Store(due)
	return time.Duration(min(due, a.due.Load()))
}

func (d *inlineDisk) Submit(op *ring.Op) { d.ops = append(d.ops, op) }

func (d *inlineDisk) Poll() (n int) {
	for ; len(d.ops) > 0; n++ {
		op := d.ops[0]
		d.ops = append(d.ops[:0], d.ops[1:]...)
		d.on.Execute(op)
	}
	return n
}

// wait sleeps until a completion, a wake-up or next. Unless the shard waits for the disk, other threads may run its
// turns meanwhile.
func (s *Shard) wait(next time.Duration) error {
	due := min(next, s.hold.deadline(s.cfg.Now()))
	timeout := s.timeout(due)
	share := s.canInline() && s.journal.Idle() && timeout != 0 && !s.mustPoll() && (s.repl == nil || s.repl.steady())
	if !share {
		_, err := s.disk.Wait(timeout)
		return err
	}
	l := &s.inline
	l.available, l.stepAt, l.wrote = true, next, false
	l.alarm.move(due)
	s.driving.Unlock()
	err := s.sleep()
	s.driving.Lock()
	l.available = false
	return err
}

// sleep waits for a wake-up or the alarm, without driving. Taking that lock only to learn that the deadline has moved
// would send a publish that arrives meanwhile through the shard's goroutine.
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

func (s *Shard) canInline() bool { return s.inline.on != nil }

// runInline runs turns on the caller's thread if the shard sleeps and has something queued, and leaves the rest to the
// shard's goroutine. It reports whether the coordinator must see what was committed at once.
func (s *Shard) runInline() (urgent bool) {
	if !s.canInline() {
		s.inbox.Nudge()
		return false
	}
	for range inlineTurns {
		if s.inbox.Empty() {
			return urgent
		}
		if !s.driving.TryLock() {
			if !s.inline.active.Load() {
				s.inbox.Nudge()
			}
			return urgent
		}
		rouse := s.inlineTurn()
		urgent = urgent || s.inline.urgent
		s.inline.urgent = false
		s.driving.Unlock()
		if rouse {
			s.inbox.Rouse()
			return urgent
		}
	}
	s.inbox.Nudge()
	return urgent
}

// inlineTurn is turn on the caller's thread. It reports whether to wake the shard's goroutine, because work is left or
// an earlier deadline is due.
func (s *Shard) inlineTurn() (rouse bool) {
	l := &s.inline
	now := s.cfg.Now()
	if !l.available || now < l.pausedUntil || s.cfg.slow.on.Load() {
		return true
	}
	l.active.Store(true)
	defer l.active.Store(false)
	s.take()
	s.gather()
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
		l.account(now, now-began)
		l.scheduleStep(now, s.journal.Growing())
	}
	next := min(l.stepAt, s.hold.deadline(now))
	if s.repl != nil {
		next = min(next, s.repl.afterPoll(now))
	}
	s.flushClients()
	if s.nudgeAt != 0 && now >= s.nudgeAt {
		s.nudge()
	}
	if s.nudgeAt != 0 {
		next = min(next, s.nudgeAt)
	}
	if wrote {
		waited := s.cfg.contention.add(s.id, began, s.cfg.Now(), true)
		l.backlog.addInline(waited && s.repl != nil && !s.repl.leading)
	}
	return l.alarm.move(next) || !s.idle() && !s.hold.active || s.mustPoll()
}

// mayWriteInline reports whether an inline turn may write what it has taken in, if anything.
func (s *Shard) mayWriteInline() bool {
	_, bytes := s.journal.Gathered()
	switch {
	case bytes > wal.DefaultInlineRoundBytes || s.repl != nil && !s.repl.steady():
		return false
	case bytes == 0 && (s.repl == nil || s.repl.incoming.Len() == 0):
		return true // only a follower's acknowledgement, for example
	}
	return !s.cfg.contention.high.Load() && !s.inline.backlog.exists()
}

// scheduleStep follows an inline write, after which the shard's goroutine must step the journal within nudgeAfter. An
// earlier step is needed only by a journal that grows: the write has put off the mark of a quiet journal.
func (l *inlineDisk) scheduleStep(now time.Duration, growing bool) {
	if l.wrote || growing {
		l.stepAt = min(l.stepAt, now+nudgeAfter)
	} else {
		l.stepAt = now + nudgeAfter
	}
	l.wrote = true
}

// account adds a write's duration to the average.
func (l *inlineDisk) account(now, took time.Duration) {
	l.average += (min(took, worstWrite) - l.average) / 8
	if l.average > slowWrite {
		l.average, l.pausedUntil = 0, now+inlinePause
	}
}

// RunInline handles, on the caller's thread, work that was queued without a wake-up. control says that the coordinator
// got some too.
//
// If that commits a round, or would have but for contention, it pauses for the rest of interval. Requests gather in the
// sockets meanwhile and share the next flush. Holding the round open instead would wake a thread for each of them.
func (set Set) RunInline(control bool, interval time.Duration) {
	cfg := set[0].cfg
	if interval == 0 || cfg.Stepped || cfg.Coordinator.Streaming() {
		set.runInline(control)
		return
	}
	began, before := cfg.Now(), set.rounds()
	set.runInline(control)
	// Only writes lower the contention, so it is out of date once they have stopped.
	writing := began-time.Duration(cfg.contention.ended.Load()) < 2*interval+slowFlush
	if set.rounds() == before && !(writing && cfg.contention.high.Load()) {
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
	for range inlinePasses {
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

// rounds returns the number of rounds that all shards have committed.
func (set Set) rounds() (n uint64) {
	for _, s := range set {
		n += s.stats.Rounds.Load()
	}
	return n
}

// offer queues a small message without waking a sleeping shard, if turns can run inline. It then reports inline, and
// the caller must call Set.RunInline soon.
func (s *Shard) offer(m message, small bool) (ok, inline bool) {
	// Under contention, the shard's thread writes anyway. Only a follower's acknowledgement needs no write.
	wake := s.cfg.contention.high.Load() && !s.cfg.Paced && (m.frame == nil || m.frame.kind != frameFlushed)
	if small && s.canInline() && !wake {
		return s.inbox.Offer(m)
	}
	return s.inbox.Push(m), false
}
