package sim

import (
	"math/bits"
	"slices"
	"time"
)

// One clock at a time is wrong, by up to a year. A second one joins it only briefly, while every node has a confirmed
// time, and never agrees with the first: two clocks that agree set the time by design.

// The clock faults and their situations.
const (
	clockJumpsAhead   = "clock jumps ahead"
	clockJumpsBack    = "clock jumps back"
	clockRunsBackward = "clock runs backward"
	clockRunsFast     = "clock runs fast"
	clockWrongAtStart = "restart with a wrong clock"
	clockWrongAtFirst = "first start with a wrong clock"
	clockCorrected    = "clock corrected"
	clockStaysWrong   = "clock stays wrong"
	twoClocksWrong    = "two wrong clocks"
)

var clockSituations = []string{
	clockJumpsAhead, clockJumpsBack, clockRunsBackward, clockRunsFast, clockWrongAtStart, clockWrongAtFirst,
	clockCorrected, clockStaysWrong, twoClocksWrong, restartedInDoubt,
	aloneWithWrongClock, retryOutlastedLeader, dormantDeclared, longTxCommitted, removalResumed,
}

const year = 365 * 24 * time.Hour

// drawOffset returns an error of least to a year, in either direction. Every order of magnitude is equally likely.
func (w *world) drawOffset(least time.Duration) time.Duration {
	// Integers only: floating-point functions differ between machines.
	most := year >> w.rng.IntN(bits.Len64(uint64(year/least))-1)
	offset := w.between(most/2, most).Truncate(time.Millisecond)
	if w.chance(0.5) {
		return -offset
	}
	return offset
}

// wrongClock returns the first host whose clock is wrong, or nil.
func (w *world) wrongClock() *host {
	for _, h := range w.hosts {
		if h.clock.wrong() {
			return h
		}
	}
	return nil
}

// othersKnown reports whether the nodes know of every change to the other clocks. Otherwise a clock that was corrected
// a moment ago would still count as wrong.
func (w *world) othersKnown(h *host) bool {
	return !slices.ContainsFunc(w.hosts, func(o *host) bool { return o != h && w.clocks.misreported(o) })
}

// beginClockFaults adds frequent clock faults to the random ones, and tries a node with a wrong clock by itself.
func (s *scenario) beginClockFaults(from, until time.Duration) {
	w := s.w
	w.after(from, func() {
		s.often(3*time.Second, func() { s.clockFault(w.hosts[w.rng.IntN(len(w.hosts))]) })
	})
	s.soon(until/4, until, func() {
		if h := w.wrongClock(); h != nil {
			s.continueAlone(h, noJournalLost)
		}
	})
}

// clockFault makes a clock wrong, preferably that of h, and may correct it later.
func (s *scenario) clockFault(h *host) bool {
	w := s.w
	if w.secondClock != nil {
		return false
	}
	if first := w.wrongClock(); first != nil && first != h {
		if s.secondClockFault(h, first) {
			return true
		}
		h = first
	}
	if !w.othersKnown(h) {
		return false
	}
	switch offset := w.drawOffset(200 * time.Millisecond); w.rng.IntN(5) {
	case 0:
		h.setClock(h.clock.errorAt(w.now), -2)
		w.count(clockRunsBackward)
	case 1:
		h.setClock(h.clock.errorAt(w.now), 1+w.rng.IntN(5))
		w.count(clockRunsFast)
	case 2:
		s.restartWithClock(h, offset, w.between(50*time.Millisecond, 2*time.Second))
	default:
		s.jumpClock(h, offset)
	}
	if w.chance(0.6) {
		s.correctLater(h, 4*time.Second)
	}
	return true
}

func (s *scenario) jumpClock(h *host, offset time.Duration) {
	if offset > h.clock.errorAt(s.w.now) {
		s.w.count(clockJumpsAhead)
	} else {
		s.w.count(clockJumpsBack)
	}
	h.setClock(offset, 0)
}

func (s *scenario) restartWithClock(h *host, offset, downtime time.Duration) {
	if s.w.chance(0.5) {
		h.kill()
	} else {
		h.stop()
	}
	if s.w.chance(0.8) {
		h.clock.boots++
	}
	h.setClock(offset, 0)
	s.w.after(downtime, h.start)
	s.w.count(clockWrongAtStart)
}

// secondClockFault makes the clock of h wrong too, if the rule above allows it.
func (s *scenario) secondClockFault(h, first *host) bool {
	w := s.w
	if first.clock.drift != 0 || !w.othersKnown(h) {
		return false // the first could be on either side of the true time
	}
	for _, o := range w.hosts {
		if o.node != nil && !o.clock.informed {
			return false
		}
	}
	offset := w.drawOffset(time.Hour)
	if (offset > 0) == (first.clock.errorAt(w.now) > 0) {
		offset = -offset
	}
	s.jumpClock(h, offset)
	w.secondClock = h
	w.after(w.between(100*time.Millisecond, 2*time.Second), w.correctSecondClock)
	w.count(twoClocksWrong)
	return true
}

// correctSecondClock is also called before any process starts.
func (w *world) correctSecondClock() {
	if h := w.secondClock; h != nil {
		w.secondClock = nil
		h.setClock(0, 0)
	}
}

// correctLater corrects a clock within a time, unless it has been set again by then.
func (s *scenario) correctLater(h *host, within time.Duration) {
	setAt := h.clock.setAt
	s.soon(100*time.Millisecond, within, func() {
		if h.clock.setAt == setAt {
			s.w.correctSecondClock()
			h.setClock(0, 0)
			s.w.count(clockCorrected)
		}
	})
}

// endClockFaults ends the clock faults. One clock may stay wrong until the groups have finished.
func (w *world) endClockFaults() {
	w.correctSecondClock()
	if h := w.wrongClock(); h != nil && w.chance(0.5) {
		h.setClock(h.clock.errorAt(w.now), 0)
		w.count(clockStaysWrong)
	} else {
		w.correctClocks()
	}
}

func (w *world) correctClocks() {
	for _, h := range w.hosts {
		if h.clock.wrong() {
			h.setClock(0, 0)
		}
	}
}

// leadWithWrongClock is a plot: a follower restarts with a wrong clock and is urged to lead. The other follower may be
// down meanwhile, so that no third clock decides.
func (s *scenario) leadWithWrongClock() {
	w := s.w
	leader, followers := s.roles()
	h, other := followers[0], followers[1]
	if w.chance(0.5) {
		other.stop()
		w.after(w.between(2*time.Second, 4*time.Second), other.start)
	}
	s.restartWithClock(h, w.drawOffset(5*time.Second), 50*time.Millisecond)
	s.soon(300*time.Millisecond, time.Second, func() {
		if w.chance(0.5) {
			s.transferLeadership(h)
		} else {
			s.killed(leader)
		}
	})
}

// jumpLeaderClock is a plot: the leader's clock jumps while it stores messages, and is corrected.
func (s *scenario) jumpLeaderClock() {
	leader, followers := s.roles()
	if s.w.chance(0.5) {
		s.killed(followers[0])
	}
	s.jumpClock(leader, s.w.drawOffset(5*time.Second))
	s.correctLater(leader, 2*time.Second)
}
