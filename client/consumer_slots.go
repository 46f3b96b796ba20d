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
	// turnGrace is how long a free slot is kept for a share that had to release a message.
	turnGrace = 50 * time.Millisecond
)

// slots counts how many messages of a shared group the application can take, which determines the credit window. All
// members of a Consumer share them: each offers the free slots to its replica group, and releases what arrives after
// another has filled them.
//
// Its lock may be taken under a member's, never the other way round.
type slots struct {
	mu     sync.Mutex
	most   int // ConsumerOptions.SharedCreditCount
	limit  int // see Consumer.Limit
	floor  int // see clienthook.ReadAhead
	closed bool
	// streams counts the calls of Run and Messages, which want all slots. asked is what waiting Receive calls can take.
	streams, asked int
	streamed       bool // streams has been above 0
	// used counts unfinished messages, and handlers still running on a message whose delivery has ended. handed counts
	// the unfinished messages that left through Messages or Receive.
	used, handed int
	freed        chan struct{} // signals that used has fallen

	slotShares []*slotShare
	// owed are the members that have released a message, and so get the next free slots. Otherwise the nearest replica
	// group would win every race for as long as it has a backlog.
	owed  []*slotShare
	turns *time.Timer // ends the first one's turn; nil unless it is running
}

func newSlots(most int) *slots {
	return &slots{most: most, limit: math.MaxInt, freed: make(chan struct{}, 1)}
}

// capacity is how many slots there are. It needs s.mu.
func (s *slots) capacity() int {
	switch {
	case s.closed:
		return 0
	case s.streams > 0:
		return min(s.most, s.limit)
	default:
		return min(s.most, s.limit, max(s.asked+s.handed, s.floor))
	}
}

// update applies a change and has every slot share but by adjust its credit window. by does so itself, and may be nil.
func (s *slots) update(by *slotShare, change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.notify(by)
}

func (s *slots) notify(by *slotShare) {
	for _, share := range s.slotShares {
		if share != by {
			share.follow.Reset(0)
		}
	}
	if len(s.owed) > 0 && s.turns == nil && s.used < s.capacity() {
		s.turns = time.AfterFunc(turnGrace, func() { s.update(nil, s.endTurn) })
	}
}

func (s *slots) endTurn() {
	s.turns = nil
	if len(s.owed) > 0 && s.used < s.capacity() {
		s.owed = slices.Delete(s.owed, 0, 1)
	}
}

func (s *slots) forgive(share *slotShare) {
	if at := slices.Index(s.owed, share); at >= 0 {
		s.owed = slices.Delete(s.owed, at, at+1)
	}
}

func (s *slots) free() {
	s.used--
	select {
	case s.freed <- struct{}{}:
	default:
	}
}

func (s *slots) addStream(n int) { s.update(nil, func() { s.streams, s.streamed = s.streams+n, true }) }

func (s *slots) setFloor(n int) { s.update(nil, func() { s.floor = n }) }

// addDemand counts the beginning or the end of a Receive. It wakes the members only if that changes the capacity.
func (s *slots) addDemand(asked, handed int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.capacity()
	s.asked, s.handed = s.asked+asked, s.handed+handed
	if s.capacity() != before {
		s.notify(nil)
	}
}

func (s *slots) hand() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handed++
}

// wanted returns how many more messages the application would take now.
func (s *slots) wanted() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.streams > 0 {
		return maxCreditCount
	}
	return s.asked
}

// overfull reports whether there are more messages than slots.
func (s *slots) overfull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used > s.capacity()
}

// awaitRoom waits until the application has a slot for m, m has ended, or stop is closed.
func (s *slots) awaitRoom(m *Message, stop <-chan struct{}) {
	for m.Active() {
		s.mu.Lock()
		room := s.handed < s.most
		s.mu.Unlock()
		if room {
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
	slots *slots
	held  int // its unfinished messages
	// follow brings the credit window up to date. shed releases the surplus, if shedding.
	follow, shed *time.Timer
	shedding     bool
}

func newSlotShare(mb *member) *slotShare {
	t := &slotShare{slots: mb.slots}
	t.shed = lockedTimer(&mb.mu, mb.releaseSurplus)
	t.follow = lockedTimer(&mb.mu, func() {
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
		s.forgive(t)
	})
	t.follow.Stop()
	t.shed.Stop()
}

// window returns the credit window that fills the free slots, and whether the application has stopped taking messages.
func (t *slotShare) window() (count int, stopped bool) {
	s := t.slots
	s.mu.Lock()
	defer s.mu.Unlock()
	reserved := slices.Index(s.owed, t)
	if reserved < 0 {
		reserved = len(s.owed)
	}
	t.watchSurplus()
	stopped = s.closed || s.limit == 0 || s.streamed && s.capacity() == 0
	return max(s.capacity()-(s.used-t.held)-reserved, 0), stopped
}

// watchSurplus starts the grace period if there are more messages than slots. It needs slots.mu.
func (t *slotShare) watchSurplus() {
	if !t.shedding && t.held > 0 && t.slots.used > t.slots.capacity() {
		t.shedding = true
		t.shed.Reset(surplusGrace)
	}
}

// arrived takes a slot for a new message, even if none is free.
func (t *slotShare) arrived() {
	t.held++
	t.slots.update(t, func() {
		t.slots.used++
		t.slots.forgive(t)
		t.watchSurplus()
	})
}

// ended frees a message's slot, unless its handler is still running: see handlerReturned.
func (t *slotShare) ended(m *Message) {
	t.held--
	if !m.turn.CompareAndSwap(0, skipped) && m.turn.CompareAndSwap(begun, orphaned) {
		return
	}
	t.slots.update(t, func() {
		if turn := m.turn.Load(); turn != 0 && turn <= received {
			t.slots.handed--
		}
		t.slots.free()
	})
}

// handlerReturned frees m's slot if its delivery ended while the handler ran. It does not need the member's lock.
func (t *slotShare) handlerReturned(m *Message) {
	if m.turn.Swap(returned) == orphaned {
		t.slots.update(nil, t.slots.free)
	}
}

// releaseSurplus gives back the newest messages that have no slot and have not been started.
func (mb *member) releaseSurplus() {
	t, s := mb.slotShare, mb.slots
	t.shedding = false
	if !mb.sub.leases || mb.sub.leaveSent {
		return
	}
	for _, part := range mb.parts {
		for m := part.tail; m != nil && s.overfull(); {
			previous := m.prev
			if m.turn.CompareAndSwap(0, skipped) {
				mb.release(m)
				s.update(t, t.claimTurn)
			}
			m = previous
		}
		part.dropEnded()
	}
}

func (t *slotShare) claimTurn() {
	if s := t.slots; len(s.slotShares) > 1 && !slices.Contains(s.owed, t) {
		s.owed = append(s.owed, t)
	}
}
