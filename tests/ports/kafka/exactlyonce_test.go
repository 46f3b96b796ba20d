package kafka

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	pipelineKeys = 12
	// endTxnV2 is the first version of EndTxn in transaction.version 2.
	endTxnV2 = 5
)

// pipeline tests an application that turns each input into one message of the topic "out", exactly once. The nth input
// of a key is "KEY n". Its output is the same, or "KEY n COUNT" if the application counts the inputs of each key.
type pipeline struct {
	t       *testing.T
	ctx     context.Context
	fail    context.CancelCauseFunc
	cluster *site.Fixture
	admin   *kadm.Client
	// feed gives the application an input. By default it goes to the topic "in".
	feed func(key, value string)
	// beforeKill, if set, runs before each kill of the application.
	beforeKill func()
	// logPath is the file with the output of a Java application.
	logPath string

	fed, seen atomic.Int64
}

// newPipeline starts three nodes with two shards.
func newPipeline(t *testing.T) *pipeline {
	p := &pipeline{t: t}
	p.ctx, p.fail = failable(t)
	p.cluster = startFailoverCluster(t)
	c := p.client()
	p.admin = kadm.NewClient(c)
	for _, topic := range []string{"in", "out"} {
		createTopic(p.ctx, t, p.admin, topic, 4)
	}
	p.feed = func(key, value string) {
		r := &kgo.Record{Topic: "in", Key: []byte(key), Value: []byte(value)}
		c.Produce(p.ctx, r, func(_ *kgo.Record, err error) {
			if err != nil {
				p.fail(err)
			}
		})
	}
	return p
}

func (p *pipeline) options(opts ...kgo.Opt) []kgo.Opt {
	return append(persistent(opts...), kgo.UnknownTopicRetries(-1), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(500*time.Millisecond))
}

func (p *pipeline) client(opts ...kgo.Opt) *kgo.Client {
	return newClient(p.t, p.cluster.KafkaAddrs(), p.options(opts...)...)
}

// tally checks outputs in the order of each partition.
type tally struct {
	seen map[string]bool
	last map[string]int // by partition and key
}

func newTally() *tally { return &tally{map[string]bool{}, map[string]int{}} }

func (t *tally) add(partition int, value string) error {
	var key string
	var n, count int
	fields, _ := fmt.Sscan(value, &key, &n, &count)
	input, lane := fmt.Sprint(key, " ", n), fmt.Sprint(partition, " ", key)
	switch {
	case fields < 2, fields == 3 && count != n:
		return fmt.Errorf("the output %q is wrong", value)
	case t.seen[input]:
		return fmt.Errorf("the output %q came twice", value)
	case n < t.last[lane]:
		return fmt.Errorf("the output %q came after number %d", value, t.last[lane])
	}
	t.seen[input], t.last[lane] = true, n
	return nil
}

func (p *pipeline) watchOutput(c *kgo.Client) {
	for outputs := newTally(); p.ctx.Err() == nil; p.seen.Store(int64(len(outputs.seen))) {
		for _, r := range c.PollFetches(p.ctx).Records() {
			if err := outputs.add(int(r.Partition), string(r.Value)); err != nil {
				p.fail(fmt.Errorf("read_committed at %d/%d: %w", r.Partition, r.Offset, err))
			}
		}
	}
}

func (p *pipeline) feedUntil(ctx context.Context) {
	for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
		i := p.fed.Add(1) - 1
		key := fmt.Sprint("k", i%pipelineKeys)
		p.feed(key, fmt.Sprint(key, " ", i/pipelineKeys+1))
	}
}

// catchUp waits for as many outputs as there have been inputs so far.
func (p *pipeline) catchUp(when string) {
	p.t.Helper()
	fed := max(p.fed.Load(), 1)
	check(p.t, await.Poll(p.ctx, "the application catches up "+when, func() error {
		if seen := p.seen.Load(); seen < fed {
			return fmt.Errorf("%d outputs for %d inputs", seen, fed)
		}
		return nil
	}))
	p.t.Logf("%d outputs %s", p.seen.Load(), when)
}

// awaitTransaction waits until the topic "out" has messages of an open transaction.
func (p *pipeline) awaitTransaction() {
	p.t.Helper()
	check(p.t, await.Poll(p.ctx, "a transaction is open", func() error {
		open := false
		ends, _ := p.admin.ListEndOffsets(p.ctx, "out")
		stable, _ := p.admin.ListCommittedOffsets(p.ctx, "out")
		stable.Each(func(o kadm.ListedOffset) {
			end, _ := ends.Lookup("out", o.Partition)
			open = open || (o.Err == nil && o.Offset < end.Offset)
		})
		if !open {
			return fmt.Errorf("the stable offsets are %v, the ends %v", stable, ends)
		}
		return nil
	}))
}

func (p *pipeline) killLeader() {
	p.t.Helper()
	leader := p.cluster.Leader()
	p.awaitTransaction()
	p.cluster.Node(leader).Kill()
	p.cluster.Leader((leader+1)%harness.ClusterSize, (leader+2)%harness.ClusterSize)
	p.cluster.Launch(leader)
	p.cluster.AwaitHealthy()
}

