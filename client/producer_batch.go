package client

import (
	"cmp"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// batcher is the state of a session's batching, guarded by the Producer's lock. There is no timer: messages gather in
// drafts, which are unsent batches, only until the connection's writer is free.
type batcher struct {
	connected         bool
	maxWindowMessages int                                 // messages in flight per partition
	maxDraftMessages  int                                 // messages per draft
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

func newBatcher(opts *ProducerOptions, maxDraftMessages int) batcher {
	window := cmp.Or(opts.BatchWindow, maxPublishesInFlight)
	return batcher{
		maxWindowMessages: window, maxDraftMessages: min(maxDraftMessages, window), hasByteLimit: opts.BatchWindow == 0,
	}
}

// sendsSingly reports whether a lone message that does not need a batch is sent as a PUB. A PUB in flight limits the
// partition to protocol.ProducerWindow messages (see canSend), so the message is batched if a larger window is
// configured or in use.
func (b *batcher) sendsSingly(part *producerPartition) bool {
	return b.maxWindowMessages <= protocol.ProducerWindow ||
		(b.hasByteLimit && part.inflightMessageCount < protocol.ProducerWindow)
}

// canSend reports whether count more messages of part may be sent now. Everything in flight must fit in the broker's
// deduplication window, so that the broker recognizes any resend. That window counts a whole PUB_BATCH as one entry.
// While a PUB is in flight, the limit applies to the number of messages.
func (b *batcher) canSend(part *producerPartition, count int) bool {
	window := b.maxWindowMessages
	if part.inflightPubCount > 0 {
		window = min(window, protocol.ProducerWindow)
	}
	return b.connected && !part.retrying &&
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
	} else if alone := m.size > maxDraftBytes/2; alone && !m.needsBatch &&
		b.sendsSingly(part) && b.canSend(part, 1) && s.inflight.Len() < maxPublishesInFlight {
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
	return d.builder.Count() < s.batcher.maxDraftMessages && d.builder.Len()+size <= limit
}

// canJoinDraft reports whether m may be added to d. Messages with and without a producer time are kept apart, so that
// the Kafka listener can fill in the broker's time without decoding the batch.
func (s *producerSession) canJoinDraft(d *draftBatch, m *outgoingMessage) bool {
	return !d.sealed && !m.needsOwnBatch && d.pubOptions == m.pubOptions && d.builder.Timed() == (m.TimeMs > 0) &&
		s.fitsDraft(d, int(m.size))
}

// sendableDraft returns part's first draft if it may be sent now.
func (b *batcher) sendableDraft(part *producerPartition) *draftBatch {
	if part.drafts.Len() == 0 {
		return nil
	}
	d := *part.drafts.Front()
	if d.compressing || !b.canSend(part, d.builder.Count()) {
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

// sendDraft sends d as one PUB_BATCH, or as a PUB if it has a lone message. Resends use the same frames.
func (s *producerSession) sendDraft(part *producerPartition, d *draftBatch) {
	defer d.recycle()
	if !d.needsBatch && d.builder.Count() == 1 && s.batcher.sendsSingly(part) {
		for _, m := range d.builder.Messages() {
			s.sendSingle(part, &m, d.pubOptions, (*d.resultTargets)[0])
		}
		recycleTargets(d.resultTargets)
		return
	}
	size := d.builder.Len()
	if d.sealed {
		size = len(d.compressed)
	}
	flags, extra := d.flagsWithDueTime()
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
	flags, extra := options.flagsWithDueTime()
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
