package delivery

import (
	"math"
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// workQueue matches the ready partitions of a work queue with its members. It keeps no state for each pair of a
// partition and a member.
//
// A member is served like any consumer, but takes its readers from the workQueue. If no reader is ready, the member
// joins the wait list. While a reader is ready and a member waits, some member is always in a loop's send queue:
// Loop.wakeReader queues one, and every member that was served queues the next through Loop.wakeNextMember.
type workQueue struct {
	// suspectScheduler schedules the queue's suspect messages. Its memberCount also serves as the number of the queue's
	// open subscriptions, and changes only during a pause.
	suspectScheduler suspectScheduler
	// limiter is nil unless the queue has a limit. It is replaced only during a pause.
	limiter *queueLimiter

	// mu follows consumer.mu in the lock order.
	mu sync.Mutex
	// readyByJournal has, by journal, the readers that may have something to deliver. Only that journal's loop changes
	// a list.
	readyByJournal []readyList
	// firstWaiter and lastWaiter are the ends of the wait list.
	firstWaiter, lastWaiter *consumer
	// maxWindowBytes is the largest byte window that a member has had since the group last had no members.
	maxWindowBytes uint64
}

// waitListEntry links a member into the wait list of its work queue. It is guarded by workQueue.mu.
type waitListEntry struct {
	waiting    bool
	prev, next *consumer
	// firstJournalToCheck is the journal in which the member looks for messages first. It rotates, so that one loop's
	// backlog does not starve the other loops.
	firstJournalToCheck int
}

func (p *workQueue) addWaiter(con *consumer) {
	con.waitEntry.waiting, con.waitEntry.prev = true, p.lastWaiter
	if p.lastWaiter == nil {
		p.firstWaiter = con
	} else {
		p.lastWaiter.waitEntry.next = con
	}
	p.lastWaiter = con
}

func (p *workQueue) removeWaiter(con *consumer) {
	s := &con.waitEntry
	if !s.waiting {
		return
	}
	if s.prev == nil {
		p.firstWaiter = s.next
	} else {
		s.prev.waitEntry.next = s.next
	}
	if s.next == nil {
		p.lastWaiter = s.prev
	} else {
		s.next.waitEntry.prev = s.prev
	}
	*s = waitListEntry{firstJournalToCheck: s.firstJournalToCheck}
}

// nextReadyJournal returns the next journal in the member's rotation that has a ready reader.
func (p *workQueue) nextReadyJournal(con *consumer) (journal int, ok bool) {
	for i := range p.readyByJournal {
		if journal = (con.waitEntry.firstJournalToCheck + i) %
			len(p.readyByJournal); p.readyByJournal[journal].length > 0 {
			return journal, true
		}
	}
	return 0, false
}

// hasReadyReader reports whether there may be something to deliver. The caller must hold p.mu, or the loops must be
// paused.
func (p *workQueue) hasReadyReader() bool {
	return slices.ContainsFunc(p.readyByJournal, func(l readyList) bool { return l.length > 0 })
}

// loopFor returns the loop that has messages for a member, or d if none does.
func (p *workQueue) loopFor(d *Loop, con *consumer) *Loop {
	p.mu.Lock()
	defer p.mu.Unlock()
	if journal, ok := p.nextReadyJournal(con); ok {
		return d.service.loops[journal]
	}
	return d
}

// stopWaitingAndCheckReady removes a member from the wait list, and reports whether a reader is ready.
func (p *workQueue) stopWaitingAndCheckReady(con *consumer) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removeWaiter(con)
	_, ok := p.nextReadyJournal(con)
	return ok
}

// addBlockedWaiter puts a member on the wait list although messages may be ready. It is used while the member is being
// drained for a suspect, or is stopped by a limit of the queue. The member is woken when the drain or the limit ends.
func (p *workQueue) addBlockedWaiter(con *consumer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addWaiter(con)
}

// noteByteWindow raises maxWindowBytes to the size of a member's credit window, if that is larger.
func (p *workQueue) noteByteWindow(window uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.maxWindowBytes = max(p.maxWindowBytes, window)
}

// mayFitSomeWindow reports whether a message may fit some member's byte window.
func (p *workQueue) mayFitSomeWindow(size uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return size <= p.maxWindowBytes
}

// takeReader removes and returns a ready reader of d for a member; the caller must then call returnReader. If there is
// none, it returns the reason. With stopNothingToSend the member has joined the wait list.
func (p *workQueue) takeReader(d *Loop, con *consumer) (*groupReader, stopReason) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removeWaiter(con)
	switch journal, ok := p.nextReadyJournal(con); {
	case !ok:
		p.addWaiter(con)
		return nil, stopNothingToSend
	case journal != d.journal:
		con.waitEntry.firstJournalToCheck = journal
		return nil, stopOtherLoop
	default:
		return p.readyByJournal[journal].pop(), stopNone
	}
}

