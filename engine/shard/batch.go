package shard

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/fairqueue"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Limits on the publishes that are queued between the event loops and a shard.
const (
	// A batch that reaches maxBatchBytes or maxBatchRequests goes to the shard without waiting for the end of the
	// socket read.
	maxBatchBytes    = 256 << 10
	maxBatchRequests = 4096
	// requestOverheadBytes is the overhead in bytes that a request counts against maxQueuedBytes, in addition to its
	// key and value.
	requestOverheadBytes = 96
)

// Batch gathers one event loop's publishes for one shard. The zero value is empty.
type Batch struct {
	pendingBatch *pubBatch
	readAt       time.Duration // when its oldest publish was read, or 0
}

// Backdate records that the next publish was read from its socket at the given earlier time, so that its
// measured latency starts there.
func (b *Batch) Backdate(read time.Duration) {
	if b.readAt == 0 || read < b.readAt {
		b.readAt = read
	}
}

func (b *Batch) ensurePendingBatch() *pubBatch {
	if b.pendingBatch == nil {
		b.pendingBatch = pubBatchPool.Get().(*pubBatch)
	}
	return b.pendingBatch
}

// AddPublish adds a PUB or PUB_BATCH request to b. For a PUB_BATCH, p.Value is the encoded batch. The request must have
// passed CheckAdmission. If the parameter own is nil, the key and value are copied. Otherwise they must stay valid
// until the shard releases own.
func (s *Shard) AddPublish(
	b *Batch, c port.Client, req uint64, op protocol.Op, t *port.Topic, partition uint16, p *protocol.Pub,
	own port.Releaser,
) {
	pubs := b.ensurePendingBatch()
	r := pubRequest{
		client: c, requestID: req, op: op, messageCount: 1, topic: p.TopicID, incarnation: t.Incarnation,
		partition: partition, producerID: p.ProducerID, producerSeq: p.ProducerSeq, dueMs: p.DueMs, delayMs: p.DelayMs,
		keyLen: uint16(len(p.Key)), valueLen: uint32(len(p.Value)), zeroCopyIndex: -1,
		durability: protocol.Durability(p.Flags & protocol.PubFlagDurability),
		redriven:   p.Flags&protocol.PubFlagRedriven != 0,
	}
	if r.durability == protocol.DurabilityTopic {
		r.durability = t.Durability
	}
	if op == protocol.OpPubBatch {
		r.messageCount = uint32(batch.Count(p.Value))
	}
	if own != nil {
		r.zeroCopyIndex = int32(len(pubs.zeroCopyPublishes))
		pubs.zeroCopyPublishes = append(pubs.zeroCopyPublishes, zeroCopyPublish{key: p.Key, value: p.Value, owner: own})
	} else {
		r.keyOffset = uint32(len(pubs.copiedKeysAndValues))
		pubs.copiedKeysAndValues = append(pubs.copiedKeysAndValues, p.Key...)
		pubs.copiedKeysAndValues = append(pubs.copiedKeysAndValues, p.Value...)
	}
	s.enqueue(b, &r, len(p.Key)+len(p.Value))
}

// AddAppend adds a port.Append to the batch b, or refuses it if the shard accepts no writes. It does not enforce the
// queue's size limit; callers check that with IsQueueTooFull.
func (s *Shard) AddAppend(b *Batch, a *port.Append) {
	if code, text := s.checkWritable(); code != 0 {
		refuseAppend(a, code, text, false)
		return
	}
	r := pubRequest{
		appendReq: a, op: protocol.OpPubBatch, topic: a.Topic.ID, incarnation: a.Topic.Incarnation,
		partition: a.Partition, producerID: a.Producer.ID, durability: a.Durability, zeroCopyIndex: -1,
		delayMs: a.Schedule.DelayMs, dueMs: a.Schedule.DueMs,
	}
	if r.durability == protocol.DurabilityTopic {
		r.durability = a.Topic.Durability
	}
	if a.Batch != nil {
		r.messageCount = uint32(batch.Count(a.Batch))
	} else {
		r.messageCount = a.Import.Gap
	}
	s.enqueue(b, &r, a.Size())
}

