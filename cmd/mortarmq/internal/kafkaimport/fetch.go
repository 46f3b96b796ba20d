package kafkaimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

const (
	// maxFetchBytes bounds a response. A broker exceeds it for a first batch that is larger.
	maxFetchBytes = 4 << 20
	fetchWaitMs   = 1000
	// confirmWaitMs is the wait of a fetch that confirms an empty response.
	confirmWaitMs = 5000
	// anyEpoch accepts whichever broker leads the partition.
	anyEpoch = -1
)

// errOutOfRange is not permanent, unlike the broker's error: the caller reads the partition's extent again.
var errOutOfRange = errors.New("the offset is no longer in the partition")

// cursor is a place to fetch from.
type cursor struct {
	partition
	// epoch makes the fetch fail under another leader, whose history may differ.
	epoch  int32
	offset int64
}

// fetched is what a read_committed consumer sees of the offsets from `from` to before next. The first batch may begin
// before from.
type fetched struct {
	partition
	from, next int64
	batches    []rawBatch
}

// fetch reads from partitions that one node leads, and that have stable offsets after the cursors. It returns those
// that advanced. If none did it fails, unless a quota or compaction was the cause.
func (c *cluster) fetch(ctx context.Context, node int32, cursors []cursor) ([]fetched, error) {
	resp, err := send[*kmsg.FetchResponse](ctx, c, node, fetchRequest(cursors))
	if err != nil {
		return nil, c.failed("fetch", err)
	}
	if c.isSource && isEmpty(resp) {
		return c.skipCompactedTails(ctx, node, cursors, resp)
	}
	return c.readFetch(resp, cursors)
}

// isEmpty reports whether a response has no records, although no error, quota or size limit kept them out.
func isEmpty(resp *kmsg.FetchResponse) bool {
	for _, t := range resp.Topics {
		for _, got := range t.Partitions {
			if got.ErrorCode != 0 || len(got.RecordBatches) > 0 {
				return false
			}
		}
	}
	return resp.ErrorCode == 0 && resp.ThrottleMillis <= 0 && len(resp.Topics) > 0
}

// skipCompactedTails explains an empty response: compaction has removed everything up to the stable ends. A slow read,
// as from tiered storage, can look the same, and skipping then would lose messages. So the topic must be compacted, and
// a second fetch with much more time must be empty too.
func (c *cluster) skipCompactedTails(ctx context.Context, node int32, cursors []cursor, empty *kmsg.FetchResponse) (
	gaps []fetched, err error,
) {
	req := fetchRequest(cursors)
	req.MaxWaitMillis = confirmWaitMs
	again, err := send[*kmsg.FetchResponse](ctx, c, node, req)
	if err != nil {
		return nil, c.failed("fetch", err)
	}
	if !isEmpty(again) {
		return c.readFetch(again, cursors)
	}
	stable := map[partition]int64{}
	for _, t := range empty.Topics {
		set, err := c.configs(ctx, t.Topic)
		if err != nil {
			return nil, err
		}
		for _, got := range t.Partitions {
			if set.compacted() {
				stable[partition{t.Topic, got.Partition}] = got.LastStableOffset
			}
		}
	}
	for _, at := range cursors {
		if end := stable[at.partition]; end > at.offset {
			gaps = append(gaps, fetched{partition: at.partition, from: at.offset, next: end})
		}
	}
	if len(gaps) == 0 {
		return nil, fmt.Errorf("%s returned nothing for %v at %d (if the topic was once compacted, publish a message "+
			"to that partition)", c.name, cursors[0].partition, cursors[0].offset)
	}
	return gaps, nil
}

func fetchRequest(cursors []cursor) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = fetchWaitMs, 1, maxFetchBytes
	req.IsolationLevel, req.SessionEpoch = readCommitted, -1
	for i, at := range cursors {
		if i == 0 || cursors[i-1].topic != at.topic {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: at.topic})
		}
		asked := kmsg.NewFetchRequestTopicPartition()
		asked.Partition, asked.FetchOffset, asked.PartitionMaxBytes = at.index, at.offset, maxFetchBytes
		asked.CurrentLeaderEpoch = at.epoch
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, asked)
	}
	return req
}

func (c *cluster) readFetch(resp *kmsg.FetchResponse, cursors []cursor) ([]fetched, error) {
	if err := c.check(resp.ErrorCode, nil, "fetch"); err != nil {
		return nil, err
	}
	offsets := make(map[partition]int64, len(cursors))
	for _, at := range cursors {
		offsets[at.partition] = at.offset
	}
	var all []fetched
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			got := &t.Partitions[i]
			p := partition{t.Topic, got.Partition}
			from, asked := offsets[p]
			if !asked {
				continue
			}
			if got.ErrorCode == kerr.OffsetOutOfRange.Code {
				return nil, c.failed(fmt.Sprintf("fetch %v at %d", p, from), errOutOfRange)
			}
			if err := c.check(got.ErrorCode, nil, "fetch %v at %d", p, from); err != nil {
				return nil, inTopic(p.topic, err)
			}
			f := fetched{partition: p, from: from, next: from}
			if err := f.addCommitted(got.RecordBatches, got.AbortedTransactions); err != nil {
				return nil, c.corrupt(p, f.next, err)
			}
			if f.next > from {
				all = append(all, f)
			}
		}
	}
	// Kafka answers a client that is over its quota with an empty response, and kgo delays the next request.
	if len(all) == 0 && resp.ThrottleMillis <= 0 {
		return nil, fmt.Errorf("%s returned nothing for %v at %d", c.name, cursors[0].partition, cursors[0].offset)
	}
	return all, nil
}

func (c *cluster) corrupt(p partition, offset int64, err error) error {
	return inTopic(p.topic, exit.Refusedf("%s: the batch of %v at offset %d is corrupt: %w", c.name, p, offset, err))
}

type abortedTransaction = kmsg.FetchResponseTopicPartitionAbortedTransaction

// addCommitted adds the batches in data, except for transaction markers and aborted batches. It decompresses nothing.
func (f *fetched) addCommitted(data []byte, aborted []abortedTransaction) error {
	slices.SortFunc(aborted, func(a, b abortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	aborting := map[int64]bool{} // by producer id
	for len(data) > magicAt {
		size := lengthEnd + int64(be.Uint32(data[lengthAt:]))
		if size > int64(len(data)) {
			break // the response's size limit cut it off
		}
		b := rawBatch(data[:size])
		data = data[size:]
		if size <= magicAt || (!b.legacy() && !b.intact()) {
			return errors.New("its length or checksum is wrong")
		}
		for len(aborted) > 0 && aborted[0].FirstOffset <= b.last() {
			aborting[aborted[0].ProducerID] = true
			aborted = aborted[1:]
		}
		visible := b.legacy()
		switch {
		case b.legacy():
		case b.attributes()&controlFlag != 0:
			abort, err := b.isAbortMarker()
			if err != nil {
				return err
			}
			if abort {
				delete(aborting, b.producer())
			}
		default:
			visible = b.count() > 0 && (b.attributes()&transactionalFlag == 0 || !aborting[b.producer()])
		}
		if b.last() < f.next {
			continue
		}
		if visible {
			f.batches = append(f.batches, b)
		}
		f.next = b.last() + 1
	}
	return nil
}

// isAbortMarker reads a control batch, whose key is a version and a type. Compaction can leave it empty.
func (b rawBatch) isAbortMarker() (bool, error) {
	list, err := b.messages(0)
	return len(list) > 0 && len(list[0].key) >= 4 && be.Uint16(list[0].key[2:]) == 0, err
}
