package delivery

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// A suspect is a message that may have crashed its consumer (see package ledger). It goes to a consumer that holds
// nothing else, which is then "isolated": it gets nothing else until that lease has ended. Proxies are exempt. Three
// rules keep this from holding up other messages:
//
//   - At most half of a work queue's members, rounded up, hold a suspect.
//   - After handling suspects, a consumer takes no more for as long as they took, unless it has nothing else.
//   - One busy consumer at a time is drained: it gets no messages until it is idle, for a limited time. The limit
//     doubles whenever it was too short, so that suspects are also delivered among long jobs.

const (
	// firstDrainTimeout is the first limit on draining a consumer.
	firstDrainTimeout = time.Second
	// After a drain has timed out, the consumer is not drained again for drainCooldownFactor times as long.
	drainCooldownFactor = 4
	// maxSuspectPeriod bounds the time in which a drained consumer starts further suspects. They share the drain's
	// cost.
	maxSuspectPeriod = 500 * time.Millisecond
)

// suspectScheduler schedules the suspects of a work queue, or those of the partitions of one owner. Its times are
// monotonic.
type suspectScheduler struct {
	// hasReadySuspects is set while readers is not empty, so that ordinary deliveries need no lock.
	hasReadySuspects atomic.Bool

	// mu comes last in the lock order.
	mu      sync.Mutex
	readers []*groupReader
	// suspectHolderCount counts the consumers that hold a suspect, out of memberCount.
	suspectHolderCount, memberCount int
	// draining gets no other messages, so that it becomes idle. It is nil unless a suspect could start.
	draining     *consumer
	drainSince   time.Duration
	failedDrains int
}

// suspectPeriod is the latest period in which a consumer handled suspects. It is guarded by suspectScheduler.mu.
type suspectPeriod struct {
	since, until  time.Duration // since includes the drain
	cooldownUntil time.Duration
}

// isIdle reports whether the consumer holds no lease, so that it may get a suspect. A proxy always counts as idle. Any
// loop may call it.
func (con *consumer) isIdle() bool {
	return con.isProxy || con.heldLeases.Load() <= 0 || mutant.Is("suspect-not-alone")
}

// updateSuspectIsolation ends the consumer's isolation if its suspect's lease has ended, and reports whether it is
// still isolated. It needs con.mu.
func (con *consumer) updateSuspectIsolation(now time.Duration) bool {
	if con.holdsSuspect && con.isIdle() {
		con.suspects.onFinished(con, now)
	}
	return con.holdsSuspect
}

// canStart reports whether a suspect may start. It needs s.mu.
func (s *suspectScheduler) canStart() bool {
	return len(s.readers) > 0 && (2*s.suspectHolderCount < s.memberCount || mutant.Is("suspects-first"))
}

// canStartAndDraining reports whether an idle consumer would get a suspect, and returns the consumer that is being
// drained.
func (s *suspectScheduler) canStartAndDraining() (open bool, draining *consumer) {
	if !s.hasReadySuspects.Load() {
		return false, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.canStart(), s.draining
}

// claimSuspect returns a reader of d whose suspect the consumer should get; the caller must then call onStarted or
// releaseSuspectClaim. Otherwise it returns why the consumer has to wait, or stopNone if it may get other messages.
// others says whether there may be any.
func (s *suspectScheduler) claimSuspect(d *Loop, con *consumer, others bool) (*groupReader, stopReason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.canStart() {
		return nil, stopNone
	}
	rd, turn := s.readers[0], &con.suspectPeriod
	able := con.isIdle() || (rd.suspectIsOversize.Load() && con.mayExceedByteWindow())
	coolingDown := (con.lastMessageWasSuspect || d.monotonicNow < turn.cooldownUntil) && !(able && d.monotonicNow < turn.until)
	switch {
	case others && coolingDown && !mutant.Is("suspects-first"):
		return nil, stopNone
	case able && rd.loop != d:
		con.loopWithSuspect = rd.loop
		return nil, stopOtherLoop
	case able:
		s.suspectHolderCount++
		return rd, stopNone
	case others && s.trySelectForDraining(d, con):
		return nil, stopSuspectNeedsIdle
	}
	return nil, stopNone
}

// trySelectForDraining reports whether a busy consumer is the one to drain. It is chosen if none is being drained, or
// if it holds fewer leases than that one. It needs s.mu.
func (s *suspectScheduler) trySelectForDraining(d *Loop, con *consumer) bool {
	if s.draining == nil {
		s.draining, s.drainSince = con, d.monotonicNow
		d.suspectDrainTimers.add(s.drainDeadline(), s)
	} else if con.heldLeases.Load() < s.draining.heldLeases.Load() {
		s.draining = con
	}
	return s.draining == con
}

func (s *suspectScheduler) drainDeadline() time.Duration {
	return s.drainSince + firstDrainTimeout<<s.failedDrains
}

// expireDrain ends a drain that has reached its limit, and returns its consumer or nil.
func (s *suspectScheduler) expireDrain(now time.Duration) *consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	con := s.draining
	if con == nil || now < s.drainDeadline() {
		return nil
	}
	con.suspectPeriod.cooldownUntil = now + drainCooldownFactor*firstDrainTimeout<<s.failedDrains
	s.draining = nil
	s.failedDrains++
	return con
}

