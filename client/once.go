package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The limits of OnceOptions.Window.
const (
	MinDedupWindow = protocol.MinDedupWindowMs * time.Millisecond // 1 s
	MaxDedupWindow = protocol.MaxDedupWindowMs * time.Millisecond // 7 days
)

var (
	// ErrInvalidOnce is returned, before anything is sent, if the window is out of range, or if a message has no id or
	// is larger than 1 MiB.
	ErrInvalidOnce = errors.New("client: cannot deduplicate")
	// ErrIDTableFull reports that a message with a new id was not stored, because the broker holds as many ids as it
	// can. It also matches protocol.CodeQuotaExceeded.
	ErrIDTableFull error = &Error{Code: protocol.CodeQuotaExceeded, RequestOp: protocol.OpPubOnce,
		Message: "the broker cannot hold more ids, so the message was not stored: " +
			"a delayed message holds its id until it is due, and then for its window; " +
			"the broker's log names the topic with the most ids, and its setting dedup_max_ids raises the limit"}
)

// OnceOptions are the options of PublishOnce.
type OnceOptions struct {
	// Window is how long the broker holds the id after the message is due, from 1 s to 7 days. It is required.
	Window time.Duration
	// Murmur2 routes keys as ProducerOptions.Murmur2 does. It has no effect on messages without a key.
	Murmur2 bool
	// Route chooses the partition, as ProducerOptions.Route does. It must choose the same one for every repeat.
	Route func(key []byte, partitions uint16) uint16
	// FailFast ends a publish with ErrNotStored when a quota or a full disk refuses it, instead of retrying.
	FailFast bool
}

// OnceResult says where the message with an id is stored.
type OnceResult struct {
	Partition uint16
	Sequence  uint64
	// Duplicate reports that the broker already held the id, so nothing was stored. The position is that of the first
	// message with the id. After a lost connection, this call's own first attempt may have stored that message.
	Duplicate bool
	// Err is why this record failed, or nil.
	Err error
}

// Validate returns the error with which PublishOnce would refuse the options or a record before sending anything.
func (o OnceOptions) Validate(records ...Record) error {
	_, err := o.encodeAll(records)
	return err
}

// PublishOnce stores a message unless the broker holds its id, Properties.ID. The id is held from the first publish
// until opts.Window after the message is due, across restarts and failovers. A repeat succeeds, does not extend the
// window, and is not compared with the first message. So after any error, the call can be repeated within the window.
//
// Ids are unique within a partition. A message without a key is routed by its id, always to the same partition. One
// with a key is routed by the key, so a repeat needs the same key.
// A Producer's messages neither check nor hold ids.
//
// The message has at most 1 MiB, and is stored with DurabilityQuorum. Concurrent calls share requests and disk flushes.
// Temporary failures are retried for up to a minute. It needs feature level 6.
func (c *Client) PublishOnce(ctx context.Context, topic string, m Record, opts OnceOptions) (OnceResult, error) {
	results, err := c.PublishOnceBatch(ctx, topic, []Record{m}, opts)
	if results == nil {
		return OnceResult{Err: err}, err
	}
	return results[0], err
}

// PublishOnceBatch is like PublishOnce for any number of records. The records of each partition are stored in order. If
// a record is invalid or the topic cannot be found, nothing is sent and the results are nil. Otherwise there is a
// result for each record, and the error is that of the first record that failed. A batch is not a transaction.
func (c *Client) PublishOnceBatch(
	ctx context.Context, topic string, records []Record, opts OnceOptions,
) ([]OnceResult, error) {
	call := onceCall{opts: opts, records: records, results: make([]OnceResult, len(records))}
	if err := call.run(ctx, c, topic); err != nil {
		return nil, fmt.Errorf("publish to %q: %w", topic, err)
	}
	var first error
	for i := range slices.Backward(call.results) {
		if r := &call.results[i]; r.Err != nil {
			r.Err = fmt.Errorf("publish to %q: %w", topic, r.Err)
			first = r.Err
		}
	}
	return call.results, first
}

func (o OnceOptions) encodeAll(records []Record) ([]protocol.OnceMessage, error) {
	if o.Window < MinDedupWindow || o.Window > MaxDedupWindow {
		return nil, fmt.Errorf("%w: the window is %v; use 1 second to 7 days", ErrInvalidOnce, o.Window)
	}
	var encoder onceEncoder
	messages := make([]protocol.OnceMessage, len(records))
	for i := range records {
		m, err := encoder.encode(&records[i])
		if err != nil && len(records) > 1 {
			err = fmt.Errorf("record %d: %w", i, err)
		}
		if err != nil {
			return nil, err
		}
		m.WindowMs = uint32((o.Window + time.Millisecond - 1).Milliseconds())
		messages[i] = m
	}
	return messages, nil
}

// onceEncoder has the buffers that are reused from one record to the next.
type onceEncoder struct {
	builder batch.Builder
	headers []byte
}

