package kafka

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// steadyClient records the progress of a franz-go client. As the client's logger, it also counts the hints that the
// client has followed.
type steadyClient struct {
	messages, hintedMoves atomic.Int64
	// longestWait is the longest time between two messages, in nanoseconds.
	longestWait atomic.Int64
	lastAt      time.Time
}

func (*steadyClient) Level() kgo.LogLevel { return kgo.LogLevelInfo }

func (c *steadyClient) Log(_ kgo.LogLevel, message string, _ ...any) {
	if strings.Contains(message, "due to kip-951") {
		c.hintedMoves.Add(1)
	}
}

// record counts a message. The nth one must have n as its offset and as its value.
func (c *steadyClient) record(r *kgo.Record) error {
	if next := c.messages.Load(); r.Offset != next || string(r.Value) != strconv.FormatInt(next, 10) {
		return fmt.Errorf("got message %s at offset %d, want %d", r.Value, r.Offset, next)
	}
	if !c.lastAt.IsZero() {
		c.longestWait.Store(max(c.longestWait.Load(), int64(time.Since(c.lastAt))))
	}
	c.lastAt = time.Now()
	c.messages.Add(1)
	return nil
}

func (c *steadyClient) produce(ctx context.Context, client *kgo.Client) error {
	for {
		r := &kgo.Record{Topic: "orders", Value: strconv.AppendInt(nil, c.messages.Load(), 10)}
		if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
			return err
		}
		if err := c.record(r); err != nil {
			return err
		}
		time.Sleep(2 * time.Millisecond)
	}
}

func (c *steadyClient) consume(ctx context.Context, client *kgo.Client) error {
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			if err := c.record(r); err != nil {
				return err
			}
		}
	}
}

// transferLoad is a cluster with a producer and a consumer of one partition. Both have franz-go's default settings.
type transferLoad struct {
	t                  *testing.T
	ctx                context.Context
	cluster            *site.Fixture
	producer, consumer steadyClient
}

func startTransferLoad(t *testing.T) *transferLoad {
	ctx, fail := failable(t)
	l := &transferLoad{t: t, ctx: ctx, cluster: startCluster(t)}
	addrs := l.cluster.KafkaAddrs()
	createTopic(ctx, t, kadm.NewClient(newClient(t, addrs)), "orders", 1)
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	producer := newClient(t, addrs, kgo.WithLogger(&l.producer))
	consumer := newClient(t, addrs, kgo.WithLogger(&l.consumer), kgo.ConsumeTopics("orders"))
	clients.Go(func() { fail(l.producer.produce(ctx, producer)) })
	clients.Go(func() { fail(l.consumer.consume(ctx, consumer)) })
	l.awaitProgress()
	return l
}

// awaitProgress waits until a message that is sent from now on has been consumed.
func (l *transferLoad) awaitProgress() {
	want := l.producer.messages.Load() + 2
	check(l.t, await.Poll(l.ctx, "the clients continue", func() error {
		if got := min(l.producer.messages.Load(), l.consumer.messages.Load()); got < want {
			return fmt.Errorf("%d of %d messages", got, want)
		}
		return nil
	}))
}

func (l *transferLoad) transfer() {
	l.cluster.Transfer((l.cluster.Leader() + 1) % harness.ClusterSize)
	l.awaitProgress()
}

// franz-go follows a hint only if no metadata has told it of the new leader before.
func TestTransfer_FranzGoFollowsTwoInARowWithoutMetadata(t *testing.T) {
	t.Parallel()
	l := startTransferLoad(t)
	// On a busy machine an election can outlast the time for which the former leader holds requests.
	check(t, await.Poll(l.ctx, "both clients follow two transfers by hints", func() error {
		l.producer.hintedMoves.Store(0)
		l.consumer.hintedMoves.Store(0)
		l.transfer()
		l.transfer()
		if p, c := l.producer.hintedMoves.Load(), l.consumer.hintedMoves.Load(); p < 2 || c < 2 {
			return fmt.Errorf("the producer followed %d hints, and the consumer %d", p, c)
		}
		return nil
	}))
}

func TestSoakTransfer_FranzGoBarelyWaits(t *testing.T) {
	testsize.Soak(t)
	const pairs, limit = 5, 300 * time.Millisecond
	l := startTransferLoad(t)
	var waits []time.Duration
	for range pairs {
		l.producer.longestWait.Store(0)
		l.consumer.longestWait.Store(0)
		for range 2 {
			time.Sleep(time.Second)
			l.transfer()
		}
		producer, consumer := time.Duration(l.producer.longestWait.Load()), time.Duration(l.consumer.longestWait.Load())
		t.Logf("longest wait through two transfers: producer %d ms, consumer %d ms",
			producer.Milliseconds(), consumer.Milliseconds())
		waits = append(waits, max(producer, consumer))
	}
	if longest := slices.Max(waits); longest > limit {
		t.Errorf("a client waited %v, want at most %v", longest, limit)
	}
}