// returnReader undoes takeReader after sendFromPartition has returned. The parameter why is sendFromPartition's result.
// It reports whether the member must yield to waiting members, and if so puts the member on the wait list. If the
// member had too little credit for the next message, the reader stays first in its list. Smaller messages could
// otherwise overtake that message forever.
func (p *workQueue) returnReader(con *consumer, rd *groupReader, why stopReason, sent bool) (yields bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	journal := rd.loop.journal
	if why == stopTooLittleByteCredit {
		p.readyByJournal[journal].pushFirst(rd)
		return false
	}
	if why == stopQueueLimit { // the reader has sent nothing, so it keeps its place
		p.readyByJournal[journal].pushFirst(rd)
		p.addWaiter(con)
		return true
	}
	if why != stopNothingToSend && why != stopAwaitsDiskRead {
		p.readyByJournal[journal].push(rd)
	}
	con.waitEntry.firstJournalToCheck = journal + 1
	if yields = sent && p.firstWaiter != nil && con.credit.availableMessages > 0; yields {
		p.addWaiter(con)
	}
	return yields
}

// markReady lists a reader as ready, and reports false if it already was.
func (p *workQueue) markReady(rd *groupReader) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if rd.inReadyList {
		return false
	}
	p.readyByJournal[rd.loop.journal].push(rd)
	return true
}

// popWaiter removes and returns the first waiting member for which there may be a message, or nil. While a suspect can
// start, it prefers an idle member.
func (p *workQueue) popWaiter() *consumer {
	p.mu.Lock()
	defer p.mu.Unlock()
	open, draining := p.suspectScheduler.readSchedulingState()
	for con := p.firstWaiter; con != nil && open; con = con.waitEntry.next {
		if con.isIdle() {
			p.removeWaiter(con)
			return con
		}
	}
	con := p.firstWaiter
	if con != nil && con == draining {
		con = con.waitEntry.next
	}
	if con == nil {
		return nil
	}
	if _, ok := p.nextReadyJournal(con); !ok {
		return nil
	}
	p.removeWaiter(con)
	return con
}

// wakeNextMember queues the longest-waiting member that can take a message, if there may be one. The caller holds no
// consumer's lock. A member that is passed over is queued again by its next CREDIT or PULL, or when its connection
// drains.
func (d *Loop) wakeNextMember(p *workQueue) {
	if p.limiter != nil && !p.limiter.allowsOrSetsTimer(d, p) {
		return
	}
	for con := p.popWaiter(); con != nil; con = p.popWaiter() {
		con.mu.Lock()
		able := con.acceptsMessages() && con.credit.availableMessages > 0
		if able {
			d.enqueueConsumer(con)
		}
		con.mu.Unlock()
		if able {
			return
		}
	}
}

// workQueueTimer is an entry of Loop.workQueueTimers. It is a work queue that waits for its rate limit, a silent
// member that has to be checked again, or the loop's advisoryLeaseSaver.
type workQueueTimer interface{ onTimer(d *Loop) }

func (p *workQueue) onTimer(d *Loop) { d.wakeNextMember(p) }

// sendFromWorkQueue does the work of sendAvailable for a member of a work queue. While other members wait, this member
// yields to them after each portion of messages; see fairMessageQuota.
func (d *Loop) sendFromWorkQueue(con *consumer, p *waitingPull, budget *int) stopReason {
	if con.skipIfSilent(d) {
		return stopNothingToSend
	}
	for {
		if d.pushAndCheckCongested(con) {
			return stopCongested
		}
		if con.credit.availableMessages > 0 && (con.holdsSuspect || con.suspectScheduler.hasReadySuspects.Load()) {
			if why := d.sendSuspects(con, p, budget); why == stopSuspectNeedsIdle || why == stopQueueLimit {
				con.workQueue.addBlockedWaiter(con)
				return stopNothingToSend
			} else if why != stopNone {
				return why
			}
		}
		before := con.credit.availableMessages
		if before == 0 {
			return stopNoCredit
		}
		rd, why := con.workQueue.takeReader(d, con)
		if rd == nil {
			return why
		}
		rd.setCursorOwner(con)
		if why = sendWithinLimits(con, rd, p, math.MaxUint32, budget); why == stopAwaitsDiskRead {
			d.reportFaultOnce(con, rd)
		} else if why == stopTooLittleByteCredit && d.setAsideOversize(con, rd) {
			why = stopNone
		}
		con.suspectScheduler.setSuspectReady(rd, rd.hasDueSuspect())
		sent := con.credit.availableMessages < before
		switch yields := con.workQueue.returnReader(con, rd, why, sent); {
		case why == stopPullLimit:
			return stopPullLimit
		case why == stopTooLittleByteCredit:
			return stopNoCredit
		case yields:
			return stopNothingToSend
		case why == stopTurnEnded || (sent && con.credit.availableMessages > 0 && d.sendQueue.Len() > 0):
			return stopTurnEnded
		}
	}
}

