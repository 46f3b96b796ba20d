package client

import (
	"fmt"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// framing is how the current connection takes messages.
type framing uint8

const (
	disconnected framing = iota
	singlesOnly          // protocol version 1
	// singlesByDefault is version 2 without FeaturePublishBatch. A message that needs a batch is sent as one all the same, because the
	// feature level may have risen since the handshake.
	singlesByDefault
	batches
)

// errNeedsBatches fails a message that protocol version 1 cannot carry.
var errNeedsBatches = &Error{Code: protocol.CodeFeatureNotEnabled,
	Message: `properties and compression need feature level 2: upgrade every node, then run "mortarmq cluster finalize"`}

// batcher is the state of a session's batching, guarded by the Producer's lock. There is no timer: messages gather in drafts only until the
// connection's writer is free.
type batcher struct {
	framing  framing
	dueTimes bool                        // every node accepts PubFlagDue
	window   int                         // messages in flight per partition
	ready    container.Deque[*partition] // those with a draft for the writer
}

// adopt sets the framing for a new connection.
func (s *producerSession) adopt(l *link.Conn) {
	s.batcher.dueTimes = feature.Level(l.Broker.FeatureLevel) >= feature.DueTimes.Level
	switch b := &s.batcher; {
	case l.Broker.Features.Has(protocol.FeaturePublishBatch):
		b.framing, b.window = batches, s.opts.BatchWindow
	case l.V2:
		b.framing, b.window = singlesByDefault, s.opts.MaxInFlight
	default:
		b.framing, b.window = singlesOnly, s.opts.MaxInFlight
		s.failSentBatches(l.Addr)
	}
}

// asSingles reports whether count messages that need no batch are sent as a PUB each. A lone one is, unless it could then fall out of the
// broker's deduplication window, which counts messages for a PUB but frames for a PUB_BATCH.
func (b *batcher) asSingles(count int) bool {
	return b.framing != batches || count == 1 && b.window <= protocol.ProducerWindow
}

// admits reports whether count more messages of part may be sent now, so that the broker would still recognize any resend.
func (b *batcher) admits(part *partition, count int) bool {
	return b.framing != disconnected && !part.holding &&
		(part.inflight == 0 || part.inflight+count <= b.window && part.frames < protocol.ProducerWindow)
}

// accept queues m behind the other messages of its partition.
func (s *producerSession) accept(part *partition, m *outgoing) {
	b := &s.batcher
	if n := part.fresh.Len(); n > 0 {
		if d := *part.fresh.At(n - 1); s.joins(d, m) && d.add(m) {
			return
		}
	} else if alone := b.framing != batches || m.size > maxDraftLen/2; alone && !m.needsBatch && b.asSingles(1) && b.admits(part, 1) {
		s.sendSingle(part, &m.Message, m.pubOptions, m.sender) // saves the copy into a draft
		s.out.Wake()
		return
	}
	d := newDraft(m.pubOptions)
	if !d.add(m) {
		panic("client: a checked message does not fit in an empty batch")
	}
	part.fresh.Push(d)
	s.schedule(part)
}

// joins reports whether m may share d. Where a batch might be refused, plain messages stay out of it. Messages with and without a
// producer time stay apart, so that the Kafka listener can fill in the broker's time without decoding the batch.
func (s *producerSession) joins(d *draft, m *outgoing) bool {
	limit := maxDraftLen
	if s.opts.Compression != CompressionNone {
		limit = maxCompressedDraftLen
	}
	h, _ := d.builder.Body()
	return !d.sealed && d.pubOptions == m.pubOptions && (h.BaseTimeMs > 0) == (m.TimeMs > 0) && (d.needsBatch == m.needsBatch || s.batcher.framing == batches) &&
		d.builder.Count() < min(maxDraftCount, s.batcher.window) && d.builder.Len()+m.size <= limit
}

// sendable returns part's first draft if it may be sent now.
func (b *batcher) sendable(part *partition) *draft {
	if part.fresh.Len() == 0 {
		return nil
	}
	d := *part.fresh.Front()
	if !b.admits(part, d.builder.Count()) || d.needsBatch && b.framing == singlesOnly {
		return nil
	}
	return d
}

// schedule has the writer send part's drafts, if it may.
func (s *producerSession) schedule(part *partition) {
	if s.batcher.sendable(part) == nil {
		return
	}
	if !part.scheduled {
		part.scheduled = true
		s.batcher.ready.Push(part)
	}
	s.out.RequestFill()
}

// sendDrafts is the outbox's fill function. It returns after compressing one draft, so that the broker can work on that during the next.
func (s *producerSession) sendDrafts() {
	b := &s.batcher
	for compressed := false; b.ready.Len() > 0 && !compressed; {
		part := b.ready.Take()
		part.scheduled = false
		d := b.sendable(part)
		if compressed = d != nil && !d.sealed && s.opts.Compression != CompressionNone; compressed {
			d.sealed = true
			s.mu.Unlock()
			d.compressed = d.builder.Finish(d.compressed[:0], batch.Codec(s.opts.Compression))
			s.mu.Lock()
		}
		if d != nil && d == b.sendable(part) { // a refusal may have arrived while the lock was released
			s.sendDraft(part, part.fresh.Take())
		}
		s.schedule(part)
	}
	if b.ready.Len() > 0 {
		s.out.RequestFill()
	}
}

// sendDraft fixes the framing of d's messages. Every resend repeats it.
func (s *producerSession) sendDraft(part *partition, d *draft) {
	defer d.recycle()
	if !d.needsBatch && s.batcher.asSingles(d.builder.Count()) {
		for i, m := range d.builder.Messages() {
			s.sendSingle(part, &m, d.pubOptions, (*d.senders)[i])
		}
		recycleSenders(d.senders)
		return
	}
	size := d.builder.Len()
	if d.sealed {
		size = len(d.compressed)
	}
	flags, extra := d.withDue(s.batcher.dueTimes)
	pub := protocol.PubBatch{TopicID: uint32(s.local.ID), Incarnation: s.binding.incarnation(), Partition: part.id,
		Flags: flags, DelayMs: d.delayMs, DueMs: d.dueMs}
	e := entry{part: part, size: protocol.PubBatchHeaderLen + extra + size, batch: d.senders}
	e.chunk, e.off = s.out.Reserve(e.size)
	if head := pub.AppendHeader(e.chunk.Buf, size); d.sealed {
		e.chunk.Buf = append(head, d.compressed...)
	} else {
		e.chunk.Buf = d.builder.Finish(head, batch.None)
	}
	e.number()
	s.pushInflight(e)
}

func (s *producerSession) sendSingle(part *partition, m *batch.Message, options pubOptions, from sender) {
	flags, extra := options.withDue(s.batcher.dueTimes)
	pub := protocol.Pub{
		TopicID: s.local.ID, Partition: part.id, Flags: flags, DelayMs: options.delayMs, DueMs: options.dueMs, Key: m.Key, Value: m.Value,
	}
	e := entry{part: part, size: from.size + extra, single: from}
	e.chunk, e.off = s.out.Reserve(e.size)
	e.chunk.Buf = pub.AppendFrame(e.chunk.Buf)
	e.number()
	s.pushInflight(e)
}

// failDraft fails part's first draft. That is not recycled, because the writer may be compressing it.
func (s *producerSession) failDraft(part *partition, err error) {
	for _, from := range *part.fresh.Take().senders {
		s.complete(part, &from, Result{}, err)
	}
}

// failUnsendable fails the drafts that a version 1 connection cannot carry, once the messages before them have their results.
func (s *producerSession) failUnsendable(part *partition) {
	for s.batcher.framing == singlesOnly && part.inflight+part.held.Len() == 0 && part.fresh.Len() > 0 && (*part.fresh.Front()).needsBatch {
		s.failDraft(part, fmt.Errorf("publish to %q: %w", s.topic.Name, errNeedsBatches))
	}
}

// failSentBatches fails the batches that were sent on an earlier connection. Resent as single messages, they could be stored twice.
func (s *producerSession) failSentBatches(addr string) {
	err := fmt.Errorf("publish to %q: %w; the message may be stored", s.topic.Name, &Error{Code: protocol.CodeFeatureNotEnabled,
		Message: "its batch cannot be resent to " + addr + ", which supports only protocol version 1"})
	for _, part := range s.owned {
		for n := part.held.Len(); n > 0; n-- {
			if e := part.held.Take(); e.batch != nil {
				s.finish(&e, Result{}, err)
			} else {
				part.held.Push(e)
			}
		}
	}
	for n := s.inflight.Len(); n > 0; n-- {
		if e := s.popInflight(); e.batch != nil {
			e.part.probing = false
			s.finish(&e, Result{}, err)
		} else {
			s.pushInflight(e)
		}
	}
}
