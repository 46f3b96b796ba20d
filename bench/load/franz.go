package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// franz-go's settings for throughput. The runs that measure latency do not linger.
const (
	franzLinger      = 5 * time.Millisecond
	franzWindowBytes = 16 << 20
	franzFetchBytes  = 4 << 20 // per partition
	// franzRetry replaces waits of 250 ms to 5 s, which would dominate a short job on a new topic.
	franzRetry = 20 * time.Millisecond
)

// partitionsPerRequest stays below the 10,000 metadata records that Kafka's controller writes for one request.
const partitionsPerRequest = 5000

// FranzOptions configure franz-go, a client of the Kafka protocol.
type FranzOptions struct {
	// Addr has one or more addresses, separated by commas.
	Addr string
	// Replicas and Configs are those of new topics. Replicas is -1 for the broker's default.
	Replicas int
	Configs  map[string]string
	// Assignment, if set, replaces Replicas with the ids of the brokers that hold each partition. The first leads.
	Assignment []int32
	// Dial, if set, opens every connection.
	Dial DialFunc
	// TLS excludes Dial.
	TLS *tls.Config
	// Token, if set, logs User in with SASL PLAIN.
	User, Token string
}

// NewFranz returns a Client that uses franz-go. Producers are idempotent, wait for all in-sync replicas and do not
// compress.
func NewFranz(o FranzOptions) Library { return Library{franz(o)} }

type franz FranzOptions

func (f franz) dial(opts ...kgo.Opt) (*kgo.Client, error) {
	if f.Dial != nil {
		opts = append(opts, kgo.Dialer(f.Dial))
	}
	if f.TLS != nil {
		opts = append(opts, kgo.DialTLSConfig(f.TLS))
	}
	if f.Token != "" {
		opts = append(opts, kgo.SASL(plain.Auth{User: f.User, Pass: f.Token}.AsMechanism()))
	}
	return kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(f.Addr, ",")...), kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(franzRetry), kgo.RetryBackoffFn(func(int) time.Duration { return franzRetry }))...)
}

func (f franz) Create(ctx context.Context, t Topic) error {
	c, err := f.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	created := t
	created.Partitions = min(t.Partitions, partitionsPerRequest)
	if err := f.createTopic(ctx, c, created); err != nil {
		return fmt.Errorf("create topic %s: %w", t.Name, err)
	}
	for created.Partitions < t.Partitions {
		created.Partitions = min(t.Partitions, created.Partitions+partitionsPerRequest)
		if err := growTopic(ctx, c, created); err != nil {
			return fmt.Errorf("grow topic %s to %d partitions: %w", t.Name, created.Partitions, err)
		}
	}
	for {
		err := leadersReady(ctx, c, t)
		if err == nil || ctx.Err() != nil {
			return err
		}
		c.PurgeTopicsFromClient(t.Name)
		// A request for many partitions takes CPU time from the broker that is creating them.
		time.Sleep(franzRetry * time.Duration(1+t.Partitions/500))
	}
}

func (f franz) createTopic(ctx context.Context, c *kgo.Client, t Topic) error {
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = t.Name, int32(t.Partitions), int16(f.Replicas)
	if f.Assignment != nil {
		topic.NumPartitions, topic.ReplicationFactor = -1, -1
		for partition := range int32(t.Partitions) {
			topic.ReplicaAssignment = append(topic.ReplicaAssignment,
				kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: partition, Replicas: f.Assignment})
		}
	}
	for name, value := range f.Configs {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	if t.Retention > 0 {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: "retention.ms",
			Value: new(fmt.Sprint(t.Retention.Milliseconds()))})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(resp.Topics[0].ErrorCode); err != nil {
		return err
	}
	return checkConfirmed(f.Configs, resp.Topics[0].Configs)
}

// checkConfirmed fails unless the broker reports each requested config. The results are published under those
// conditions, and a broker may accept a config that it ignores.
func checkConfirmed(requested map[string]string, reported []kmsg.CreateTopicsResponseTopicConfig) error {
	for name, wanted := range requested {
		i := slices.IndexFunc(reported, func(c kmsg.CreateTopicsResponseTopicConfig) bool { return c.Name == name })
		if i < 0 || reported[i].Value == nil {
			return fmt.Errorf("the broker did not confirm %s=%s", name, wanted)
		}
		if actual := *reported[i].Value; actual != wanted {
			return fmt.Errorf("the broker has %s=%s instead of %s", name, actual, wanted)
		}
	}
	return nil
}

func growTopic(ctx context.Context, c *kgo.Client, t Topic) error {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: t.Name, Count: int32(t.Partitions)}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

// leadersReady asks each partition's leader for its offset.
func leadersReady(ctx context.Context, c *kgo.Client, t Topic) error {
	topic := kmsg.ListOffsetsRequestTopic{Topic: t.Name}
	for i := range t.Partitions {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = int32(i), -1
		topic.Partitions = append(topic.Partitions, p)
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return fmt.Errorf("partition %d of %s: %w", p.Partition, t.Name, err)
			}
		}
	}
	return nil
}

