package shard

import (
	"github.com/mortarmq/mortarmq/engine/internal/fairqueue"
	"github.com/mortarmq/mortarmq/engine/internal/port"
)

// publishBacklog holds the publishes that have left a shard's inbox, and appends them in the order that its queue
// chooses.
type publishBacklog struct {
	*fairqueue.Queue[*topicSpan]
	shard *Shard
}

func (q *publishBacklog) addBatch(b *pubBatch) {
	b.unfinishedSpans = len(b.spans)
	for i := range b.spans {
		span := &b.spans[i]
		q.Push(b.readAt, span.topic, span, int(span.queuedBytes))
	}
}

// appendOverdue appends the span that did not fit an earlier round, if there is one. It is called while the gathering
// round is empty, so that a large publish cannot starve.
func (q *publishBacklog) appendOverdue() {
	if span := q.Overdue(); span != nil && q.shard.publishRefusal() == nil {
		q.appendSpan(*span, q.shard.spaceRefusal())
		q.noteAppendedSince(0)
	}
}

// appendPublishes appends or refuses publishes, until the next one has to wait.
func (q *publishBacklog) appendPublishes() {
	if q.Empty() {
		return
	}
	if f := q.shard.publishRefusal(); f != nil {
		q.refuseAll(f)
		return
	}
	if full := q.shard.spaceRefusal(); full != nil {
		q.refuseNewMessages(full)
		return
	}
	paused := q.busyTopicsMustWait()
	_, before := q.shard.journal.Gathered()
	for {
		_, gathered := q.shard.journal.Gathered()
		span := q.Next(gathered, paused)
		if span == nil || !q.appendSpan(*span, nil) {
			break
		}
	}
	q.noteAppendedSince(before)
}

// busyTopicsMustWait reports whether topics with a backlog must pause. They pause while writeback lags, while publishes
// are throttled for a follower's catch-up, or while light topics compete with them and the commit window is full.
func (q *publishBacklog) busyTopicsMustWait() bool {
	s := q.shard
	if s.store.pendingWritebackBytes.Load() > s.cfg.MaxPending {
		return true
	}
	return s.repl != nil && (s.repl.mustThrottlePublishes() || (q.Contended() && s.repl.commitWindowFull()))
}

// noteAppendedSince reports newly appended publishes to the round hold and to the catch-up throttle. before is the size
// of the gathering round, in bytes, before those publishes.
func (q *publishBacklog) noteAppendedSince(before int) {
	s := q.shard
	_, after := s.journal.Gathered()
	if after <= before {
		return
	}
	s.gatheringHold.notePublish(s.cfg.Now())
	if s.repl != nil && s.repl.throttleBytesPerSecond > 0 {
		s.repl.throttleBucket.Take(after - before)
	}
}

// appendSpan appends the requests of the span that the queue has just returned. It returns false if one of the requests
// has to wait. If full is not nil, new messages are refused with that error.
func (q *publishBacklog) appendSpan(span *topicSpan, full *port.Refusal) bool {
	for b := span.batch; span.nextRequest < span.endRequest; span.nextRequest++ {
		if !q.shard.publish(b, &b.requests[span.nextRequest], full) {
			return false
		}
	}
	q.finishSpan(span)
	return true
}

// refuseNewMessages empties the backlog on a full disk by refusing its publishes. Duplicates, and appends that only ask
// for a partition's end, still succeed because they store nothing.
func (q *publishBacklog) refuseNewMessages(full *port.Refusal) {
	for !q.Empty() {
		q.appendSpan(*q.Any(), full)
	}
}

func (q *publishBacklog) refuseAll(f *port.Refusal) {
	for !q.Empty() {
		span := *q.Any()
		for b := span.batch; span.nextRequest < span.endRequest; span.nextRequest++ {
			q.shard.refusePublish(&b.requests[span.nextRequest], f.Code, f.Text)
			b.releasePayload(&b.requests[span.nextRequest])
		}
		q.finishSpan(span)
	}
}

// finishSpan removes a span from the queue once all its requests are handled. After a batch's last span, it recycles
// the batch.
func (q *publishBacklog) finishSpan(span *topicSpan) {
	s, b := q.shard, span.batch
	q.Pop()
	s.queueUsage.removeSpan(span)
	b.unfinishedSpans--
	if b.unfinishedSpans > 0 {
		return
	}
	if s.repl != nil {
		s.repl.progress.hasUnsealedRecords.Store(true) // must precede removeBatch; see Set.Settled
	}
	s.queueUsage.removeBatch(b)
	b.recycle()
}