// enqueue adds the request r to b, and submits b to the shard if b is full. size is the length of the request's key
// plus its value.
func (s *Shard) enqueue(b *Batch, r *pubRequest, size int) {
	pubs := b.ensurePendingBatch()
	if b.readAt == 0 {
		b.readAt = s.cfg.Now()
	}
	pubs.add(r, requestOverheadBytes+size, fairqueue.LightBytesPerTopic(s.cfg.FullRoundBytes))
	if pubs.queuedBytes >= maxBatchBytes || len(pubs.requests) >= maxBatchRequests {
		s.SubmitBatch(b) // a full batch never runs inline, so the result can be ignored
	}
}

// SubmitBatch hands b's publishes to the shard. If the result inline is true, the shard was not woken, and the caller
// must call Set.RunInline soon.
func (s *Shard) SubmitBatch(b *Batch) (inline bool) {
	pubs, read := b.pendingBatch, b.readAt
	*b = Batch{}
	if pubs == nil {
		return false
	}
	pubs.readAt = read
	s.queueUsage.addBatch(pubs)
	ok, inline := s.inline.queue(inboxMessage{kind: msgPublish, batch: pubs}, pubs.isSmall())
	if !ok {
		s.refuseBatch(pubs, protocol.CodeReadOnlyDegraded, port.ShuttingDownText)
	}
	return inline
}

// IsQueueTooFull reports whether the shard's queue is too full for a topic's publish of size bytes.
func (s *Shard) IsQueueTooFull(topic uint16, size int) bool {
	if s.queueUsage.admits(topic, size) {
		return false
	}
	s.queueUsage.total.NoteShortage()
	return true
}

// LeaveMemoryPool removes the queue of a closed shard from the budgets that operators see.
func (s *Shard) LeaveMemoryPool() { s.queueUsage.total.Close() }

// QueuedBytes returns the bytes of a topic's publishes that wait for the shard.
func (s *Shard) QueuedBytes(topic uint16) uint64 {
	return uint64(s.queueUsage.topicBytes[topic].Load())
}

// CheckAdmission returns the error code and text with which a publish of size bytes to the topic must be refused now.
// The code is 0 if the publish may be queued.
func (s *Shard) CheckAdmission(topic uint16, size int) (protocol.ErrorCode, string) {
	code, text := s.checkWritable()
	if code == 0 && s.IsQueueTooFull(topic, size) {
		s.stats.RefusedPublishCount.Add(1)
		return protocol.CodeBackpressure, "the broker's queue is full: back off and retry"
	}
	return code, text
}

// checkWritable returns an error code and text if the shard accepts no publishes, and otherwise the code 0. Unlike
// CheckAdmission, it ignores the queue's size limit. It counts each refusal in the statistics.
func (s *Shard) checkWritable() (protocol.ErrorCode, string) {
	f := s.failure.Load()
	if f == nil {
		f = s.ReadOnlyRefusal()
	}
	if f != nil {
		s.stats.RefusedPublishCount.Add(1)
		return f.Code, f.Text
	}
	return 0, ""
}

// ReadOnlyRefusal returns the refusal for publishes while the cluster cannot commit, or nil.
func (s *Shard) ReadOnlyRefusal() *port.Refusal {
	if s.repl == nil {
		return nil
	}
	return s.repl.readOnlyRefusal.Load()
}

// pubRequest is one publish on its way to its shard. Key and value are in pubBatch.copiedKeysAndValues or in a
// zeroCopyPublish.
type pubRequest struct {
	client        port.Client
	appendReq     *port.Append // set by Shard.AddAppend; replaces client, key and value
	requestID     uint64
	producerID    uint64
	producerSeq   uint64
	incarnation   uint64 // the incarnation of the topic
	dueMs         uint64 // the due time from which delayMs was computed, or 0
	keyOffset     uint32 // offset of the key in pubBatch.copiedKeysAndValues; the value follows it
	valueLen      uint32
	keyLen        uint16
	topic         uint16
	partition     uint16
	durability    protocol.Durability
	redriven      bool
	op            protocol.Op // OpPub, or OpPubBatch with the batch as the value
	messageCount  uint32      // 1 for a PUB; otherwise the size of the batch or imported gap
	delayMs       uint32
	zeroCopyIndex int32 // index in pubBatch.zeroCopyPublishes, or -1
}

