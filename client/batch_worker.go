package client

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// A worker of RunBatch stops adding messages to a batch at either of these limits. It never splits a stored batch, so
// the last one that it adds may exceed them.
const (
	maxHandlerBatchMessages = 1024
	maxHandlerBatchBytes    = 1 << 20
)

// RunBatch is Run with a handler that takes many messages at a time and borrows their memory. It costs far less per
// message. It never waits for a batch to fill: a batch is what has arrived for one partition, up to about 1,024
// messages or 1 MiB, or one larger batch as its producer sent it. The batches of retried messages shrink with
// each failure, and a message on its last attempt comes alone.
//
// Order, Concurrency, ParallelKeys, leases, rebalancing and Close are as for Run, with MaxProcessing counted for the
// whole batch. In an ordered group a batch has one message. In a shared group it has at most
// SharedCreditCount/Concurrency, which is one by default.
//
// Unless ConsumerOptions.CreditCount is set, RunBatch raises that window to 16,384 messages; CreditBytes still bounds
// the memory. During a backlog, ACKs are gathered for up to 20 ms or a quarter of the window.
func (k *Consumer) RunBatch(ctx context.Context, h BatchHandler) error {
	return k.runBatch(ctx, h, nil)
}

// runBatch is RunBatch. Unless hold is nil, it gets the batches that would be acknowledged whole.
func (k *Consumer) runBatch(ctx context.Context, h BatchHandler, hold func(ackFirst func(n int))) error {
	if h == nil {
		return errors.New("client: RunBatch needs a handler")
	}
	k.inbox.activeRunBatchCalls.Add(1)
	defer k.inbox.activeRunBatchCalls.Add(-1)
	retries := newRetrySizer()
	return k.runWorkers(ctx, func(working context.Context) {
		w := batchWorker{runCtx: ctx, handlerCtx: working, handler: h, hold: hold, retrySizer: retries}
		for l := k.inbox.nextLane(ctx); l != nil; l = k.inbox.nextLane(ctx) {
			w.member = l.part.member
			if l = w.claimBatch(l); l != nil {
				w.handleBatch(l)
			}
		}
	})
}

// batchWorker is one goroutine of RunBatch.
type batchWorker struct {
	runCtx, handlerCtx context.Context // RunBatch's context, and the parent of the handlers' contexts
	handler            BatchHandler
	hold               func(ackFirst func(n int)) // may be nil
	retrySizer         *retrySizer

	// The current batch. The slices are reused.
	member   *member
	claimed  []*Message // each is one message, or stands for a whole stored batch
	messages []BatchMessage
}

// claimBatch moves the next messages of l to w.claimed. It returns the lane that it has marked busy, or nil if no
// message can be started.
func (w *batchWorker) claimBatch(l *messageLane) *messageLane {
	mb := w.member
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.inInbox = false
	if l.part.pendingCallbackCount > 0 || mb.sub.closing { // offered again after OnAssign or OnRevoke
		return nil
	}
	most := maxHandlerBatchMessages
	if mb.dispatcher.isSharedGroup {
		most = min(most, max(mb.opts.SharedCreditCount/mb.opts.Concurrency, 1))
	}
	w.claimed = w.claimed[:0]
	for count, size := 0, 0; count < most && size < maxHandlerBatchBytes && l.queue.Len() > 0; {
		m := *l.queue.Front()
		if count > 0 && (m.Attempt > 1 || w.claimed[0].Attempt > 1) {
			if most = min(most, w.retrySizer.maxBatchSizeForPair(w.runCtx, w.claimed[0], m)); count >= most {
				break
			}
		}
		l.queue.Take()
		if m.Active() && m.expiredSeqs != nil {
			mb.splitFrontStoredBatch(l, m, nil)
			continue
		}
		if !m.Active() || !m.processingStage.CompareAndSwap(0, stageRunning) {
			continue
		}
		w.claimed, count, size = append(w.claimed, m), count+m.count(), size+int(m.creditBytes)
	}
	if len(w.claimed) == 0 {
		return nil
	}
	if w.claimed[0].Attempt > 1 {
		w.retrySizer.forgetFailures(w.claimed)
		if d := &mb.dispatcher; d.inbox.mayWidenCreditWindow && !d.isSharedGroup && d.lanesPerPartition == 1 {
			// Widen the credit window here too. A partition's new owner may get only retries at first, and
			// prepareStoredBatchDelivery does not widen the window for retries.
			mb.credit.widenWindow()
		}
	}
	l = mb.dispatcher.markBusy(l)
	l.runningBatch = w.claimed
	l.runningMessage.Store(w.claimed[0])
	return l
}

