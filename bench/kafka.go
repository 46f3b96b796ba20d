package bench

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// The kafka workload loads one broker through franz-go and through the Go client. Both are idempotent, wait for a quorum, do not compress or
// linger, and have the same number of messages in flight. Both read the backlog without a group.
const (
	kafkaWorkload = "kafka"
	kafkaSetting  = "listen_kafka"
	viaGoClient   = ", Go client"
	viaFranz      = ", franz-go"
)

func (l *caseList) kafkaCases() {
	t := []*target{l.cfg.targets(1)[0].with(map[string]any{kafkaSetting: harness.LastingAddr()})}
	for _, size := range batchSizes {
		l.each(t, kafkaWorkload, "publish"+viaGoClient, size, publishBatches)
		l.each(t, kafkaWorkload, "publish"+viaFranz, size, franzPublish(batchWindow))
	}
	l.each(t, kafkaWorkload, "one outstanding"+viaGoClient, kib, goPublishSync)
	l.each(t, kafkaWorkload, "one outstanding"+viaFranz, kib, franzPublish(1))
	l.restarting(t, kafkaWorkload, "backlog"+viaGoClient, readBacklog((*backlog).fetch))
	l.restarting(t, kafkaWorkload, "backlog"+viaFranz, func(ctx context.Context, r *runner, s *Sample) error {
		return readBacklog(func(b *backlog, ctx context.Context) error { return b.franzFetch(ctx, r) })(ctx, r, s)
	})
}

func kafkaGoals() []goal {
	ratio := func(variant string, size int, f func(*Sample) float64) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) {
			return m.of(kafkaWorkload, variant+viaFranz, mortardName, size, f) / m.of(kafkaWorkload, variant+viaGoClient, mortardName, size, f), !m.bad
		}
	}
	return []goal{
		{what: "publish 100B, franz-go / Go client", bound: 0.8, value: ratio("publish", 100, msgsPerSec)},
		{what: "publish 1KiB, franz-go / Go client", bound: 0.8, value: ratio("publish", kib, msgsPerSec)},
		{what: "backlog MB/s, franz-go / Go client", bound: 0.8, value: ratio("backlog", kib, mbPerSec)},
		{what: "one outstanding p50, franz-go / Go client", bound: 1.3, most: true, value: ratio("one outstanding", kib, p50)},
	}
}

func dialFranz(r *runner, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(r.target.settings[kafkaSetting].(string)), kgo.DisableClientMetrics())...)
}

// funcSender is a sender over a client library's publish function.
type funcSender struct {
	// send publishes one message. With its outcome it calls finished, and then sampled unless that is nil. flush waits for all outcomes.
	send  func(sampled func())
	flush func() error
	// every is how many messages share one latency sample.
	every     uint64
	completed atomic.Uint64

	mu      sync.Mutex
	latency *hdrhistogram.Histogram
	err     error
}

func (f *funcSender) Completed() uint64                { return f.completed.Load() }
func (f *funcSender) Latency() *hdrhistogram.Histogram { return f.latency }
func (f *funcSender) Retries() uint64                  { return 0 }
func (f *funcSender) Close() error                     { return nil }

// Run implements sender.
func (f *funcSender) Run(count uint64, more func() bool) error {
	for i := uint64(0); count == 0 || i < count; i++ {
		if i%f.every != 0 {
			f.send(nil)
			continue
		}
		if f.failure() != nil || more != nil && !more() {
			break
		}
		began := now()
		f.send(func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			record(f.latency, now()-began)
		})
	}
	if err := f.flush(); err != nil {
		return err
	}
	return f.failure()
}

// finished counts one outcome.
func (f *funcSender) finished(err error) {
	if err == nil {
		f.completed.Add(1)
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *funcSender) failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// oneAtATime returns a sender over a function that waits for the outcome.
func oneAtATime(publish func() error) *funcSender {
	f := &funcSender{every: 1, latency: newHist(), flush: func() error { return nil }}
	f.send = func(sampled func()) {
		f.finished(publish())
		sampled()
	}
	return f
}

func goPublishSync(ctx context.Context, r *runner, s *Sample, srv server) error {
	t, err := openGoTopic(ctx, srv.(*mortardServer).addr, topicName, fewPartitions)
	if err != nil {
		return err
	}
	defer t.close()
	p, err := t.c.NewProducer(ctx, topicName, client.ProducerOptions{})
	if err != nil {
		return err
	}
	m := client.Record{Value: randomBytes(uint64(s.Round), s.Size)[:s.Size]}
	f := oneAtATime(func() error {
		_, err := p.Send(ctx, m)
		return err
	})
	return measurePublishes(r, s, srv, shape{1, 1, fewPartitions}, []*funcSender{f})
}

func franzPublish(window int) loadFunc {
	return func(ctx context.Context, r *runner, s *Sample, srv server) error {
		if _, err := declare(srv.(*mortardServer).addr, fewPartitions); err != nil {
			return err
		}
		c, err := dialFranz(r, kgo.DefaultProduceTopic(topicName), kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(batchWindow))
		if err != nil {
			return err
		}
		defer c.Close()
		data, off := randomBytes(uint64(s.Round), s.Size), 0
		next := func() *kgo.Record {
			if off += s.Size; off+s.Size > len(data) {
				off = 0
			}
			return kgo.SliceRecord(data[off : off+s.Size])
		}
		f := oneAtATime(func() error { return c.ProduceSync(ctx, next()).FirstErr() })
		if window > 1 {
			finished := func(_ *kgo.Record, err error) { f.finished(err) }
			f.every, f.flush = sendChunk, func() error { return c.Flush(ctx) }
			f.send = func(sampled func()) {
				if sampled == nil {
					c.Produce(ctx, next(), finished)
					return
				}
				c.Produce(ctx, next(), func(_ *kgo.Record, err error) {
					f.finished(err)
					sampled()
				})
			}
		}
		return measurePublishes(r, s, srv, shape{1, window, fewPartitions}, []*funcSender{f})
	}
}

// franzFetch reads the backlog once.
func (b *backlog) franzFetch(ctx context.Context, r *runner) error {
	c, err := dialFranz(r, kgo.ConsumeTopics(backlogTopic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	defer c.Close()
	for n := uint64(0); n < b.count; {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		n += uint64(fetches.NumRecords())
		b.received.Add(uint64(fetches.NumRecords()))
	}
	return nil
}
