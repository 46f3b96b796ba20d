package client

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// A worker of RunBatch stops gathering at either limit. It never splits a stored batch, so it may exceed them by one.
const (
	gatherCount = 1024
	gatherBytes = 1 << 20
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
	if h == nil {
		return errors.New("client: RunBatch needs a handler")
	}
	k.inbox.borrowers.Add(1)
	defer k.inbox.borrowers.Add(-1)
	retries := newRetrySizer()
	return k.runWorkers(ctx, func(working context.Context) {
		w := batchWorker{run: ctx, working: working, handler: h, retries: retries}
		for l := k.inbox.next(ctx); l != nil; l = k.inbox.next(ctx) {
			w.mb = l.part.member
			if l = w.claim(l); l != nil {
				w.handle(l)
			}
		}
	})
}

// batchWorker is one goroutine of RunBatch.
type batchWorker struct {
	run, working context.Context // that of RunBatch, and the parent of the handlers'
	handler      BatchHandler
	retries      *retrySizer

	// The current batch. The slices are reused.
	mb       *member
	claimed  []*Message // single messages and runs
	messages []BatchMessage
	answers  chan error // gets the responses to ACKs, if the handler has asked for them
	awaited  int        // how many
	unsent   error      // why an ACK was not sent
}

// claim starts the next messages of a lane that was offered, and returns the lane that is busy with them, or nil.
func (w *batchWorker) claim(l *lane) *lane {
	mb := w.mb
	mb.mu.Lock()
	defer mb.mu.Unlock()
	l.queued = false
	if l.part.calls > 0 || mb.sub.closing { // after the callbacks it is offered again
		return nil
	}
	most := gatherCount
	if mb.dispatch.shared {
		most = min(most, max(mb.opts.SharedCreditCount/mb.opts.Concurrency, 1))
	}
	w.claimed = w.claimed[:0]
	for count, size := 0, 0; count < most && size < gatherBytes && l.queue.Len() > 0; {
		m := *l.queue.Front()
		if count > 0 && (m.Attempt > 1 || w.claimed[0].Attempt > 1) {
			if most = min(most, w.retries.together(w.run, w.claimed[0], m)); count >= most {
				break
			}
		}
		if l.queue.Take(); m.Active() && m.lapsed != nil {
			mb.splitFront(l, m, nil)
			continue
		}
		if !m.Active() || !m.turn.CompareAndSwap(0, begun) {
			continue
		}
		w.claimed, count, size = append(w.claimed, m), count+m.count(), size+int(m.cost)
	}
	if len(w.claimed) == 0 {
		return nil
	}
	if w.claimed[0].Attempt > 1 {
		w.retries.started(w.claimed)
		if d := &mb.dispatch; d.inbox.widens && !d.shared && d.lanes == 1 {
			mb.credit.widen() // expectRuns does so only for first attempts, and a new owner begins with the retries
		}
	}
	l = mb.dispatch.occupy(l)
	l.batch = w.claimed
	l.at.Store(w.claimed[0])
	return l
}

// handle runs the handler on the claimed messages, finishes them and gives the lane back.
func (w *batchWorker) handle(l *lane) {
	mb := w.mb
	scope, verdict := mb.handlerContext(w.working, l.part), new(batchVerdict)
	var err error
	if w.decode(verdict); len(w.messages) > 0 {
		b := &Batch{mb.topic.Name, w.claimed[0].Partition, slices.Clip(w.messages), verdict}
		err = callHandler(scope, w.handler, b)
	}
	if mb.slotShare != nil {
		for _, m := range w.claimed {
			mb.slotShare.handlerReturned(m)
		}
	}
	failed, acked := verdict.take()
	w.answers, w.awaited, w.unsent = nil, 0, nil
	if len(acked) > 0 {
		w.answers = make(chan error, len(w.messages))
	}
	var rest []*Message
	if err == nil && len(failed) == 0 {
		w.ackAll()
	} else {
		rest = w.concludeEach(scope, err, failed)
	}
	if len(acked) > 0 {
		go reportAcks(w.answers, w.awaited, w.unsent, acked)
	}
	mb.giveBack(l, rest)
	clear(w.claimed)
	clear(w.messages) // an idle worker keeps no buffers alive
}