// handleBatch runs the handler on the claimed messages, acknowledges or fails them, and lets other workers take
// messages from l again.
func (w *batchWorker) handleBatch(l *messageLane) {
	mb := w.member
	scope, outcome := mb.handlerContext(w.handlerCtx, l.part), new(batchOutcome)
	var err error
	w.decodeClaimed(outcome)
	if len(w.messages) > 0 {
		b := &Batch{mb.topic.Name, w.claimed[0].Partition, slices.Clip(w.messages), outcome}
		err = callHandler(scope, w.handler, b)
	}
	if mb.slotAccount != nil {
		for _, m := range w.claimed {
			mb.slotAccount.handlerReturned(m)
		}
	}
	failed, acked := outcome.take()
	acks := newBatchAcks(mb, len(w.messages), acked)
	var rest []*Message
	var held *heldBatch
	switch {
	case err != nil || len(failed) > 0:
		rest = w.finishIndividually(scope, &acks, err, failed)
		acks.report()
	case w.hold != nil && len(w.messages) > 0:
		held = newHeldBatch(acks, w.claimed)
	default:
		acks.ackAll(w.claimed)
		acks.report()
	}
	mb.releaseLane(l, rest)
	clear(w.claimed)
	clear(w.messages) // an idle worker keeps no buffers alive
	if held != nil {
		w.hold(held.ackFirst)
	}
}

// decodeClaimed fills w.messages from w.claimed. If a stored batch cannot be decoded, it is left out and its delivery
// is ended.
func (w *batchWorker) decodeClaimed(outcome *batchOutcome) {
	count := 0
	for _, m := range w.claimed {
		count += m.count()
	}
	w.messages = slices.Grow(w.messages[:0], count)[:count]
	n := 0
	for _, m := range w.claimed {
		first := n
		if m.storedBatch == nil {
			w.messages[n].fillFromMessage(m)
			n++
		} else {
			s := m.storedBatch.Scanner()
			for ; s.Next(); n++ {
				w.messages[n].fillFromStored(&s.Stored)
			}
			if s.Err() != nil {
				w.member.mu.Lock()
				w.member.dropMalformedBatch(m, s.Err())
				w.member.mu.Unlock()
				n = first
			}
		}
		for i := first; i < n; i++ {
			view := &w.messages[i]
			view.Attempt, view.index, view.outcome = m.Attempt, int32(i), outcome
		}
	}
	w.messages = w.messages[:n]
}

// batchAcks sends the ACKs of one batch, and reports their outcome to the channels of Batch.Acked.
type batchAcks struct {
	member       *member
	waiters      []chan error
	results      chan error // receives the responses to ACKs; nil unless there are waiters
	awaitedCount int        // how many responses results will receive
	sendErr      error      // why an ACK was not sent
}

func newBatchAcks(mb *member, messageCount int, waiters []chan error) batchAcks {
	a := batchAcks{member: mb, waiters: waiters}
	if len(waiters) > 0 {
		a.results = make(chan error, messageCount)
	}
	return a
}

// report notifies the waiters when the broker has responded. No ACK may follow it.
func (a *batchAcks) report() {
	if len(a.waiters) > 0 {
		go reportAcks(a.results, a.awaitedCount, a.sendErr, a.waiters)
	}
}

// ackAll acknowledges claimed messages and releases their buffers.
func (a *batchAcks) ackAll(claimed []*Message) {
	mb := a.member
	mb.mu.Lock()
	defer mb.mu.Unlock()
	list, runs := claimed, false
	if slices.ContainsFunc(list, func(m *Message) bool { return m.expiredSeqs != nil }) {
		list = nil
		for _, m := range claimed {
			list = mb.splitStoredBatch(list, m)
		}
	}
	a.ack(list)
	for _, m := range list {
		poisonContent(m)
		if m.storedBatch != nil {
			m.storedBatch.Release()
			m.storedBatch, runs = nil, true
		}
	}
	if runs && mb.sub.connected && claimed[0].assignedPartition.hasNoUnfinishedMessages() &&
		mb.dispatcher.inbox.hasNoReadyLanes() {
		mb.credit.onIdle()
	}
}

