package client

import (
	"math"
	"slices"
	"sync"
	"time"
)

const (
	// surplusReleaseDelay is how long a message that nobody can start is kept before it is released to the group.
	surplusReleaseDelay = 20 * time.Millisecond
	// reservationTimeout is how long a free slot stays reserved for a member that had to release a message.
	reservationTimeout = 50 * time.Millisecond
)

// messageSlots counts how many messages of a work queue (a shared group) the application can take. That number
// determines the credit window. A slot is the capacity for one unfinished message. All members of a Consumer share the
// slots. Each member offers all free slots to its replica group as credit. If a message arrives after another member
// has filled them, the member releases it to the group.
//
// The lock of messageSlots may be taken while a member's lock is held, but never the other way round.
type messageSlots struct {
	mu               sync.Mutex
	maxSlots         int // ConsumerOptions.SharedCreditCount
	applicationLimit int // see Consumer.Limit
	minCapacity      int // see internalAPI.ReadAhead
	closed           bool
	// activeReceiveLoops counts the active calls of Run, RunBatch and Messages, each of which can use all slots.
	// receiveDemand is how many messages the waiting calls of Receive can take.
	activeReceiveLoops, receiveDemand int
	// usedSlots counts the unfinished messages, plus the handlers that are still running although their delivery has
	// ended. handedOutCount counts the unfinished messages that the application got through Messages or Receive.
	usedSlots, handedOutCount int
	slotFreed                 chan struct{} // signals that usedSlots has decreased

	accounts []*slotAccount
	// reservations lists the members that have had to release a message, oldest first. They get the next free slots.
	// Otherwise the replica group with the lowest latency would fill every free slot for as long as it has a backlog.
	reservations     []*slotAccount
	reservationTimer *time.Timer // expires the oldest reservation; nil unless it is running
}

func newMessageSlots(most int) *messageSlots {
	return &messageSlots{maxSlots: most, applicationLimit: math.MaxInt, slotFreed: make(chan struct{}, 1)}
}

// capacity is how many slots there are. It needs s.mu.
func (s *messageSlots) capacity() int {
	switch {
	case s.closed:
		return 0
	case s.activeReceiveLoops > 0:
		return min(s.maxSlots, s.applicationLimit)
	default:
		return min(s.maxSlots, s.applicationLimit, max(s.receiveDemand+s.handedOutCount, s.minCapacity))
	}
}

// updateAndNotify calls change with the lock held, and then makes the members adjust their credit windows. The argument
// by is the calling member's account, or nil; that member is not notified.
func (s *messageSlots) updateAndNotify(by *slotAccount, change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.notifyMembers(by)
}

func (s *messageSlots) notifyMembers(by *slotAccount) {
	for _, share := range s.accounts {
		if share != by {
			share.windowTimer.Reset(0)
		}
	}
	if len(s.reservations) > 0 && s.reservationTimer == nil && s.usedSlots < s.capacity() {
		s.reservationTimer = time.AfterFunc(reservationTimeout, func() { s.updateAndNotify(nil, s.expireReservation) })
	}
}

func (s *messageSlots) expireReservation() {
	s.reservationTimer = nil
	if len(s.reservations) > 0 && s.usedSlots < s.capacity() {
		s.reservations = slices.Delete(s.reservations, 0, 1)
	}
}

func (s *messageSlots) cancelReservation(share *slotAccount) {
	if at := slices.Index(s.reservations, share); at >= 0 {
		s.reservations = slices.Delete(s.reservations, at, at+1)
	}
}

func (s *messageSlots) freeSlot() {
	s.usedSlots--
	select {
	case s.slotFreed <- struct{}{}:
	default:
	}
}

// addReceiveLoops records that a call of Run, RunBatch or Messages has begun (n is 1) or ended (n is -1).
func (s *messageSlots) addReceiveLoops(n int) {
	s.updateAndNotify(nil, func() { s.activeReceiveLoops += n })
}

func (s *messageSlots) setMinCapacity(n int) { s.updateAndNotify(nil, func() { s.minCapacity = n }) }

// addDemand records that a Receive has begun or ended. The argument asked is the change in the number of messages that
// calls are waiting for. The argument handed is how many messages the call has returned. It notifies the members only
// if the capacity changes.
func (s *messageSlots) addDemand(asked, handed int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.capacity()
	s.receiveDemand, s.handedOutCount = s.receiveDemand+asked, s.handedOutCount+handed
	if s.capacity() != before {
		s.notifyMembers(nil)
	}
}

func (s *messageSlots) incrementHandedOut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handedOutCount++
}

// currentDemand returns how many more messages the application would take now.
func (s *messageSlots) currentDemand() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.activeReceiveLoops > 0 {
		return maxCreditCount
	}
	return s.receiveDemand
}

