package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const failoverPartitions = 4

// counts has a number for each partition.
type counts [failoverPartitions]int64

func (c counts) allAbove(other counts) bool {
	for p := range c {
		if c[p] <= other[p] {
			return false
		}
	}
	return true
}

// progress is what the clients have been told. The nth message of a partition has the value n, so a message that is lost, stored twice or
// reordered shows as a value that differs from its offset.
type progress struct {
	// acknowledged and consumed have no gaps. committed is the highest offset that a commit or a fetch of offsets has returned.
	acknowledged, consumed, committed counts
}

// failover is a producer, a group and an observer of the group's offsets on a cluster.
type failover struct {
	t     *testing.T
	addrs string
	fail  context.CancelCauseFunc

	mu sync.Mutex
	progress
}

func (f *failover) now() progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.progress
}

func (f *failover) client(opts ...kgo.Opt) *kgo.Client {
	return newClient(f.t, f.addrs, persistent(opts...)...)
}

// persistent returns opts, after the options that make franz-go retry through any kill. Shorter pauses than the
// defaults put more requests in flight at each kill.
func persistent(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.Dialer(dialNode), kgo.AlwaysRetryEOF(), kgo.RetryTimeout(await.Limit), kgo.RequestRetries(1 << 20),
		kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
	}, opts...)
}

// dialNode reports a killed node like a dead machine, with a timeout. franz-go gives up a request if two lookups of the
// coordinator in a row are refused, but it retries after timeouts.
func dialNode(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) {
		err = &net.OpError{Op: "dial", Net: network, Err: syscall.ETIMEDOUT}
	}
	return conn, err
}

// failable returns a context that any goroutine can end with an error. A failed test logs that error.
func failable(t *testing.T) (context.Context, context.CancelCauseFunc) {
	ctx, fail := context.WithCancelCause(longContext(t))
	t.Cleanup(func() {
		if cause := context.Cause(ctx); t.Failed() && !errors.Is(cause, context.Canceled) {
			t.Log("the cause:", cause)
		}
	})
	return ctx, fail
}

// produce publishes until stop is closed and returns how much, once all of it is acknowledged.
func (f *failover) produce(ctx context.Context, c *kgo.Client, stop <-chan struct{}) (sent counts) {
	acknowledged := func(r *kgo.Record, err error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if next := f.acknowledged[r.Partition]; err != nil || r.Offset != next || string(r.Value) != strconv.FormatInt(next, 10) {
			f.fail(errors.Join(fmt.Errorf("partition %d: message %s was acknowledged at offset %d, want %d", r.Partition, r.Value, r.Offset, next), err))
		}
		f.acknowledged[r.Partition]++
	}
	for tick := time.Tick(3 * time.Millisecond); ; {
		select {
		case <-stop:
			_ = c.Flush(ctx) // the caller checks ctx
			return sent
		case <-tick:
		}
		for i := range int32(3 * failoverPartitions) {
			p := i % failoverPartitions
			c.Produce(ctx, &kgo.Record{Topic: "orders", Partition: p, Value: strconv.AppendInt(nil, sent[p], 10)}, acknowledged)
			sent[p]++
		}
	}
}

func (f *failover) consume(ctx context.Context, c *kgo.Client) {
	for ctx.Err() == nil {
		fetches := c.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) {
			if lost := (*kgo.ErrDataLoss)(nil); errors.As(err, &lost) || errors.Is(err, kerr.OffsetOutOfRange) {
				f.fail(err)
			}
		})
		records := fetches.Records()
		f.mu.Lock()
		for _, r := range records {
			if string(r.Value) != strconv.FormatInt(r.Offset, 10) || r.Offset > f.consumed[r.Partition] {
				f.fail(fmt.Errorf("partition %d: consumed message %s at offset %d, after %d messages", r.Partition, r.Value, r.Offset, f.consumed[r.Partition]))
			}
			f.consumed[r.Partition] = max(f.consumed[r.Partition], r.Offset+1)
		}
		f.mu.Unlock()
		// A commit may fail while the members are joining. The messages then come again.
		if c.CommitRecords(ctx, records...) == nil {
			f.mu.Lock()
			for _, r := range records {
				f.committed[r.Partition] = max(f.committed[r.Partition], r.Offset+1)
			}
			f.mu.Unlock()
		}
		c.AllowRebalance()
	}
}

// observe requires every fetch of the offsets to return at least what was known before it began.
func (f *failover) observe(ctx context.Context, admin *kadm.Client) {
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		known := f.now().committed
		offsets, err := admin.FetchOffsets(ctx, "billing")
		if err != nil || offsets.Error() != nil {
			continue
		}
		f.mu.Lock()
		for p := range known {
			o, _ := offsets.Lookup("orders", int32(p))
			if o.At < known[p] {
				f.fail(fmt.Errorf("partition %d: the committed offset went back from %d to %d", p, known[p], o.At))
			}
			f.committed[p] = max(f.committed[p], o.At)
		}
		f.mu.Unlock()
	}
}