func (f franz) Delete(ctx context.Context, t Topic) error {
	c, err := f.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames, req.Topics = []string{t.Name}, []kmsg.DeleteTopicsRequestTopic{{Topic: &t.Name}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

func (f franz) producer(_ context.Context, job Job, n int, o *outcomes) (producer, error) {
	linger := time.Duration(0)
	if job.Kind == Publish {
		linger = franzLinger
	}
	opts := []kgo.Opt{kgo.DefaultProduceTopic(job.Topic.Name), kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(linger),
		kgo.MaxBufferedRecords(max(1, franzWindowBytes/job.Size))}
	if job.Producers > 1 {
		opts = append(opts, kgo.RecordPartitioner(kgo.BasicConsistentPartitioner(
			func(string) func(*kgo.Record, int) int {
				return func(_ *kgo.Record, partitions int) int { return n % partitions }
			})))
	}
	if job.RoundRobin {
		opts = append(opts, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	}
	c, err := f.dial(opts...)
	if err != nil {
		return nil, err
	}
	p := &franzProducer{c: c, records: sync.Pool{New: func() any { return new(kgo.Record) }}}
	if job.Delay > 0 {
		p.headers = []kgo.RecordHeader{{Key: "mortarmq-delay-ms", Value: fmt.Append(nil, job.Delay.Milliseconds())}}
	}
	p.done = func(r *kgo.Record, err error) {
		p.records.Put(r)
		o.add(1, err)
	}
	return p, nil
}

type franzProducer struct {
	c       *kgo.Client
	headers []kgo.RecordHeader
	records sync.Pool
	done    func(*kgo.Record, error)
}

func (p *franzProducer) send(ctx context.Context, chunk []message, responded func()) error {
	now, done := time.Now(), then(p.done, responded)
	for _, m := range chunk {
		r := p.records.Get().(*kgo.Record)
		*r = kgo.Record{Key: m.key, Value: m.value, Headers: p.headers, Timestamp: now}
		p.c.Produce(ctx, r, done)
		done = p.done
	}
	return nil
}

func (p *franzProducer) sendOne(ctx context.Context, m message) error {
	return p.c.ProduceSync(ctx, &kgo.Record{Key: m.key, Value: m.value, Headers: p.headers}).FirstErr()
}

func (p *franzProducer) flush(ctx context.Context) error { return p.c.Flush(ctx) }

func (p *franzProducer) close() { p.c.Close() }

func (f franz) consume(ctx context.Context, job Job, s sink) error {
	opts := []kgo.Opt{kgo.ConsumeTopics(job.Topic.Name), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
	if job.Topic.Partitions > partitionsPerRequest {
		ctx = kgo.PreCommitFnContext(ctx, dropCommitMetadata)
		opts = append(opts, kgo.WithContext(context.WithoutCancel(ctx))) // for the automatic commits
	}
	if job.Group == "" {
		s.assigned()
	} else {
		opts = append(opts, kgo.ConsumerGroup(job.Group), kgo.FetchMaxPartitionBytes(franzFetchBytes),
			kgo.WithPools(new(franzPools)),
			kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { s.assigned() }))
	}
	c, err := f.dial(opts...)
	if err != nil {
		return err
	}
	defer c.Close()
	for ctx.Err() == nil {
		fetches := c.PollFetches(ctx)
		// The client joins again after a session error, as when a new cluster is still creating its offsets topic.
		var session *kgo.ErrGroupSession
		if err := fetches.Err(); err != nil && !errors.Is(err, ctx.Err()) && !errors.As(err, &session) {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			s.value(r.Value)
			r.Recycle()
		})
	}
	if job.Group == "" {
		return nil
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	return c.CommitUncommittedOffsets(closing)
}

// dropCommitMetadata removes the member id that franz-go adds to each offset, and Java's client does not. With it, the
// offsets of 10,000 partitions exceed the 1 MiB that Kafka stores for one commit.
func dropCommitMetadata(req *kmsg.OffsetCommitRequest) error {
	for _, topic := range req.Topics {
		for i := range topic.Partitions {
			topic.Partitions[i].Metadata = nil
		}
	}
	return nil
}

// franzPools lets franz-go reuse the slices into which it decodes batches.
type franzPools struct{ records, wire sync.Pool }

func (p *franzPools) GetRecords(n int) []kgo.Record   { return pooled[kgo.Record](&p.records, n) }
func (p *franzPools) PutRecords(s []kgo.Record)       { p.records.Put(&s) }
func (p *franzPools) GetKRecords(n int) []kmsg.Record { return pooled[kmsg.Record](&p.wire, n) }
func (p *franzPools) PutKRecords(s []kmsg.Record)     { p.wire.Put(&s) }

// pooled returns a slice of n elements. franz-go clears a slice's whole capacity, so a much larger one is dropped.
func pooled[T any](p *sync.Pool, n int) []T {
	if s, ok := p.Get().(*[]T); ok && cap(*s) >= n && cap(*s) <= 4*n {
		return (*s)[:n]
	}
	return make([]T, n)
}
