package shard

import "github.com/mortarmq/mortarmq/engine/internal/port"

// queueBatch moves a batch from the inbox into the backlog.
func (s *Shard) queueBatch(b *pubBatch) {
	b.unfinishedSpans = len(b.spans)
	for i := range b.spans {
		span := &b.spans[i]
		s.publishBacklog.Push(b.readAt, span.topic, span, int(span.bytes))
	}
}

// appendBacklogs moves proposals and then publishes into the gathering round, until none is left or one has to wait.
func (s *Shard) appendBacklogs() {
	s.nowMs = s.cfg.WallMs()
	if records, _ := s.journal.Gathered(); records == 0 {
		if span := s.publishBacklog.Overdue(); span != nil && s.publishRefusal() == nil {
			s.appendSpan(*span, s.spaceRefusal())
			s.notePublishedSince(0)
		}
	}
	for s.proposals.Len() > 0 {
		p := *s.proposals.Front()
		if !s.appendProposal(p) {
			if full := s.spaceRefusal(); full != nil {
				s.refuseNewMessages(full) // the proposal may wait until space is freed
			}
			return
		}
		p.recycle()
		s.proposals.Pop()
	}
	s.appendPublishes()
}

// appendPublishes appends or refuses queued publishes, until the next one has to wait.
func (s *Shard) appendPublishes() {
	if s.publishBacklog.Empty() {
		return
	}
	if f := s.publishRefusal(); f != nil {
		s.refuseBacklog(f)
		return
	}
	if full := s.spaceRefusal(); full != nil {
		s.refuseNewMessages(full)
		return
	}
	paused := s.busyTopicsMustWait()
	_, before := s.journal.Gathered()
	for {
		_, gathered := s.journal.Gathered()
		span := s.publishBacklog.Next(gathered, paused)
		if span == nil || !s.appendSpan(*span, nil) {
			break
		}
	}
	s.notePublishedSince(before)
}

// busyTopicsMustWait reports whether writeback, a follower that catches up, or the quorum lags.
func (s *Shard) busyTopicsMustWait() bool {
	if s.store.pendingWritebackBytes.Load() > s.cfg.MaxPending {
		return true
	}
	return s.repl != nil && (s.repl.throttled() || (s.publishBacklog.Contended() && s.repl.commitWindowFull()))
}

// notePublishedSince accounts for the publishes that were appended since the round had that many bytes.
func (s *Shard) notePublishedSince(before int) {
	_, after := s.journal.Gathered()
	if after <= before {
		return
	}
	s.gatheringHold.notePublish(s.cfg.Now())
	if s.repl != nil && s.repl.throttleBytesPerSecond > 0 {
		s.repl.throttleBucket.Take(after - before)
	}
}

// appendSpan handles the span that the backlog has offered. It returns false if one of its requests has to wait. If
// full is set, it refuses new messages with that error.
func (s *Shard) appendSpan(span *topicSpan, full *port.Refusal) bool {
	for b := span.batch; span.next < span.end; span.next++ {
		if !s.publish(b, &b.requests[span.next], full) {
			return false
		}
	}
	s.finishSpan(span)
	return true
}

// refuseNewMessages empties the backlog on a full disk. Duplicates and probes still succeed.
func (s *Shard) refuseNewMessages(full *port.Refusal) {
	for !s.publishBacklog.Empty() {
		s.appendSpan(*s.publishBacklog.Any(), full)
	}
}

// refuseBacklog refuses every queued publish.
func (s *Shard) refuseBacklog(f *port.Refusal) {
	for !s.publishBacklog.Empty() {
		span := *s.publishBacklog.Any()
		for b := span.batch; span.next < span.end; span.next++ {
			s.refuse(&b.requests[span.next], f.Code, f.Text)
			b.release(&b.requests[span.next])
		}
		s.finishSpan(span)
	}
}

// finishSpan removes the offered span once all its requests are handled, and its batch with the last span.
func (s *Shard) finishSpan(span *topicSpan) {
	s.publishBacklog.Pop()
	s.queueUsage.removeSpan(span)
	b := span.batch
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