// startFailoverCluster keeps the broker's default lease. Its clients must survive any number of elections.
func startFailoverCluster(t *testing.T) *site.Fixture {
	t.Helper()
	return site.Start(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"shards": 2, "lease_ms": nil}})
}

// createTopic creates a topic even if an election interrupts the request.
func createTopic(ctx context.Context, t *testing.T, admin *kadm.Client, name string, partitions int32) {
	t.Helper()
	check(t, await.Poll(ctx, "the topic exists", func() error {
		if _, err := admin.CreateTopic(ctx, partitions, -1, nil, name); !errors.Is(err, kerr.TopicAlreadyExists) {
			return err
		}
		return nil
	}))
}

func surviveLeaderKills(t *testing.T, kills int) {
	ctx, fail := failable(t)
	cluster := startFailoverCluster(t)
	f := &failover{t: t, addrs: cluster.KafkaAddrs(), fail: fail}
	admin := kadm.NewClient(f.client())
	createTopic(ctx, t, admin, "orders", failoverPartitions)

	var workers sync.WaitGroup
	defer workers.Wait()
	defer fail(nil)
	producing, stop := context.WithCancel(ctx)
	defer stop()
	producer, total := f.client(kgo.RecordPartitioner(kgo.ManualPartitioner())), make(chan counts, 1)
	workers.Go(func() { total <- f.produce(ctx, producer, producing.Done()) })
	for range 2 {
		c := f.client(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
			kgo.HeartbeatInterval(200*time.Millisecond), kgo.FetchMaxWait(500*time.Millisecond))
		workers.Go(func() { f.consume(ctx, c) })
	}
	workers.Go(func() { f.observe(ctx, admin) })

	for kill := range kills {
		before := f.now()
		check(t, await.Poll(ctx, fmt.Sprintf("the group commits new messages after %d kills", kill), func() error {
			if now := f.now(); !now.committed.allAbove(before.acknowledged) {
				return fmt.Errorf("%+v, after %+v", now, before)
			}
			return nil
		}))
		leader := cluster.Leader()
		cluster.Node(leader).Kill()
		cluster.Leader((leader+1)%3, (leader+2)%3)
		cluster.Launch(leader)
		cluster.AwaitHealthy()
	}
	stop()
	sent := <-total
	check(t, await.Poll(ctx, "the group has committed everything", func() error {
		if now := f.now(); now != (progress{sent, sent, sent}) {
			return fmt.Errorf("%+v of %v", now, sent)
		}
		return nil
	}))
	verifyLog(ctx, t, f.client(kgo.ConsumeTopics("orders")), sent)

	await.True(t, "the consumers have fetch sessions on the last leader", func() bool {
		return cluster.Metrics(cluster.Leader()).Sum(incrementalFetches) > 0
	})

	// A follower reports the replicated offsets.
	leader := cluster.Leader()
	want := fmt.Sprintf("orders\t0\t%d\t%[1]d\t0\t", sent[0])
	check(t, await.Poll(ctx, "a follower has the offsets", func() error {
		out := runCLI(ctx, t, cluster.Node((leader+1)%3), "groups", "describe", "billing")
		if !strings.HasPrefix(out, want) {
			return fmt.Errorf("it reports %q", out)
		}
		return nil
	}))
	check(t, context.Cause(ctx))
	t.Logf("%d kills, %v messages per partition", kills, sent)
}

// verifyLog reads the topic from its start: the last leader must have exactly what the earlier ones acknowledged.
func verifyLog(ctx context.Context, t *testing.T, c *kgo.Client, sent counts) {
	t.Helper()
	ends, err := kadm.NewClient(c).ListEndOffsets(ctx, "orders")
	check(t, err)
	for p, n := range sent {
		if end, _ := ends.Lookup("orders", int32(p)); end.Offset != n {
			t.Fatalf("partition %d ends at %+v, but %d messages were sent", p, end, n)
		}
	}
	for read := (counts{}); read != sent; {
		fetches := c.PollFetches(ctx)
		check(t, fetches.Err())
		for _, r := range fetches.Records() {
			if r.Offset != read[r.Partition] || string(r.Value) != strconv.FormatInt(r.Offset, 10) {
				t.Fatalf("partition %d has message %s at offset %d, want %d", r.Partition, r.Value, r.Offset, read[r.Partition])
			}
			read[r.Partition]++
		}
	}
}

func TestFailover_ThreeLeaderKills(t *testing.T) {
	t.Parallel()
	surviveLeaderKills(t, 3)
}
