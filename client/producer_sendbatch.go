package client

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// SendBatch publishes records and waits for all of their results. It costs far less per message than Send or SendFunc.
// The records are copied by the call. The error is nil if every record was stored.
//
// The records are accepted together or not at all. If one is invalid, or ctx ends while the call waits for space in
// the window, nothing is sent. If ctx ends later, the records may still be stored. The result is empty in these cases.
//
// A batch is not a transaction. Accepted records are ordered, deduplicated and retried exactly as if each had been
// given to SendFunc in turn, so some can fail while others, even later ones of the same partition, are stored. The
// error then wraps the first failure, and BatchResult.At has the outcome of each record.
//
// A record with a key goes to its key's partition. The records without a key all go to one partition. Later calls use
// the same partition, until it has received 1 MiB or cannot take more. ProducerOptions.Route overrides both rules.
func (p *Producer) SendBatch(ctx context.Context, records []Record) (BatchResult, error) {
	var (
		result BatchResult
		failed error
		done   = make(chan struct{})
	)
	err := p.SendBatchFunc(ctx, records, func(r BatchResult, err error) {
		result, failed = r, err
		close(done)
	})
	if err != nil {
		return BatchResult{}, err
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
	select {
	case <-done:
		return result, failed
	default:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return BatchResult{}, fmt.Errorf("publish to %q: %w; the messages may be stored",
		p.topic.Name, link.WithLastError(ctx.Err(), p.longestFailingError()))
}

// SendBatchFunc is SendBatch without waiting for the results, so that one goroutine can keep many batches in flight.
// It blocks only while the window is full. If it returns an error, nothing was sent and done is never called.
//
// Otherwise done is called once, when every record has its result, under the rules of SendFunc: it must not block.
// Batches that use different partitions may finish out of order. For an empty batch, done is called before
// SendBatchFunc returns.
func (p *Producer) SendBatchFunc(ctx context.Context, records []Record, done func(BatchResult, error)) error {
	if done == nil {
		done = func(BatchResult, error) {}
	}
	if len(records) == 0 {
		done(BatchResult{}, nil)
		return nil
	}
	b := batchAdmission{
		producer: p, records: records, call: &sendBatchCall{remainingRecordCount: len(records), onDone: done},
	}
	if err := b.validate(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := b.route(); err != nil {
		return err
	}
	if err := b.awaitCapacity(ctx); err != nil {
		return err
	}
	b.accept(ctx)
	return nil
}

// batchAdmission validates, routes and queues the records of one SendBatch. All methods except validate need the
// Producer's lock.
type batchAdmission struct {
	producer *Producer
	records  []Record
	call     *sendBatchCall

	preparedMessages []outgoingMessage // the records with more than a key and a value, in order
	totalBytes       int
	keylessBytes     int                  // the size of the records that go to keylessPart
	partitions       []*producerPartition // the partitions that get records
	keylessPart      *producerPartition
}

// isKeyValueOnly reports whether m has only a key and a value.
func (m *Record) isKeyValueOnly() bool {
	return m.Delay == 0 && !m.Redriven && m.DeliverAt.IsZero() && !m.Properties.anySet()
}

// usesStickyPartition reports whether m goes to the one partition that gets all of the batch's keyless records; see
// stickyPartition.
func (b *batchAdmission) usesStickyPartition(m *Record) bool {
	return len(m.Key) == 0 && b.producer.opts.Route == nil
}

// validate validates the records and computes their sizes.
func (b *batchAdmission) validate() error {
	result := &b.call.result
	result.count = len(b.records)
	for i := range b.records {
		m := &b.records[i]
		size := protocol.PubFrameLen(len(m.Key), len(m.Value))
		if len(m.Key) > protocol.MaxKeyLen || len(m.Value) > protocol.MaxValueLen || !m.isKeyValueOnly() {
			var out outgoingMessage
			if err := b.producer.prepareMessage(m, &out, new([]byte)); err != nil {
				return fmt.Errorf("publish to %q: record %d of the batch: %w", b.producer.topic.Name, i, err)
			}
			b.preparedMessages = append(b.preparedMessages, out)
			size = int(out.size)
		}
		b.totalBytes += size
		if b.usesStickyPartition(m) {
			b.keylessBytes += size
		}
		if m.Tag != 0 {
			if result.tags == nil {
				result.tags = make([]uint64, len(b.records))
			}
			result.tags[i] = m.Tag
		}
	}
	return nil
}

// route chooses a partition for each record that has a key. With ProducerOptions.Route it does so for every record.
func (b *batchAdmission) route() error {
	if b.keylessBytes == b.totalBytes {
		return nil
	}
	positions := make([]recordPosition, len(b.records))
	b.call.result.positions = positions
	b.partitions = make([]*producerPartition, 0, min(len(b.records), len(b.producer.allPartitions))+1)
	b.producer.batchCounter++
	for i := range b.records {
		m := &b.records[i]
		if b.usesStickyPartition(m) {
			continue
		}
		part, err := b.producer.choosePartition(m.Key, b.producer.opts.Route, 0)
		if err != nil {
			return err
		}
		if positions[i] = firstRecordPositionOf(part); part.lastSendBatchNumber != b.producer.batchCounter {
			part.lastSendBatchNumber = b.producer.batchCounter
			b.partitions = append(b.partitions, part)
		}
	}
	return nil
}

// awaitCapacity waits for capacity in each of the batch's partitions, one after another. It does not wait for all at
// once, because busy partitions may never all have capacity at the same moment. A batch can therefore exceed the
// windows. The excess waits in drafts until it may be sent.
func (b *batchAdmission) awaitCapacity(ctx context.Context) (err error) {
	p := b.producer
	for _, part := range b.partitions {
		if _, err = p.awaitCapacity(ctx, part, b.totalBytes, nil); err != nil {
			return err
		}
	}
	if b.keylessBytes > 0 {
		b.keylessPart, err = p.awaitCapacity(ctx, p.stickyPartition(b.totalBytes), b.totalBytes,
			(*Producer).stickyPartition)
		if err != nil {
			return err
		}
		b.partitions = append(b.partitions, b.keylessPart)
	}
	for _, part := range b.partitions {
		if err := p.admissionError(ctx, part); err != nil {
			return err
		}
	}
	return nil
}

// accept queues the records. The lock is held throughout, so a partition's records are consecutive.
func (b *batchAdmission) accept(ctx context.Context) {
	p, result := b.producer, &b.call.result
	for _, part := range b.partitions {
		part.nextPosition = firstRecordPositionOf(part)
	}
	result.resultRanges = &resultRangeList{list: make([]resultRange, 0, len(b.partitions)+b.totalBytes/maxDraftBytes+1)}
	if b.keylessPart != nil {
		b.keylessPart.session.stickyBytes += b.keylessBytes
		result.firstRecordPosition = firstRecordPositionOf(b.keylessPart)
	}
	for i := range b.records {
		m, part := &b.records[i], b.keylessPart
		if result.positions != nil {
			if !b.usesStickyPartition(m) {
				part = p.allPartitions[result.positions[i].partition()]
			}
			result.positions[i] = part.nextPosition
		}
		if plain := len(b.preparedMessages) == 0 || m.isKeyValueOnly(); !plain ||
			!part.session.tryAppendToDraft(part, b.call, m) {
			b.queueWithOwnTarget(ctx, part, m, plain)
		}
		part.nextPosition++
	}
}

// queueWithOwnTarget queues a record with its own resultTarget. The argument plain says that the record has only a key
// and a value. tryAppendToDraft can then append the following records under the same target.
func (b *batchAdmission) queueWithOwnTarget(ctx context.Context, part *producerPartition, m *Record, plain bool) {
	var out outgoingMessage
	if plain {
		_ = b.producer.prepareMessage(m, &out, nil) // validate has already checked the record
	} else {
		out, b.preparedMessages = b.preparedMessages[0], b.preparedMessages[1:]
	}
	out.batchCall, out.tag = b.call, uint64(part.nextPosition)
	b.producer.acceptOrDefer(ctx, part, &out)
	if plain && !b.producer.reportingFailure && part.drafts.Len() > 0 {
		(*part.drafts.Back()).extendingCall = b.call
	}
}

// stickyPartition picks the partition for a batch's records without a key. A session keeps using the same partition
// until that has received stickyLimitBytes, is failing, or has a full window.
func (p *Producer) stickyPartition(size int) *producerPartition {
	s := p.sessions[0]
	if p.spread != nil {
		s = p.spread.balancer.pick(p.sessions, size, balanceClock())
	}
	if part := s.stickyPart; part == nil || s.stickyBytes >= stickyLimitBytes || part.shouldAvoid() || s.batcher.windowFull(part, 1) {
		s.stickyPart, s.stickyBytes = s.nextPartition(), 0
	}
	return s.stickyPart
}

// stickyLimitBytes is how many bytes of batched records without a key go to one partition before the next partition is
// chosen. Staying with one partition lets the broker write and deliver the records in large pieces.
const stickyLimitBytes = 1 << 20
