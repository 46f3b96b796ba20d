package client

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// framing says which publish frames the current connection supports.
type framing uint8

const (
	noConnection framing = iota
	singlesOnly          // protocol version 1
	// singlesByDefault is protocol version 2 without FeaturePublishBatch. A message that needs a batch is still sent in
	// one, because the feature level may have risen since the handshake.
	singlesByDefault
	batchFraming
)

// errNeedsBatches fails a message that protocol version 1 cannot carry.
var errNeedsBatches = &Error{Code: protocol.CodeFeatureNotEnabled,
	Message: `properties and compression need feature level 2: upgrade every node, then run "mortarmq cluster finalize"`}

// batcher is the state of a session's batching, guarded by the Producer's lock. There is no timer: messages gather in
// drafts, which are unsent batches, only until the connection's writer is free.
type batcher struct {
	framing           framing
	supportsDueTimes  bool                                // every node accepts PubFlagDue
	maxWindowMessages int                                 // messages in flight per partition
	hasByteLimit      bool                                // defaultWindowBytes also limits each partition
	readyPartitions   container.Deque[*producerPartition] // the partitions with a draft that can be sent
}

// defaultWindowBytes is a partition's default window in bytes. It applies only once protocol.ProducerWindow messages
// are pending. It is the size of two of the broker's journal writes, so that one can fill while the other is flushed.
const defaultWindowBytes = 2 << 20

// reachesWindowLimit reports whether count messages, of size bytes in total, reach n times a partition's limit on
// pending messages or bytes.
func (b *batcher) reachesWindowLimit(count, size, n int) bool {
	return count >= n*b.maxWindowMessages ||
		(b.hasByteLimit && count >= n*protocol.ProducerWindow && size >= n*defaultWindowBytes)
}

// windowFull reports whether part's pending messages reach n times the limit for one partition.
func (b *batcher) windowFull(part *producerPartition, n int) bool {
	return b.reachesWindowLimit(part.pendingCount, part.pendingBytes, n)
}

// selectFraming sets the framing for a new connection.
func (s *producerSession) selectFraming(l *link.Conn) {
	s.batcher.supportsDueTimes = feature.Level(l.BrokerInfo.FeatureLevel) >= feature.DueTimes.Level
	s.batcher.hasByteLimit = false
	switch b := &s.batcher; {
	case l.BrokerInfo.Features.Has(protocol.FeaturePublishBatch):
		b.framing, b.maxWindowMessages, b.hasByteLimit =
			batchFraming, cmp.Or(s.opts.BatchWindow, maxPublishesInFlight), s.opts.BatchWindow == 0
	case l.IsProtocolV2:
		b.framing, b.maxWindowMessages = singlesByDefault, s.opts.MaxInFlight
	default:
		b.framing, b.maxWindowMessages = singlesOnly, s.opts.MaxInFlight
		s.failSentBatches(l.Addr)
	}
}

// sendsSingly reports whether count messages that do not need a batch are sent as one PUB each. On a connection that
// supports batches, only a lone message is sent as a PUB. A PUB in flight limits the partition to
// protocol.ProducerWindow messages (see canSend), so even a lone message is batched if a larger window is configured or
// in use.
func (b *batcher) sendsSingly(part *producerPartition, count int) bool {
	return b.framing != batchFraming ||
		(count == 1 && (b.maxWindowMessages <= protocol.ProducerWindow ||
			(b.hasByteLimit && part.inflightMessageCount < protocol.ProducerWindow)))
}

// canSend reports whether count more messages of part may be sent now. Everything in flight must fit in the broker's
// deduplication window, so that the broker recognizes any resend. That window counts a whole PUB_BATCH as one entry.
// While a PUB is in flight, the limit applies to the number of messages.
func (b *batcher) canSend(part *producerPartition, count int) bool {
	window := b.maxWindowMessages
	if part.inflightPubCount > 0 {
		window = min(window, protocol.ProducerWindow)
	}
	return b.framing != noConnection && !part.retrying &&
		(part.inflightMessageCount == 0 || (part.inflightMessageCount+count <= window &&
			part.inflightFrameCount < protocol.ProducerWindow))
}

// accept queues m after the other messages of its partition.
func (s *producerSession) accept(part *producerPartition, m *outgoingMessage) {
	b := &s.batcher
	if part.drafts.Len() > 0 {
		d := *part.drafts.Back()
		if s.canJoinDraft(d, m) && d.add(m) {
			return
		}
		s.compressor.queueDraft(part, d)
	} else if alone := b.framing != batchFraming || m.size > maxDraftBytes/2; alone && !m.needsBatch &&
		b.sendsSingly(part, 1) && b.canSend(part, 1) && s.inflight.Len() < maxPublishesInFlight {
		s.sendSingle(part, &m.Message, m.pubOptions, m.resultTarget) // saves the copy into a draft
		s.outbox.Wake()
		return
	}
	d := newDraft(m.pubOptions)
	if !d.add(m) {
		panic("client: a checked message does not fit in an empty batch")
	}
	part.drafts.Push(d)
	s.scheduleDrafts(part)
}

