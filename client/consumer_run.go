package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
)

// claimBatchSize is how many queued messages a worker takes at once.
const claimBatchSize = 32

// Handler processes a message. Returning nil acknowledges it. An error or a panic has it redelivered later, and
// ErrReject moves it to the dead-letter topic. RetryAfter chooses the delay. The broker keeps the error's text; see
// NackOptions.Error.
//
// ctx ends when the context of Run does. Finish the current message if that is quick. Otherwise return ctx.Err(): the
// message is then given back like those that were not started, without using up an attempt. ctx also ends when the
// Consumer ends by itself, or when Close stops waiting; the handler's result is ignored then.
//
// When a rebalance moves the partition, the handler has the group's handover_ms to finish, or 3 to 4 s if that is not
// set. Then ctx is cancelled with the cause ErrPartitionRevoked and another member gets the message. An error returned
// after that does not use up an attempt.
type Handler func(ctx context.Context, m *Message) error

// Run calls h for every message, with up to ConsumerOptions.Concurrency calls at a time. It handles one message at a
// time per partition, or per key with ConsumerOptions.ParallelKeys. A shared group has no such order.
//
// When ctx ends, Run waits for the running handlers and returns nil. If the consumer ends by itself, Run returns Err.
func (k *Consumer) Run(ctx context.Context, h Handler) error {
	return k.runWorkers(ctx, func(working context.Context) { k.runWorker(ctx, working, h) })
}

// runWorkers calls work on ConsumerOptions.Concurrency goroutines, and waits for them to return. The context that is
// passed to work must be the parent of its handlers' contexts.
func (k *Consumer) runWorkers(ctx context.Context, work func(working context.Context)) error {
	defer wakeOnCancel(ctx, &k.inbox.changed)()
	working, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(k.handlersCtx, cancel)()
	k.slots.addReceiveLoops(1)
	context.AfterFunc(working, func() { k.slots.addReceiveLoops(-1) })
	var wg sync.WaitGroup
	for range k.opts.Concurrency {
		if !k.inbox.addWorker() {
			break
		}
		wg.Go(func() {
			defer k.inbox.workers.Done()
			work(working)
		})
	}
	wg.Wait()
	return k.Err()
}

// runWorker is one worker of Run. It returns when ctx ends. The argument working is the parent of the handlers'
// contexts.
func (k *Consumer) runWorker(ctx, working context.Context, h Handler) {
	var batch [claimBatchSize]*Message
	for {
		l, n := k.inbox.claimMessages(ctx, batch[:])
		if l == nil {
			return
		}
		k.handleClaimed(ctx, working, h, l, batch[:n])
		clear(batch[:n])
	}
}

// handleClaimed runs the handler on messages that were taken from the queue l, and then lets other workers take
// messages from l again.
func (k *Consumer) handleClaimed(ctx, working context.Context, h Handler, l *messageLane, batch []*Message) {
	part, mb := l.part, l.part.member
	scope := mb.handlerContext(working, part)
	i, acked := 0, 0
	for ; i < len(batch) && ctx.Err() == nil && !part.revoking.Load() && !mb.stopping.Load(); i++ {
		m := batch[i]
		if !m.Active() || !m.processingStage.CompareAndSwap(0, stageRunning) {
			continue
		}
		l.runningMessage.Store(m)
		err := callHandler(scope, h, m)
		if mb.slotAccount != nil {
			mb.slotAccount.handlerReturned(m)
		}
		if err == nil && k.opts.CumulativeAcks {
			continue
		}
		if isInterruption(ctx, scope, err) {
			m.processingStage.Store(0)
			break
		}
		mb.ackHandledMessages(part, batch[acked:i])
		acked = i + 1
		mb.ackOrNack(m, err)
	}
	mb.ackHandledMessages(part, batch[acked:i])
	mb.releaseLane(l, batch[i:])
}

// isInterruption reports whether a handler failed because Run is ending or its partition was revoked. Such a failure
// does not use up an attempt.
func isInterruption(run, scope context.Context, err error) bool {
	stopped := run.Err()
	return (stopped != nil && errors.Is(err, stopped)) || failedByRevocation(scope, err)
}

