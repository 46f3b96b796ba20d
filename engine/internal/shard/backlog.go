package shard

import (
	"github.com/mortarmq/mortarmq/engine/internal/fairqueue"
	"github.com/mortarmq/mortarmq/engine/internal/port"
)

// publishBacklog holds the publishes that have left a shard's inbox, and appends them in the order that its queue
// chooses.
type publishBacklog struct {
	*fairqueue.Queue[*topicSpan]
	s *Shard
}

func (q *publishBacklog) addBatch(b *pubBatch) {
	b.unfinishedSpans = len(b.spans)
	for i := range b.spans {
		span := &b.spans[i]
		q.Push(b.readAt, span.topic, span, int(span.bytes))
	}
}

// appendOverdue opens an empty round with the span that would otherwise starve, if there is one.
func (q *publishBacklog) appendOverdue() {
	if span := q.Overdue(); span != nil && q.s.publishRefusal() == nil {
		q.appendSpan(*span, q.s.spaceRefusal())
		q.noteAppendedSince(0)
	}
}

// appendPublishes appends or refuses publishes, until the next one has to wait.
func (q *publishBacklog) appendPublishes() {
	if q.Empty() {
		return
	}
	if f := q.s.publishRefusal(); f != nil {
		q.refuseAll(f)
		return
	}
	if full := q.s.spaceRefusal(); full != nil {
		q.refuseNewMessages(full)
		return
	}
	paused := q.busyTopicsMustWait()
	_, before := q.s.journal.Gathered()
	for {
		_, gathered := q.s.journal.Gathered()
		span := q.Next(gathered, paused)
		if span == nil || !q.appendSpan(*span, nil) {
			break
		}
	}
	q.noteAppendedSince(before)
}

// busyTopicsMustWait reports whether writeback, a follower that catches up, or the quorum lags.
func (q *publishBacklog) busyTopicsMustWait() bool {
	s := q.s
	if s.store.pendingWritebackBytes.Load() > s.cfg.MaxPending {
		return true
	}
	return s.repl != nil && (s.repl.throttled() || (q.Contended() && s.repl.commitWindowFull()))
}

// noteAppendedSince accounts for the publishes that were appended since the round had that many bytes.
func (q *publishBacklog) noteAppendedSince(before int) {
	s := q.s
	_, after := s.journal.Gathered()
	if after <= before {
		return
	}
	s.gatheringHold.notePublish(s.cfg.Now())
	if s.repl != nil && s.repl.throttleBytesPerSecond > 0 {
		s.repl.throttleBucket.Take(after - before)
	}
}

// appendSpan handles the span that the queue has offered. It returns false if one of its requests has to wait. If full
// is set, it refuses new messages with that error.
func (q *publishBacklog) appendSpan(span *topicSpan, full *port.Refusal) bool {
	for b := span.batch; span.next < span.end; span.next++ {
		if !q.s.publish(b, &b.requests[span.next], full) {
			return false
		}
	}
	q.finishSpan(span)
	return true
}

// refuseNewMessages empties the backlog on a full disk. Duplicates and probes still succeed.
func (q *publishBacklog) refuseNewMessages(full *port.Refusal) {
	for !q.Empty() {
		q.appendSpan(*q.Any(), full)
	}
}

func (q *publishBacklog) refuseAll(f *port.Refusal) {
	for !q.Empty() {
		span := *q.Any()
		for b := span.batch; span.next < span.end; span.next++ {
			q.s.refuse(&b.requests[span.next], f.Code, f.Text)
			b.release(&b.requests[span.next])
		}
		q.finishSpan(span)
	}
}

// finishSpan removes the offered span once all its requests are handled, and its batch with the last span.
func (q *publishBacklog) finishSpan(span *topicSpan) {
	s, b := q.s, span.batch
	q.Pop()
	s.queueUsage.removeSpan(span)
	b.unfinishedSpans--
	if b.unfinishedSpans > 0 {
		return
	}
	if s.repl != nil {
		s.repl.progress.hasUnsealedRecords.Store(true) // before the queued bytes drop; see Settled
	}
	s.queueUsage.removeBatch(b)
	b.recycle()
}
