package client

import (
	"context"
	"sync"

	"github.com/mortarmq/mortarmq/internal/container"
)

// callback is a queued call of OnAssign or OnRevoke.
type callback struct {
	part   *assigned
	revoke bool
	lost   bool
}

// callbacks makes a member's calls of OnAssign and OnRevoke. The member's lock, which is changed.L, guards it.
type callbacks struct {
	accepting bool // there is a function to call, and the member still hands out messages
	ended     bool // no more calls will be queued
	queue     container.Deque[callback]
	due       int           // those queued, plus the one that is running
	changed   sync.Cond     // run waits on it for calls, and await for their end
	done      chan struct{} // closed when run returns
}

// assign queues OnAssign for a partition. Its messages wait until that has returned.
func (q *callbacks) assign(part *assigned) {
	if !q.accepting {
		return
	}
	q.revoke(part, true) // ends an earlier assignment, if there was one
	part.announced = true
	q.push(callback{part: part})
}

// revoke queues OnRevoke for a partition that OnAssign was queued for. lost also applies to calls already queued.
func (q *callbacks) revoke(part *assigned, lost bool) {
	for i := range q.queue.Len() {
		if c := q.queue.At(i); lost && c.part == part && c.revoke {
			c.lost = true
		}
	}
	if part.announced {
		part.announced = false
		q.push(callback{part: part, revoke: true, lost: lost})
	}
}

// revokeAll is revoke for every partition.
func (q *callbacks) revokeAll(parts map[uint16]*assigned, lost bool) {
	for _, part := range parts {
		q.revoke(part, lost)
	}
}

func (q *callbacks) push(c callback) {
	c.part.calls++
	q.due++
	q.queue.Push(c)
	q.changed.Broadcast()
}

// await waits for the queued calls, or until ctx ends.
func (q *callbacks) await(ctx context.Context) {
	defer wakeAtEnd(ctx, &q.changed)()
	for q.due > 0 && ctx.Err() == nil {
		q.changed.Wait()
	}
}

func (q *callbacks) end() {
	q.ended = true
	q.changed.Broadcast()
}

// run makes the queued calls in order, one at a time, until the session has ended and none is left. It takes
// the lock, and calls returned with it after each call.
func (q *callbacks) run(opts *ConsumerOptions, returned func(*assigned)) {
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
		case c.revoke && opts.OnRevoke != nil:
			opts.OnRevoke(c.part.id, c.lost)
		case !c.revoke && opts.OnAssign != nil:
			opts.OnAssign(c.part.id)
		}
		q.changed.L.Lock()
		c.part.calls--
		q.due--
		returned(c.part)
		q.changed.Broadcast()
	}
}
