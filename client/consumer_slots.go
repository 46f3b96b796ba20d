package client

import (
	"math"
	"slices"
	"sync"
	"time"
)

const (
	// surplusGrace is how long a message that nobody can start is kept before it is released to the group.
	surplusGrace = 20 * time.Millisecond
	// reservationTimeout is how long a free slot is kept for a share that had to release a message.
	reservationTimeout = 50 * time.Millisecond
)

// messageSlots counts how many messages of a shared group the application can take, which determines the credit window.
// All members of a Consumer share the slots. Each offers the free ones to its replica group, and releases the messages
// that arrive after another member has filled them.
//
// Its lock may be taken under a member's, never the other way round.
type messageSlots struct {
	mu          sync.Mutex
	maxSlots    int // ConsumerOptions.SharedCreditCount
	limit       int // see Consumer.Limit
	minCapacity int // see clienthook.ReadAhead
	closed      bool
	// activeStreams counts the calls of Run, RunBatch and Messages, which want all slots. requested is how many
	// messages the waiting Receive calls can take.
	activeStreams, requested int
	everStreamed             bool // activeStreams has been above 0
	// used counts unfinished messages, and handlers still running on a message whose delivery has ended. handedOut
	// counts the unfinished messages that left through Messages or Receive.
	used, handedOut int
	freed           chan struct{} // signals that used has fallen

	slotShares []*slotShare
	// reservations are the members that have released a message, and so get the next free slots. Otherwise the nearest
	// replica group would win every race for as long as it has a backlog.
	reservations     []*slotShare
	reservationTimer *time.Timer // expires the oldest reservation; nil unless it is running
}

func newSlots(most int) *messageSlots {
	return &messageSlots{maxSlots: most, limit: math.MaxInt, freed: make(chan struct{}, 1)}
}

// capacity is how many slots there are. It needs s.mu.
func (s *messageSlots) capacity() int {
	switch {
	case s.closed:
		return 0
	case s.activeStreams > 0:
		return min(s.maxSlots, s.limit)
	default:
		return min(s.maxSlots, s.limit, max(s.requested+s.handedOut, s.minCapacity))
	}
}

// update runs change under the lock, and makes the slot shares adjust their credit windows. It skips by, which is the
// calling share or nil.
func (s *messageSlots) update(by *slotShare, change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.notifyShares(by)
}

func (s *messageSlots) notifyShares(by *slotShare) {
	for _, share := range s.slotShares {
		if share != by {
			share.windowTimer.Reset(0)
		}
	}
	if len(s.reservations) > 0 && s.reservationTimer == nil && s.used < s.capacity() {
		s.reservationTimer = time.AfterFunc(reservationTimeout, func() { s.update(nil, s.expireReservation) })
	}
}

func (s *messageSlots) expireReservation() {
	s.reservationTimer = nil
	if len(s.reservations) > 0 && s.used < s.capacity() {
		s.reservations = slices.Delete(s.reservations, 0, 1)
	}
}

func (s *messageSlots) cancelReservation(share *slotShare) {
	if at := slices.Index(s.reservations, share); at >= 0 {
		s.reservations = slices.Delete(s.reservations, at, at+1)
	}
}

func (s *messageSlots) freeSlot() {
	s.used--
	select {
	case s.freed <- struct{}{}:
	default:
	}
}

func (s *messageSlots) addStream(n int) {
	s.update(nil, func() { s.activeStreams, s.everStreamed = s.activeStreams+n, true })
}

func (s *messageSlots) setMinCapacity(n int) { s.update(nil, func() { s.minCapacity = n }) }

// addDemand counts the beginning or the end of a Receive. It wakes the members only if that changes the capacity.
func (s *messageSlots) addDemand(asked, handed int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.capacity()
	s.requested, s.handedOut = s.requested+asked, s.handedOut+handed
	if s.capacity() != before {
		s.notifyShares(nil)
	}
}

func (s *messageSlots) countHandedOut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handedOut++
}

// currentDemand returns how many more messages the application would take now.
func (s *messageSlots) currentDemand() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.activeStreams > 0 {
		return maxCreditCount
	}
	return s.requested
}

// overCapacity reports whether there are more messages than slots.
func (s *messageSlots) overCapacity() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used > s.capacity()
}

