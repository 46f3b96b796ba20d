package client

import (
	"context"
	"hash/maphash"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
)

// lanesPerHandler is how many lanes a partition has for each handler with ConsumerOptions.ParallelKeys, up to maxLanes: more
// than one, so that a slow message holds up few other keys.
const (
	lanesPerHandler = 4
	maxLanes        = 256
)

// lane is what one handler works on at a time: a partition, or those of its messages whose keys share the lane. Messages
// leave it in the order of their delivery.
type lane struct {
	part   *assigned
	queue  container.Deque[*Message]
	busy   bool                    // a process has messages of it
	queued bool                    // in ready
	at     atomic.Pointer[Message] // the message that the process has begun last; nil if it has none of the lane
}

func (o *ConsumerOptions) lanes() int {
	if !o.ParallelKeys {
		return 1
	}
	return min(lanesPerHandler*o.Concurrency, maxLanes)
}

// lane returns where a message belongs. Those without key have no order to keep.
func (k *Consumer) lane(part *assigned, m *Message) *lane {
	switch {
	case k.lanes == 1:
		return part.lanes[0]
	case len(m.Key) == 0:
		return part.lanes[m.Sequence%uint64(len(part.lanes))]
	default: // not the hash that partitions are chosen by: within one of them it takes few values
		return part.lanes[maphash.Bytes(k.seed, m.Key)%uint64(len(part.lanes))]
	}
}

func (k *Consumer) newAssigned(id uint16) *assigned {
	part := &assigned{consumer: k, id: id, lanes: make([]*lane, k.lanes)}
	for i := range part.lanes {
		part.lanes[i] = &lane{part: part}
	}
	return part
}

// take waits for messages of a lane that no other process is at, and takes some. A nil lane means the end.
func (k *Consumer) take(ctx context.Context, batch []*Message) (*lane, int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for ctx.Err() == nil && !k.closing {
		if k.ready.Len() == 0 {
			k.takers.Wait()
			continue
		}
		l, n := k.ready.Take(), 0
		if k.spread == nil {
			l, n = k.claim(l, batch)
		} else {
			l, n = k.claimFromMember(l, batch)
		}
		if n > 0 {
			return l, n
		}
	}
	return nil, 0
}

// claim takes messages from a lane that was ready, if it still has any, and returns the lane that is busy with them.
func (k *Consumer) claim(l *lane, batch []*Message) (*lane, int) {
	l.queued = false
	if l.part.calls > 0 {
		return nil, 0 // offered again when they are done
	}
	n := 0
	for n < k.takeLimit(len(batch)) && l.queue.Len() > 0 {
		if m := l.queue.Take(); m.Active() {
			batch[n] = m
			n++
		}
	}
	if n == 0 {
		return nil, 0
	}
	if k.shared {
		k.offer(l)
		l = l.part.spareLane()
	}
	l.busy = true
	return l, n
}

// giveBack ends a take; rest is what was not begun.
func (k *Consumer) giveBack(l *lane, rest []*Message) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l.busy = false
	l.at.Store(nil)
	if k.shared {
		l.part.spare = append(l.part.spare, l)
		l = l.part.lanes[0]
	}
	for _, m := range slices.Backward(rest) {
		switch {
		case !m.Active():
		case l.part.revoke != nil:
			k.end(m, false)
		default:
			l.queue.PushFront(m)
		}
	}
	if k.shared && k.live && len(rest) > 0 {
		k.credit.flushSoon() // which finds out whether they have to be released
	}
	k.settleRevoke(l.part)
	k.offer(l)
}

// offer makes a lane ready if it has something for a process.
func (k *Consumer) offer(l *lane) {
	if l.busy || l.queued || l.part.calls > 0 || l.queue.Len() == 0 {
		return
	}
	l.queued = true
	if whole := k.share.whole; whole != nil {
		whole.offerFromMember(l)
		return
	}
	k.ready.Push(l)
	k.takers.Signal()
}

// offerAll is offer for all of a partition.
func (k *Consumer) offerAll(part *assigned) {
	for i := range part.lanes {
		k.offer(part.lanes[i])
	}
}
