package client

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// detectHungHandler returns a message whose handler counts as hung, or nil. Its delivery ended long ago, but the whole
// partition waits for the handler. A broadcast member never counts as hung: nobody could take over, and its position
// would be lost.
func (mb *member) detectHungHandler() *Message {
	if mb.opts.Broadcast {
		return nil
	}
	limit := mb.lease.length + 2*max(mb.lease.maxProcessing, 1)
	for _, part := range mb.parts {
		for i := range part.lanes {
			if m := part.lanes[i].current.Load(); m != nil && mb.tick-m.startedAt >= limit {
				mb.dispatch.inbox.noteHung(part.lanes[i], m)
				return m
			}
		}
	}
	return nil
}

// suspendIfHung leaves the group if a handler of the Consumer hangs, so that other members get the partitions.
func (mb *member) suspendIfHung() {
	m := mb.detectHungHandler()
	if mb.sub.leaveSent || (m == nil && !mb.dispatch.inbox.hasHungHandler()) {
		return
	}
	if m != nil {
		mb.log.Error("a handler is stuck; leaving the group until it returns", "partition", m.Partition,
			"sequence", m.Sequence, "attempt", m.Attempt, "for", time.Duration(mb.tick-m.startedAt)*time.Second)
	}
	mb.sub.leave()
	mb.sub.suspended = true
}

// awaitHandlers waits until no handler is running, or the session has to end.
func (mb *member) awaitHandlers(ctx context.Context) {
	for ctxtime.Sleep(ctx, mb.client.cfg.Tick) == nil {
		mb.mu.Lock()
		idle := !mb.sub.closing && !mb.dispatch.inbox.hasHungHandler()
		for _, part := range mb.parts {
			idle = idle && part.runningHandlers() == 0
		}
		mb.mu.Unlock()
		if idle {
			mb.log.Warn("the stuck handler returned; rejoining the group")
			return
		}
	}
}
