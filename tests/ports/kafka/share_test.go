package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// inBackground runs f until the end of the test.
func inBackground(t *testing.T, f func(context.Context)) {
	var running sync.WaitGroup
	running.Go(func() { f(t.Context()) })
	t.Cleanup(running.Wait)
}

// shareWork polls until the end of the test. A record is accepted unless handle says otherwise.
func shareWork(t *testing.T, addr string, handle func(*kgo.Record), opts ...kgo.Opt) {
	c := newClient(t, addr, append([]kgo.Opt{kgo.ShareGroup(shareGroup), kgo.ConsumeTopics(shareTopic)}, opts...)...)
	inBackground(t, func(ctx context.Context) {
		for ctx.Err() == nil {
			c.PollFetches(ctx).EachRecord(handle)
		}
	})
}

// jobBoard is a secured cluster whose jobs are done by a share worker.
type jobBoard struct {
	*site.Fixture
	t   *testing.T
	ctx context.Context
	// follower is the Kafka address that the worker is given, and caFile has its certificate's issuer.
	follower, caFile string
	tls              *tls.Config
	kafka            *kgo.Client

	mu   sync.Mutex
	done map[string]int
}

func startJobBoard(t *testing.T) *jobBoard {
	t.Parallel()
	ca := testca.New(t)
	f := site.Prepare(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"shards": 2}})
	cert, key := ca.Issue("broker", f.Site.Host)
	for _, n := range f.Nodes {
		maps.Copy(n.Config, site.Config{"tls_cert_file": cert, "tls_key_file": key, "tls_optional": true})
	}
	f.Start().AwaitFeatures()
	j := &jobBoard{
		Fixture: f, t: t, ctx: longContext(t), follower: f.Nodes[(f.Leader()+1)%harness.ClusterSize].KafkaAddr,
		caFile: ca.File, tls: &tls.Config{RootCAs: ca.Pool}, done: map[string]int{},
	}
	j.kafka = newClient(t, f.KafkaAddrs(), kgo.DialTLSConfig(j.tls))
	j.cli("topics", "create", shareTopic, "--partitions", "2")
	dial(j.ctx, t, j.follower).configureGroup("share.auto.offset.reset", "earliest", nil)
	return j
}

func (j *jobBoard) cli(args ...string) string { return runCLI(j.ctx, j.t, j.Node(j.Leader()), args...) }

func (j *jobBoard) finish(job string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.done[job]++
}

// survive publishes jobs throughout a transfer, a leader kill and the addition of a partition. The worker must do all
// of them, and none again once the group's lag has been 0.
func (j *jobBoard) survive() {
	producer, err := site.Dial(j.t, j.Addrs()).NewProducer(j.ctx, shareTopic, client.ProducerOptions{})
	check(j.t, err)
	sent, settled := 0, map[string]int{}
	for _, change := range []string{"start", "transfer", "kill", "growth"} {
		changing, changed := context.WithCancel(j.ctx)
		result := make(chan error, 1)
		go func() {
			var err error
			for first := sent; err == nil && (changing.Err() == nil || sent < first+20); sent++ {
				_, err = producer.Send(j.ctx, client.Record{Value: fmt.Append(nil, sent)})
				time.Sleep(10 * time.Millisecond)
			}
			result <- err
		}()
		extra := j.change(change)
		changed()
		check(j.t, <-result)
		began := time.Now()
		check(j.t, await.Poll(j.ctx, "the jobs are done after the "+change, func() error {
			return shareLagIsZero(j.ctx, j.kafka)
		}))
		await.Equal(j.t, "the number of jobs done", sent+extra, func() int {
			j.mu.Lock()
			defer j.mu.Unlock()
			return len(j.done)
		})
		j.t.Logf("%d jobs were done %v after the %s", sent, time.Since(began), change)
		j.mu.Lock()
		for job, times := range settled {
			if j.done[job] != times {
				j.t.Errorf("job %s came back after the %s", job, change)
			}
		}
		settled = maps.Clone(j.done)
		j.mu.Unlock()
	}
}