// releaseSuspectClaim ends a claim for which nothing was sent.
func (s *suspectScheduler) releaseSuspectClaim() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspectHolderCount--
}

// onStarted ends a claim for which the consumer got a message of rd. The other partitions' suspects come next.
func (s *suspectScheduler) onStarted(con *consumer, rd *groupReader, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if turn := &con.suspectPeriod; s.draining == con {
		turn.since, turn.until = s.drainSince, now+min(now-s.drainSince, maxSuspectPeriod)
	} else if now >= turn.until {
		turn.since = now
	}
	con.lastMessageWasSuspect = true
	if !con.holdsSuspect { // it is a proxy, or the message was merely large
		s.suspectHolderCount--
	}
	if s.draining == con || !s.canStart() {
		s.draining = nil
	}
	if s.readers[0] == rd {
		s.readers = append(s.readers[1:], rd)
	}
}

// onResumed isolates a consumer that has kept a suspect through a change of leader. The caller holds no lock.
func (s *suspectScheduler) onResumed(con *consumer, now time.Duration) {
	con.mu.Lock()
	defer con.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !con.holdsSuspect {
		s.suspectHolderCount++
	}
	con.holdsSuspect, con.lastMessageWasSuspect, con.suspectPeriod.since = true, true, now
	if !s.canStart() {
		s.draining = nil // the CREDIT SET that follows from con wakes the member that was being drained
	}
}

// onFinished lets a consumer get other messages again after its suspect's lease has ended, and starts its cooldown.
func (s *suspectScheduler) onFinished(con *consumer, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspectHolderCount--
	con.holdsSuspect, con.suspectPeriod.cooldownUntil = false, now+(now-con.suspectPeriod.since)
}

// cancelDrain ends the draining of a consumer that takes no more messages.
func (s *suspectScheduler) cancelDrain(con *consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining == con {
		s.draining = nil
	}
}

// removeMember removes a member of a work queue, during a pause.
func (s *suspectScheduler) removeMember(con *consumer) {
	s.memberCount--
	if con.holdsSuspect {
		s.onFinished(con, 0)
	}
	if s.draining == con || !s.canStart() {
		s.draining = nil
	}
}

// suspectDue reports whether the reader has a suspect to deliver.
func (rd *groupReader) suspectDue() bool {
	return rd.cur.SuspectDue(rd.loop.leaseNow) && !rd.group.paused && !rd.draining
}

