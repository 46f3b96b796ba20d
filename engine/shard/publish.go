package shard

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// proposal is a record that the coordinator wants in the journal.
type proposal struct {
	stream wal.StreamID
	id     uint64
	// keyAndValue holds a message's key, of keyLen bytes, followed by its value.
	keyAndValue       []byte
	keyLen            int
	sourceIncarnation uint64 // for a dead letter, the incarnation of its source topic
	flags             uint16 // for a dead letter, the flags of its record
	minTimestampMs    uint64 // lower bound of a dead letter's timestamp
}

const (
	// sweepsPerJournalCycle is how many sweeps are requested in the time that it takes to fill the whole journal once.
	// Sweeps are less frequent if they have many files to flush; see storeLoop.minSweepBytes.
	sweepsPerJournalCycle = 4
	// maxPooledProposalBytes is the largest buffer that a pooled proposal may have, so that the pool does not retain
	// the memory of a huge message.
	maxPooledProposalBytes = 1 << 20
	// The coordinator and the store are woken at most maxWakeDelay after a round is handed to them. They are woken
	// earlier if wakeAfterHandedOverBytes have accumulated.
	maxWakeDelay             = 50 * time.Millisecond
	wakeAfterHandedOverBytes = 1 << 20
	// fullJournalWaitTimeout is how long ledger and metadata records wait for a trim when both the journal and the disk
	// are full. After that, the clients that wait for those records get an error.
	fullJournalWaitTimeout = time.Second
)

var proposalPool = sync.Pool{New: func() any { return new(proposal) }}

// newRecordProposal returns a proposal for a record of the ledger or the metadata log. value is copied.
func newRecordProposal(kind wal.StreamKind, id uint64, value []byte) *proposal {
	p := proposalPool.Get().(*proposal)
	p.stream, p.id, p.keyLen, p.keyAndValue = wal.StreamID{Kind: kind}, id, 0, append(p.keyAndValue[:0], value...)
	return p
}

// queueProposedRecord queues a record of the ledger or the metadata log, without waking the shard. value is copied.
func (s *Shard) queueProposedRecord(kind wal.StreamKind, id uint64, value []byte) error {
	if f := s.failure.Load(); f != nil {
		return refusalToError(f)
	}
	s.heldRecords.releaseTo(s.inbox)
	return s.postProposal(newRecordProposal(kind, id, value))
}

// queueProposedMessage is like queueProposedRecord, for a message of a system topic. Key, head and value are copied.
func (s *Shard) queueProposedMessage(stream wal.StreamID, id uint64, head []byte, rec *wal.Record) error {
	if f := s.failure.Load(); f != nil {
		return refusalToError(f)
	}
	p := proposalPool.Get().(*proposal)
	key, value := rec.Key, rec.Value
	p.stream, p.id, p.keyLen = stream, id, len(key)
	p.sourceIncarnation, p.flags, p.minTimestampMs = rec.ProducerSeq, rec.Flags, rec.TimestampMs
	p.keyAndValue = slices.Grow(p.keyAndValue[:0], len(key)+len(head)+len(value))
	p.keyAndValue = append(append(append(p.keyAndValue, key...), head...), value...)
	return s.postProposal(p)
}

func (s *Shard) postProposal(p *proposal) error {
	if !s.inbox.PushQuietly(inboxMessage{kind: msgPropose, proposal: p}) {
		return fmt.Errorf("%w: the broker is shutting down", protocol.CodeReadOnlyDegraded)
	}
	return nil
}

func (p *proposal) recycle() {
	if cap(p.keyAndValue) <= maxPooledProposalBytes {
		proposalPool.Put(p)
	}
}

// appendBacklogs moves proposals and then publishes into the gathering round, until none is left or one has to wait.
func (s *Shard) appendBacklogs() {
	s.nowMs = s.cfg.WallMs()
	if records, _ := s.journal.Gathered(); records == 0 {
		s.publishBacklog.appendOverdueSpan()
	}
	for s.proposals.Len() > 0 {
		p := *s.proposals.Front()
		if !s.appendProposal(p) {
			if full := s.spaceRefusal(); full != nil {
				s.publishBacklog.refuseNewMessages(full) // the proposal may wait until space is freed
			}
			return
		}
		p.recycle()
		s.proposals.Pop()
	}
	s.publishBacklog.appendPublishes()
}