// awaitFreeSlot waits until the application has a slot for m, m has ended, or stop is closed.
func (s *messageSlots) awaitFreeSlot(m *Message, stop <-chan struct{}) {
	for m.Active() {
		s.mu.Lock()
		hasSlot := s.handedOut < s.maxSlots
		s.mu.Unlock()
		if hasSlot {
			return
		}
		select {
		case <-s.freed:
		case <-stop:
			return
		}
	}
}

// slotShare is one member's share of the slots. The member's lock guards it.
type slotShare struct {
	slots     *messageSlots
	usedSlots int // the member's unfinished messages
	// windowTimer updates the credit window. surplusTimer releases the messages that have no slot.
	windowTimer, surplusTimer *time.Timer
	surplusTimerSet           bool
}

func newSlotShare(mb *member) *slotShare {
	t := &slotShare{slots: mb.slots}
	t.surplusTimer = lockedTimer(&mb.mu, mb.releaseSurplus)
	t.windowTimer = lockedTimer(&mb.mu, func() {
		if mb.sub.connected {
			mb.credit.flushSoon()
		}
	})
	t.slots.update(t, func() { t.slots.slotShares = append(t.slots.slotShares, t) })
	return t
}

func (t *slotShare) close() {
	s := t.slots
	s.update(t, func() {
		s.slotShares = slices.DeleteFunc(s.slotShares, func(other *slotShare) bool { return other == t })
		s.cancelReservation(t)
	})
	t.windowTimer.Stop()
	t.surplusTimer.Stop()
}

// creditWindow returns the credit window that fills the free slots, and whether the application has stopped taking
// messages.
func (t *slotShare) creditWindow() (count int, stopped bool) {
	s := t.slots
	s.mu.Lock()
	defer s.mu.Unlock()
	reserved := slices.Index(s.reservations, t)
	if reserved < 0 {
		reserved = len(s.reservations)
	}
	t.watchSurplus()
	stopped = s.closed || s.limit == 0 || (s.everStreamed && s.capacity() == 0)
	return max(s.capacity()-(s.used-t.usedSlots)-reserved, 0), stopped
}

// watchSurplus starts the grace period if there are more messages than slots. It needs messageSlots.mu.
func (t *slotShare) watchSurplus() {
	if !t.surplusTimerSet && t.usedSlots > 0 && t.slots.used > t.slots.capacity() {
		t.surplusTimerSet = true
		t.surplusTimer.Reset(surplusGrace)
	}
}

// takeSlot takes a slot for a new message, even if none is free.
func (t *slotShare) takeSlot() {
	t.usedSlots++
	t.slots.update(t, func() {
		t.slots.used++
		t.slots.cancelReservation(t)
		t.watchSurplus()
	})
}

// onDeliveryEnded frees a message's slot, unless its handler is still running: see handlerReturned.
func (t *slotShare) onDeliveryEnded(m *Message) {
	t.usedSlots--
	if !m.stage.CompareAndSwap(0, stageSkipped) && m.stage.CompareAndSwap(stageRunning, stageOrphaned) {
		return
	}
	t.slots.update(t, func() {
		if stage := m.stage.Load(); stage != 0 && stage <= stageReceived {
			t.slots.handedOut--
		}
		t.slots.freeSlot()
	})
}

// handlerReturned frees m's slot if its delivery ended while the handler ran. It does not need the member's lock.
func (t *slotShare) handlerReturned(m *Message) {
	if m.stage.Swap(stageHandled) == stageOrphaned {
		t.slots.update(nil, t.slots.freeSlot)
	}
}

// releaseSurplus gives back the newest messages that have no slot and have not been started.
func (mb *member) releaseSurplus() {
	t, s := mb.slotShare, mb.slots
	t.surplusTimerSet = false
	if !mb.sub.supportsLeases || mb.sub.leaveSent {
		return
	}
	for _, part := range mb.parts {
		for m := part.tail; m != nil && s.overCapacity(); {
			previous := m.prev
			if m.stage.CompareAndSwap(0, stageSkipped) {
				mb.release(m)
				s.update(t, t.reserveSlot)
			}
			m = previous
		}
		part.dropEnded()
	}
}

func (t *slotShare) reserveSlot() {
	if s := t.slots; len(s.slotShares) > 1 && !slices.Contains(s.reservations, t) {
		s.reservations = append(s.reservations, t)
	}
}