// setReady records whether a reader has a suspect ready, and reports whether that has changed. Call it on the reader's
// loop or during a pause.
func (s *suspectScheduler) setReady(rd *groupReader, ready bool) bool {
	if ready {
		rd.suspectIsOversize.Store(ledger.WaitlistOf(rd.cur).NextIsSetAside())
	}
	if rd.hasSuspectListed == ready {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	rd.hasSuspectListed = ready
	if ready {
		s.readers = append(s.readers, rd)
	} else {
		s.readers = slices.DeleteFunc(s.readers, func(o *groupReader) bool { return o == rd })
	}
	if len(s.readers) == 0 {
		s.draining = nil
		if !rd.suspectDue() {
			s.failedDrains = 0
		}
	}
	s.hasReadySuspects.Store(len(s.readers) > 0)
	return true
}

// countEndedLeases subtracts the leases that have ended from their holders, and queues those that waited to become
// idle or for a limit. The caller holds no consumer's lock.
func (d *Loop) countEndedLeases() {
	for _, ended := range d.ledger.book.TakeEnded() {
		g := d.s.groups[ended.Group]
		if g == nil {
			continue
		}
		if q := g.workQueue; q != nil && q.limiter != nil {
			d.wakeNextMember(q)
		}
		con := g.members[ended.Member]
		if con == nil || con.heldLeases.Add(-ended.Count) > 0 {
			continue
		}
		con.mu.Lock()
		freed := con.holdsSuspect && !con.updateSuspectIsolation(d.monotonicNow)
		if freed || con.suspects.hasReadySuspects.Load() {
			d.enqueueConsumer(con)
		}
		queued := con.inSendQueue
		con.mu.Unlock()
		if freed && !queued && con.workQueue != nil {
			d.wakeNextMember(con.workQueue) // another member may take its place
		}
	}
}

// expireDrains resumes the consumers that did not become idle in time.
func (d *Loop) expireDrains() {
	for s, ok := d.suspectDrainTimers.popDue(d.monotonicNow); ok; s, ok = d.suspectDrainTimers.popDue(d.monotonicNow) {
		if con := s.expireDrain(d.monotonicNow); con != nil {
			con.mu.Lock()
			d.enqueueConsumer(con)
			con.mu.Unlock()
		}
	}
}

// nonSuspectsReady reports whether messages other than suspects may be waiting for the consumer.
func (con *consumer) nonSuspectsReady() bool {
	if con.workQueue != nil {
		return con.workQueue.stopWaitingAndCheckReady(con)
	}
	return con.readyReaders.n > 0 || (len(con.creditWaiters) > 0 && con.creditWaiters[0].neededBytes <= con.credit.windowBytes)
}

// sendSuspects sends the consumer a suspect if it is time for one. It returns stopNone if other messages may follow,
// and stopSuspectNeedsIdle if the consumer is being drained.
func (d *Loop) sendSuspects(con *consumer, p *pull, budget *int) stopReason {
	for !con.updateSuspectIsolation(d.monotonicNow) {
		if d.checkCongested(con) {
			return stopCongested
		}
		rd, why := con.suspects.claimSuspect(d, con, con.nonSuspectsReady())
		if rd == nil {
			return why
		}
		switch why = d.sendSuspect(con, rd, p, budget); {
		case why == stopTooFewBytes && con.workQueue == nil && uint64(d.message.Size) > con.credit.windowBytes:
			con.suspects.setReady(rd, false) // until the window is wider
			con.removeFromQueues(rd)
			con.waitForCredit(rd, uint64(d.message.Size))
		case why == stopTooFewBytes:
			return stopNoCredit
		case why == stopNoCredit || why == stopPullLimit || why == stopTurnEnded || why == stopLimited:
			return why
		case why == stopAwaitsDiskRead && con.workQueue != nil:
			d.reportFaultOnce(con, rd)
		case why == stopAwaitsDiskRead && !rd.inReadyList && rd.creditWaitIndex == 0:
			con.setLoading(rd, rd.readFaultText == "")
		}
	}
	return stopEmpty
}

// sendSuspect sends at most one suspect of a reader that the consumer has claimed.
func (d *Loop) sendSuspect(con *consumer, rd *groupReader, p *pull, budget *int) stopReason {
	if con.workQueue != nil {
		rd.selectMember(con)
	}
	before, owner := con.credit.availableCount, rd.cur.Owner()
	rd.cur.SelectForSuspects(owner)
	why := sendWithinLimits(con, rd, p, 1, budget)
	rd.cur.Select(owner)
	if con.credit.availableCount < before {
		con.suspects.onStarted(con, rd, d.monotonicNow)
	} else {
		con.suspects.releaseSuspectClaim()
	}
	con.suspects.setReady(rd, why != stopEmpty && why != stopAwaitsDiskRead && rd.suspectDue())
	return why
}

// setAsideOversize handles the next message of a work queue, d.message, when it exceeds the member's credit. If it also
// exceeds every member's window, only an idle member can take it, so it is queued like a suspect and later messages can
// pass. It reports whether the message was set aside.
func (d *Loop) setAsideOversize(con *consumer, rd *groupReader) bool {
	if con.isIdle() || con.credit.availableBytes == 0 || con.workQueue.mayFitSomeWindow(uint64(d.message.Size)) {
		return false
	}
	return rd.cur.SetAside(rd.creditWaitSeq, ledger.DeliveryID(d.deliveryIDIssuer.take(1)), d.leaseNow)
}