// encode validates a record and encodes a copy of it. The caller must set WindowMs in the result.
func (e *onceEncoder) encode(r *Record) (m protocol.OnceMessage, err error) {
	switch {
	case r.Properties.ID == "":
		return m, fmt.Errorf("%w: the message has no id; give it one of 1 to 255 bytes", ErrInvalidOnce)
	case r.Redriven:
		return m, fmt.Errorf("%w: a redriven message needs a Producer", ErrInvalidOnce)
	}
	if err := r.checkSizes(); err != nil {
		return m, err
	}
	m.DelayMs, err = r.delayMs()
	if err != nil {
		return m, err
	}
	if m.DelayMs > 0 {
		m.DueMs = r.dueMs()
	}
	var content batch.Message
	content.Key, content.Value = r.encodedKeyValue()
	if err := r.Properties.encode(&content, &e.headers); err != nil {
		return m, err
	}
	e.builder.Reset()
	if !e.builder.Add(&content) || e.builder.Len() > protocol.MaxPubOnceBytes {
		return m, fmt.Errorf("%w: the value has %d bytes; the limit is 1 MiB, including key, properties and framing",
			ErrInvalidOnce, len(r.Value))
	}
	m.Batch = e.builder.Finish(nil, batch.None)
	return m, nil
}

// onceCall is one call of PublishOnceBatch. Its slices have an element for each record.
type onceCall struct {
	opts         OnceOptions
	records      []Record
	messages     []protocol.OnceMessage
	results      []OnceResult
	dropsResends bool // see protocol.OnceDropResend
}

// run fills in the results. An error means that nothing was sent.
func (call *onceCall) run(ctx context.Context, c *Client, topic string) (err error) {
	call.messages, err = call.opts.encodeAll(call.records)
	if err != nil {
		return err
	}
	pending := make([]int, len(call.records))
	for i := range pending {
		pending[i] = i
		if call.dropsResends {
			call.messages[i].WindowMs |= protocol.OnceDropResend
		}
	}
	start := time.Now()
	if err := call.publish(ctx, c, topic, pending); err != nil {
		return err
	}
	pending = slices.DeleteFunc(pending, func(i int) bool { return !isStaleTopicError(call.results[i].Err) })
	if len(pending) == 0 {
		return nil
	}
	c.topicLookups.forget(topic)
	if time.Since(start) < resendPeriod(call.opts.Window) {
		_ = call.publish(ctx, c, topic, pending) // if nothing is sent, the records keep their errors
	}
	return nil
}

// publish sends the records with the given indexes, to all their partitions at once.
func (call *onceCall) publish(ctx context.Context, c *Client, topic string, indexes []int) error {
	t, err := c.topicLookups.find(ctx, c, topic)
	if err != nil {
		return err
	}
	if call.dropsResends && t.route != nil {
		return errResendsOfSpreadTopic
	}
	byPartition := map[uint16][]int{}
	for _, i := range indexes {
		r := &call.records[i]
		partition := t.partitionOf(r.Key, r.Properties.ID, call.opts.Murmur2)
		if call.dropsResends && len(r.Key) == 0 {
			// The window is too short for added partitions to matter, so they get their part of the messages.
			partition = protocol.Route([]byte(r.Properties.ID), t.topic.Partitions)
		}
		if call.opts.Route != nil {
			partition = call.opts.Route(r.Key, t.routingPartitionCount(r.Key))
		}
		if t, err = t.ensurePartition(ctx, partition); err != nil {
			return err
		}
		byPartition[partition] = append(byPartition[partition], i)
	}
	var wg sync.WaitGroup
	for partition, indexes := range byPartition {
		wg.Go(func() { call.publishPartition(ctx, t, partition, indexes) })
	}
	wg.Wait()
	return nil
}

// publishPartition sends the records with the given indexes to one partition, one request at a time. If a request
// fails, the remaining records fail with the same error.
func (call *onceCall) publishPartition(ctx context.Context, t *cachedTopic, partition uint16, indexes []int) {
	err := t.withPartition(ctx, partition, func(share *cachedPlacement, local uint16) error {
		for len(indexes) > 0 {
			outcomes, err := share.onceQueues[local].publish(call.nextChunk(ctx, indexes))
			if err != nil {
				return err
			}
			for n, o := range outcomes {
				r := OnceResult{Partition: partition, Sequence: o.Sequence, Duplicate: o.Status == protocol.OnceDuplicate}
				if o.Status == protocol.OnceTableFull {
					r.Err = ErrIDTableFull
				}
				call.results[indexes[n]] = r
			}
			indexes = indexes[len(outcomes):]
		}
		return nil
	})
	for _, i := range indexes {
		call.results[i] = OnceResult{Partition: partition, Err: err}
	}
}

// nextChunk returns a chunk with the records that indexes lists, from the first one up to as many as fit in one
// request.
func (call *onceCall) nextChunk(ctx context.Context, indexes []int) *onceChunk {
	chunk := &onceChunk{ctx: ctx, opts: &call.opts, done: make(chan struct{})}
	for _, i := range indexes {
		m := call.messages[i]
		if !fitsPubOnce(len(chunk.messages)+1, chunk.size+len(m.Batch)) {
			break
		}
		chunk.messages = append(chunk.messages, m)
		chunk.size += len(m.Batch)
	}
	return chunk
}