// appendProposal appends a proposal. It returns false if the proposal has to wait.
func (s *Shard) appendProposal(p *proposal) bool {
	if s.failure.Load() != nil || (s.repl != nil && !s.repl.leads()) {
		return true // the record is dropped; the engine reports the cause to the coordinator
	}
	if p.stream.Kind == wal.Messages {
		return s.appendProposedMessage(p)
	}
	seq := &s.ledgerSeq
	if p.stream.Kind == wal.Metadata {
		seq = &s.metaSeq
	}
	s.scratchRecord = wal.Record{
		Sequence: *seq + 1, ProducerSeq: p.id, TimestampMs: s.nowMs, LeaderEpoch: s.epoch, Value: p.keyAndValue,
	}
	if err := s.journal.Append(p.stream, &s.scratchRecord); err != nil {
		s.handleAppendError(err)
		if !errors.Is(err, wal.ErrJournalFull) || !s.diskNearlyFull() || s.keepWaitingForTrim() {
			return false
		}
		// On a full disk the journal cannot be trimmed. Clients get an error instead of waiting, and the record stays
		// queued unless the shard is closing.
		s.coord.NoRoom(s.id, s.volume.noSpaceForAcksText)
		return s.closing
	}
	s.journalFullSince = 0
	*seq++
	return true
}

// keepWaitingForTrim reports whether the journal has been full for less than fullJournalWaitTimeout. The first call
// starts the timer. Waiting is worthwhile because the store trims the journal as soon as it finds any disk space.
func (s *Shard) keepWaitingForTrim() bool {
	now := s.cfg.Now()
	if s.journalFullSince == 0 {
		s.journalFullSince = now
	}
	return now-s.journalFullSince < fullJournalWaitTimeout
}

// appendProposedMessage appends a proposed message. It returns false if the message has to wait for the next round. If
// journal space or memory is short, the message is refused instead of waiting, because it would block the ledger and
// metadata records behind it.
func (s *Shard) appendProposedMessage(p *proposal) bool {
	if s.deletedTopics.has(p.stream.Topic) {
		s.coord.Refused(p.id, port.TopicDeletedText)
		return true
	}
	part := s.ensurePartition(p.stream.Topic, p.stream.Partition)
	if part.quarantineErrorText != "" {
		s.coord.Refused(p.id, part.quarantineErrorText)
		return true
	}
	if f := s.spaceRefusal(); f != nil {
		s.coord.Refused(p.id, f.Text)
		return true
	}
	ms := max(s.nowMs, part.lastTimestampMs, p.minTimestampMs)
	s.scratchRecord = wal.Record{
		Sequence: part.lastAppendedSeq + 1, Flags: p.flags, ProducerSeq: p.sourceIncarnation, TimestampMs: ms,
		LeaderEpoch: s.epoch, Key: p.keyAndValue[:p.keyLen], Value: p.keyAndValue[p.keyLen:],
	}
	if p.keyLen > 0 {
		s.scratchRecord.Flags = wal.FlagKey
	}
	err := s.journal.Append(part.stream, &s.scratchRecord)
	switch {
	case err == nil:
		part.lastAppendedSeq++
		part.lastTimestampMs = ms
		return true
	case errors.Is(err, wal.ErrRoundFull):
		return false
	case errors.Is(err, wal.ErrJournalFull), errors.Is(err, wal.ErrNoMemory), errors.Is(err, wal.ErrRecordTooLarge):
		s.requestSpaceOrMemory(err)
		s.coord.Refused(p.id, err.Error())
		return true
	default:
		s.fail(err)
		return true
	}
}