// change returns how many jobs it has published.
func (j *jobBoard) change(what string) int {
	leader := j.Leader()
	switch next := (leader + 1) % harness.ClusterSize; what {
	case "transfer":
		j.Transfer(next)
	case "kill":
		j.AwaitHealthy()
		j.Node(leader).Kill()
		j.Leader(next, (next+1)%harness.ClusterSize)
		j.Launch(leader)
	case "growth":
		j.cli("topics", "update", shareTopic, "--partitions", "3", "--yes")
		j.cli("pub", shareTopic, "added", "--partition", "2")
		return 1
	}
	return 0
}

func shareLagIsZero(ctx context.Context, c *kgo.Client) error {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: shareGroup}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	} else if len(resp.Groups[0].Topics) == 0 {
		return errors.Join(errors.New("the group has no topic"), kerr.ErrorForCode(resp.Groups[0].ErrorCode))
	}
	for _, t := range resp.Groups[0].Topics {
		for _, p := range t.Partitions {
			if p.Lag != 0 {
				return fmt.Errorf("partition %d of %s lags by %d", p.Partition, t.Topic, p.Lag)
			}
		}
	}
	return nil
}

func (b *broker) awaitShareLag() {
	b.t.Helper()
	c := newClient(b.t, b.addr)
	await.Until(b.t, "the share group has no lag", func() error { return shareLagIsZero(b.ctx, c) })
}

func TestShareGroup_FranzGoThroughChangesOfLeader(t *testing.T) {
	j := startJobBoard(t)
	shareWork(t, j.follower, func(r *kgo.Record) { j.finish(string(r.Value)) }, kgo.DialTLSConfig(j.tls))
	j.survive()
}

func TestShareGroup_KeepsOrderPerKeyBesideAGoWorker(t *testing.T) {
	const keys, steps = 20, 50
	b := startJobs(t)
	b.cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared", "--ordered", "--retry", "10ms")
	var mu sync.Mutex
	next, byWorker := map[string]int{}, map[string]int{}
	work := func(worker string, key, value []byte, attempt int) (ok bool) {
		mu.Lock()
		defer mu.Unlock()
		step, _ := strconv.Atoi(string(value))
		if step != next[string(key)] {
			t.Errorf("the %s worker got step %d of key %s, want %d", worker, step, key, next[string(key)])
		}
		if ok = step%7 != 0 || attempt > 1; ok {
			next[string(key)]++
			byWorker[worker]++
		}
		return ok
	}
	var records []*kgo.Record
	for i := range keys * steps {
		records = append(records, kgo.KeyStringRecord(strconv.Itoa(i%keys), strconv.Itoa(i/keys)))
	}
	check(t, newClient(t, b.addr, kgo.DefaultProduceTopic(shareTopic)).ProduceSync(b.ctx, records...).FirstErr())

	// The Go worker holds its first message until the share worker has one, so both take part.
	native, err := site.Dial(t, b.Addrs()).NewConsumer(b.ctx, shareTopic, shareGroup, client.ConsumerOptions{})
	check(t, err)
	goWorks, goStarted := context.WithCancel(b.ctx)
	shareWorks, shareStarted := context.WithCancel(b.ctx)
	inBackground(t, func(ctx context.Context) {
		_ = native.Run(ctx, func(_ context.Context, m *client.Message) error {
			goStarted()
			if <-shareWorks.Done(); !work("Go", m.Key, m.Value, int(m.Attempt)) {
				return errors.New("once more")
			}
			return nil
		})
	})
	<-goWorks.Done()
	shareWork(t, b.addr, func(r *kgo.Record) {
		shareStarted()
		if !work("share", r.Key, r.Value, int(r.DeliveryCount())) {
			r.Ack(kgo.AckRelease)
		}
	})
	b.awaitShareLag()
	mu.Lock()
	defer mu.Unlock()
	t.Log(byWorker)
	if byWorker["Go"]+byWorker["share"] != keys*steps {
		t.Errorf("the workers finished %v, want %d in all", byWorker, keys*steps)
	}
}