// decode fills w.messages. A run that cannot be decoded is left out and ended.
func (w *batchWorker) decode(verdict *batchVerdict) {
	count := 0
	for _, m := range w.claimed {
		count += m.count()
	}
	w.messages = slices.Grow(w.messages[:0], count)[:count]
	n := 0
	for _, m := range w.claimed {
		first := n
		if m.run == nil {
			w.messages[n].setMessage(m)
			n++
		} else {
			s := m.run.Scanner()
			for ; s.Next(); n++ {
				w.messages[n].setStored(&s.Stored)
			}
			if s.Err() != nil {
				w.mb.mu.Lock()
				w.mb.dropMalformed(m, s.Err())
				w.mb.mu.Unlock()
				n = first
			}
		}
		for i := first; i < n; i++ {
			view := &w.messages[i]
			view.Attempt, view.index, view.verdict = m.Attempt, int32(i), verdict
		}
	}
	w.messages = w.messages[:n]
}

// ackAll acknowledges the whole batch and releases its buffers.
func (w *batchWorker) ackAll() {
	mb := w.mb
	mb.mu.Lock()
	defer mb.mu.Unlock()
	list, runs := w.claimed, false
	if slices.ContainsFunc(list, func(m *Message) bool { return m.lapsed != nil }) {
		list = nil
		for _, m := range w.claimed {
			list = mb.split(list, m)
		}
	}
	w.ack(list)
	for _, m := range list {
		if poison(m); m.run != nil {
			m.run.Release()
			m.run, runs = nil, true
		}
	}
	if runs && mb.sub.connected && w.claimed[0].part.idle() && mb.dispatch.inbox.idle() {
		mb.credit.idle()
	}
}

// ack acknowledges the batch's messages that succeeded. It needs the member's lock.
//
// A request with a waiter gets a frame of its own. So several are gathered without one, and get it once they are sent.
func (w *batchWorker) ack(list []*Message) {
	mb, waiter := w.mb, w.answers
	together := waiter != nil && len(list) > 1 && mb.acks.ranges
	if together {
		mb.acks.flush() // those of other batches
		waiter = nil
	}
	first := mb.acks.inflight.Len()
	for _, m := range list {
		if err := mb.finishLocked(ackRequest{m: m, op: protocol.OpAck, waiter: waiter}); err != nil {
			w.unsent = err
		} else {
			w.awaited++
		}
	}
	if together {
		mb.acks.flush()
		w.awaited = mb.acks.inflight.Len() - first // merged ACKs have one response
		for i := first; i < mb.acks.inflight.Len(); i++ {
			mb.acks.inflight.At(i).waiter = w.answers
		}
	}
}

// concludeEach finishes a batch in which something has failed, and returns the messages to give back. err is the
// handler's result, and failed has the errors of single messages.
func (w *batchWorker) concludeEach(scope context.Context, err error, failed map[int]error) (rest []*Message) {
	mb := w.mb
	var singles []*Message
	mb.mu.Lock()
	for _, m := range w.claimed {
		singles = mb.split(singles, m)
	}
	mb.mu.Unlock()
	if errors.Is(err, ErrReject) && len(singles) > 1 {
		err = errors.New(err.Error())
	}
	var blamed, succeeded []*Message
	for i, m := range singles {
		if cause := cmp.Or(failed[i], err); cause != nil && !blameless(w.run, scope, cause) {
			blamed = append(blamed, m)
		}
	}
	w.retries.failed(blamed) // before any NACK, because another worker may get the retry
	logged := false
	for i, m := range singles {
		switch cause := cmp.Or(failed[i], err); {
		case cause == nil:
			succeeded = append(succeeded, m)
			continue
		case blameless(w.run, scope, cause):
			m.turn.Store(0)
			rest = append(rest, m)
			continue
		case failed[i] != nil || len(singles) == 1:
			mb.conclude(m, cause)
		default:
			if !logged {
				logged = true
				mb.log.Warn("batch failed", "partition", m.Partition,
					"sequence", m.Sequence, "messages", len(singles), "error", cause)
			}
			mb.fail(m, cause)
		}
		poison(m)
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	w.ack(succeeded)
	for _, m := range succeeded {
		poison(m)
	}
	return rest
}

// reportAcks waits for n responses and passes the first error, or err, to the channels of Batch.Acked.
func reportAcks(answers <-chan error, n int, err error, to []chan error) {
	for range n {
		err = cmp.Or(err, <-answers)
	}
	for _, ch := range to {
		ch <- err
	}
}

// poisonByte fills borrowed memory after its handler has returned, in race builds.
const poisonByte = 0xDB

// poison overwrites the keys and values of a finished message or run, in race builds.
func poison(m *Message) {
	if !poisonBorrowed {
		return
	}
	fill := func(fields ...[]byte) {
		for _, b := range fields {
			for i := range b {
				b[i] = poisonByte
			}
		}
	}
	if fill(m.Key, m.Value); m.run != nil {
		for s := m.run.Scanner(); s.Next(); {
			fill(s.Key, s.Value)
		}
	}
}
