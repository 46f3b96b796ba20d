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
	part    *assignedPartition
	queue   container.Deque[*Message]
	busy    bool                    // a worker has messages of it
	inInbox bool                    // offered, and not yet claimed
	current atomic.Pointer[Message] // the message that the worker started last; nil if the lane is not busy
	batch   []*Message              // the messages that a RunBatch worker has started; current is the first
}

func (o *ConsumerOptions) laneCount() int {
	if !o.ParallelKeys {
		return 1
	}
	return min(lanesPerHandler*o.Concurrency, maxLanes)
}

// dispatcher sorts a member's messages into lanes and offers those to the workers. The member's lock guards it.
type dispatcher struct {
	inbox     *inbox
	shared    bool // see Consumer.Shared
	laneCount int  // per partition
	seed      maphash.Seed
}

// laneFor returns the lane for a message. Messages without a key have no order to keep.
func (d *dispatcher) laneFor(part *assignedPartition, m *Message) *lane {
	switch {
	case d.laneCount == 1:
		return part.lanes[0]
	case len(m.Key) == 0:
		return part.lanes[m.Sequence%uint64(len(part.lanes))]
	default: // not the partitioning hash, which takes few values within one partition
		return part.lanes[maphash.Bytes(d.seed, m.Key)%uint64(len(part.lanes))]
	}
}

// markBusy marks and returns the lane that a worker holds while it has messages from l. That is l, or in a shared group
// a spare lane.
func (d *dispatcher) markBusy(l *lane) *lane {
	if d.shared {
		d.offer(l)
		l = l.part.spareLane()
	}
	l.busy = true
	return l
}

// offer puts a lane in the inbox if a worker could start on it.
func (d *dispatcher) offer(l *lane) {
	if l.busy || l.inInbox || l.part.pendingCallbacks > 0 || l.queue.Len() == 0 {
		return
	}
	l.inInbox = true
	d.inbox.offer(l)
}

// isWaiting reports whether the application has not reached m yet. Its lease must not expire meanwhile, or a whole
// window of messages would use up their attempts behind one slow handler.
func (d *dispatcher) isWaiting(m *Message) bool {
	switch stage := m.stage.Load(); stage {
	case 0:
		return true
	case stageRunning, stageHandled, stageOrphaned, stageSkipped, stageReceived:
		return false
	default:
		return d.inbox.inChannel(stage)
	}
}

// claimMessages moves messages from l to batch. It returns the lane that it has marked busy and their number, or nil
// and 0.
func (mb *member) claimMessages(l *lane, batch []*Message) (*lane, int) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.inInbox = false
	if l.part.pendingCallbacks > 0 {
		return nil, 0 // it is offered again when the callbacks have returned
	}
	if mb.dispatch.shared && mb.opts.Concurrency > 1 {
		batch = batch[:1] // the others are for the other workers
	}
	n := 0
	for n < len(batch) && l.queue.Len() > 0 {
		switch m := l.queue.Take(); {
		case !m.Active():
		case m.extraCount > 0:
			n += mb.splitFront(l, m, batch[n:])
		default:
			batch[n] = m
			n++
		}
	}
	if n == 0 {
		return nil, 0
	}
	return mb.dispatch.markBusy(l), n
}

// releaseLane ends a worker's claim on l. rest are the messages that it did not start, which are queued again unless
// the partition is being revoked.
func (mb *member) releaseLane(l *lane, rest []*Message) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.busy, l.batch = false, nil
	l.current.Store(nil)
	if mb.dispatch.shared {
		l.part.spareLanes = append(l.part.spareLanes, l)
		l = l.part.lanes[0]
	}
	for _, m := range slices.Backward(rest) {
		switch {
		case !m.Active():
		case l.part.pendingRevoke != nil:
			mb.endDelivery(m, false)
		default:
			l.queue.PushFront(m)
		}
	}
	if mb.dispatch.shared && mb.sub.connected && len(rest) > 0 {
		mb.credit.flushSoon() // this also detects surplus messages
	}
	mb.tryConfirmRevoke(l.part)
	mb.dispatch.offer(l)
}

// spareLane returns a lane of the partition that no worker has. In a shared group all messages wait in the first lane,
// which is never busy. A worker holds a spare lane instead, so any free worker can take the next message.
func (part *assignedPartition) spareLane() *lane {
	if n := len(part.spareLanes); n > 0 {
		l := part.spareLanes[n-1]
		part.spareLanes = part.spareLanes[:n-1]
		return l
	}
	l := &lane{part: part}
	part.lanes = append(part.lanes, l)
	return l
}

// The values of Message.stage. It is 0 while the message is queued, and n for the nth message that is sent to the
// channel of Consumer.Messages.
const (
	stageRunning  = math.MaxUint64 - iota // a handler is processing it, or did so outside a shared group
	stageHandled                          // in a shared group: its handler has returned
	stageOrphaned                         // in a shared group: its delivery has ended, but its handler has not
	stageSkipped                          // in a shared group: its delivery ended before anybody took it
	stageReceived                         // Receive has returned it
)