func TestShareGroup_ATransferWaitsForRecordsWithOrderPerKey(t *testing.T) {
	t.Parallel()
	f := site.Prepare(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"delivery_lease_ms": 3_600_000}})
	f.Start().AwaitFeatures()
	ctx, from := longContext(t), f.Leader()
	to := (from + 1) % harness.ClusterSize
	cli := func(args ...string) string { return runCLI(ctx, t, f.Node(from), args...) }
	workerAt := func(node int) *wireWorker { return (&broker{f, t, ctx, f.Nodes[node].KafkaAddr}).wireWorker() }
	cli("topics", "create", shareTopic, "--partitions", "1")
	cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared", "--ordered")
	cli("pub", shareTopic, "--key", "alice", "first", "second", "third")
	busy, idle := workerAt(from), workerAt(from)
	busy.acquire("0#1")
	idle.equal(len(idle.fetchOnce(1, 1)), 0)
	f.AwaitHealthy()

	// With this backoff, the client returns the first refusal.
	admin := site.Dial(t, f.Node(from).ClientAddr, client.WithBackoff(time.Hour, time.Hour))
	await.Until(t, "a refusal names "+busy.id, func() error {
		switch _, err := admin.TransferLeader(ctx, to); {
		case err == nil:
			return await.Permanent(errors.New("the transfer did not wait"))
		case !strings.Contains(err.Error(), busy.id):
			return err // a follower that stalls is refused first
		}
		return nil
	})
	busy.acknowledge(nil, 0, kgo.AckAccept)
	f.Transfer(to)
	from = f.Leader()
	busy = workerAt(from)
	busy.acquire("1#1")

	// A leader that is told to stop waits likewise.
	f.AwaitHealthy()
	stopped := make(chan error, 1)
	go func() { stopped <- f.Node(from).Stop(harness.DefaultStopTimeout) }()
	f.Await(from, "stopping", func(_ bool, state string) bool { return strings.Contains(state, "stopping") })
	busy.acknowledge(nil, 1, kgo.AckAccept)
	harness.Check(t, <-stopped)
	workerAt(f.Leader((from+1)%harness.ClusterSize, (from+2)%harness.ClusterSize)).acquire("2#1")
}

func TestShareGroup_ARenewedJobStopsNeitherOtherQueuesNorTheTransfer(t *testing.T) {
	t.Parallel()
	f := site.Prepare(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"delivery_lease_ms": 3_600_000}})
	f.Start().AwaitFeatures()
	ctx, from := longContext(t), f.Leader()
	to := (from + 1) % harness.ClusterSize
	at := func(node int) *broker { return &broker{f, t, ctx, f.Nodes[node].KafkaAddr} }
	for _, topic := range []string{shareTopic, "other"} {
		runCLI(ctx, t, f.Node(from), "topics", "create", topic, "--partitions", "1")
		runCLI(ctx, t, f.Node(from), "groups", "create", shareGroup, "--topic", topic, "--shared", "--ordered")
		runCLI(ctx, t, f.Node(from), "pub", topic, "--key", "alice", "first", "second")
	}
	busy, other := at(from).wireWorker(), at(from).wireWorkerOn("other")
	busy.acquire("0#1")
	other.acquire("0#1")
	f.AwaitHealthy()

	// With this backoff, the client returns the first refusal.
	admin := site.Dial(t, f.Node(from).ClientAddr, client.WithBackoff(time.Hour, time.Hour))
	await.Until(t, "a refusal names a member", func() error {
		switch _, err := admin.TransferLeader(ctx, to); {
		case err == nil:
			return await.Permanent(errors.New("the transfer did not wait"))
		case !strings.Contains(err.Error(), "still holds records"):
			return err // a follower that stalls is refused first
		}
		return nil
	})
	other.acknowledge(nil, 0, kgo.AckAccept)
	other.acquire("1#1")
	other.acknowledge(nil, 1, kgo.AckAccept)
	busy.acknowledge(nil, 0, kgo.AckRenew)
	f.Transfer(to)
	runCLI(ctx, t, f.Node(f.Leader()), "pub", shareTopic, "--key", "bob", "third")
	at(f.Leader()).wireWorker().acquire("2#1") // the renewed job still holds its key
}

