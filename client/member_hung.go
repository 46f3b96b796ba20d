package client

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// hung returns a message whose handler counts as hung, or nil. Its delivery ended long ago, but the whole partition
// waits for the handler. A broadcast member never counts as hung: nobody could take over, and its position would be
// lost.
func (mb *member) hung() *Message {
	if mb.opts.Broadcast {
		return nil
	}
	limit := mb.lease + 2*max(uint64(mb.opts.MaxProcessing/time.Second), 1)
	for _, part := range mb.parts {
		for i := range part.lanes {
			if m := part.lanes[i].at.Load(); m != nil && mb.tick-m.startedAt >= limit {
				mb.inbox.noteHung(part.lanes[i], m)
				return m
			}
		}
	}
	return nil
}

// suspendFor leaves the group because of m's handler, so that other members get the partitions.
func (mb *member) suspendFor(m *Message) {
	mb.log.Error("a handler is stuck; leaving the group until it returns", "topic", m.Topic, "group", mb.group,
		"partition", m.Partition, "sequence", m.Sequence, "attempt", m.Attempt,
		"for", time.Duration(mb.tick-m.startedAt)*time.Second)
	mb.suspend()
}

func (mb *member) suspend() {
	mb.heartbeat(protocol.MemberLeave)
	mb.leaveSent, mb.suspended = true, true
}

// awaitHandlers waits until no handler is running, or the session has to end.
func (mb *member) awaitHandlers(ctx context.Context) {
	for link.Sleep(ctx, mb.client.cfg.Tick) == nil {
		if mb.idle() {
			mb.log.Warn("the stuck handler returned; rejoining the group", "topic", mb.topic.Name, "group", mb.group)
			return
		}
	}
}

// idle reports whether the member could take new messages: no handler is running, and it is not closing.
func (mb *member) idle() bool {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, part := range mb.parts {
		for i := range part.lanes {
			if part.lanes[i].at.Load() != nil {
				return false
			}
		}
	}
	return !mb.closing && !mb.inbox.hangs()
}
