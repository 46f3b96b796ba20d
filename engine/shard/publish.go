package shard

import (
	"errors"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// publish handles one PUB or PUB_BATCH. It returns false if the request has to wait for the next round. If the
// parameter full is not nil, the disk is nearly full. New messages are then refused with that error, but duplicates
// still get their OK.
func (s *Shard) publish(b *pubBatch, r *pubRequest, full *port.Refusal) bool {
	if s.partitions.isGone(r.topic, r.incarnation) {
		s.responder.refusePublish(r, protocol.CodeUnknownTopic, port.TopicDeletedText)
		b.releasePayload(r)
		return true
	}
	part := s.partitions.ensure(r.topic, r.partition)
	if part.quarantineErrorText != "" {
		// If another node is about to take over, send an error that the producer retries. Otherwise report the
		// quarantine.
		if s.repl != nil && !s.repl.leadsDespiteDamage.Load() {
			s.responder.refusePublish(r, protocol.CodeReadOnlyDegraded, damagedLeaderText)
		} else {
			s.responder.refusePublish(r, protocol.CodeInternal, part.quarantineErrorText)
		}
		b.releasePayload(r)
		return true
	}
	if r.appendReq != nil && r.messageCount == 0 {
		finishAppend(r.appendReq, part, 0)
		return true
	}
	if r.appendReq != nil {
		if code, text := checkImport(r.appendReq, part, s.coord); code != 0 {
			s.responder.refusePublish(r, code, text)
			return true
		}
	}
	if (part.openTxnProducers != nil || r.appendReq != nil) && !s.admitTxnPublish(part, r) {
		b.releasePayload(r)
		return true
	}
	if part.lastAppendedSeq == 0 && full == nil {
		full = s.partitions.memory.admit(part) // a lack of memory is handled like a full disk
	}
	var key producer.Key
	var w *producer.Window
	if r.producerID != 0 {
		key = producer.Key{Stream: part.stream, ProducerID: r.producerID}
		var v producer.Verdict
		var seq wal.Sequence
		switch {
		case r.appendReq != nil:
			count := uint64(r.messageCount)
			w, v, seq, r.producerSeq = checkKafkaSequence(s.dedup, part.cachedProducerWindow, key, r.appendReq, count)
			if w == nil && r.appendReq.FromZero && r.appendReq.Producer.Sequence != 0 {
				v = producer.Gap
			}
			r.appendReq.Resent = v == producer.Duplicate
			if r.appendReq.Resent {
				r.appendReq.Doubt, r.appendReq.TimeMs = w.ChecksForDuplicate(r.producerSeq), part.lastTimestampMs
			}
		case r.op == protocol.OpPubBatch:
			w, v, seq = s.dedup.CheckBatch(part.cachedProducerWindow, key, r.producerSeq, uint64(r.messageCount))
		default:
			w, v, seq = s.dedup.Check(part.cachedProducerWindow, key, r.producerSeq)
		}
		if v == producer.Duplicate && r.messageCount > 1 && mutant.Is("batch-not-deduplicated") {
			v, w, key.ProducerID = producer.Accept, nil, ^uint64(part.lastAppendedSeq)
		}
		// Respond here to a publish that is out of order. The exception is a gap on a full disk: refusing the
		// producer's earlier messages may have caused it, so that publish gets the disk's error below.
		if v != producer.Accept && (v != producer.Gap || full == nil) {
			s.respondDuplicateOrRefuse(part, r, v, seq)
			b.releasePayload(r)
			return true
		}
	}
	if full != nil {
		s.responder.refusePublish(r, full.Code, full.Text)
		b.releasePayload(r)
		return true
	}
	if part.lastAppendedSeq < part.lastCommittedSeq {
		invariant.Fail("shard.sequence_never_reused", "stream", part.stream, "last", part.lastAppendedSeq,
			"committed", part.lastCommittedSeq)
	}
	keyBytes, value := b.payload(r)
	ms, delayMs := part.dueTimeAssigner.assignTimestampAndDelay(s.nowMs, part.lastTimestampMs, r.delayMs, r.dueMs)
	s.scratchRecord = wal.Record{
		Sequence: part.lastAppendedSeq + 1, ProducerID: r.producerID, ProducerSeq: r.producerSeq,
		TimestampMs: ms, LeaderEpoch: s.epoch, DelayMs: delayMs, Key: keyBytes, Value: value,
	}
	if len(keyBytes) > 0 {
		s.scratchRecord.Flags = wal.FlagKey
	}
	if r.op == protocol.OpPubBatch {
		s.scratchRecord.Flags = wal.FlagBatch
	}
	if r.appendReq != nil {
		s.scratchRecord.Flags |= r.appendReq.Flags
		if r.appendReq.Import.First != 0 {
			applyImport(&s.scratchRecord, r.appendReq, s.nowMs, part.lastTimestampMs)
			ms = s.scratchRecord.TimestampMs
		}
		r.appendReq.TimeMs = ms
	}
	if r.redriven {
		s.scratchRecord.Flags |= wal.FlagRedriven
	}
	var err error
	if r.appendReq != nil && len(r.appendReq.Parts) > 0 {
		err = s.partAppender.appendParts(s.journal, part, &s.scratchRecord, r.appendReq.Parts)
	} else {
		err = s.journal.AppendVerified(part.stream, &s.scratchRecord)
	}
	if err != nil {
		if errors.Is(err, wal.ErrRecordTooLarge) {
			s.responder.refusePublish(r, protocol.CodeInternal, err.Error())
			b.releasePayload(r)
			return true
		}
		if errors.Is(err, wal.ErrRoundFull) {
			s.publishBacklog.NoteMissedRound()
		}
		s.handleAppendError(err)
		return false
	}
	first := part.lastAppendedSeq + 1
	part.lastAppendedSeq += wal.Sequence(r.messageCount)
	part.lastTimestampMs = ms
	switch {
	case r.producerID == 0:
	case r.op == protocol.OpPubBatch:
		part.cachedProducerWindow = s.dedup.RecordBatch(w, key, r.producerSeq, uint64(r.messageCount), first)
	default:
		part.cachedProducerWindow = s.dedup.Record(w, key, r.producerSeq, first)
	}
	b.releasePayload(r)
	a := pendingResponse{
		client: r.client, appendReq: r.appendReq, partition: part, firstRequestID: r.requestID, op: r.op,
		firstSeq: first, requestCount: 1, durability: r.durability,
	}
	s.publishTimer.onAppended(&s.gatheringRound.timing, r.topic, b.readAt, r.durability)
	if r.durability == protocol.DurabilityMemory {
		s.responder.sendOK(&a, s.epoch)
	} else {
		s.gatheringRound.respondAfterCommit(a)
	}
	return true
}

// respondDuplicateOrRefuse responds to a publish that does not have its producer's next sequence. A duplicate gets an
// OK, and any other verdict gets an error.
func (s *Shard) respondDuplicateOrRefuse(part *partition, r *pubRequest, v producer.Verdict, seq wal.Sequence) {
	switch v {
	case producer.Accept:
	case producer.Duplicate:
		s.stats.DuplicatePublishCount.Add(1)
		a := pendingResponse{
			client: r.client, appendReq: r.appendReq, partition: part, firstRequestID: r.requestID, op: r.op,
			firstSeq: seq, requestCount: 1, flags: protocol.ResultFlagDeduplicated, durability: r.durability,
		}
		if seq+wal.Sequence(r.messageCount)-1 <= part.lastCommittedSeq || r.durability == protocol.DurabilityMemory ||
			mutant.Is("duplicate-answered-early") {
			s.responder.sendOK(&a, s.epoch)
			return
		}
		// The original is not committed yet, so the duplicate's OK must wait for the original's round.
		s.log.Debug("publish resent while the original is in flight", logevent.DuplicateInFlight.Attr())
		if records, _ := s.journal.Gathered(); records == 0 && s.inFlightRounds.Len() > 0 {
			last := s.inFlightRounds.Back()
			if s.repl != nil && last.repl.flushed && r.durability == protocol.DurabilityLocal {
				s.responder.sendOK(&a, s.epoch) // the original is flushed here and waits only for the followers
				return
			}
			last.responses = append(last.responses, a)
			return
		}
		s.gatheringRound.respondAfterCommit(a)
	case producer.Overlap:
		s.responder.refusePublish(r, protocol.CodeBatchOverlap, protocol.CodeBatchOverlap.Text())
	case producer.Fenced:
		s.responder.refusePublish(r, protocol.CodeProducerEpochStale, "the producer has written with a newer epoch")
	case producer.Gap:
		s.responder.refusePublish(r, protocol.CodeSeqGap,
			"producer_seq is ahead of what was stored: send the missing ones first (an unknown producer starts at 1)")
	case producer.Expired:
		s.responder.refusePublish(r, protocol.CodeSeqExpired,
			"producer_seq is a duplicate older than the deduplication window: "+
				"a producer that restarts its sequence needs a new producer_id")
	}
}

// refuseBatch refuses every request of b and recycles b. The owner of b may call it on any goroutine.
func (s *Shard) refuseBatch(b *pubBatch, code protocol.ErrorCode, text string) {
	var frame []byte
	for i := range b.requests {
		r := &b.requests[i]
		if r.appendReq != nil {
			refuseAppend(r.appendReq, code, text, false)
			continue
		}
		frame = protocol.AppendErr(frame[:0], code, r.op, text)
		r.client.Complete(r.requestID, frame)
		r.client.Flush()
		b.releasePayload(r)
	}
	for i := range b.topicSpans {
		s.queueUsage.removeSpan(&b.topicSpans[i])
	}
	s.queueUsage.removeBatch(b)
	b.recycle()
}

// publishRefusal returns why all publishes are refused now, or nil.
func (s *Shard) publishRefusal() *port.Refusal {
	f := s.failure.Load()
	if f == nil && s.repl != nil {
		f = s.repl.role.publishRefusal()
	}
	if f == nil {
		return s.coord.PublishRefusal()
	}
	return f
}