func TestShareGroup_KeepsTheProducersCompression(t *testing.T) {
	const orders = 4000
	b := startJobs(t)
	b.dial(t).configureGroup("share.auto.offset.reset", "earliest", nil)
	order := func(i int64) string {
		return fmt.Sprintf(`{"order":%d,"items":[%s{}]}`, i, strings.Repeat(`{"sku":"A-17","count":2},`, 20))
	}
	for topic, codec := range map[string]kgo.CompressionCodec{
		"plain": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	} {
		b.createTopic(topic, 1)
		var records []*kgo.Record
		for i := range int64(orders) {
			records = append(records, &kgo.Record{Topic: topic, Value: []byte(order(i))})
		}
		producer := newClient(t, b.addr, kgo.ProducerBatchCompression(codec))
		check(t, producer.ProduceSync(b.ctx, records...).FirstErr())

		var fetched, shared fetchedBytes
		for size, opts := range map[*fetchedBytes][]kgo.Opt{&fetched: nil, &shared: {kgo.ShareGroup(shareGroup)}} {
			c := newClient(t, b.addr, append(opts, kgo.ConsumeTopics(topic), kgo.WithHooks(size))...)
			for n := 0; n < orders; {
				fetches := c.PollFetches(b.ctx)
				check(t, fetches.Err())
				for _, r := range fetches.Records() {
					if n++; string(r.Value) != order(r.Offset) {
						t.Fatalf("offset %d of %s is %q", r.Offset, topic, r.Value)
					}
				}
			}
		}
		if got, want := shared.Load(), fetched.Load(); got > 2*want || got < want/2 {
			t.Errorf("%s: ShareFetch took %d bytes, and Fetch %d", topic, got, want)
		}
		t.Log(topic, shared.Load(), fetched.Load())
	}
}

// fetchedBytes counts the responses to Fetch and ShareFetch.
type fetchedBytes struct{ atomic.Int64 }

func (n *fetchedBytes) OnBrokerRead(_ kgo.BrokerMetadata, key int16, bytes int, _, _ time.Duration, _ error) {
	if key == int16(kmsg.Fetch) || key == int16(kmsg.ShareFetch) {
		n.Add(int64(bytes))
	}
}

// seenRecords describes records by their positions.
type seenRecords struct {
	mu   sync.Mutex
	seen map[string]string
}

func (s *seenRecords) add(r *kgo.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen[fmt.Sprint(r.Topic, "/", r.Partition, "/", r.Offset)] += fmt.Sprintf("%d %d %q %t %q %t %q",
		r.Timestamp.UnixMilli(), r.Attrs.TimestampType(), r.Key, r.Key == nil, r.Value, r.Value == nil, r.Headers)
}

