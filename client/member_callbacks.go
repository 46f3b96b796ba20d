package client

import (
	"context"
	"sync"

	"github.com/mortarmq/mortarmq/internal/container"
)

// partitionCallback is a queued call of OnAssign or OnRevoke.
type partitionCallback struct {
	part          *assignedPartition
	isRevoke      bool
	ownershipLost bool
}

// callbackQueue calls OnAssign and OnRevoke for a member, in order. The member's lock, which is changed.L, guards it.
type callbackQueue struct {
	acceptsCallbacks bool // OnAssign or OnRevoke is set, and the member is not closing
	ended            bool // no more calls will be queued
	queue            container.Deque[partitionCallback]
	pendingCount     int           // the queued calls, plus the one that is running
	changed          sync.Cond     // wakes run and awaitIdle
	done             chan struct{} // closed when run returns
}

// queueAssign queues OnAssign for a partition. Its messages wait until that has returned.
func (q *callbackQueue) queueAssign(part *assignedPartition) {
	if !q.acceptsCallbacks {
		return
	}
	q.queueRevoke(part, true) // ends an earlier assignment, if there was one
	part.onAssignQueued = true
	q.push(partitionCallback{part: part})
}

// queueRevoke queues OnRevoke for a partition, if OnAssign was queued for it. The argument lost says that another
// member may already have the partition. It also applies to the partition's OnRevoke calls that are already queued.
func (q *callbackQueue) queueRevoke(part *assignedPartition, lost bool) {
	for i := range q.queue.Len() {
		if c := q.queue.At(i); lost && c.part == part && c.isRevoke {
			c.ownershipLost = true
		}
	}
	if part.onAssignQueued {
		part.onAssignQueued = false
		q.push(partitionCallback{part: part, isRevoke: true, ownershipLost: lost})
	}
}

// queueRevokeAll calls queueRevoke for every partition.
func (q *callbackQueue) queueRevokeAll(parts map[uint16]*assignedPartition, lost bool) {
	for _, part := range parts {
		q.queueRevoke(part, lost)
	}
}

func (q *callbackQueue) push(c partitionCallback) {
	c.part.pendingCallbackCount++
	q.pendingCount++
	q.queue.Push(c)
	q.changed.Broadcast()
}

// awaitIdle waits for the queued calls, or until ctx ends.
func (q *callbackQueue) awaitIdle(ctx context.Context) {
	defer wakeOnCancel(ctx, &q.changed)()
	for q.pendingCount > 0 && ctx.Err() == nil {
		q.changed.Wait()
	}
}

func (q *callbackQueue) end() {
	q.ended = true
	q.changed.Broadcast()
}

// run makes the queued calls in order, one at a time, until the session has ended and none is left. After each call it
// passes the partition to the function returned, with the lock held.
func (q *callbackQueue) run(opts *ConsumerOptions, returned func(*assignedPartition)) {
	defer close(q.done)
	q.changed.L.Lock()
	defer q.changed.L.Unlock()
	for q.queue.Len() > 0 || !q.ended {
		if q.queue.Len() == 0 {
			q.changed.Wait()
			continue
		}
		c := q.queue.Take()
		q.changed.L.Unlock()
		switch {
		case c.isRevoke && opts.OnRevoke != nil:
			opts.OnRevoke(c.part.id, c.ownershipLost)
		case !c.isRevoke && opts.OnAssign != nil:
			opts.OnAssign(c.part.id)
		}
		q.changed.L.Lock()
		c.part.pendingCallbackCount--
		q.pendingCount--
		returned(c.part)
		q.changed.Broadcast()
	}
}
