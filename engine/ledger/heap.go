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

// heapSlot is a cursor's key and position in one cursorHeap.
type heapSlot struct {
	key   time.Duration // a time or a number of messages, depending on the heapKind
	index int           // 1-based; 0 if the cursor is not in the heap
}

// cursorHeap is a min-heap of cursors. Each cursor stores its position, so it can be updated or removed without a
// search.
type cursorHeap struct {
	kind  heapKind
	items container.Heap[cursorHeapItem]
}

// cursorHeapItem is a cursor with its slot for one heap.
type cursorHeapItem struct {
	cursor *Cursor
	*heapSlot
}

func (p cursorHeapItem) Before(o cursorHeapItem) bool { return p.key < o.key }
func (p cursorHeapItem) Moved(index int)              { p.index = index }

// minKey returns the smallest key, or never if the heap is empty.
func (o *cursorHeap) minKey() time.Duration {
	if len(o.items) == 0 {
		return never
	}
	return o.items[0].key
}

// setOrRemove inserts c into the heap or updates its key. If key is the constant never, it removes c instead.
func (o *cursorHeap) setOrRemove(c *Cursor, key time.Duration) {
	p := &c.heapSlots[o.kind]
	switch {
	case key == never && p.index == 0, key == p.key && p.index > 0:
	case key == never:
		o.items.Remove(p.index - 1)
		*p = heapSlot{}
	case p.index == 0:
		p.key = key
		o.items.Push(cursorHeapItem{c, p})
	default:
		p.key = key
		o.items.Fix(p.index - 1)
	}
}

// lowerKey inserts c or lowers its key. Unlike setOrRemove, it leaves a smaller key unchanged.
func (o *cursorHeap) lowerKey(c *Cursor, key time.Duration) {
	if p := c.heapSlots[o.kind]; p.index == 0 || key < p.key {
		o.setOrRemove(c, key)
	}
}