// sameAsFetch checks that a share consumer gets exactly the n records that an ordinary consumer reads.
func (b *broker) sameAsFetch(n int, topics ...string) {
	b.t.Helper()
	got, want := seenRecords{seen: map[string]string{}}, seenRecords{seen: map[string]string{}}
	c := newClient(b.t, b.addr, kgo.ConsumeTopics(topics...), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for len(want.seen) < n {
		fetches := c.PollFetches(b.ctx)
		check(b.t, fetches.Err())
		fetches.EachRecord(want.add)
	}
	b.dial(b.t).configureGroup("share.auto.offset.reset", "earliest", nil)
	shareWork(b.t, b.addr, got.add, kgo.ConsumeTopics(topics...), kgo.ShareMaxRecords(7))
	b.awaitShareLag()
	got.mu.Lock()
	defer got.mu.Unlock()
	for at, r := range want.seen {
		if got.seen[at] != r {
			b.t.Errorf("%s: got %.200s, want %.200s", at, got.seen[at], r)
		}
	}
	if len(got.seen) != n {
		b.t.Errorf("got %d records, want %d", len(got.seen), n)
	}
}

func TestShareGroup_GetsTheSameRecordsAsFetch(t *testing.T) {
	b := startJobs(t)
	b.cli("topics", "create", "stamped", "--kafka-config", "message.timestamp.type=LogAppendTime")
	c := newClient(t, b.addr, kgo.TransactionalID("t"), kgo.ProducerBatchMaxBytes(8<<20))
	tagged := []kgo.RecordHeader{{Key: "a"}, {Key: "mortarmq-tag", Value: []byte("x")}, {Key: "a", Value: []byte("b")}}
	for _, outcome := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
		check(t, c.BeginTransaction())
		for _, topic := range []string{shareTopic, "stamped"} {
			for _, r := range []*kgo.Record{
				{}, {Key: []byte{}, Value: []byte{}}, {Headers: tagged}, {Headers: make([]kgo.RecordHeader, 1100)},
				{Timestamp: time.UnixMilli(0)}, {Timestamp: time.UnixMilli(-1)},
			} {
				r.Topic = topic
				c.Produce(b.ctx, r, nil)
			}
		}
		check(t, c.Flush(b.ctx))
		check(t, c.EndTransaction(b.ctx, outcome))
	}
	b.cli("pub", shareTopic, "native")
	b.cli("topics", "update", "stamped", "--kafka-config", "message.timestamp.type=CreateTime")
	large := &kgo.Record{Topic: shareTopic, Value: []byte(strings.Repeat("x", 5<<20))}
	check(t, newClient(t, b.addr, kgo.ProducerBatchMaxBytes(8<<20)).ProduceSync(b.ctx, large).FirstErr())
	b.sameAsFetch(2*2*6+2, shareTopic, "stamped")
}

func TestShareGroup_LargeRecordsKeepTheirBytesWhileBuffersAreReused(t *testing.T) {
	const n = 200
	b := startJobs(t)
	c := newClient(t, b.addr, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for i := range n {
		value := strings.Repeat(fmt.Sprintf("%4d", i), 40_000+i%3*1000)
		c.Produce(b.ctx, &kgo.Record{Topic: shareTopic, Value: []byte(value)}, nil)
	}
	check(t, c.Flush(b.ctx))
	b.sameAsFetch(n, shareTopic)
}

func TestShareGroup_CrossesTheGapsOfCompaction(t *testing.T) {
	b := startJobs(t)
	b.cli("topics", "create", "prices", "--partitions", "1", "--compact", "--compact-max-lag", "10s")
	for _, key := range []string{"a", "b", "c"} {
		b.cli("pub", "prices", "--key", key, "1", "2", "3")
	}
	await.Equal(t, "the compacted topic", "3\n3\n3\n", func() string {
		time.Sleep(time.Second) // each look starts a program
		return b.cli("sub", "prices", "--exit-empty")
	})
	b.sameAsFetch(3, "prices")
}

func TestShareGroup_StartsAndAcknowledgesOnAFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mounts.Tmpfs(t, dir, 128)
	f := site.Prepare(t, site.Options{Kafka: true})
	f.Nodes[0].DataDir = filepath.Join(dir, "data")
	f.Start().AwaitFeatures()
	b := &broker{f, t, site.Context(t), f.KafkaAddrs()}
	b.createTopic(shareTopic, 1)
	b.cli("pub", shareTopic, "good", "bad", "flaky")
	ballast := filepath.Join(dir, "ballast")
	check(t, os.WriteFile(ballast, make([]byte, 70<<20), 0o600))
	await.Equal(t, "mortarmq_disk_full", 1, func() float64 { return b.Metrics(0).Sum("mortarmq_disk_full") })
	b.dial(t).configureGroup("share.auto.offset.reset", "earliest", nil)
	w := b.wireWorker()
	w.acquire("0#1", "1#1", "2#1")
	w.acknowledge(nil, 0, kgo.AckAccept, kgo.AckReject, kgo.AckRelease)
	w.acquire("2#2")
	w.acknowledge(nil, 2, kgo.AckAccept)
	check(t, os.Remove(ballast))
	b.awaitShareLag()
	b.awaitOutput("rejected by a share consumer", "dlq", "show", shareGroup, "1")
}
