package main

import (
	"context"
	"errors"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// kafkaClient has shorter pauses and timeouts than the defaults, so that it reacts within a fault.
func (s *session) kafkaClient(opts ...kgo.Opt) (*kgo.Client, error) {
	if age, err := time.ParseDuration(s.options["metadata_ms"] + "ms"); err == nil {
		opts = append(opts, kgo.MetadataMaxAge(age))
	}
	if s.options["transaction_version"] == "1" {
		versions := kversion.V3_9_0()
		versions.SetMaxKeyVersion(kmsg.ConsumerGroupHeartbeat.Int16(), 1) // or it falls back to the classic protocol
		opts = append(opts, kgo.MaxVersions(versions))
	}
	if rack := s.options["rack"]; rack != "" {
		opts = append(opts, kgo.Rack(rack), kgo.RecheckPreferredReplicaInterval(time.Second))
	}
	if s.options["protocol"] == "consumer" {
		opts = append(opts, kgo.ServerSideBalancer())
	}
	if s.login.tls != nil {
		opts = append(opts, kgo.DialTLSConfig(s.login.tls))
	}
	if s.login.token != "" {
		opts = append(opts, kgo.SASL(plain.Auth{User: s.login.user, Pass: s.login.token}.AsMechanism()))
	}
	return kgo.NewClient(append(opts,
		kgo.SeedBrokers(strings.Split(s.options["server"], ",")...),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, func() string {
			return time.Now().Format("15:04:05.000000 ")
		})),
		// By default a broker that dies before its first response on a connection counts as a configuration error.
		kgo.AlwaysRetryEOF(),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.RequestTimeoutOverhead(time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryPause }))...)
}

func (s *session) kafkaProducer(opts ...kgo.Opt) (*kgo.Client, error) {
	codecs := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}
	opts = append(opts,
		kgo.DefaultProduceTopic(s.options["topic"]), kgo.ProducerBatchCompression(codecs[s.options["compression"]]),
		kgo.ProduceRequestTimeout(time.Second),
		// The default of 4 would be used up within a fault, at these short pauses.
		kgo.UnknownTopicRetries(100))
	if s.options["idempotent"] == "false" {
		opts = append(opts, kgo.DisableIdempotentWrite())
	}
	if s.options["pipeline"] == "true" {
		opts = append(opts, s.pipelineOptions()...)
	}
	return s.kafkaClient(opts...)
}

func kafkaRecord(m message) *kgo.Record {
	r := &kgo.Record{Value: []byte(m.value)}
	if m.key != "" {
		r.Key = []byte(m.key)
	}
	if m.header != "" {
		r.Headers = []kgo.RecordHeader{{Key: headerName, Value: []byte(m.header)}}
	}
	if m.delay > 0 {
		r.Headers = append(r.Headers, delayHeader(m.delay))
	}
	return r
}

// delayHeader asks for an even number of milliseconds as a delay, and for an odd one as a due time.
func delayHeader(delay time.Duration) kgo.RecordHeader {
	name, ms := "mortarmq-delay-ms", delay.Milliseconds()
	if ms%2 == 1 {
		name, ms = "mortarmq-deliver-at-ms", time.Now().UnixMilli()+1+ms
	}
	return kgo.RecordHeader{Key: name, Value: strconv.AppendInt(nil, ms, 10)}
}

func produceKafka(s *session) error {
	c, err := s.kafkaProducer()
	if err != nil {
		return err
	}
	s.say("ready")
	for m := range s.messages {
		c.Produce(context.Background(), kafkaRecord(m), func(r *kgo.Record, err error) {
			switch {
			case errors.Is(err, kerr.MessageTooLarge):
				s.fail("refused", m.id, err)
			case err != nil:
				s.fail("failed", m.id, err)
			default:
				s.say("ok", m.id, r.Partition, r.Offset+1)
			}
		})
	}
	return nil
}

func kafkaJob(r *kgo.Record, attempt int) job {
	j := job{int(r.Partition), int(r.Offset + 1), attempt, string(r.Key), "", string(r.Value)}
	for _, h := range r.Headers {
		if h.Key == headerName {
			j.Header = string(h.Value)
		}
	}
	return j
}

// retryingCommit repeats a commit while the broker is unreachable. No later commit covers a partition's last records.
func (s *session) retryingCommit(c *kgo.Client) func(context.Context, ...*kgo.Record) error {
	return func(ctx context.Context, records ...*kgo.Record) error {
		for {
			err := c.CommitRecords(ctx, records...)
			if !errors.As(err, new(*net.OpError)) || s.running.Err() != nil {
				return err
			}
			log.Printf("commit failed; retrying: %v", err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func consumeKafka(s *session) error {
	balancers := map[string]kgo.GroupBalancer{
		"range": kgo.RangeBalancer(), "cooperative-sticky": kgo.CooperativeStickyBalancer(),
	}
	isolation := kgo.ReadUncommitted()
	if s.options["isolation"] == "read_committed" {
		isolation = kgo.ReadCommitted()
	}
	c, err := s.kafkaClient(kgo.ConsumerGroup(s.options["group"]), kgo.ConsumeTopics(s.options["topic"]),
		kgo.Balancers(balancers[s.options["assignor"]]), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.SessionTimeout(3*time.Second), kgo.RebalanceTimeout(6*time.Second), kgo.FetchIsolationLevel(isolation),
		kgo.HeartbeatInterval(300*time.Millisecond), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return err
	}
	defer c.CloseAllowingRebalance()
	commit := s.retryingCommit(c)
	if s.options["commit"] == "transaction" {
		commit = s.newOffsetCommitter(c).commit
	}
	s.say("ready")
	for ; s.running.Err() == nil; c.AllowRebalance() {
		fetches := c.PollRecords(s.running, 50)
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		var tokens []int
		for _, r := range fetches.Records() {
			token, _ := s.handle(kafkaJob(r, 0))
			tokens = append(tokens, token)
		}
		if err := commit(context.Background(), fetches.Records()...); err != nil {
			log.Print(err)
			continue
		}
		for _, token := range tokens {
			s.say("acked", token)
		}
	}
	return nil
}
