package kafkaimport

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// maxAppendBytes is the size at which entries are sent.
const maxAppendBytes = 4 << 20

// errOvertaken means that a partition's end is not where this importer saw it. Another importer has moved it, or a
// request whose response was lost.
var errOvertaken = errors.New("the partition's end has moved")

// entry is a batch or a gap to import.
type entry struct {
	partition
	importwire.Entry
	batch rawBatch
}

// appender turns fetched batches into entries and stores them in MortarMQ. It is useless after an error.
type appender struct {
	// produce sends one request, and returns a result for each entry.
	produce func(context.Context, []entry) ([]kmsg.ProduceResponseTopicPartition, error)
	// stored is called for each entry that the broker has confirmed.
	stored func(*entry)

	queue []entry
	bytes int
}

// add queues entries that cover exactly the offsets of f.
func (a *appender) add(ctx context.Context, f fetched) error {
	out := a.placerAt(ctx, f.partition, f.from)
	s := shape{offsets: batch.MaxCount, sparse: true}
	for _, b := range f.batches {
		var err error
		// Encoding a batch with LogAppendTime again puts that time in each message, where the broker keeps it exactly.
		if b.storable() && b.first() >= out.next && b.attributes()&appendTimeFlag == 0 && !s.takesGap(b, out.next) {
			err = out.place(b)
		} else {
			err = out.split(b, s)
		}
		if err != nil {
			return err
		}
	}
	return out.skipTo(f.next, 0)
}

// placerAt returns a placer that queues its entries.
func (a *appender) placerAt(ctx context.Context, p partition, offset int64) *placer {
	return &placer{partition: p, next: offset, emit: func(e entry) error { return a.push(ctx, e) }}
}

func (a *appender) push(ctx context.Context, e entry) error {
	a.queue = append(a.queue, e)
	a.bytes += len(e.batch)
	if a.bytes < maxAppendBytes && len(a.queue) < importwire.MaxEntries {
		return nil
	}
	return a.flush(ctx)
}

// flush returns when all queued entries are committed.
func (a *appender) flush(ctx context.Context) error {
	pending := a.queue
	a.queue, a.bytes = nil, 0
	for len(pending) > 0 {
		refused, err := a.send(ctx, pending)
		if !isUnstorable(err) {
			return err
		}
		if err := a.sendAlone(ctx, refused[0]); err != nil {
			return err
		}
		pending = refused[1:]
	}
	return nil
}

// sendAlone stores a batch that was refused for its contents. The limit on a request's decompressed size may have
// been the cause, or one on a batch, such as that on distinct tags.
func (a *appender) sendAlone(ctx context.Context, e entry) error {
	if _, err := a.send(ctx, []entry{e}); !isUnstorable(err) || e.batch == nil {
		return err
	}
	out := placer{partition: e.partition, next: e.Offset, emit: func(part entry) error {
		_, err := a.send(ctx, []entry{part})
		if isUnstorable(err) && part.batch != nil {
			return exit.Refusedf("%w; leave the topic out with --exclude, or %s and then delete its records up to "+
				"offset %d in Kafka", err, checkSides, part.batch.last()+1)
		}
		return err
	}}
	return out.split(e.batch, shape{offsets: batch.MaxTags})
}

func isUnstorable(err error) bool {
	return errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.MessageTooLarge) ||
		errors.Is(err, kerr.UnknownServerError)
}

// send returns the entries that were not stored, and the first one's error.
func (a *appender) send(ctx context.Context, entries []entry) (refused []entry, first error) {
	results, err := a.produce(ctx, entries)
	if err != nil {
		return nil, err
	}
	if len(results) != len(entries) {
		return nil, fmt.Errorf("MortarMQ returned %d results for %d entries", len(results), len(entries))
	}
	for i, result := range results {
		e := &entries[i]
		if result.ErrorCode == 0 {
			a.stored(e)
			continue
		}
		refused = append(refused, *e)
		if first == nil {
			first = inTopic(e.topic, entryError(e, result))
		}
	}
	return refused, first
}

func entryError(e *entry, result kmsg.ProduceResponseTopicPartition) error {
	err := kerr.ErrorForCode(result.ErrorCode)
	switch result.ErrorCode {
	case importwire.ErrWrongOffset:
		return errOvertaken
	case importwire.ErrNotCopying: // not permanent: the next pass reads the topic's state
		err = errors.New("the topic is no longer being imported")
	case kerr.KafkaStorageError.Code:
		err = errors.New("its disk is full or has failed")
	case kerr.TopicAuthorizationFailed.Code:
		err = exit.Refusedf("the token needs the grants publish and admin for this topic")
	}
	if result.ErrorMessage != nil {
		err = fmt.Errorf("%w (%s)", err, *result.ErrorMessage)
	}
	return fmt.Errorf("MortarMQ: store %v at offset %d: %w", e.partition, e.Offset, err)
}

// produceEntries implements appender.produce.
func (c *cluster) produceEntries(ctx context.Context, node int32, entries []entry) (
	results []kmsg.ProduceResponseTopicPartition, err error,
) {
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, writeTimeoutMs
	for i, e := range entries {
		if i == 0 || entries[i-1].topic != e.topic {
			req.Topics = append(req.Topics, kmsg.ProduceRequestTopic{Topic: e.topic})
		}
		p := kmsg.ProduceRequestTopicPartition{Partition: e.index, Records: e.batch}
		p.UnknownTags.Set(importwire.Tag, e.Append(nil))
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, p)
	}
	resp, err := send[*kmsg.ProduceResponse](ctx, c, node, req)
	if err != nil {
		return nil, c.failed("store messages", err)
	}
	for _, t := range resp.Topics {
		results = append(results, t.Partitions...)
	}
	return results, nil
}
