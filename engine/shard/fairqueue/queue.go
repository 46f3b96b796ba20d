// Package fairqueue decides in which order a shard appends its queued publishes, so that a quiet topic does not wait
// behind the backlog of others. It is pure: the caller supplies the time and the state of the round.
//
// Each topic's items leave in the order of their arrival. An item is "light" if its topic has no backlog and has put
// little into the gathering round. Light items go first, up to a quarter of each round. Any other item makes its topic
// "busy", and busy topics share the rest by deficit round robin.
package fairqueue

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Each limit is the size of a full round divided by one of these. The sizes in parentheses are for the default round of
// 1 MiB.
const (
	lightTopicDivisor   = 32 // one topic's light items in a round (32 KiB)
	lightTotalDivisor   = 4  // all light items in a round (256 KiB)
	lightReserveDivisor = 16 // what busy topics leave free while the queue is Contended (64 KiB)
	busyTurnDivisor     = 4  // what a busy topic may append in each of its turns (256 KiB)
)

// Queue.Contended becomes true when a low-traffic topic publishes within RecentlyBusyDuration after another topic had a
// backlog. It stays true for ContendedDuration, which is long enough to cover a topic with one message every few
// seconds.
const (
	RecentlyBusyDuration = time.Second
	ContendedDuration    = 10 * time.Second
)

// LightBytesPerTopic returns how many bytes one topic may add to a round and still count as light, which lets its items
// go first. roundBytes is the size of a full round.
func LightBytesPerTopic(roundBytes int) int { return roundBytes / lightTopicDivisor }

// Queue holds items of type T, each of which belongs to a topic and has a size. It does not limit their total.
type Queue[T any] struct {
	fullRoundBytes int
	topics         []topicState[T] // by topic id
	lightItems     list[T]
	// busyTopics has the topics with a backlog, in round-robin order. busyTurnStarted is set once the first of them has
	// had its turnAllowanceBytes increased for its current turn.
	busyTopics      container.Deque[uint16]
	busyTurnStarted bool
	nodeCache       nodeCache[T]
	// offeredList is the list whose first item was last returned by PeekNext, PeekNextToRefuse or PeekOverdue.
	// RemovePeeked removes that item.
	offeredList *list[T]

	round roundState
	// hasOverdueItem is set if the next busy item did not fit a round that had no other busy item. That item must go
	// first in the next round.
	hasOverdueItem bool
	// lightBytesSinceUnpaused counts the bytes of light items that were popped since the last call of PeekNext in which
	// the parameter paused was false.
	lightBytesSinceUnpaused int

	latestArrival                     time.Duration
	lastBusyTopic                     uint16
	recentlyBusyUntil, contendedUntil time.Duration
}

type topicState[T any] struct {
	backlog list[T]
	// turnAllowanceBytes is how many bytes of the backlog may leave before the topic's turn ends.
	turnAllowanceBytes int
	// bytesInRound is what the topic has added to round roundNumber, including its light items that still wait.
	roundNumber  uint64
	bytesInRound int
}

// roundState describes the gathering round.
type roundState struct {
	number      uint64
	lightBytes  int // including the light items that still wait
	hasBusyItem bool
}

// New returns an empty queue for rounds of up to roundBytes.
func New[T any](roundBytes int) *Queue[T] { return &Queue[T]{fullRoundBytes: roundBytes} }

// Empty reports whether no item waits.
func (q *Queue[T]) Empty() bool { return q.lightItems.empty() && q.busyTopics.Len() == 0 }

// Contended reports whether a light topic has recently published while another topic was busy.
func (q *Queue[T]) Contended() bool { return q.latestArrival < q.contendedUntil }

// RecentlyBusy reports whether a topic was the last to have a backlog, at most RecentlyBusyDuration ago.
func (q *Queue[T]) RecentlyBusy(topic uint16) bool {
	return topic == q.lastBusyTopic && q.latestArrival < q.recentlyBusyUntil
}

// BeginRound resets the accounting for a new round. Call it when the gathering round is empty.
func (q *Queue[T]) BeginRound() {
	// While light items from an earlier round still wait, the per-topic counts are not reset. Otherwise one topic could
	// take all the space for light items while rounds stall.
	if q.lightItems.empty() {
		q.round.number++
	}
	q.round.lightBytes, q.round.hasBusyItem = q.lightItems.bytes, false
}

// Push adds an item that arrived at now.
func (q *Queue[T]) Push(now time.Duration, topic uint16, item T, bytes int) {
	q.latestArrival = max(q.latestArrival, now)
	t, n := q.ensureTopicState(topic), q.nodeCache.get(item, bytes)
	idle := t.backlog.empty() || mutant.Is("publish-overtakes-backlog")
	if idle && t.bytesInRound+bytes <= LightBytesPerTopic(q.fullRoundBytes) &&
		q.round.lightBytes+bytes <= q.fullRoundBytes/lightTotalDivisor {
		t.bytesInRound += bytes
		q.round.lightBytes += bytes
		q.lightItems.push(n)
		if topic != q.lastBusyTopic && q.latestArrival < q.recentlyBusyUntil {
			q.contendedUntil = q.latestArrival + ContendedDuration
		}
		return
	}
	if t.backlog.empty() {
		q.busyTopics.Push(topic)
	}
	t.backlog.push(n)
	q.noteBusy(topic)
}

