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
	byBytes  bool                        // windowBytes applies as well
	ready    container.Deque[*partition] // those with a draft for the writer
}

// windowBytes is a partition's default window where that is more than protocol.ProducerWindow messages. It holds two
// of the broker's journal writes, so that one can fill while the other is flushed.
const windowBytes = 2 << 20

// fills reports whether count messages of size bytes in all fill n windows.
func (b *batcher) fills(count, size, n int) bool {
	return count >= n*b.window || b.byBytes && count >= n*protocol.ProducerWindow && size >= n*windowBytes
}

// full reports whether part's unanswered messages fill n windows.
func (b *batcher) full(part *partition, n int) bool { return b.fills(part.unanswered, part.bytes, n) }

// adopt sets the framing for a new connection.
func (s *producerSession) adopt(l *link.Conn) {
	s.batcher.dueTimes = feature.Level(l.Broker.FeatureLevel) >= feature.DueTimes.Level
	s.batcher.byBytes = false
	switch b := &s.batcher; {
	case l.Broker.Features.Has(protocol.FeaturePublishBatch):
		b.framing, b.window, b.byBytes = batches, cmp.Or(s.opts.BatchWindow, maxPublishes), s.opts.BatchWindow == 0
	case l.V2:
		b.framing, b.window = singlesByDefault, s.opts.MaxInFlight
	default:
		b.framing, b.window = singlesOnly, s.opts.MaxInFlight
		s.failSentBatches(l.Addr)
	}
}

// asSingles reports whether count messages that need no batch are sent as a PUB each. A lone one is, unless that would
// narrow a wide window that is in use or was asked for; see admits.
func (b *batcher) asSingles(part *partition, count int) bool {
	return b.framing != batches ||
		count == 1 && (b.window <= protocol.ProducerWindow || b.byBytes && part.inflight < protocol.ProducerWindow)
}

// admits reports whether count more messages of part may be sent now, so that the broker would still recognize any resend.
// Its deduplication window counts frames for a PUB_BATCH, but messages for a PUB.
func (b *batcher) admits(part *partition, count int) bool {
	window := b.window
	if part.singles > 0 {
		window = min(window, protocol.ProducerWindow)
	}
	return b.framing != disconnected && !part.holding &&
		(part.inflight == 0 || part.inflight+count <= window && part.frames < protocol.ProducerWindow)
}

// accept queues m after the other messages of its partition.
func (s *producerSession) accept(part *partition, m *outgoing) {
	b := &s.batcher
	if part.fresh.Len() > 0 {
		d := *part.fresh.Back()
		if s.joins(d, m) && d.add(m) {
			return
		}
		s.compressor.start(part, d)
	} else if alone := b.framing != batches || m.size > maxDraftLen/2; alone && !m.needsBatch &&
		b.asSingles(part, 1) && b.admits(part, 1) && s.inflight.Len() < maxPublishes {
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

// extendRun is charge and accept for a plain record that follows another of the same SendBatch in a draft, where the
// two share a sender. It returns false, doing nothing, in any other case.
func (s *producerSession) extendRun(part *partition, call *batchCall, m *Record) bool {
	if part.fresh.Len() == 0 {
		return false
	}
	d, size := *part.fresh.Back(), protocol.PubFrameLen(len(m.Key), len(m.Value))
	if d.extendedBy != call || !s.fits(d, size) || !d.builder.AddPlain(m.encodedKeyValue()) {
		return false
	}
	run := &(*d.senders)[len(*d.senders)-1]
	run.count++
	run.size += int32(size)
	s.charge(part, size)
	return true
}

// fits reports whether d has space for a message of size bytes.
func (s *producerSession) fits(d *draft, size int) bool {
	limit := maxDraftLen
	if s.opts.Compression != CompressionNone {
		limit = maxCompressedDraftLen
	}
	return d.builder.Count() < min(maxDraftCount, s.batcher.window) && d.builder.Len()+size <= limit
}

// joins reports whether m may share d. Where a batch might be refused, plain messages stay out of it. Messages with and without a
// producer time stay apart, so that the Kafka listener can fill in the broker's time without decoding the batch.
func (s *producerSession) joins(d *draft, m *outgoing) bool {
	return !d.sealed && !m.alone && d.pubOptions == m.pubOptions && d.builder.Timed() == (m.TimeMs > 0) &&
		(d.needsBatch == m.needsBatch || s.batcher.framing == batches) && s.fits(d, int(m.size))
}

// sendable returns part's first draft if it may be sent now.
func (b *batcher) sendable(part *partition) *draft {
	if part.fresh.Len() == 0 {
		return nil
	}
	d := *part.fresh.Front()
	if d.compressing || !b.admits(part, d.builder.Count()) || d.needsBatch && b.framing == singlesOnly {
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
	for compressed := false; b.ready.Len() > 0 && !compressed && s.inflight.Len() < maxPublishes; {
		part := b.ready.Take()
		part.scheduled = false
		d := b.sendable(part)
		if compressed = d != nil && !d.sealed && s.opts.Compression != CompressionNone; compressed {
			s.compressor.compress(d)
		}
		if d != nil && d == b.sendable(part) { // a refusal may have arrived while the lock was released
			s.sendRun(part)
		}
		s.schedule(part)
	}
	s.resumeDrafts()
}

// sendRun sends part's first draft, and without compression those after it up to stickyLimit. Taking turns by draft
// would split each of the broker's journal writes among all partitions.
func (s *producerSession) sendRun(part *partition) {
	for sent := 0; ; {
		d := part.fresh.Take()
		sent += d.builder.Len()
		s.sendDraft(part, d)
		if sent >= stickyLimit || s.opts.Compression != CompressionNone || s.inflight.Len() >= maxPublishes ||
			s.batcher.sendable(part) == nil {
			return
		}
	}
}

// resumeDrafts has the writer continue with the scheduled drafts, unless too many frames are in flight.
func (s *producerSession) resumeDrafts() {
	if s.batcher.ready.Len() > 0 && s.inflight.Len() < maxPublishes {
		s.out.RequestFill()
	}
}

// sendDraft fixes the framing of d's messages. Every resend repeats it.
func (s *producerSession) sendDraft(part *partition, d *draft) {
	defer d.recycle()
	if !d.needsBatch && s.batcher.asSingles(part, d.builder.Count()) {
		senders := *d.senders
		for _, m := range d.builder.Messages() {
			from := senders[0]
			if rest := &senders[0]; rest.count == 1 {
				senders = senders[1:]
			} else { // a run of plain records
				from.count, from.size = 1, int32(protocol.PubFrameLen(len(m.Key), len(m.Value)))
				rest.tag, rest.count, rest.size = rest.tag+1, rest.count-1, rest.size-from.size
			}
			s.sendSingle(part, &m, d.pubOptions, from)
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
	e := entry{part: part, size: protocol.PubBatchHeaderLen + extra + size, count: d.builder.Count(), batch: d.senders}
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
	e := entry{part: part, size: int(from.size) + extra, count: 1, single: from}
	e.chunk, e.off = s.out.Reserve(e.size)
	e.chunk.Buf = pub.AppendFrame(e.chunk.Buf)
	e.number()
	s.pushInflight(e)
}

// failDraft fails part's first draft. That is not recycled, because it may be being compressed.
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