func callHandler[T any](ctx context.Context, h func(context.Context, T) error, m T) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("the handler panicked: %v\n%s", r, debug.Stack())
		}
	}()
	return h(ctx, m)
}

// Messages returns a channel of messages, for applications with their own loop. Finish each message with Ack or Nack.
// The channel is closed when the consumer is closed or ends by itself; see Err.
//
// Close does not wait for messages that you have taken: finish them first, or they are redelivered. A message that has
// waited in the channel for seconds may have moved to another member. Message.Active then reports false, and Ack
// returns ErrDeliveryEnded.
func (k *Consumer) Messages() <-chan *Message {
	in := k.inbox
	k.startChannelOnce.Do(func() {
		if !in.addWorker() {
			close(in.messageChan)
			return
		}
		k.slots.addReceiveLoops(1)
		go func() {
			defer in.workers.Done()
			defer close(in.messageChan)
			k.feedChannel()
			in.drainChannel()
		}()
	})
	return in.messageChan
}

// feedChannel is the worker that moves messages to the channel.
func (k *Consumer) feedChannel() {
	in := k.inbox
	var batch [claimBatchSize]*Message
	for {
		l, n := in.claimMessages(context.Background(), batch[:])
		if l == nil {
			return
		}
		mb, i, stopped := l.part.member, 0, false
		for ; i < n && !stopped && !l.part.revoking.Load(); i++ {
			if mb.dispatcher.isSharedGroup {
				// Wait until the application can take the message. Once it is in the channel, it can no longer be given
				// back to the consumer group.
				k.slots.awaitFreeSlot(batch[i], in.stopped)
			}
			turn := in.sentCount.Load() + 1
			if !batch[i].Active() || !batch[i].processingStage.CompareAndSwap(0, turn) {
				continue
			}
			if mb.dispatcher.isSharedGroup {
				k.slots.incrementHandedOut()
			}
			select {
			case in.messageChan <- batch[i]:
				in.sentCount.Store(turn)
			case <-in.stopped:
				stopped = true
				i--
			}
		}
		mb.releaseLane(l, batch[i:n])
		clear(batch[:n])
	}
}

// notifyDemandChanged makes a gateway's members update their credit windows when a Receive begins or ends.
func (k *Consumer) notifyDemandChanged() {
	for _, mb := range k.members.sessions() {
		if mb.gateway != nil {
			mb.mu.Lock()
			mb.gateway.updateWindow()
			mb.mu.Unlock()
		}
	}
}

// Receive waits for messages, stores up to len(into) of them in into, and returns their number. That is 0 only with an
// error or an empty slice. Finish each message as described for Messages. Receive may be called concurrently.
//
// In a shared group the broker is asked only for what the waiting calls can take, so no message is withheld from other
// members between calls. ConsumerOptions.SharedCreditCount still limits the unfinished messages.
func (k *Consumer) Receive(ctx context.Context, into []*Message) (n int, err error) {
	if len(into) == 0 {
		return 0, nil
	}
	if !k.inbox.addWorker() {
		return 0, cmp.Or(k.Err(), ErrClosed)
	}
	defer k.inbox.workers.Done()
	defer wakeOnCancel(ctx, &k.inbox.changed)()
	s := k.slots
	s.addDemand(len(into), 0)
	k.notifyDemandChanged()
	defer k.notifyDemandChanged()
	handed := 0
	defer func() { s.addDemand(-len(into), handed) }()
	for n == 0 {
		l, taken := k.inbox.claimMessages(ctx, into)
		if l == nil {
			return 0, cmp.Or(ctx.Err(), k.Err(), ErrClosed)
		}
		mb, rest := l.part.member, into[:taken]
		for ; len(rest) > 0 && !l.part.revoking.Load(); rest = rest[1:] {
			if m := rest[0]; m.Active() && m.processingStage.CompareAndSwap(0, stageReturnedByReceive) {
				into[n] = m
				n++
			}
		}
		if mb.dispatcher.isSharedGroup {
			handed = n
		}
		mb.releaseLane(l, rest)
		clear(into[n:taken])
	}
	return n, nil
}
