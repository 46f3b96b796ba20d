package shard

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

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
// A round that has only ACKs which nobody waits for is also left to the shard's goroutine. The event loop then reads a
// worker's next ACK, and sends it another job, during the flush.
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

// runInline runs turns on the caller's thread if the shard sleeps and has something queued, and leaves the rest to the
// shard's goroutine. It returns true if the coordinator must be woken at once for what was committed.
func (s *Shard) runInline() (urgent bool) {
	for turnCount := 0; s.inline.tryLock(turnCount); turnCount++ {
		wake := s.inlineTurn()
		urgent = s.inline.unlock() || urgent
		if wake {
			s.inbox.Wake()
			break
		}
	}
	return urgent
}

// inlineTurn runs one turn of the shard on the caller's thread, which holds turnMu. It reports whether the shard's
// goroutine must be woken, because work is left or because its deadline has moved earlier.
func (s *Shard) inlineTurn() (wake bool) {
	began := s.cfg.Now()
	if !s.inline.begin(began) {
		return true
	}
	defer s.inline.end()
	s.drainInbox()
	s.fillRound()
	if !s.inline.interceptWrites(began) {
		return true
	}
	s.submitRounds()
	s.responder.flush() // send the OKs that need no flush before the write blocks
	wrote, now := s.inline.finishWrites()
	next := wal.Never
	if s.repl != nil {
		next = s.repl.sendAfterDiskPoll(now)
	}
	s.responder.flush()
	next = min(next, s.waker.wakeIfDue(now))
	if wrote {
		s.flushPolicy.recordInlineTurn(began, now, s.cfg.Now(), s.repl.follower() != nil)
	}
	return s.inline.handBack(next, !s.hasNoPendingWork()) || s.mustPoll()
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
		n += s.stats.CommittedRoundCount.Load() + s.inline.delegatedWriteCount.Load()
	}
	return n
}
