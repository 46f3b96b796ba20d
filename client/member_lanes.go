package client

import (
	"hash/maphash"
	"math"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
)

// With ConsumerOptions.ParallelKeys, a partition's messages are spread by key over several queues, called lanes. There
// are lanesPerHandler lanes for each handler, up to maxLanes. Having several per handler keeps a slow message from
// delaying many other keys.
const (
	lanesPerHandler = 4
	maxLanes        = 256
)

// messageLane is a queue of messages that only one worker processes at a time. It holds the messages of a partition or,
// with ParallelKeys, those whose keys hash to the lane. Messages leave it in the order of their delivery. The member's
// lock guards it.
type messageLane struct {
	part           *assignedPartition
	queue          container.Deque[*Message]
	busy           bool                    // a worker has claimed messages from this lane
	inInbox        bool                    // the lane has been offered to the inbox, and no worker has taken it yet
	runningMessage atomic.Pointer[Message] // the message that the worker started last; nil if the lane is not busy
	runningBatch   []*Message              // the messages that a RunBatch worker has started
}

func (o *ConsumerOptions) laneCount() int {
	if !o.ParallelKeys {
		return 1
	}
	return min(lanesPerHandler*o.Concurrency, maxLanes)
}

// dispatcher sorts a member's messages into lanes and offers those to the workers. The member's lock guards it.
type dispatcher struct {
	inbox             *inbox
	isSharedGroup     bool // see Consumer.Shared
	lanesPerPartition int  // per partition
	keyHashSeed       maphash.Seed
}

// laneFor returns the lane for a message. Messages without a key have no order to keep.
func (d *dispatcher) laneFor(part *assignedPartition, m *Message) *messageLane {
	switch {
	case d.lanesPerPartition == 1:
		return part.lanes[0]
	case len(m.Key) == 0:
		return part.lanes[m.Sequence%uint64(len(part.lanes))]
	default:
		// This must differ from the hash that chose the partition, because the keys of one partition are not evenly
		// spread by that hash.
		return part.lanes[maphash.Bytes(d.keyHashSeed, m.Key)%uint64(len(part.lanes))]
	}
}

// markBusy records that a worker has taken messages from l, and returns the lane that the worker now holds. Normally
// that is l, which no other worker may use meanwhile. A shared group has no order to keep, so there l stays available
// to other workers, and this worker holds an empty spare lane.
func (d *dispatcher) markBusy(l *messageLane) *messageLane {
	if d.isSharedGroup {
		d.offerLaneIfReady(l)
		l = l.part.takeSpareLane()
	}
	l.busy = true
	return l
}

// offerLaneIfReady puts a lane in the inbox if a worker could start on it.
func (d *dispatcher) offerLaneIfReady(l *messageLane) {
	if l.busy || l.inInbox || l.part.pendingCallbackCount > 0 || l.queue.Len() == 0 {
		return
	}
	l.inInbox = true
	d.inbox.offerLane(l)
}

// isUnseenByApplication reports whether m is still queued or in the channel, so that the application has not seen it.
// The lease of such a message must be renewed indefinitely. Otherwise one slow handler would make a whole window of
// messages use up their attempts.
func (d *dispatcher) isUnseenByApplication(m *Message) bool {
	switch stage := m.processingStage.Load(); stage {
	case 0:
		return true
	case stageRunning, stageHandled, stageEndedWhileRunning, stageEndedUnstarted, stageReturnedByReceive:
		return false
	default:
		return d.inbox.isStillInChannel(stage)
	}
}

// claimMessages moves messages from l to batch. It returns the lane that the worker now holds (see markBusy) and the
// number of messages. If there are none, it returns nil and 0.
func (mb *member) claimMessages(l *messageLane, batch []*Message) (*messageLane, int) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.inInbox = false
	if l.part.pendingCallbackCount > 0 {
		return nil, 0 // it is offered again when the callbacks have returned
	}
	if mb.dispatcher.isSharedGroup && mb.opts.Concurrency > 1 {
		batch = batch[:1] // leave the other messages to the other workers
	}
	n := 0
	for n < len(batch) && l.queue.Len() > 0 {
		switch m := l.queue.Take(); {
		case !m.Active():
		case m.extraMessageCount > 0:
			n += mb.splitFrontStoredBatch(l, m, batch[n:])
		default:
			batch[n] = m
			n++
		}
	}
	if n == 0 {
		return nil, 0
	}
	return mb.dispatcher.markBusy(l), n
}

// releaseLane ends a worker's claim on l. The argument rest has the messages that the worker did not start. They are
// queued again, unless the partition is being revoked.
func (mb *member) releaseLane(l *messageLane, rest []*Message) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.busy, l.runningBatch = false, nil
	l.runningMessage.Store(nil)
	if mb.dispatcher.isSharedGroup {
		l.part.spareLanes = append(l.part.spareLanes, l)
		l = l.part.lanes[0]
	}
	for _, m := range slices.Backward(rest) {
		switch {
		case !m.Active():
		case l.part.pendingRevoke != nil:
			mb.endDelivery(m)
		default:
			l.queue.PushFront(m)
		}
	}
	if mb.dispatcher.isSharedGroup && mb.sub.connected && len(rest) > 0 {
		mb.credit.returnCreditSoon() // this also checks for messages that the application cannot take
	}
	mb.tryConfirmRevoke(l.part)
	mb.dispatcher.offerLaneIfReady(l)
}

// takeSpareLane returns a lane of the partition that no worker holds, and creates one if necessary. In a shared group
// all messages wait in the first lane, which is never marked busy. Each worker holds a spare lane instead, so that any
// free worker can take the next message.
func (part *assignedPartition) takeSpareLane() *messageLane {
	if n := len(part.spareLanes); n > 0 {
		l := part.spareLanes[n-1]
		part.spareLanes = part.spareLanes[:n-1]
		return l
	}
	l := &messageLane{part: part}
	part.lanes = append(part.lanes, l)
	return l
}

// These are the special values of Message.processingStage. The stage is 0 while the message is queued, and n for the
// nth message that is sent to the channel of Consumer.Messages.
const (
	stageRunning           = math.MaxUint64 - iota // a handler is processing it, or did so outside a shared group
	stageHandled                                   // in a shared group: its handler has returned
	stageEndedWhileRunning                         // in a shared group: its delivery has ended, but its handler has not
	stageEndedUnstarted                            // in a shared group: its delivery ended before anybody took it
	stageReturnedByReceive                         // Receive has returned it
)
