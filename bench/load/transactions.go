package load

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Transact commits one Kafka transaction of Job.Count messages after another, for Job.Duration. Latency is that of a
// whole transaction. Only franz-go has this kind.
const Transact Kind = "transact"

func (f franz) transact(ctx context.Context, job Job, progress *atomic.Uint64) (res Result, err error) {
	// A transaction's messages go to one partition in one batch, when they are flushed.
	c, err := f.dial(kgo.TransactionalID(job.Topic.Name), kgo.DefaultProduceTopic(job.Topic.Name),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ManualFlushing(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ConcurrentTransactionsBackoff(time.Millisecond))
	if err != nil {
		return res, err
	}
	defer c.Close()
	src, o := newSource(job), newOutcomes(progress)
	done := func(_ *kgo.Record, err error) { o.add(1, err) }
	commit := func(partition int32) error {
		if err := c.BeginTransaction(); err != nil {
			return err
		}
		for range job.Count {
			c.Produce(ctx, &kgo.Record{Value: src.take(1)[0].value, Partition: partition}, done)
		}
		if err := errors.Join(c.Flush(ctx), o.err()); err != nil {
			return err
		}
		return c.EndTransaction(ctx, kgo.TryCommit)
	}
	for _, d := range []time.Duration{0, job.LeadIn, job.Duration} { // the first transaction waits for the connections
		res = Result{Latency: NewHistogram()}
		for began := time.Now(); res.Messages == 0 || res.Elapsed < d; res.Messages += job.Count {
			started := time.Since(began)
			if err := commit(int32(res.Messages / job.Count % uint64(job.Topic.Partitions))); err != nil {
				return Result{}, err
			}
			res.Elapsed = time.Since(began)
			Record(res.Latency, res.Elapsed-started)
		}
	}
	return res, nil
}
