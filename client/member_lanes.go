package client

import (
	"hash/maphash"
	"math"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
)

// With ConsumerOptions.ParallelKeys a partition has lanesPerHandler lanes for each handler, up to maxLanes. Several per
// handler keep a slow message from delaying many other keys.
const (
	lanesPerHandler = 4
	maxLanes        = 256
)

// lane is what one worker takes at a time: a partition, or those of its messages whose keys hash to the lane. Messages
// leave it in the order of their delivery. The member's lock guards it.
type lane struct {
	part   *assigned
	queue  container.Deque[*Message]
	busy   bool                    // a worker has messages of it
	queued bool                    // offered, and not yet claimed
	at     atomic.Pointer[Message] // the message that the worker started last; nil if the lane is not busy
	batch  []*Message              // all that a worker of RunBatch has started; at is the first
}

func (o *ConsumerOptions) lanes() int {
	if !o.ParallelKeys {
		return 1
	}
	return min(lanesPerHandler*o.Concurrency, maxLanes)
}

// dispatcher sorts a member's messages into lanes and offers those to the workers. The member's lock guards it.
type dispatcher struct {
	inbox  *inbox
	shared bool // see Consumer.Shared
	lanes  int  // per partition
	seed   maphash.Seed
}

// lane returns the lane for a message. Messages without a key have no order to keep.
func (d *dispatcher) lane(part *assigned, m *Message) *lane {
	switch {
	case d.lanes == 1:
		return part.lanes[0]
	case len(m.Key) == 0:
		return part.lanes[m.Sequence%uint64(len(part.lanes))]
	default: // not the partitioning hash, which takes few values within one partition
		return part.lanes[maphash.Bytes(d.seed, m.Key)%uint64(len(part.lanes))]
	}
}

// occupy returns the lane that is busy with messages that were taken from l.
func (d *dispatcher) occupy(l *lane) *lane {
	if d.shared {
		d.offer(l)
		l = l.part.spareLane()
	}
	l.busy = true
	return l
}

// offer puts a lane in the inbox if a worker could start on it.
func (d *dispatcher) offer(l *lane) {
	if l.busy || l.queued || l.part.calls > 0 || l.queue.Len() == 0 {
		return
	}
	l.queued = true
	d.inbox.offer(l)
}

// waits reports whether the application has not reached m yet. Its lease must not expire meanwhile, or a whole window
// of messages would use up their attempts behind one slow handler.
func (d *dispatcher) waits(m *Message) bool {
	switch turn := m.turn.Load(); turn {
	case 0:
		return true
	case begun, returned, orphaned, skipped, received:
		return false
	default:
		return d.inbox.inChannel(turn)
	}
}

// claim takes messages from a lane that was offered, if it still has any, and returns the lane that is busy with them.
func (mb *member) claim(l *lane, batch []*Message) (*lane, int) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.queued = false
	if l.part.calls > 0 {
		return nil, 0 // it is offered again when the callbacks have returned
	}
	if mb.dispatch.shared && mb.opts.Concurrency > 1 {
		batch = batch[:1] // the others are for the other workers
	}
	n := 0
	for n < len(batch) && l.queue.Len() > 0 {
		switch m := l.queue.Take(); {
		case !m.Active():
		case m.more > 0:
			n += mb.splitFront(l, m, batch[n:])
		default:
			batch[n] = m
			n++
		}
	}
	if n == 0 {
		return nil, 0
	}
	return mb.dispatch.occupy(l), n
}

// giveBack ends a claim. rest are the messages that were not started.
func (mb *member) giveBack(l *lane, rest []*Message) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.busy, l.batch = false, nil
	l.at.Store(nil)
	if mb.dispatch.shared {
		l.part.spare = append(l.part.spare, l)
		l = l.part.lanes[0]
	}
	for _, m := range slices.Backward(rest) {
		switch {
		case !m.Active():
		case l.part.revoke != nil:
			mb.end(m, false)
		default:
			l.queue.PushFront(m)
		}
	}
	if mb.dispatch.shared && mb.sub.connected && len(rest) > 0 {
		mb.credit.flushSoon() // which finds out whether they have to be released
	}
	mb.settleRevoke(l.part)
	mb.dispatch.offer(l)
}

// spareLane returns a lane of the partition that no worker has. In a shared group all messages wait in the first lane,
// which is never busy. A worker holds a spare lane instead, so any free worker can take the next message.
func (part *assigned) spareLane() *lane {
	if n := len(part.spare); n > 0 {
		l := part.spare[n-1]
		part.spare = part.spare[:n-1]
		return l
	}
	l := &lane{part: part}
	part.lanes = append(part.lanes, l)
	return l
}

// Message.turn is 0 while the message waits, its number among those sent to the channel, or one of these.
const (
	begun    = math.MaxUint64 - iota // a handler is processing it, or did so outside a shared group
	returned                         // in a shared group: its handler has returned
	orphaned                         // in a shared group: its delivery has ended, but its handler has not
	skipped                          // in a shared group: its delivery ended before anybody took it
	received                         // Receive has returned it
)
