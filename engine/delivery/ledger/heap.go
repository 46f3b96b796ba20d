package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// retryItem is a waiting message and its due time, as an element of a retryHeap.
type retryItem struct {
	dueAt time.Duration
	seq   Sequence
}

func (r retryItem) Before(o retryItem) bool {
	return r.dueAt < o.dueAt || (r.dueAt == o.dueAt && r.seq < o.seq)
}
func (retryItem) Moved(int) {}

// retryHeap is a min-heap by due time, then by sequence. Deletion is lazy: a message that stops waiting may leave a
// stale item, which retryQueues.pruneAndPeek discards.
type retryHeap = container.Heap[retryItem]

// heapKind identifies one of the cursorHeaps that a cursor can be in.
type heapKind uint8

const (
	byWakeTime         heapKind = iota // time of the next lease expiry, retry or check of a failed message
	byDeferralTime                     // due time of the next deferred message, in real time
	byNonDeferredCount                 // open messages that are not deferred; for cursors that wait for capacity
	byDeferredCount                    // deferred messages; for cursors that wait for capacity
	numHeapKinds
)

// cursorHeap is a min-heap of cursors. Each cursor stores its position, so it can be updated or removed without a
// search.
type cursorHeap struct {
	kind  heapKind
	items container.Heap[cursorHeapItem]
}

// cursorHeapItem is a cursor with its key for one heap.
type cursorHeapItem struct {
	key    time.Duration // a time or a number of messages, depending on the heapKind
	cursor *Cursor
	index  *int32 // points into cursor.heapIndexes
}

func (p cursorHeapItem) Before(o cursorHeapItem) bool { return p.key < o.key }
func (p cursorHeapItem) Moved(index int)              { *p.index = int32(index) }

// minKey returns the smallest key, or never if the heap is empty.
func (o *cursorHeap) minKey() time.Duration {
	if len(o.items) == 0 {
		return never
	}
	return o.items[0].key
}

// setOrRemove inserts c into the heap or updates its key. If key is the constant never, it removes c instead.
func (o *cursorHeap) setOrRemove(c *Cursor, key time.Duration) {
	switch at := int(c.heapIndexes[o.kind]) - 1; {
	case key == never && at < 0:
	case key == never:
		o.items.Remove(at)
		c.heapIndexes[o.kind] = 0
	case at < 0:
		o.items.Push(cursorHeapItem{key, c, &c.heapIndexes[o.kind]})
	case key != o.items[at].key:
		o.items[at].key = key
		o.items.Fix(at)
	}
}

// lowerKey inserts c or lowers its key. Unlike setOrRemove, it leaves a smaller key unchanged.
func (o *cursorHeap) lowerKey(c *Cursor, key time.Duration) {
	if index := c.heapIndexes[o.kind]; index == 0 || key < o.items[index-1].key {
		o.setOrRemove(c, key)
	}
}
