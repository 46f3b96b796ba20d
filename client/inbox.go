package client

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
)

// inbox is where the members of a Consumer hand messages to its workers: the goroutines of Run, Messages and Receive.
// It holds lanes, which are queues of one partition's messages. All members use the same inbox, so the shares of a
// spread topic are served in turn, like the partitions of a plain topic. The inbox's lock is taken once per batch of
// messages. It may be taken while a member's lock is held, but never the other way round.
type inbox struct {
	messageChan chan *Message // see Consumer.Messages
	sentCount   atomic.Uint64 // how many messages were sent to that channel
	hungHandler atomic.Pointer[hungHandler]
	// activeRunBatchCalls counts the running calls of RunBatch.
	activeRunBatchCalls atomic.Int32
	// mayWidenCreditWindow says that ConsumerOptions.CreditCount was not set, so that RunBatch may choose the window.
	mayWidenCreditWindow bool
	workers              sync.WaitGroup
	stopped              chan struct{} // closed when closing is set

	mu         sync.Mutex
	changed    sync.Cond
	readyLanes container.Deque[*messageLane]
	closing    bool
	err        error // see Consumer.Err
}

func newInbox() *inbox {
	in := &inbox{messageChan: make(chan *Message, claimBatchSize), stopped: make(chan struct{})}
	in.changed.L = &in.mu
	return in
}

// offerLane queues a lane that has messages.
func (in *inbox) offerLane(l *messageLane) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.readyLanes.Push(l)
	in.changed.Signal()
}

// claimMessages waits for a lane, moves some of its messages to batch, and returns the lane and the number of messages.
// The caller must give the lane back with member.releaseLane. The lane is nil if the inbox has stopped or ctx has
// ended. The end of ctx interrupts the wait only if the caller has set up wakeOnCancel.
func (in *inbox) claimMessages(ctx context.Context, batch []*Message) (*messageLane, int) {
	for l := in.nextLane(ctx); l != nil; l = in.nextLane(ctx) {
		if work, n := l.part.member.claimMessages(l, batch); n > 0 {
			return work, n
		}
	}
	return nil, 0
}

func (in *inbox) nextLane(ctx context.Context) *messageLane {
	in.mu.Lock()
	defer in.mu.Unlock()
	for ctx.Err() == nil && !in.closing {
		if in.readyLanes.Len() > 0 {
			return in.readyLanes.Take()
		}
		in.changed.Wait()
	}
	if in.readyLanes.Len() > 0 {
		// This caller may have consumed the signal for a lane that it will not take, so pass the signal on.
		in.changed.Signal()
	}
	return nil
}

// hasNoReadyLanes reports whether no lane is queued.
func (in *inbox) hasNoReadyLanes() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.readyLanes.Len() == 0
}

// moveLanes offers the queued lanes to another inbox instead.
func (in *inbox) moveLanes(to *inbox) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for in.readyLanes.Len() > 0 {
		to.offerLane(in.readyLanes.Take())
	}
}

// addWorker adds one to workers, unless the inbox has stopped.
func (in *inbox) addWorker() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.closing {
		in.workers.Add(1)
	}
	return !in.closing
}

// awaitWorkers waits, after stop, until the workers have returned or ctx ends.
func (in *inbox) awaitWorkers(ctx context.Context) error {
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		in.workers.Wait()
	}()
	select {
	case <-finished:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// stop makes the workers return after their current messages. Only the first call has an effect: it records cause and
// returns true.
func (in *inbox) stop(cause error) (first bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closing {
		return false
	}
	in.closing, in.err = true, cause
	close(in.stopped)
	in.changed.Broadcast()
	return true
}

// stopWithError is like stop, but records cause even if the inbox has already stopped.
func (in *inbox) stopWithError(cause error) {
	if !in.stop(cause) {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.err = cause
	}
}

// isStillInChannel reports whether a message is still in the channel of Consumer.Messages. The argument turn is the
// message's number in the order of sending, from 1.
func (in *inbox) isStillInChannel(turn uint64) bool {
	return turn+uint64(len(in.messageChan)) > in.sentCount.Load()
}

// drainChannel removes the messages that the application has not taken yet, because they will be redelivered anyway.
func (in *inbox) drainChannel() {
	for {
		select {
		case _, open := <-in.messageChan:
			if open {
				continue
			}
		default:
		}
		return
	}
}

// hungHandler is the latest handler that a member found to be hung.
type hungHandler struct {
	lane    *messageLane
	message *Message
}

// recordHungHandler records a hung handler. The other members then leave their groups too, because their messages wait
// for the same workers.
func (in *inbox) recordHungHandler(l *messageLane, m *Message) {
	in.hungHandler.Store(&hungHandler{l, m})
}

// hasHungHandler reports whether a handler that any member found to be hung is still running.
func (in *inbox) hasHungHandler() bool {
	h := in.hungHandler.Load()
	return h != nil && h.lane.runningMessage.Load() == h.message
}

// wakeOnCancel arranges to wake the goroutines that wait on cond when ctx ends. Calling the returned function undoes
// that.
func wakeOnCancel(ctx context.Context, cond *sync.Cond) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		cond.L.Lock()
		defer cond.L.Unlock()
		cond.Broadcast()
	})
}
