// Package topicqueue decides whose turn it is at a resource that the consumers of all topics share, such as a delivery
// loop or the slots for disk reads.
//
// Topics take turns, one item at a time, and the items of a topic keep their order. A crowd on one topic therefore
// delays another topic by one item. A crowd may also spread over many topics, so every second turn is reserved for
// light topics. A topic is light if its previous item was small, and no other item of it has waited or begun since.
package topicqueue

import "github.com/mortarmq/mortarmq/internal/container"

// LightBytes is the most that an item may cost if its topic is to stay light.
const LightBytes = 32 << 10

// Queue holds items that wait for their turn. The zero value is empty. It belongs to one goroutine.
type Queue[T any] struct {
	topics []*topicItems[T] // by topic id; nil for a topic that never had an item
	// Each topic that has items is in one of these lists.
	light, busy  container.Deque[*topicItems[T]]
	lastWasLight bool
	length       int
}

type topicItems[T any] struct {
	items container.Deque[T]
	busy  bool
}

// Len returns the number of items.
func (q *Queue[T]) Len() int { return q.length }

// Push adds an item after the others of its topic.
func (q *Queue[T]) Push(topic uint16, item T) {
	t := q.ensureTopic(topic)
	switch {
	case t.items.Len() > 0:
	case t.busy:
		q.busy.Push(t)
	default:
		q.light.Push(t)
	}
	t.items.Push(item)
	q.length++
}

// Pop removes the item whose turn it is, and reports whether its topic was light. The topic then counts as busy until
// Charge says otherwise. The queue must not be empty.
func (q *Queue[T]) Pop() (item T, light bool) {
	light = q.light.Len() > 0 && (q.busy.Len() == 0 || !q.lastWasLight)
	list := &q.busy
	if light {
		list = &q.light
	}
	t := list.Pop()
	item = t.items.Pop()
	if t.items.Len() > 0 {
		q.busy.Push(t)
	}
	t.busy, q.lastWasLight = true, light
	q.length--
	return item, light
}

// Charge records how many bytes a finished item of the topic has cost.
func (q *Queue[T]) Charge(topic uint16, bytes int) { q.ensureTopic(topic).busy = bytes > LightBytes }

func (q *Queue[T]) ensureTopic(topic uint16) *topicItems[T] {
	if missing := int(topic) + 1 - len(q.topics); missing > 0 {
		q.topics = append(q.topics, make([]*topicItems[T], missing)...)
	}
	if q.topics[topic] == nil {
		q.topics[topic] = new(topicItems[T])
	}
	return q.topics[topic]
}