// reportFaultOnce notifies one streaming member of a work queue, once per fault, that a partition cannot be read.
func (d *Loop) reportFaultOnce(con *consumer, rd *groupReader) {
	if rd.readFaultText != "" && !rd.faultReported && con.sub.PushesWithoutPull {
		rd.faultReported = true
		d.pushErr(con, protocol.CodeInternal, rd.readFaultText)
	}
}

// fairMessageQuota returns how many consecutive messages a member may take from a partition. In a work queue the
// backlog is divided among the members, so that a burst is spread even if one of them has credit for all of it.
func (rd *groupReader) fairMessageQuota() uint32 {
	p := rd.group.workQueue
	if p == nil {
		return math.MaxUint32
	}
	backlog := uint64(max(rd.cur.Last(), rd.cur.Next()) - rd.cur.Next())
	// If messages are waiting for earlier ones of their keys, divide the messages in flight instead of the unread
	// backlog. Each key runs only one message at a time.
	if rd.cur.Behind() > 0 {
		backlog = uint64(rd.cur.InFlight())
	}
	if rd.group.cursorOptions.ByKey {
		backlog += uint64(rd.cur.Waiting())
	}
	return uint32(min(backlog/uint64(p.suspectScheduler.memberCount)+1, math.MaxUint32))
}

// setCursorOwner makes the following operations on a work queue's cursor apply to the member con.
func (rd *groupReader) setCursorOwner(con *consumer) {
	rd.ownershipEpoch = con.workQueueOwnershipEpoch()
	rd.cur.Select(ledger.Owner{Member: con.sub.Member, Epoch: rd.ownershipEpoch})
}

// authorizeAndSelectConsumer reports whether a consumer may acknowledge or fail messages of the partition. In a work
// queue every member may, and authorizeAndSelectConsumer also calls setCursorOwner for it.
func (rd *groupReader) authorizeAndSelectConsumer(con *consumer) bool {
	if con.workQueue == nil {
		return rd.owner == con
	}
	rd.setCursorOwner(con)
	return true
}

// workQueueOwnershipEpoch is the ownership epoch of all deliveries to a member of a work queue.
func (con *consumer) workQueueOwnershipEpoch() uint64 { return uint64(con.sub.MembershipEpoch) }

// mayExceedByteWindow reports whether the consumer's next message may be larger than its credit window in bytes. That
// is allowed for a member of a work queue that has all its credit available. Any member can therefore take a large
// message, and no partition has to wait for a member with a large window.
func (con *consumer) mayExceedByteWindow() bool {
	return con.workQueue != nil && con.credit.availableMessages == con.credit.windowMessages
}

// joinWorkQueue adds a member. Its credit window stays empty until CREDIT SET, so that no message can overtake the
// response to its SUB.
func (s *Service) joinWorkQueue(con *consumer) {
	g := con.group
	con.workQueue, con.credit, g.ownersByEpoch[con.workQueueOwnershipEpoch()] = g.workQueue, credit{}, con
	con.suspectScheduler = &g.workQueue.suspectScheduler
	con.suspectScheduler.memberCount++
	if con.suspectScheduler.memberCount == 1 {
		g.workQueue.maxWindowBytes = 0
		for rd := range g.readers() {
			rd.loop.wakeReader(rd)
		}
	}
	for rd := range g.readers() {
		rd.offerHiddenLetters()
	}
}

// leaveWorkQueue removes a member and ends its leases, which count as failed attempts unless graceful is set or
// disconnectCostsNoAttempt applies.
func (s *Service) leaveWorkQueue(con *consumer, graceful bool) {
	g := con.group
	g.workQueue.removeWaiter(con)
	con.suspectScheduler.removeMember(con)
	delete(g.ownersByEpoch, con.workQueueOwnershipEpoch())
	for rd := range g.readers() {
		if con.suspectScheduler.memberCount == 0 {
			rd.releaseColdReads()
		}
		if rd.cur.InFlight() == 0 {
			continue
		}
		rd.setCursorOwner(con)
		if mutant.Is("shared-leases-released") {
			for member := range rd.cur.Holders() {
				rd.cur.Select(ledger.Owner{Member: member, Epoch: rd.ownershipEpoch})
			}
			graceful = true
		}
		if graceful || s.disconnectCostsNoAttempt(rd) {
			rd.cur.Return()
			rd.loop.wakeReader(rd)
		} else {
			rd.cur.Lost(rd.loop.leaseNow)
		}
	}
	s.loops[0].wakeNextMember(g.workQueue) // another member may now be allowed to take a suspect
}
