package client

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// detectHungHandler returns a message whose handler counts as hung, or nil, and records it in the inbox. The delivery
// of such a message ended long ago, but its handler still blocks the partition. A broadcast member never counts as
// hung, because no other member could take over, and leaving would lose its position.
func (mb *member) detectHungHandler() *Message {
	if mb.opts.Broadcast {
		return nil
	}
	limit := mb.leaseTerms.lengthTicks + 2*max(mb.leaseTerms.maxProcessingTicks, 1)
	for _, part := range mb.active.list {
		for i := range part.lanes {
			if m := part.lanes[i].runningMessage.Load(); m != nil && mb.connectedTicks-m.startedTick >= limit {
				mb.dispatcher.inbox.recordHungHandler(part.lanes[i], m)
				return m
			}
		}
	}
	return nil
}

// leaveIfHandlerHung leaves the group if a handler of the Consumer hangs, so that other members get the partitions.
func (mb *member) leaveIfHandlerHung() {
	m := mb.detectHungHandler()
	if mb.sub.leaveSent || (m == nil && !mb.dispatcher.inbox.hasHungHandler()) {
		return
	}
	if m != nil {
		mb.log.Error("a handler is stuck; leaving the group until it returns", "partition", m.Partition,
			"sequence", m.Sequence, "attempt", m.Attempt,
			"for", time.Duration(mb.connectedTicks-m.startedTick)*time.Second)
	}
	mb.sub.sendLeave()
	mb.sub.leftForHungHandler = true
}

// awaitHandlers waits until no handler is running, or the session has to end.
func (mb *member) awaitHandlers(ctx context.Context) {
	for ctxtime.Sleep(ctx, mb.client.cfg.TickInterval) == nil {
		mb.mu.Lock()
		idle := !mb.sub.closing && !mb.dispatcher.inbox.hasHungHandler()
		for _, part := range mb.partitionsByID {
			idle = idle && part.runningHandlerCount() == 0
		}
		mb.mu.Unlock()
		if idle {
			mb.log.Warn("the stuck handler returned; rejoining the group")
			return
		}
	}
}
