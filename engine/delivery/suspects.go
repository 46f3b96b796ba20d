package delivery

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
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
	// firstDrainTimeout is how long the scheduler initially waits for a busy consumer to become idle. Each drain that
	// times out doubles the wait.
	firstDrainTimeout = time.Second
	// To "drain" a consumer is to send it nothing until it is idle. After a drain has timed out, the consumer is not
	// drained again for drainCooldownFactor times that timeout.
	drainCooldownFactor = 4
	// maxSuspectPeriod is the longest time after a drain during which the drained consumer may take further suspects.
	// One drain then serves several suspects.
	maxSuspectPeriod = 500 * time.Millisecond
)

// suspectScheduler decides when suspect messages are sent. A work queue has one for all its members, and in other
// groups each consumer has its own. Its times are monotonic.
type suspectScheduler struct {
	// hasReadySuspects is set while readersWithSuspects is not empty. Ordinary deliveries check it without taking mu.
	hasReadySuspects atomic.Bool

	// mu comes last in the lock order.
	mu                  sync.Mutex
	readersWithSuspects []*groupReader
	// suspectHolderCount is how many consumers hold a suspect, and memberCount is how many consumers there are.
	suspectHolderCount, memberCount int
	// drainingConsumer is the consumer that gets no messages, so that it becomes idle and can take a suspect. It is nil
	// whenever no suspect may start.
	drainingConsumer   *consumer
	drainStartedAt     time.Duration
	timedOutDrainCount int
}

// suspectPeriod is the latest period in which a consumer handled suspects. It is guarded by suspectScheduler.mu.
type suspectPeriod struct {
	// startedAt is when the period began, including any wait for the consumer to become idle. The consumer may take
	// further suspects until takesSuspectsUntil. After that, it prefers other messages until cooldownUntil.
	startedAt, takesSuspectsUntil time.Duration
	cooldownUntil                 time.Duration
}

// isIdle reports whether the consumer holds no lease, so that it may get a suspect. A proxy always counts as
// idle. Any loop may call it.
func (con *consumer) isIdle() bool {
	return con.isProxy || con.heldLeaseCount.Load() <= 0 || mutant.Is("suspect-not-alone")
}

// refreshHoldsSuspect reports whether the consumer still holds a suspect message, and therefore may get no other. If
// the suspect's lease has ended, it first lifts that restriction. The caller must hold con.mu.
func (con *consumer) refreshHoldsSuspect(now time.Duration) bool {
	if con.holdsSuspect && con.isIdle() {
		con.suspectScheduler.onSuspectFinished(con, now)
	}
	return con.holdsSuspect
}

// canStartSuspect reports whether a suspect is ready and fewer than half of the members hold one. The caller must hold
// s.mu.
func (s *suspectScheduler) canStartSuspect() bool {
	return len(s.readersWithSuspects) > 0 && (2*s.suspectHolderCount < s.memberCount || mutant.Is("suspects-first"))
}

// readSchedulingState reports whether an idle consumer would get a suspect, and returns the consumer that is being
// drained.
func (s *suspectScheduler) readSchedulingState() (open bool, draining *consumer) {
	if !s.hasReadySuspects.Load() {
		return false, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.canStartSuspect(), s.drainingConsumer
}

// claimSuspect decides whether the consumer gets a suspect now. If so, it returns the reader that has the suspect,
// which belongs to loop d, and the caller must then call onSuspectSent or releaseSuspectClaim. Otherwise it returns why
// the consumer has to wait, or stopNone if the consumer may get other messages. The parameter others says whether such
// other messages may be ready.
func (s *suspectScheduler) claimSuspect(d *Loop, con *consumer, others bool) (*groupReader, stopReason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.canStartSuspect() {
		return nil, stopNone
	}
	rd, turn := s.readersWithSuspects[0], &con.suspectPeriod
	able := con.isIdle() || (rd.suspectIsOversize.Load() && con.mayExceedByteWindow())
	coolingDown := (con.lastMessageWasSuspect || d.monotonicNow < turn.cooldownUntil) &&
		!(able && d.monotonicNow < turn.takesSuspectsUntil)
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

// trySelectForDraining reports whether the busy consumer con is the one to drain. It selects con if no consumer is
// being drained, or if con holds fewer leases than the consumer that is. The caller must hold s.mu.
func (s *suspectScheduler) trySelectForDraining(d *Loop, con *consumer) bool {
	if s.drainingConsumer == nil {
		s.drainingConsumer, s.drainStartedAt = con, d.monotonicNow
		d.suspectDrainTimers.Add(s.drainDeadline(), s)
	} else if con.heldLeaseCount.Load() < s.drainingConsumer.heldLeaseCount.Load() {
		s.drainingConsumer = con
	}
	return s.drainingConsumer == con
}

func (s *suspectScheduler) drainDeadline() time.Duration {
	return s.drainStartedAt + firstDrainTimeout<<s.timedOutDrainCount
}

// expireDrain stops waiting for a busy consumer to become idle, if that wait has timed out. It returns that consumer,
// or nil.
func (s *suspectScheduler) expireDrain(now time.Duration) *consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	con := s.drainingConsumer
	if con == nil || now < s.drainDeadline() {
		return nil
	}
	con.suspectPeriod.cooldownUntil = now + drainCooldownFactor*firstDrainTimeout<<s.timedOutDrainCount
	s.drainingConsumer = nil
	s.timedOutDrainCount++
	return con
}

// releaseSuspectClaim undoes claimSuspect when no message was sent.
func (s *suspectScheduler) releaseSuspectClaim() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspectHolderCount--
}

