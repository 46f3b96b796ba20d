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

// The limits are fractions of a full round. The sizes in parentheses are for the default of 1 MiB.
const (
	lightTopicDivisor = 32 // one topic's light items in a round (32 KiB)
	lightShareDivisor = 4  // all light items in a round (256 KiB)
	reserveDivisor    = 16 // what busy topics leave free while the queue is Contended (64 KiB)
	quantumDivisor    = 4  // what a busy topic earns with each turn (256 KiB)
)

const (
	// A light item that arrives within busyMemory of another topic's busy item makes the queue Contended for
	// contendedDuration. That is long enough to cover a topic with one message every few seconds.
	busyMemory        = time.Second
	contendedDuration = 10 * time.Second
)

// LightBytes returns how much one topic may add to a round of roundBytes and still be light.
func LightBytes(roundBytes int) int { return roundBytes / lightTopicDivisor }

// Queue holds items of type T, each of which belongs to a topic and has a size. It does not limit their total.
type Queue[T any] struct {
	roundBytes int
	topics     []topicState[T] // by topic id
	light      list[T]
	// busyTopics has the topics with a backlog, in the order of their turns. The first has earned its quantum if
	// turnStarted is set.
	busyTopics  container.Deque[uint16]
	turnStarted bool
	spare       nodeCache[T]
	// offered is the list whose first item was last returned.
	offered *list[T]

	round roundState
	// overdue is set if the next busy item did not fit a round that had no other busy item.
	overdue bool
	// bypassedBytes of light items have left since busy topics were last allowed to.
	bypassedBytes int

	now                       time.Duration
	lastBusyTopic             uint16
	busyUntil, contendedUntil time.Duration
}

type topicState[T any] struct {
	backlog list[T]
	// deficit is how many bytes of the backlog may leave before the topic's turn ends.
	deficit int
	// roundBytes is what the topic has added to the round with that number, including light items that still wait.
	roundNumber uint64
	roundBytes  int
}

// roundState describes the gathering round.
type roundState struct {
	number      uint64
	lightBytes  int // including the light items that still wait
	hasBusyItem bool
}

// New returns an empty queue for rounds of up to roundBytes.
func New[T any](roundBytes int) *Queue[T] { return &Queue[T]{roundBytes: roundBytes} }

// Empty reports whether no item waits.
func (q *Queue[T]) Empty() bool { return q.light.empty() && q.busyTopics.Len() == 0 }

// Contended reports whether a light topic has recently published beside a busy one.
func (q *Queue[T]) Contended() bool { return q.now < q.contendedUntil }

// BeginRound notes that the gathering round is empty.
func (q *Queue[T]) BeginRound() {
	// Light items that missed their round keep counting, or one topic could take the whole share while rounds stall.
	if q.light.empty() {
		q.round.number++
	}
	q.round.lightBytes, q.round.hasBusyItem = q.light.bytes, false
}

// Push adds an item that arrived at now.
func (q *Queue[T]) Push(now time.Duration, topic uint16, item T, bytes int) {
	q.now = max(q.now, now)
	t, n := q.topicState(topic), q.spare.get(item, bytes)
	idle := t.backlog.empty() || mutant.Is("publish-overtakes-backlog")
	if idle && t.roundBytes+bytes <= LightBytes(q.roundBytes) &&
		q.round.lightBytes+bytes <= q.roundBytes/lightShareDivisor {
		t.roundBytes += bytes
		q.round.lightBytes += bytes
		q.light.push(n)
		if topic != q.lastBusyTopic && q.now < q.busyUntil {
			q.contendedUntil = q.now + contendedDuration
		}
		return
	}
	if t.backlog.empty() {
		q.busyTopics.Push(topic)
	}
	t.backlog.push(n)
	q.noteBusy(topic)
}

func (q *Queue[T]) noteBusy(topic uint16) { q.lastBusyTopic, q.busyUntil = topic, q.now+busyMemory }

// topicState returns a topic's state, with roundBytes counting for the gathering round.
func (q *Queue[T]) topicState(topic uint16) *topicState[T] {
	for int(topic) >= len(q.topics) {
		q.topics = append(q.topics, topicState[T]{})
	}
	t := &q.topics[topic]
	if t.roundNumber != q.round.number {
		t.roundNumber, t.roundBytes = q.round.number, 0
	}
	return t
}

// Next returns the item to append to a round that has gatheredBytes, or nil if all have to wait. The item stays queued
// unless the next call is Pop.
//
// While paused is set, busy topics wait. Light items continue for the bytes of one round and then wait too. Without
// that bound they could defeat the limit that caused the pause, and starve the busy topics.
func (q *Queue[T]) Next(gatheredBytes int, paused bool) *T {
	if !paused {
		q.bypassedBytes = 0
	}
	// A topic's light items are older than its backlog, so no busy item may pass them.
	if !q.light.empty() {
		if q.bypassedBytes >= q.roundBytes {
			return nil
		}
		return q.offer(&q.light)
	}
	if paused || q.busyTopics.Len() == 0 {
		return nil
	}
	backlog := q.advanceTurn()
	busyLimit := q.roundBytes - q.roundBytes/reserveDivisor
	if q.Contended() && q.round.hasBusyItem && gatheredBytes+backlog.first.bytes > busyLimit {
		return nil
	}
	return q.offer(backlog)
}

// Any is like Next for a caller that refuses the items, and so needs no space in a round. The queue must not be empty.
func (q *Queue[T]) Any() *T {
	if !q.light.empty() {
		return q.offer(&q.light)
	}
	return q.offer(q.advanceTurn())
}

// advanceTurn passes the turn on until a topic has earned its first item, and returns that topic's backlog.
func (q *Queue[T]) advanceTurn() *list[T] {
	for {
		t := &q.topics[*q.busyTopics.Front()]
		if !q.turnStarted {
			t.deficit += q.roundBytes / quantumDivisor
			q.turnStarted = true
		}
		if t.backlog.first.bytes <= t.deficit {
			return &t.backlog
		}
		q.busyTopics.Push(q.busyTopics.Take())
		q.turnStarted = false
	}
}

func (q *Queue[T]) offer(from *list[T]) *T {
	q.offered = from
	return &from.first.item
}

// MissedRound notes that the item from Next did not fit the gathering round.
func (q *Queue[T]) MissedRound() {
	if q.offered != &q.light && !q.round.hasBusyItem {
		q.overdue = true
	}
}

// Overdue is like Next for an empty round. It returns the busy item that must open the round, if there is one. A large
// item would otherwise starve, because rounds begin with ledger records and light items.
//
// Its topic has no light items: none waited when Next offered it, and a busy topic gets no new ones.
func (q *Queue[T]) Overdue() *T {
	if !q.overdue {
		return nil
	}
	return q.offer(q.advanceTurn())
}

// Pop removes the item that Next, Any or Overdue has just returned.
func (q *Queue[T]) Pop() {
	n := q.offered.pop()
	if q.offered == &q.light {
		q.bypassedBytes += n.bytes
	} else {
		q.chargeTurn(n.bytes)
	}
	q.offered = nil
	q.spare.put(n)
}

// chargeTurn accounts for a busy item that has left.
func (q *Queue[T]) chargeTurn(bytes int) {
	topic := *q.busyTopics.Front()
	t := q.topicState(topic)
	t.deficit -= bytes
	t.roundBytes += bytes
	q.round.hasBusyItem, q.overdue = true, false
	q.noteBusy(topic)
	if t.backlog.empty() {
		t.deficit, q.turnStarted = 0, false
		q.busyTopics.Pop()
	}
}
