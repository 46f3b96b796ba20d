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
	// available: the shard's goroutine sleeps, at most until wakeAt, and has nothing at the disk.
	available bool
	wakeAt    time.Duration
	// average is the recent duration of inline writes. No turn runs inline before pausedUntil.
	average, pausedUntil time.Duration
	// urgent: an inline turn has committed something that the coordinator must see at once.
	urgent bool
	// active: an inline turn is running, and its thread checks the inbox again afterwards. It is set under driving.
	active atomic.Bool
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
	timeout := s.timeout(next)
	share := s.canInline() && s.journal.Idle() && timeout != 0 && !s.mustPoll() && (s.repl == nil || s.repl.steady())
	if share {
		s.inline.available, s.inline.wakeAt = true, next
		s.driving.Unlock()
	}
	_, err := s.disk.Wait(timeout)
	if share {
		s.driving.Lock()
		s.inline.available = false
	}
	return err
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
	if !l.available || now < l.pausedUntil {
		return true
	}
	l.active.Store(true)
	defer l.active.Store(false)
	s.take()
	s.gather()
	if _, bytes := s.journal.Gathered(); bytes > wal.DefaultInlineRoundBytes || s.repl != nil && !s.repl.steady() {
		return true
	}
	s.journal.SetDisk(l)
	s.submitRounds()
	s.flushClients() // for publishes that do not wait for the disk
	wrote := l.Poll() > 0
	s.journal.SetDisk(s.disk)
	began, next := now, wal.Never
	now = s.cfg.Now()
	if wrote {
		l.account(now, now-began)
		next = now + nudgeAfter // only the shard's goroutine steps the journal
	}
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
	return s.closing || !s.idle() || s.mustPoll() || next < l.wakeAt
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
// If that commits a round, it pauses for the rest of interval. Requests gather in the sockets meanwhile and share the
// next flush. Holding the round open instead would wake a thread for each of them.
func (set Set) RunInline(control bool, interval time.Duration) {
	cfg := set[0].cfg
	if interval == 0 || cfg.Stepped || cfg.Coordinator.Streaming() {
		set.runInline(control)
		return
	}
	began, before := cfg.Now(), set.rounds()
	set.runInline(control)
	if set.rounds() == before {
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
	if small && s.canInline() {
		return s.inbox.Offer(m)
	}
	return s.inbox.Push(m), false
}