// onSuspectSent completes claimSuspect after the consumer was sent a message of rd. It moves rd to the back, so that
// the suspects of other partitions come next.
func (s *suspectScheduler) onSuspectSent(con *consumer, rd *groupReader, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if turn := &con.suspectPeriod; s.drainingConsumer == con {
		turn.startedAt, turn.takesSuspectsUntil = s.drainStartedAt, now+min(now-s.drainStartedAt, maxSuspectPeriod)
	} else if now >= turn.takesSuspectsUntil {
		turn.startedAt = now
	}
	con.lastMessageWasSuspect = true
	// Undo the count that claimSuspect made if the consumer may still get other messages. That applies to a proxy, and
	// to a message that was set aside only for its size.
	if !con.holdsSuspect {
		s.suspectHolderCount--
	}
	if s.drainingConsumer == con || !s.canStartSuspect() {
		s.drainingConsumer = nil
	}
	if s.readersWithSuspects[0] == rd {
		s.readersWithSuspects = append(s.readersWithSuspects[1:], rd)
	}
}

// onSuspectResumed isolates a consumer that has resumed its lease on a suspect after a change of leader. The caller
// must hold no lock.
func (s *suspectScheduler) onSuspectResumed(con *consumer, now time.Duration) {
	con.mu.Lock()
	defer con.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !con.holdsSuspect {
		s.suspectHolderCount++
	}
	con.holdsSuspect, con.lastMessageWasSuspect, con.suspectPeriod.startedAt = true, true, now
	if !s.canStartSuspect() {
		// No further suspect may start, so stop draining a member for one. That member is woken by the CREDIT SET that
		// con sends after resuming its leases.
		s.drainingConsumer = nil
	}
}

// onSuspectFinished lets a consumer get other messages again after its suspect's lease has ended, and starts its
// cooldown.
func (s *suspectScheduler) onSuspectFinished(con *consumer, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspectHolderCount--
	con.holdsSuspect, con.suspectPeriod.cooldownUntil = false, now+(now-con.suspectPeriod.startedAt)
}

// cancelDrain ends the draining of a consumer that takes no more messages.
func (s *suspectScheduler) cancelDrain(con *consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.drainingConsumer == con {
		s.drainingConsumer = nil
	}
}

// removeMember removes a member of a work queue, during a pause.
func (s *suspectScheduler) removeMember(con *consumer) {
	s.memberCount--
	if con.holdsSuspect {
		s.onSuspectFinished(con, 0)
	}
	if s.drainingConsumer == con || !s.canStartSuspect() {
		s.drainingConsumer = nil
	}
}

// hasDueSuspect reports whether the reader has a suspect to deliver.
func (rd *groupReader) hasDueSuspect() bool {
	return rd.cur.SuspectDue(rd.loop.leaseNow) && !rd.group.paused && !rd.beingRevoked
}

