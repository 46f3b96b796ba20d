package shard

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/fairqueue"
)

// publishBacklog holds the publishes that have left a shard's inbox, and appends them in the order that its queue
// chooses.
type publishBacklog struct {
	*fairqueue.Queue[*topicRequestSpan]
	shard *Shard
}

func (q *publishBacklog) addBatch(b *pubBatch) {
	b.unfinishedSpanCount = len(b.topicSpans)
	for i := range b.topicSpans {
		span := &b.topicSpans[i]
		q.Push(b.readAt, span.topic, span, int(span.queuedBytes))
		if q.shard.flushPolicy.writesBehind {
			q.shard.cfg.quietTopics.observe(b.readAt, span.topic, q.RecentlyBusy(span.topic))
		}
	}
}

// appendOverdueSpan appends the publishes that were too large for the space left in an earlier round, if there are any.
// It is called while the round being filled is still empty, so that a large publish cannot starve.
func (q *publishBacklog) appendOverdueSpan() {
	if span := q.PeekOverdue(); span != nil && q.shard.publishRefusal() == nil {
		q.appendSpan(*span, q.shard.space.refusal())
		q.chargeAppendedSince(0)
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
	if full := q.shard.space.refusal(); full != nil {
		q.refuseNewMessages(full)
		return
	}
	paused := q.busyTopicsMustWait()
	_, before := q.shard.journal.Gathered()
	for {
		_, gathered := q.shard.journal.Gathered()
		span := q.PeekNext(gathered, paused)
		if span == nil || !q.appendSpan(*span, nil) {
			break
		}
	}
	q.chargeAppendedSince(before)
}

// busyTopicsMustWait reports whether topics with a backlog must pause. They pause whenever all bulk writes do. They also
// pause while too many bytes are uncommitted, but only if low-traffic topics are publishing too, on any shard.
func (q *publishBacklog) busyTopicsMustWait() bool {
	s := q.shard
	if s.mustPauseBulkWrites() {
		return true
	}
	l := s.repl.leader()
	return l != nil && l.commitWindowFull() && (q.Contended() || s.cfg.quietTopics.contended(s.cfg.Now()))
}

// chargeAppendedSince charges the bytes of newly appended publishes to the catch-up throttle. The parameter before is
// the size in bytes that the round had without them.
func (q *publishBacklog) chargeAppendedSince(before int) {
	s := q.shard
	_, after := s.journal.Gathered()
	if after <= before {
		return
	}
	if l := s.repl.leader(); l != nil {
		l.chargeThrottle(after - before)
	}
}

// appendSpan appends the publishes in span, which must be the item that the queue has just returned. It returns false
// if one of the requests has to wait. If the parameter full is not nil, the disk is nearly full, and new messages are
// refused with that error.
func (q *publishBacklog) appendSpan(span *topicRequestSpan, full *port.Refusal) bool {
	for b := span.batch; span.nextRequestIndex < span.endRequestIndex; span.nextRequestIndex++ {
		if !q.shard.publish(b, &b.requests[span.nextRequestIndex], full) {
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
		q.appendSpan(*q.PeekNextToRefuse(), full)
	}
}

func (q *publishBacklog) refuseAll(f *port.Refusal) {
	for !q.Empty() {
		span := *q.PeekNextToRefuse()
		for b := span.batch; span.nextRequestIndex < span.endRequestIndex; span.nextRequestIndex++ {
			q.shard.responder.refusePublish(&b.requests[span.nextRequestIndex], f.Code, f.Text)
			b.releasePayload(&b.requests[span.nextRequestIndex])
		}
		q.finishSpan(span)
	}
}

// finishSpan removes span from the queue once all its requests are handled. If they were the last requests of their
// batch, it recycles the batch.
func (q *publishBacklog) finishSpan(span *topicRequestSpan) {
	s, b := q.shard, span.batch
	q.RemovePeeked()
	s.queueUsage.removeSpan(span)
	b.unfinishedSpanCount--
	if b.unfinishedSpanCount > 0 {
		return
	}
	if s.repl != nil {
		s.repl.progress.hasUnsealedRecords.Store(true) // must precede removeBatch; see Set.AllPublishesCommitted
	}
	s.queueUsage.removeBatch(b)
	b.recycle()
}
