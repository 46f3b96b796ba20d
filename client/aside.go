package client

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// hung returns a message whose handler counts as hung, nil if there is none. Its delivery is long over then, but the partition waits
// for the handler, with everything in it. In a broadcast group nobody else could take that over, and the member's position would be
// lost.
func (k *Consumer) hung() *Message {
	if k.opts.Broadcast {
		return nil
	}
	limit := k.lease + 2*max(uint64(k.opts.MaxProcessing/time.Second), 1)
	for _, part := range k.parts {
		for i := range part.lanes {
			if m := part.lanes[i].at.Load(); m != nil && k.tick-m.born >= limit {
				k.share.noteHung(part.lanes[i], m)
				return m
			}
		}
	}
	return nil
}

// stepAside leaves the group, so that other members get the partitions.
func (k *Consumer) stepAside(m *Message) {
	k.client.cfg.Logger.Error("a handler is stuck; leaving the group until it returns", "topic", m.Topic, "group", k.group,
		"partition", m.Partition, "sequence", m.Sequence, "attempt", m.Attempt, "for", time.Duration(k.tick-m.born)*time.Second)
	k.leaveForNow()
}

func (k *Consumer) leaveForNow() {
	k.heartbeat(protocol.MemberLeave)
	k.gone, k.aside = true, true
}

// awaitHandlers waits until no handler is at work, or the session has to end.
func (k *Consumer) awaitHandlers(ctx context.Context) {
	for link.Sleep(ctx, k.client.cfg.Tick) == nil {
		if k.idle() {
			k.client.cfg.Logger.Warn("the stuck handler returned; rejoining the group", "topic", k.topic.Name, "group", k.group)
			return
		}
	}
}

// idle reports whether the consumer could take new messages: no handler is at work, and it isn't closing.
func (k *Consumer) idle() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, part := range k.parts {
		for i := range part.lanes {
			if part.lanes[i].at.Load() != nil {
				return false
			}
		}
	}
	return !k.closing && !k.share.wholeHangs()
}