// setSuspectReady records whether a reader has a suspect ready, and reports whether that has changed. Call it on the
// reader's loop or during a pause.
func (s *suspectScheduler) setSuspectReady(rd *groupReader, ready bool) bool {
	if ready {
		rd.suspectIsOversize.Store(ledger.WaitlistOf(rd.cur).NextIsSetAside())
	}
	if rd.inReadersWithSuspects == ready {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	rd.inReadersWithSuspects = ready
	if ready {
		s.readersWithSuspects = append(s.readersWithSuspects, rd)
	} else {
		s.readersWithSuspects = slices.DeleteFunc(s.readersWithSuspects, func(o *groupReader) bool { return o == rd })
	}
	if len(s.readersWithSuspects) == 0 {
		s.drainingConsumer = nil
		if !rd.hasDueSuspect() {
			s.timedOutDrainCount = 0
		}
	}
	s.hasReadySuspects.Store(len(s.readersWithSuspects) > 0)
	return true
}

// subtractEndedLeases subtracts the leases that have ended from their consumers' heldLeaseCount. It also queues the
// consumers that were waiting to become idle, or waiting for a work queue's limit. The caller must hold no consumer's
// lock.
func (d *Loop) subtractEndedLeases() {
	for _, ended := range d.ledger.stateMachine.TakeEnded() {
		g := d.service.groups[ended.Group]
		if g == nil {
			continue
		}
		if q := g.workQueue; q != nil && q.limiter != nil {
			d.wakeNextMember(q)
		}
		con := g.members[ended.Member]
		if con == nil || con.heldLeaseCount.Add(-ended.Count) > 0 {
			continue
		}
		con.mu.Lock()
		freed := con.holdsSuspect && !con.refreshHoldsSuspect(d.monotonicNow)
		if freed || con.suspectScheduler.hasReadySuspects.Load() {
			d.enqueueConsumer(con)
		}
		queued := con.inSendQueue
		con.mu.Unlock()
		if freed && !queued && con.workQueue != nil {
			d.wakeNextMember(con.workQueue) // another member may now be allowed to take a suspect
		}
	}
}

// expireSuspectDrains resumes the consumers that did not become idle in time.
func (d *Loop) expireSuspectDrains() {
	for s, ok := d.suspectDrainTimers.PopDue(d.monotonicNow); ok; s, ok = d.suspectDrainTimers.PopDue(d.monotonicNow) {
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
	return con.readyReaders.length > 0 ||
		(len(con.creditWaiters) > 0 && con.creditWaiters[0].neededBytes <= con.credit.windowBytes)
}

// sendSuspects sends the consumer a suspect if it is time for one. It returns stopNone if other messages may follow,
// and stopSuspectNeedsIdle if the consumer is being drained.
func (d *Loop) sendSuspects(con *consumer, p *waitingPull, budget *int) stopReason {
	for !con.refreshHoldsSuspect(d.monotonicNow) {
		if d.pushAndCheckCongested(con) {
			return stopCongested
		}
		rd, why := con.suspectScheduler.claimSuspect(d, con, con.nonSuspectsReady())
		if rd == nil {
			return why
		}
		switch why = d.sendSuspect(con, rd, p, budget); {
		case why == stopTooLittleByteCredit && con.workQueue == nil &&
			uint64(d.decodedMessage.Size) > con.credit.windowBytes:
			// The suspect is larger than the whole credit window, so it is not offered again until the window grows.
			con.suspectScheduler.setSuspectReady(rd, false)
			con.removeFromQueues(rd)
			con.waitForCredit(rd, uint64(d.decodedMessage.Size))
		case why == stopTooLittleByteCredit:
			return stopNoCredit
		case why == stopNoCredit || why == stopPullLimit || why == stopTurnEnded || why == stopQueueLimit:
			return why
		case why == stopAwaitsDiskRead && con.workQueue != nil:
			d.reportFaultOnce(con, rd)
		case why == stopAwaitsDiskRead && !rd.inReadyList && rd.creditWaitIndex == 0:
			con.setAwaitsDiskRead(rd, rd.readFaultText == "")
		}
	}
	return stopNothingToSend
}

// sendSuspect sends at most one suspect of a reader that the consumer has claimed.
func (d *Loop) sendSuspect(con *consumer, rd *groupReader, p *waitingPull, budget *int) stopReason {
	if con.workQueue != nil {
		rd.setCursorOwner(con)
	}
	before, owner := con.credit.availableMessages, rd.cur.Owner()
	rd.cur.SelectForSuspects(owner)
	why := sendWithinLimits(con, rd, p, 1, budget)
	rd.cur.Select(owner)
	if con.credit.availableMessages < before {
		con.suspectScheduler.onSuspectSent(con, rd, d.monotonicNow)
	} else {
		con.suspectScheduler.releaseSuspectClaim()
	}
	con.suspectScheduler.setSuspectReady(rd,
		why != stopNothingToSend && why != stopAwaitsDiskRead && rd.hasDueSuspect())
	return why
}

// setAsideOversize handles the next message of a work queue, d.decodedMessage, when it exceeds the member's credit. If
// the message also exceeds every member's credit window, only an idle member can take it. It is then queued like a
// suspect, so that later messages can overtake it. setAsideOversize reports whether the message was set aside.
func (d *Loop) setAsideOversize(con *consumer, rd *groupReader) bool {
	if con.isIdle() || con.credit.availableBytes == 0 || con.workQueue.mayFitSomeWindow(uint64(d.decodedMessage.Size)) {
		return false
	}
	return rd.cur.SetAside(rd.lastUnsentSeq, ledger.DeliveryID(d.deliveryIDIssuer.take(1)), d.leaseNow)
}
