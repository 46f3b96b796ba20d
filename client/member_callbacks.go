package client

import "context"

// callback is a queued call of OnAssign or OnRevoke.
type callback struct {
	part   *assigned
	revoke bool
	lost   bool
}

func (mb *member) hasCallbacks() bool { return mb.opts.OnAssign != nil || mb.opts.OnRevoke != nil }

// callAssign queues OnAssign for a partition. Its messages wait until that has returned.
func (mb *member) callAssign(part *assigned) {
	if !mb.hasCallbacks() || mb.closing { // a closing member hands out no more messages
		return
	}
	mb.callRevoke(part, true) // ends an earlier assignment, if there was one
	part.announced = true
	mb.callLater(callback{part: part})
}

// callRevoke queues OnRevoke for a partition that OnAssign was queued for. lost also applies to calls already queued.
func (mb *member) callRevoke(part *assigned, lost bool) {
	for i := range mb.calls.Len() {
		if c := mb.calls.At(i); lost && c.part == part && c.revoke {
			c.lost = true
		}
	}
	if part.announced {
		part.announced = false
		mb.callLater(callback{part: part, revoke: true, lost: lost})
	}
}

// callRevokeAll is callRevoke for every partition.
func (mb *member) callRevokeAll(lost bool) {
	for _, part := range mb.parts {
		mb.callRevoke(part, lost)
	}
}

func (mb *member) callLater(c callback) {
	c.part.calls++
	mb.callsDue++
	mb.calls.Push(c)
	mb.callsChanged.Broadcast()
}

// callRevokes queues OnRevoke for every partition and waits for the calls.
func (mb *member) callRevokes(ctx context.Context) {
	defer wakeAtEnd(ctx, &mb.callsChanged)()
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.callRevokeAll(!mb.connected)
	for mb.callsDue > 0 && ctx.Err() == nil {
		mb.callsChanged.Wait()
	}
}

// runCallbacks makes the queued calls in order, one at a time, until the session has ended and none is left.
func (mb *member) runCallbacks() {
	defer close(mb.callsDone)
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for {
		for mb.calls.Len() == 0 {
			if mb.finished {
				return
			}
			mb.callsChanged.Wait()
		}
		c := mb.calls.Take()
		mb.mu.Unlock()
		switch {
		case c.revoke && mb.opts.OnRevoke != nil:
			mb.opts.OnRevoke(c.part.id, c.lost)
		case !c.revoke && mb.opts.OnAssign != nil:
			mb.opts.OnAssign(c.part.id)
		}
		mb.mu.Lock()
		c.part.calls--
		mb.callsDue--
		mb.settleRevoke(c.part)
		mb.offerAll(c.part)
		mb.callsChanged.Broadcast()
	}
}