// zeroCopyPublish is a large publish whose bytes were handed over instead of copied.
type zeroCopyPublish struct {
	key, value []byte
	owner      port.Releaser
}

// pubBatch carries the publishes of one socket read to one shard, so that they share one lock acquisition and one
// wake-up.
type pubBatch struct {
	requests            []pubRequest
	copiedKeysAndValues []byte
	zeroCopyPublishes   []zeroCopyPublish
	queuedBytes         int64         // keys and values, plus requestOverheadBytes for each request
	readAt              time.Duration // when the oldest publish was read from its socket
	topicSpans          []topicRequestSpan
	unfinishedSpanCount int
}

// topicRequestSpan is a series of consecutive requests in a batch that all go to one topic. It is the unit that the
// backlog schedules.
type topicRequestSpan struct {
	batch *pubBatch
	// batch.requests[nextRequestIndex:endRequestIndex] are the span's requests that are not handled yet.
	nextRequestIndex, endRequestIndex int32
	queuedBytes                       int32
	topic                             uint16
}

// add appends a request that counts as size bytes. Consecutive requests for one topic are grouped in one element of
// b.topicSpans until it exceeds lightBytes, so that the scheduler does not mistake the start of a burst for light
// traffic. A request above lightBytes gets its own element, because it may need a whole round.
func (b *pubBatch) add(r *pubRequest, size, lightBytes int) {
	last := len(b.topicSpans) - 1
	if last < 0 || b.topicSpans[last].topic != r.topic || max(int(b.topicSpans[last].queuedBytes), size) > lightBytes {
		b.topicSpans = append(b.topicSpans, topicRequestSpan{
			batch: b, nextRequestIndex: int32(len(b.requests)), topic: r.topic,
		})
		last++
	}
	b.requests = append(b.requests, *r)
	b.queuedBytes += int64(size)
	b.topicSpans[last].endRequestIndex = int32(len(b.requests))
	b.topicSpans[last].queuedBytes += int32(size)
}

var pubBatchPool = sync.Pool{New: func() any { return new(pubBatch) }}

func (b *pubBatch) recycle() {
	clear(b.requests) // clients must not be kept alive
	b.requests = b.requests[:0]
	b.topicSpans = b.topicSpans[:0]
	b.copiedKeysAndValues = b.copiedKeysAndValues[:0]
	clear(b.zeroCopyPublishes)
	b.zeroCopyPublishes = b.zeroCopyPublishes[:0]
	b.queuedBytes = 0
	pubBatchPool.Put(b)
}

// isSmall reports whether b may run inline. A Kafka connection sends only Appends, and an event loop none.
func (b *pubBatch) isSmall() bool {
	if len(b.requests) > 0 && b.requests[0].appendReq != nil {
		return len(b.requests) <= maxInlineAppends && b.queuedBytes <= maxInlineAppendBytes
	}
	return len(b.requests) <= maxInlineRequests && b.queuedBytes <= maxInlineBytes
}

// payload returns the key and the value of r. They stay valid until releasePayload or recycle is called.
func (b *pubBatch) payload(r *pubRequest) (key, value []byte) {
	if r.appendReq != nil {
		return nil, r.appendReq.Batch
	}
	if r.zeroCopyIndex >= 0 {
		o := &b.zeroCopyPublishes[r.zeroCopyIndex]
		return o.key, o.value
	}
	mid := r.keyOffset + uint32(r.keyLen)
	return b.copiedKeysAndValues[r.keyOffset:mid:mid], b.copiedKeysAndValues[mid : mid+r.valueLen]
}

// releasePayload releases the key and value of r to their owner, if r is a zero-copy publish.
func (b *pubBatch) releasePayload(r *pubRequest) {
	if r.zeroCopyIndex >= 0 {
		o := &b.zeroCopyPublishes[r.zeroCopyIndex]
		o.owner.Release()
		*o = zeroCopyPublish{}
		r.zeroCopyIndex = -1
	}
}