// tryAppendToDraft is the fast path of SendBatch for a record with only a key and a value. If part's last draft ends
// with such a record of the same call and has space, it appends m under the same resultTarget. It reports whether it
// did.
func (s *producerSession) tryAppendToDraft(part *producerPartition, call *sendBatchCall, m *Record) bool {
	if part.drafts.Len() == 0 {
		return false
	}
	d, size := *part.drafts.Back(), protocol.PubFrameLen(len(m.Key), len(m.Value))
	if d.extendingCall != call || !s.fitsDraft(d, size) || !d.builder.AddPlain(m.encodedKeyValue()) {
		return false
	}
	run := &(*d.resultTargets)[len(*d.resultTargets)-1]
	run.count++
	run.size += int32(size)
	s.addPending(part, size)
	return true
}

// fitsDraft reports whether d has space for a message of size bytes.
func (s *producerSession) fitsDraft(d *draftBatch, size int) bool {
	limit := maxDraftBytes
	if s.opts.Compression != CompressionNone {
		limit = maxCompressibleDraftBytes
	}
	return d.builder.Count() < min(maxDraftMessages, s.batcher.maxWindowMessages) && d.builder.Len()+size <= limit
}

// canJoinDraft reports whether m may be added to d. If the broker might refuse batches, messages that need a batch are
// kept apart from those that do not. Messages with and without a producer time are always kept apart, so that the Kafka
// listener can fill in the broker's time without decoding the batch.
func (s *producerSession) canJoinDraft(d *draftBatch, m *outgoingMessage) bool {
	return !d.sealed && !m.needsOwnBatch && d.pubOptions == m.pubOptions && d.builder.Timed() == (m.TimeMs > 0) &&
		(d.needsBatch == m.needsBatch || s.batcher.framing == batchFraming) && s.fitsDraft(d, int(m.size))
}

// sendableDraft returns part's first draft if it may be sent now.
func (b *batcher) sendableDraft(part *producerPartition) *draftBatch {
	if part.drafts.Len() == 0 {
		return nil
	}
	d := *part.drafts.Front()
	if d.compressing || !b.canSend(part, d.builder.Count()) || (d.needsBatch && b.framing == singlesOnly) {
		return nil
	}
	return d
}

// scheduleDrafts queues part for the writer, if its first draft can be sent.
func (s *producerSession) scheduleDrafts(part *producerPartition) {
	if s.batcher.sendableDraft(part) == nil {
		return
	}
	if !part.inReadyQueue {
		part.inReadyQueue = true
		s.batcher.readyPartitions.Push(part)
	}
	s.outbox.RequestFill()
}

// sendDrafts sends the unsent batches of the partitions in readyPartitions. The connection's writer calls it when it is
// free. It returns after compressing one draft, so that the broker can process that draft while the next is being
// compressed.
func (s *producerSession) sendDrafts() {
	b := &s.batcher
	for compressed := false; b.readyPartitions.Len() > 0 && !compressed && s.inflight.Len() < maxPublishesInFlight; {
		part := b.readyPartitions.Take()
		part.inReadyQueue = false
		d := b.sendableDraft(part)
		if compressed = d != nil && !d.sealed && s.opts.Compression != CompressionNone; compressed {
			s.compressor.compress(d)
		}
		if d != nil && d == b.sendableDraft(part) { // a refusal may have arrived while the lock was released
			s.sendPartitionDrafts(part)
		}
		s.scheduleDrafts(part)
	}
	s.resumeDrafts()
}

// sendPartitionDrafts sends part's first draft. Without compression it also sends the following drafts, up to
// stickyLimitBytes. If partitions alternated after every draft, each of the broker's journal writes would be split
// among all partitions.
func (s *producerSession) sendPartitionDrafts(part *producerPartition) {
	for sent := 0; ; {
		d := part.drafts.Take()
		sent += d.builder.Len()
		s.sendDraft(part, d)
		if sent >= stickyLimitBytes || s.opts.Compression != CompressionNone ||
			s.inflight.Len() >= maxPublishesInFlight ||
			s.batcher.sendableDraft(part) == nil {
			return
		}
	}
}