func (q *Queue[T]) noteBusy(topic uint16) {
	q.lastBusyTopic, q.recentlyBusyUntil = topic, q.latestArrival+RecentlyBusyDuration
}

// ensureTopicState returns a topic's state, and creates it on first use. It resets bytesInRound if that count belongs
// to an earlier round.
func (q *Queue[T]) ensureTopicState(topic uint16) *topicState[T] {
	for int(topic) >= len(q.topics) {
		q.topics = append(q.topics, topicState[T]{})
	}
	t := &q.topics[topic]
	if t.roundNumber != q.round.number {
		t.roundNumber, t.bytesInRound = q.round.number, 0
	}
	return t
}

// PeekNext returns the item to append next, or nil if all items have to wait. gatheredBytes is the current size of the
// round. The item stays queued; to remove it, call RemovePeeked right away.
//
// While paused is set, busy topics wait. Light items continue until they add up to one full round, and then wait too.
// Without that bound, light items could exceed the limit that caused the pause, and starve the busy topics.
func (q *Queue[T]) PeekNext(gatheredBytes int, paused bool) *T {
	if !paused {
		q.lightBytesSinceUnpaused = 0
	}
	// Serve the light items first. A topic's light items are older than its backlog, so no busy item may pass them.
	if !q.lightItems.empty() {
		if q.lightBytesSinceUnpaused >= q.fullRoundBytes {
			return nil
		}
		return q.offerFirstItem(&q.lightItems)
	}
	if paused || q.busyTopics.Len() == 0 {
		return nil
	}
	backlog := q.rotateToEligibleTopic()
	busyLimit := q.fullRoundBytes - q.fullRoundBytes/lightReserveDivisor
	if q.Contended() && q.round.hasBusyItem && gatheredBytes+backlog.first.bytes > busyLimit {
		return nil
	}
	return q.offerFirstItem(backlog)
}

// PeekNextToRefuse is like PeekNext for a caller that refuses the items, and so needs no space in a round. The queue
// must not be empty.
func (q *Queue[T]) PeekNextToRefuse() *T {
	if !q.lightItems.empty() {
		return q.offerFirstItem(&q.lightItems)
	}
	return q.offerFirstItem(q.rotateToEligibleTopic())
}

// rotateToEligibleTopic rotates through the busy topics until it finds one whose allowance, turnAllowanceBytes, covers
// its first item. It returns that topic's backlog.
func (q *Queue[T]) rotateToEligibleTopic() *list[T] {
	for {
		t := &q.topics[*q.busyTopics.Front()]
		if !q.busyTurnStarted {
			t.turnAllowanceBytes += q.fullRoundBytes / busyTurnDivisor
			q.busyTurnStarted = true
		}
		if t.backlog.first.bytes <= t.turnAllowanceBytes {
			return &t.backlog
		}
		q.busyTopics.Push(q.busyTopics.Take())
		q.busyTurnStarted = false
	}
}

func (q *Queue[T]) offerFirstItem(from *list[T]) *T {
	q.offeredList = from
	return &from.first.item
}

// NoteMissedRound notes that the item from PeekNext did not fit the gathering round.
func (q *Queue[T]) NoteMissedRound() {
	if q.offeredList != &q.lightItems && !q.round.hasBusyItem {
		q.hasOverdueItem = true
	}
}

// PeekOverdue returns the busy item that must go first in an empty round, or nil if there is none. As with PeekNext,
// the item stays queued until RemovePeeked. Without this rule a large item could starve, because rounds begin with
// ledger records and light items.
//
// The item overtakes no light item of its own topic. No light item waited when PeekNext returned it, and a topic with a
// backlog gets no new light items.
func (q *Queue[T]) PeekOverdue() *T {
	if !q.hasOverdueItem {
		return nil
	}
	return q.offerFirstItem(q.rotateToEligibleTopic())
}

// RemovePeeked removes the item that PeekNext, PeekNextToRefuse or PeekOverdue has just returned.
func (q *Queue[T]) RemovePeeked() {
	n := q.offeredList.pop()
	if q.offeredList == &q.lightItems {
		q.lightBytesSinceUnpaused += n.bytes
	} else {
		q.chargeBusyTopic(n.bytes)
	}
	q.offeredList = nil
	q.nodeCache.put(n)
}

// chargeBusyTopic charges a popped item to the busy topic whose turn it is, and ends that turn if the topic's backlog
// is empty.
func (q *Queue[T]) chargeBusyTopic(bytes int) {
	topic := *q.busyTopics.Front()
	t := q.ensureTopicState(topic)
	t.turnAllowanceBytes -= bytes
	t.bytesInRound += bytes
	q.round.hasBusyItem, q.hasOverdueItem = true, false
	q.noteBusy(topic)
	if t.backlog.empty() {
		t.turnAllowanceBytes, q.busyTurnStarted = 0, false
		q.busyTopics.Pop()
	}
}