// run feeds the application. In each round it kills the leader, then the application, and the leader again while the
// application restarts; each kill waits for an open transaction.
func (p *pipeline) run(rounds int, start func() (kill func())) {
	var feeder, watcher sync.WaitGroup
	defer watcher.Wait()
	defer feeder.Wait()
	defer p.fail(nil)
	feeding, stop := context.WithCancel(p.ctx)
	defer stop()
	consumer := p.client(kgo.ConsumeTopics("out"))
	watcher.Go(func() { p.watchOutput(consumer) })
	feeder.Go(func() { p.feedUntil(feeding) })

	kill := start()
	defer func() { kill() }()
	p.catchUp("at first")
	for range rounds {
		p.killLeader()
		p.catchUp("after a leader's kill")
		if p.beforeKill != nil {
			p.beforeKill()
		}
		p.awaitTransaction()
		kill()
		kill = start()
		p.killLeader()
		p.catchUp("after its own kill")
	}
	stop()
	feeder.Wait()
	p.catchUp("at the end")
	p.verifyNatively()
	check(p.t, p.ctx.Err())
}

// verifyNatively requires a native reader to find one output for each input.
func (p *pipeline) verifyNatively() {
	c, err := client.Dial(p.ctx, p.cluster.Addrs(), client.WithLogger(nil),
		client.WithReadPreference(client.ReadLeader))
	check(p.t, err)
	defer c.Close()
	r, err := c.NewReader(p.ctx, "out", client.ReaderOptions{StopAtEnd: true})
	check(p.t, err)
	defer r.Close()
	outputs := newTally()
	for m, err := r.Next(p.ctx); !errors.Is(err, io.EOF); m, err = r.Next(p.ctx) {
		check(p.t, err)
		check(p.t, outputs.add(int(m.Partition), string(m.Value)))
	}
	ends, err := p.admin.ListEndOffsets(p.ctx, "out")
	check(p.t, err)
	var stored int64
	ends.Each(func(o kadm.ListedOffset) { stored += o.Offset })
	fed := p.fed.Load()
	if int64(len(outputs.seen)) != fed || p.seen.Load() != fed {
		p.t.Errorf("%d inputs have %d outputs natively, and %d with read_committed",
			fed, len(outputs.seen), p.seen.Load())
	}
	p.t.Logf("%d outputs, and %d aborted messages", fed, stored-fed)
}

// startCopier copies "in" to "out" with franz-go. Killing it cuts its connections, so that it cleans nothing up.
func (p *pipeline) startCopier(versions *kversion.Versions) (kill func()) {
	alive, die := context.WithCancel(p.ctx)
	dial := func(_ context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialNode(alive, network, addr)
		if err == nil {
			context.AfterFunc(alive, func() { _ = conn.Close() })
		}
		return conn, err
	}
	options := p.options(
		kgo.SeedBrokers(strings.Split(p.cluster.KafkaAddrs(), ",")...), kgo.Dialer(dial), kgo.WithContext(alive),
		kgo.TransactionalID("copier"), kgo.TransactionTimeout(await.Limit), kgo.ConsumerGroup("copier"),
		kgo.InstanceID("only"), kgo.ConsumeTopics("in"), kgo.HeartbeatInterval(200*time.Millisecond),
		kgo.MaxVersions(versions))
	var running sync.WaitGroup
	running.Go(func() {
		if err := copyMessages(alive, options); alive.Err() == nil {
			p.fail(fmt.Errorf("the copier failed: %w", err))
		}
	})
	return func() {
		die()
		running.Wait()
	}
}

func copyMessages(ctx context.Context, options []kgo.Opt) error {
	s, err := kgo.NewGroupTransactSession(options...)
	if err != nil {
		return err
	}
	defer s.Close()
	_, _, err = s.Client().ProducerID(ctx) // aborts the predecessor's transaction
	for err == nil && ctx.Err() == nil {
		records := s.PollFetches(ctx).Records()
		if err := s.Begin(); err != nil {
			return err
		}
		for i, r := range records {
			records[i] = &kgo.Record{Topic: "out", Key: r.Key, Value: r.Value}
		}
		produced := s.ProduceSync(ctx, records...).FirstErr()
		time.Sleep(30 * time.Millisecond) // so that most kills meet an open transaction
		_, err = s.End(ctx, kgo.TransactionEndTry(produced == nil))
	}
	return err
}

func TestExactlyOnce_FranzGoThroughKills(t *testing.T) {
	t.Parallel()
	p := newPipeline(t)
	// The copier alternates between the transaction protocols, so each takes over an open transaction of the other.
	current, next := kversion.Stable(), kversion.Stable()
	current.SetMaxKeyVersion(int16(kmsg.EndTxn), endTxnV2-1)
	p.cluster.AwaitFeatures()
	p.run(2, func() func() {
		current, next = next, current
		return p.startCopier(current)
	})
}