// resumeDrafts has the writer continue with the scheduled drafts, unless too many frames are in flight.
func (s *producerSession) resumeDrafts() {
	if s.batcher.readyPartitions.Len() > 0 && s.inflight.Len() < maxPublishesInFlight {
		s.outbox.RequestFill()
	}
}

// sendDraft sends d as one PUB_BATCH, or as one PUB per message. Resends use the same frames.
func (s *producerSession) sendDraft(part *producerPartition, d *draftBatch) {
	defer d.recycle()
	if !d.needsBatch && s.batcher.sendsSingly(part, d.builder.Count()) {
		targets := *d.resultTargets
		for _, m := range d.builder.Messages() {
			from := targets[0]
			if rest := &targets[0]; rest.count == 1 {
				targets = targets[1:]
			} else { // the target covers several records of a SendBatch
				from.count, from.size = 1, int32(protocol.PubFrameLen(len(m.Key), len(m.Value)))
				rest.tag, rest.count, rest.size = rest.tag+1, rest.count-1, rest.size-from.size
			}
			s.sendSingle(part, &m, d.pubOptions, from)
		}
		recycleTargets(d.resultTargets)
		return
	}
	size := d.builder.Len()
	if d.sealed {
		size = len(d.compressed)
	}
	flags, extra := d.flagsWithDueTime(s.batcher.supportsDueTimes)
	pub := protocol.PubBatch{TopicID: uint32(s.localTopic.ID), Incarnation: s.binding.incarnation(), Partition: part.id,
		Flags: flags, DelayMs: d.delayMs, DueMs: d.dueMs}
	e := pendingFrame{part: part, size: protocol.PubBatchHeaderLen + extra + size, count: d.builder.Count(),
		batchTargets: d.resultTargets}
	e.chunk, e.chunkOffset = s.outbox.Reserve(e.size)
	if head := pub.AppendHeader(e.chunk.Buf, size); d.sealed {
		e.chunk.Buf = append(head, d.compressed...)
	} else {
		e.chunk.Buf = d.builder.Finish(head, batch.None)
	}
	e.assignSequence()
	s.pushInflight(e)
}

func (s *producerSession) sendSingle(part *producerPartition, m *batch.Message, options pubOptions, from resultTarget) {
	flags, extra := options.flagsWithDueTime(s.batcher.supportsDueTimes)
	pub := protocol.Pub{
		TopicID: s.localTopic.ID, Partition: part.id, Flags: flags, DelayMs: options.delayMs, DueMs: options.dueMs,
		Key: m.Key, Value: m.Value,
	}
	e := pendingFrame{part: part, size: int(from.size) + extra, count: 1, singleTarget: from}
	e.chunk, e.chunkOffset = s.outbox.Reserve(e.size)
	e.chunk.Buf = pub.AppendFrame(e.chunk.Buf)
	e.assignSequence()
	s.pushInflight(e)
}

// failDraft fails the messages of part's first draft. The draft is not recycled, because a goroutine may still be
// compressing it.
func (s *producerSession) failDraft(part *producerPartition, err error) {
	for _, from := range *part.drafts.Take().resultTargets {
		s.queueCompletion(part, &from, Result{}, err)
	}
}

// failUnsendable fails the drafts that a version 1 connection cannot carry, once the messages before them have their
// results.
func (s *producerSession) failUnsendable(part *producerPartition) {
	for s.batcher.framing == singlesOnly &&
		part.inflightMessageCount+part.retryQueue.Len() == 0 && part.drafts.Len() > 0 &&
		(*part.drafts.Front()).needsBatch {
		s.failDraft(part, fmt.Errorf("publish to %q: %w", s.topic.Name, errNeedsBatches))
	}
}

// failSentBatches fails the batches that were sent on an earlier connection, when the new connection cannot carry
// batches. Resending their messages singly could store them twice.
func (s *producerSession) failSentBatches(addr string) {
	err := fmt.Errorf("publish to %q: %w; the message may be stored", s.topic.Name, &Error{Code: protocol.CodeFeatureNotEnabled,
		Message: "its batch cannot be resent to " + addr + ", which supports only protocol version 1"})
	for _, part := range s.ownPartitions {
		for n := part.retryQueue.Len(); n > 0; n-- {
			if e := part.retryQueue.Take(); e.batchTargets != nil {
				s.finishFrame(&e, Result{}, err)
			} else {
				part.retryQueue.Push(e)
			}
		}
	}
	for n := s.inflight.Len(); n > 0; n-- {
		if e := s.popInflight(); e.batchTargets != nil {
			e.part.resentFirstFrameOnly = false
			s.finishFrame(&e, Result{}, err)
		} else {
			s.pushInflight(e)
		}
	}
}
