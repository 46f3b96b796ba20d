//go:build interop

package costs

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// broker is Kafka or mortard behind a meter, with the topics that the rows share.
type broker struct {
	t       *testing.T
	meter   *meter
	feeder  *kgo.Client
	admin   *kadm.Client
	topics  map[topicKind]string
	created int
	// fixture is nil for Kafka.
	fixture *site.Fixture
}

// topicKind says which rows can share a topic.
type topicKind struct {
	// shape has only the partitions, unless the topic is a backlog.
	shape shape
	// flushed makes Kafka flush before it acknowledges, as mortard always does.
	flushed bool
}

func startKafka(t *testing.T) *broker {
	m := newMeter(t)
	k, err := jvm.StartKafka(t.Context(), t.TempDir(), map[string]string{
		"advertised.listeners": "PLAINTEXT://" + m.Addr().String(),
		// This is mortard's delay. Kafka's default is 3 s.
		"group.initial.rebalance.delay.ms": "500",
	})
	check(t, err)
	t.Cleanup(k.Stop)
	return newBroker(t, m, k.Addr)
}

func startMortard(t *testing.T) *broker {
	m := newMeter(t)
	config := site.Config{"kafka_addr": m.Addr().String(), "journal_file_bytes": nil, "tail_bytes": nil}
	f := site.Start(t, site.Options{Kafka: true, Config: config})
	f.AwaitFeatures()
	b := newBroker(t, m, f.KafkaAddrs())
	b.fixture = f
	return b
}

func newBroker(t *testing.T, m *meter, addr string) *broker {
	go m.forwardTo(addr)
	b := &broker{t: t, meter: m, topics: map[topicKind]string{}}
	b.feeder = b.newProducer(kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
	t.Cleanup(b.feeder.Close)
	b.admin = kadm.NewClient(b.feeder)
	b.admin.SetTimeoutMillis(int32(taskLimit.Milliseconds()))
	return b
}

func (b *broker) newProducer(options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(b.meter.Addr().String()), kgo.ClientID("not-measured"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))...)
	check(b.t, err)
	return c
}

// topic returns the name of a topic, which it creates and fills on first use.
func (b *broker) topic(kind topicKind) string {
	if b.topics[kind] == "" {
		b.topics[kind] = b.newTopic(kind)
	}
	return b.topics[kind]
}

func (b *broker) newTopic(kind topicKind) string {
	b.created++
	name, config := fmt.Sprint("topic-", b.created), map[string]*string{}
	if kind.flushed {
		config["flush.messages"] = new("1")
	}
	_, err := b.admin.CreateTopic(b.t.Context(), int32(kind.shape.partitions), 1, config, name)
	check(b.t, err)
	b.endOffsets(name, kind.shape.partitions)
	if kind.shape.messages > 0 {
		b.fill(name, kind.shape)
	}
	return name
}

// endOffsets also waits until each partition has a leader.
func (b *broker) endOffsets(topic string, partitions int) []int64 {
	offsets := make([]int64, partitions)
	await.Until(b.t, topic+" has end offsets", func() error {
		listed, err := b.admin.ListEndOffsets(b.t.Context(), topic)
		if err := cmp.Or(err, listed.Error()); err != nil {
			return err
		}
		listed.Each(func(o kadm.ListedOffset) { offsets[o.Partition] = o.Offset })
		return nil
	})
	return offsets
}

func (b *broker) fill(topic string, s shape) {
	ctx, values := b.t.Context(), makeValues(s.valueBytes)
	options := []kgo.Opt{
		kgo.ManualFlushing(), kgo.MaxBufferedRecords(s.messages), kgo.ProducerBatchMaxBytes(int32(s.batchBytes)),
		kgo.ProducerBatchCompression(codecs[s.codec]),
	}
	if s.transaction > 0 {
		options = append(options, kgo.TransactionalID(topic))
	}
	c := b.newProducer(options...)
	defer c.Close()
	write := func(messages int) {
		result := kgo.AbortingFirstErrPromise(c)
		for i := range messages {
			r := &kgo.Record{Topic: topic, Key: []byte(strconv.Itoa(i)), Value: values[i%len(values)]}
			if !s.skewed {
				r.Partition = int32(i % s.partitions)
			}
			c.Produce(ctx, r, result.Promise())
		}
		check(b.t, c.Flush(ctx))
		check(b.t, result.Err())
	}
	if s.transaction == 0 {
		write(s.messages)
		return
	}
	for range s.messages / s.transaction {
		for _, outcome := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			check(b.t, c.BeginTransaction())
			write(s.transaction)
			check(b.t, c.EndTransaction(ctx, outcome))
		}
	}
}

// feed publishes to a topic's partitions in turn.
func (b *broker) feed(topic string, s shape, pause time.Duration) {
	result, value := kgo.AbortingFirstErrPromise(b.feeder), make([]byte, s.valueBytes)
	for i := range s.messages {
		time.Sleep(pause)
		r := &kgo.Record{Topic: topic, Partition: int32(i % s.partitions), Value: value}
		b.feeder.Produce(b.t.Context(), r, result.Promise())
	}
	if err := result.Err(); err != nil {
		b.t.Error(err)
	}
}

// writeSegments restarts mortard, which keeps recent messages only in its journal.
func (b *broker) writeSegments() {
	b.fixture.Stop(0)
	b.fixture.Restart(0)
	b.fixture.AwaitFeatures()
}

// diskBytes returns the size of a topic, as DescribeLogDirs reports it.
func (b *broker) diskBytes(topic string, partitions int) (size float64) {
	var asked kadm.TopicsSet
	for i := range int32(partitions) {
		asked.Add(topic, i)
	}
	dirs, err := b.admin.DescribeAllLogDirs(b.t.Context(), asked)
	check(b.t, err)
	dirs.Each(func(d kadm.DescribedLogDir) { size += float64(d.Size()) })
	return size
}

// makeValues returns 2 MB of different values without white space, which compress about as well as JSON events.
func makeValues(size int) [][]byte {
	const event = `{"order":"%08x","status":"paid","cents":%d},`
	random, values := rand.New(rand.NewPCG(1, 0)), make([][]byte, 2_000_000/size+1)
	for i := range values {
		var value []byte
		for len(value) < size {
			value = fmt.Appendf(value, event, random.Uint32(), random.IntN(1e5))
		}
		values[i] = value[:size]
	}
	return values
}
