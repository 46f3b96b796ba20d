package shard

import (
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// A lone publish costs a write to the disk and the wake-ups of the threads that it passes, and on idle processors these take
// as long as the write. So an event loop that has taken in little, and finds the shard asleep, runs the shard's turn itself,
// on its own thread: gathering, write, commit, answer, and the delivery to who waits for the message. A delivery loop does
// the same for its ledger records. What arrives meanwhile waits in the sockets and makes the next round, as it does for a
// shard on its own thread. Under load shards do not sleep, and nothing is lent.

const (
	// lentRequests and lentBytes bound a batch that its event loop may see to in the shard's place.
	inlineRequests = 32
	inlineBytes    = 32 << 10
	// lentTurns is how many turns in a row a thread is lent for, and lentPasses how often shards and coordinator are looked
	// at in turn: an ACK takes delivery, shard, delivery. What is left then they see to themselves.
	inlineTurns  = 4
	inlinePasses = 3
	// slowWrite is how long writes may take on average to be made on a lent thread; where they take longer none is used for
	// lentRest. A single write counts for worstWrite at most.
	slowWrite   = time.Millisecond
	worstWrite  = 4 * time.Millisecond
	inlinePause = 200 * time.Millisecond
)

// executor is a Device that can run an operation on any thread, see ring.Ring.Execute.
type executor interface {
	Execute(op *ring.Op)
}

// lentDisk is the disk of a shard whose turn runs on another thread than its own.
type inlineDisk struct {
	// on runs the operations; nil: the device has no such thing.
	on  executor
	ops []*ring.Op
	// lendable: the shard's goroutine sleeps, until wakeAt unless it is woken, and nothing of the shard is at the disk.
	available bool
	wakeAt    time.Duration
	// average is how long lent turns have taken lately; until restUntil there are none, because that was too long.
	average, pausedUntil time.Duration
	// urgent: the coordinator is to be looked at for what a lent turn has committed.
	urgent bool
	// active: a turn runs on another thread, which looks at the inbox once more afterwards. Set by who drives.
	active atomic.Bool
}

// Submit implements wal.Disk.
func (d *inlineDisk) Submit(op *ring.Op) { d.ops = append(d.ops, op) }

// Poll implements wal.Disk.
func (d *inlineDisk) Poll() (n int) {
	for ; len(d.ops) > 0; n++ {
		op := d.ops[0]
		d.ops = append(d.ops[:0], d.ops[1:]...)
		d.on.Execute(op)
	}
	return n
}

// wait has the shard's goroutine sleep until the disk has something, it is woken, or next has come. If it waits for the disk
// the shard stays its own, otherwise others may run its turns meanwhile.
func (s *Shard) wait(next time.Duration) error {
	timeout := s.timeout(next)
	runInline := s.canInline() && s.journal.Idle() && timeout != 0 && !s.mustPoll() && (s.repl == nil || s.repl.steady())
	if runInline {
		s.inline.available, s.inline.wakeAt = true, next
		s.driving.Unlock()
	}
	_, err := s.disk.Wait(timeout)
	if runInline {
		s.driving.Lock()
		s.inline.available = false
	}
	return err
}

// lends tells whether other threads may ever run turns of the shard.
func (s *Shard) canInline() bool { return s.inline.on != nil }

// lend runs turns on the caller's thread if the shard's goroutine sleeps and something is queued. It reports whether the
// coordinator is to be looked at for what was committed. What is left undone is seen to by the shard's goroutine.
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

// lentTurn is turn on another thread than the shard's. It reports whether the shard's goroutine is to be woken, for what is
// left or to sleep less long.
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
	s.flushClients() // of publishes that do not wait for the disk
	wrote := l.Poll() > 0
	s.journal.SetDisk(s.disk)
	began, next := now, wal.Never
	now = s.cfg.Now()
	if wrote {
		l.account(now, now-began)
		next = now + nudgeAfter // the journal's own steps are the shard's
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

// account adds a turn that took so long to the average.
func (l *inlineDisk) account(now, took time.Duration) {
	l.average += (min(took, worstWrite) - l.average) / 8
	if l.average > slowWrite {
		l.average, l.pausedUntil = 0, now+inlinePause
	}
}

// RunInline handles, on the caller's thread, work that was queued without a wake-up. control says that the coordinator
// got some too.
//
// If that commits a round, it pauses for the rest of interval. Requests gather in the sockets meanwhile and share the next
// flush. Holding the round open instead would wake a thread for each of them.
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

// lend sees to what was handed over without waking anybody, on the caller's thread as far as that is quick. control: the
// coordinator got something.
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

// offer queues a small message without waking a sleeping shard, if turns can run inline. It then reports inline, and the
// caller must call Set.RunInline soon.
func (s *Shard) offer(m message, small bool) (ok, inline bool) {
	if small && s.canInline() {
		return s.inbox.Offer(m)
	}
	return s.inbox.Push(m), false
}