// publish handles one PUB or PUB_BATCH. It returns false if the request has to wait for the next round. If the
// parameter full is not nil, the disk is nearly full. New messages are then refused with that error, but duplicates
// still get their OK.
func (s *Shard) publish(b *pubBatch, r *pubRequest, full *port.Refusal) bool {
	if s.deletedTopics.has(r.topic) || r.incarnation != s.topicIDRecycler.incarnationOf(r.topic) {
		s.refusePublish(r, protocol.CodeUnknownTopic, port.TopicDeletedText)
		b.releasePayload(r)
		return true
	}
	part := s.ensurePartition(r.topic, r.partition)
	if part.quarantineErrorText != "" {
		// If another node is about to take over, send an error that the producer retries. Otherwise report the
		// quarantine.
		if s.repl != nil && !s.repl.leadsDespiteDamage.Load() {
			s.refusePublish(r, protocol.CodeReadOnlyDegraded, damagedLeaderText)
		} else {
			s.refusePublish(r, protocol.CodeInternal, part.quarantineErrorText)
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
			s.refusePublish(r, code, text)
			return true
		}
	}
	if (part.openTxnProducers != nil || r.appendReq != nil) && !s.admitTxnPublish(part, r) {
		b.releasePayload(r)
		return true
	}
	if part.lastAppendedSeq == 0 && full == nil {
		full = s.partitionMemory.admit(part) // a lack of memory is handled like a full disk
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
		s.refusePublish(r, full.Code, full.Text)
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
			s.refusePublish(r, protocol.CodeInternal, err.Error())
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
		s.respondOK(&a)
	} else {
		s.respondAfterCommit(a)
	}
	return true
}

// respondAfterCommit queues a response to be sent when the gathering round commits. It merges the response into the
// previous one if their requests and sequences are consecutive.
func (s *Shard) respondAfterCommit(a pendingResponse) {
	if n := len(s.gatheringRound.responses); n > 0 && a.appendReq == nil {
		l := &s.gatheringRound.responses[n-1]
		if l.client == a.client && l.op == a.op && l.partition == a.partition && l.durability == a.durability &&
			l.flags == a.flags && l.firstRequestID+uint64(l.requestCount) == a.firstRequestID &&
			l.firstSeq+wal.Sequence(l.requestCount) == a.firstSeq {
			l.requestCount += a.requestCount
			return
		}
	}
	s.gatheringRound.responses = append(s.gatheringRound.responses, a)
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
			s.respondOK(&a)
			return
		}
		// The original is not committed yet, so the duplicate's OK must wait for the original's round.
		s.log.Debug("publish resent while the original is in flight", logevent.DuplicateInFlight.Attr())
		if records, _ := s.journal.Gathered(); records == 0 && s.inFlightRounds.Len() > 0 {
			last := s.inFlightRounds.Back()
			if s.repl != nil && last.repl.flushed && r.durability == protocol.DurabilityLocal {
				s.respondOK(&a) // the original is flushed here and waits only for the followers
				return
			}
			last.responses = append(last.responses, a)
			return
		}
		s.respondAfterCommit(a)
	case producer.Overlap:
		s.refusePublish(r, protocol.CodeBatchOverlap, protocol.CodeBatchOverlap.Text())
	case producer.Fenced:
		s.refusePublish(r, protocol.CodeProducerEpochStale, "the producer has written with a newer epoch")
	case producer.Gap:
		s.refusePublish(r, protocol.CodeSeqGap,
			"producer_seq is ahead of what was stored: send the missing ones first (an unknown producer starts at 1)")
	case producer.Expired:
		s.refusePublish(r, protocol.CodeSeqExpired, "producer_seq is a duplicate older than the deduplication window: "+
			"a producer that restarts its sequence needs a new producer_id")
	}
}

func (s *Shard) refusePublish(r *pubRequest, code protocol.ErrorCode, text string) {
	s.stats.RefusedPublishCount.Add(1)
	if r.appendReq != nil {
		refuseAppend(r.appendReq, code, text, false)
		return
	}
	s.scratchFrame = protocol.AppendErr(s.scratchFrame[:0], code, r.op, text)
	r.client.Complete(r.requestID, s.scratchFrame)
	s.markClientForFlush(r.client)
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
	if f == nil && s.coord.Fenced() {
		return fencedRefusal
	}
	return f
}