// overCapacity reports whether there are more messages than slots.
func (s *messageSlots) overCapacity() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.usedSlots > s.capacity()
}

// awaitFreeSlot waits until the application can take one more message. It returns early if m's delivery has ended or
// stop is closed.
func (s *messageSlots) awaitFreeSlot(m *Message, stop <-chan struct{}) {
	for m.Active() {
		s.mu.Lock()
		hasSlot := s.handedOutCount < s.maxSlots
		s.mu.Unlock()
		if hasSlot {
			return
		}
		select {
		case <-s.slotFreed:
		case <-stop:
			return
		}
	}
}

// slotAccount tracks how many of the Consumer's messageSlots one member uses. The member's lock guards it.
type slotAccount struct {
	slots     *messageSlots
	usedSlots int // the member's unfinished messages
	// windowTimer updates the credit window. surplusTimer releases the messages that have no slot.
	windowTimer, surplusTimer *time.Timer
	surplusTimerSet           bool
}

func newSlotAccount(mb *member) *slotAccount {
	t := &slotAccount{slots: mb.slots}
	t.surplusTimer = newLockingTimer(&mb.mu, mb.releaseSurplus)
	t.windowTimer = newLockingTimer(&mb.mu, func() {
		if mb.sub.connected {
			mb.credit.returnCreditSoon()
		}
	})
	t.slots.updateAndNotify(t, func() { t.slots.accounts = append(t.slots.accounts, t) })
	return t
}

func (t *slotAccount) close() {
	s := t.slots
	s.updateAndNotify(t, func() {
		s.accounts = slices.DeleteFunc(s.accounts, func(other *slotAccount) bool { return other == t })
		s.cancelReservation(t)
	})
	t.windowTimer.Stop()
	t.surplusTimer.Stop()
}

// creditWindow returns how many unfinished messages the member may have: those that it has now, plus the free slots
// that are not reserved for other members.
func (t *slotAccount) creditWindow() int {
	s := t.slots
	s.mu.Lock()
	defer s.mu.Unlock()
	reserved := slices.Index(s.reservations, t)
	if reserved < 0 {
		reserved = len(s.reservations)
	}
	t.startSurplusTimer()
	return max(s.capacity()-(s.usedSlots-t.usedSlots)-reserved, 0)
}

// startSurplusTimer starts the timer that releases surplus messages after surplusReleaseDelay, if there are more
// messages than slots. The caller holds messageSlots.mu.
func (t *slotAccount) startSurplusTimer() {
	if !t.surplusTimerSet && t.usedSlots > 0 && t.slots.usedSlots > t.slots.capacity() {
		t.surplusTimerSet = true
		t.surplusTimer.Reset(surplusReleaseDelay)
	}
}

// takeSlot takes a slot for a new message, even if none is free.
func (t *slotAccount) takeSlot() {
	t.usedSlots++
	t.slots.updateAndNotify(t, func() {
		t.slots.usedSlots++
		t.slots.cancelReservation(t)
		t.startSurplusTimer()
	})
}

// onDeliveryEnded frees a message's slot, unless its handler is still running: see handlerReturned.
func (t *slotAccount) onDeliveryEnded(m *Message) {
	t.usedSlots--
	if !m.processingStage.CompareAndSwap(0, stageEndedUnstarted) &&
		m.processingStage.CompareAndSwap(stageRunning, stageEndedWhileRunning) {
		return
	}
	t.slots.updateAndNotify(t, func() {
		if stage := m.processingStage.Load(); stage != 0 && stage <= stageReturnedByReceive {
			t.slots.handedOutCount--
		}
		t.slots.freeSlot()
	})
}

// handlerReturned frees m's slot if its delivery ended while the handler ran. It does not need the member's lock.
func (t *slotAccount) handlerReturned(m *Message) {
	if m.processingStage.Swap(stageHandled) == stageEndedWhileRunning {
		t.slots.updateAndNotify(nil, t.slots.freeSlot)
	}
}

// releaseSurplus gives unstarted messages back to the consumer group, newest first, while the Consumer has more
// messages than the application can take.
func (mb *member) releaseSurplus() {
	t, s := mb.slotAccount, mb.slots
	t.surplusTimerSet = false
	if mb.sub.leaveSent {
		return
	}
	for _, part := range mb.partitionsByID {
		for m := part.unfinishedTail; m != nil && s.overCapacity(); {
			previous := m.prev
			if m.processingStage.CompareAndSwap(0, stageEndedUnstarted) {
				mb.releaseMessage(m)
				s.updateAndNotify(t, t.reserveSlot)
			}
			m = previous
		}
		part.dropEndedFromLanes()
	}
}

func (t *slotAccount) reserveSlot() {
	if s := t.slots; len(s.accounts) > 1 && !slices.Contains(s.reservations, t) {
		s.reservations = append(s.reservations, t)
	}
}