// ack acknowledges the batch's messages that succeeded. It needs the member's lock.
//
// If the handler waits for the ACKs (Batch.Acked), each would normally get a frame of its own. To send them as ranges
// instead, ack sends the requests without a response channel, and attaches the channel to them afterward.
func (a *batchAcks) ack(list []*Message) {
	mb, waiter := a.member, a.results
	together := waiter != nil && len(list) > 1 && !mb.acks.isLeaderless
	if together {
		mb.acks.sendBuffered() // send the ACKs of other batches first
		waiter = nil
	}
	first := mb.acks.inflight.Len()
	for _, m := range list {
		if err := mb.finishLocked(ackRequest{msg: m, op: protocol.OpAck, waiter: waiter}); err != nil {
			a.sendErr = err
		} else {
			a.awaitedCount++
		}
	}
	if together {
		mb.acks.sendBuffered()
		a.awaitedCount = mb.acks.inflight.Len() - first // merged ACKs have one response
		for i := first; i < mb.acks.inflight.Len(); i++ {
			mb.acks.inflight.At(i).waiter = a.results
		}
	}
}

// finishIndividually finishes a batch in which something has failed, and returns the messages to give back. err is the
// handler's result, and failed has the errors of single messages.
func (w *batchWorker) finishIndividually(
	scope context.Context, acks *batchAcks, err error, failed map[int]error,
) (rest []*Message) {
	mb := w.member
	var singles []*Message
	mb.mu.Lock()
	for _, m := range w.claimed {
		singles = mb.splitStoredBatch(singles, m)
	}
	mb.mu.Unlock()
	if errors.Is(err, ErrReject) && len(singles) > 1 {
		err = errors.New(err.Error())
	}
	var blamed, succeeded []*Message
	for i, m := range singles {
		if cause := cmp.Or(failed[i], err); cause != nil && !isInterruption(w.runCtx, scope, cause) {
			blamed = append(blamed, m)
		}
	}
	w.retrySizer.recordFailures(blamed) // before any NACK, because another worker may get the retry
	logged := false
	for i, m := range singles {
		switch cause := cmp.Or(failed[i], err); {
		case cause == nil:
			succeeded = append(succeeded, m)
			continue
		case isInterruption(w.runCtx, scope, cause):
			m.processingStage.Store(0)
			rest = append(rest, m)
			continue
		case failed[i] != nil || len(singles) == 1:
			mb.ackOrNack(m, cause)
		default:
			if !logged {
				logged = true
				mb.log.Warn("batch failed", "partition", m.Partition,
					"sequence", m.Sequence, "messages", len(singles), "error", cause)
			}
			mb.nackWithError(m, cause)
		}
		poisonContent(m)
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	acks.ack(succeeded)
	for _, m := range succeeded {
		poisonContent(m)
	}
	return rest
}

// reportAcks waits for n responses, and then sends one result to each channel of Batch.Acked. The result is err if that
// is not nil, and otherwise the first error among the responses.
func reportAcks(responses <-chan error, n int, err error, to []chan error) {
	for range n {
		err = cmp.Or(err, <-responses)
	}
	for _, ch := range to {
		ch <- err
	}
}

// poisonByte fills borrowed memory after its handler has returned, in race builds.
const poisonByte = 0xDB

// poisonContent overwrites the keys and values of a finished message or stored batch, in race builds.
func poisonContent(m *Message) {
	if !poisonBorrowedMemory {
		return
	}
	fill := func(fields ...[]byte) {
		for _, b := range fields {
			for i := range b {
				b[i] = poisonByte
			}
		}
	}
	fill(m.Key, m.Value)
	if m.storedBatch != nil {
		for s := m.storedBatch.Scanner(); s.Next(); {
			fill(s.Key, s.Value)
		}
	}
}
