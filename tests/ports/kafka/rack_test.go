package kafka

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func rackOf(node int) string { return fmt.Sprint("zone-", node) }

// rackCluster has each node in its own rack. It has TLS, and the users "admin" and "reader", whose tokens are their
// names. The reader may not read the topic "secret".
type rackCluster struct {
	*site.Fixture
	ctx   context.Context
	tls   *tls.Config
	admin *kgo.Client
	// leader and follower are as of the last findRoles. A busy machine can cause an election at any time.
	leader, follower int
}

func startRackCluster(t *testing.T) *rackCluster {
	t.Helper()
	authFile, ca := filepath.Join(t.TempDir(), "auth.json"), testca.New(t)
	check(t, os.WriteFile(authFile, fmt.Appendf(nil, `{"users":[
		{"name":"admin","token_digests":["%x"],"admin":["*"],"publish":["*"],"consume":["*"],"groups":["*"]},
		{"name":"reader","token_digests":["%x"],"consume":["orders*",%q],"groups":["*"]}]}`,
		sha256.Sum256([]byte("admin")), sha256.Sum256([]byte("reader")), shareTopic), 0o600))
	f := site.Prepare(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"auth_file": authFile, "shards": 2}})
	cert, key := ca.Issue("broker", f.Site.Host)
	for id, n := range f.Nodes {
		n.Config["tls_cert_file"], n.Config["tls_key_file"], n.Config["rack"] = cert, key, rackOf(id)
	}
	f.Start().AwaitFeatures()
	c := &rackCluster{Fixture: f, ctx: longContext(t), tls: &tls.Config{RootCAs: ca.Pool}}
	c.admin = c.client(t, "admin")
	c.findRoles()
	return c
}

func (c *rackCluster) findRoles() {
	c.leader = c.Leader()
	c.follower = (c.leader + 1) % harness.ClusterSize
}

func (c *rackCluster) client(t *testing.T, user string, opts ...kgo.Opt) *kgo.Client {
	return newClient(t, c.KafkaAddrs(), append(opts, kgo.DialTLSConfig(c.tls), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.SASL(plain.Auth{User: user, Pass: user}.AsMechanism()), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0))...)
}

func (c *rackCluster) wire(t *testing.T, node int, user string) *wire {
	w := dial(c.ctx, t, c.Nodes[node].KafkaAddr)
	w.conn = tls.Client(w.conn, &tls.Config{RootCAs: c.tls.RootCAs, ServerName: c.Site.Host})
	w.do(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	login := &kmsg.SASLAuthenticateRequest{SASLAuthBytes: fmt.Appendf(nil, "\x00%s\x00%[1]s", user)}
	w.code(w.do(login).(*kmsg.SASLAuthenticateResponse).ErrorCode, nil)
	return w
}

func (c *rackCluster) create(t *testing.T, topic string, configs map[string]*string) {
	t.Helper()
	_, err := kadm.NewClient(c.admin).CreateTopic(c.ctx, 1, -1, configs, topic)
	check(t, err)
}

// rackReader reads one partition from its start. It fails where another consumer would reset its position.
type rackReader struct {
	*kgo.Client
	t         *testing.T
	cluster   *rackCluster
	topic     string
	partition int32
	// source is the node that sent the latest batch.
	source atomic.Int32
	// stored counts the messages of follow, whose values count from 0.
	stored int
}

// OnFetchBatchRead implements kgo.HookFetchBatchRead.
func (r *rackReader) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	r.source.Store(b.NodeID)
}

func (c *rackCluster) read(t *testing.T, node int, topic string, partition int32, opts ...kgo.Opt) *rackReader {
	r := &rackReader{t: t, cluster: c, topic: topic, partition: partition}
	r.Client = c.client(t, "reader", append(opts,
		kgo.Rack(rackOf(node)), kgo.WithHooks(r), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)
	return r
}

func (r *rackReader) next() *kgo.Record {
	r.t.Helper()
	for {
		fetches := r.PollRecords(r.cluster.ctx, 1)
		check(r.t, fetches.Err())
		if records := fetches.Records(); len(records) > 0 {
			return records[0]
		}
	}
}

func (r *rackReader) record(value string) *kgo.Record {
	return &kgo.Record{Topic: r.topic, Partition: r.partition, Key: []byte(value), Value: []byte(value)}
}

// follow stores and reads one message at a time, until one comes from the given node. No other may come in between.
func (r *rackReader) follow(node int) {
	r.t.Helper()
	r.followWith(node, r.produce)
}

func (r *rackReader) followWith(node int, store func(*kgo.Record)) {
	r.t.Helper()
	await.Equal(r.t, "the node that serves "+r.topic, node, func() int { return r.step(store) })
}

// followLeader is follow for whichever node leads at the time.
func (r *rackReader) followLeader() {
	r.t.Helper()
	await.True(r.t, "the leader serves "+r.topic, func() bool { return r.step(r.produce) == r.cluster.Leader() })
}

func (r *rackReader) produce(next *kgo.Record) {
	check(r.t, r.cluster.admin.ProduceSync(r.cluster.ctx, next).FirstErr())
}

// step stores and reads one message, and returns the node that has sent it.
func (r *rackReader) step(store func(*kgo.Record)) int {
	r.t.Helper()
	want := strconv.Itoa(r.stored)
	r.stored++
	store(r.record(want))
	if got := r.next(); string(got.Value) != want {
		r.t.Fatalf("got %q at offset %d from node %d, want %q", got.Value, got.Offset, r.source.Load(), want)
	}
	return int(r.source.Load())
}

func TestRack_ConsumersReadFromTheirNode(t *testing.T) {
	t.Parallel()
	c := startRackCluster(t)
	t.Run("metadata", c.testMetadata)
	t.Run("added partition", c.testAddedPartition)
	t.Run("transactions", c.testTransactions)
	t.Run("compacted", c.testCompacted)
	t.Run("imported", c.testImported)
	t.Run("grants", c.testGrants)
	t.Run("follower dies", c.testFollowerDies)
}

func (c *rackCluster) testMetadata(t *testing.T) {
	await.Until(t, "every broker has its rack", func() error {
		brokers, err := kadm.NewClient(c.admin).ListBrokers(c.ctx)
		wrong := func(b kadm.BrokerDetail) bool { return b.Rack == nil || *b.Rack != rackOf(int(b.NodeID)) }
		if err == nil && (len(brokers) != harness.ClusterSize || slices.ContainsFunc(brokers, wrong)) {
			err = fmt.Errorf("the brokers are %+v", brokers)
		}
		return err
	})
	status := runCLI(c.ctx, t, c.Node(c.follower), "cluster", "status", "--json", "--token", "admin")
	if !strings.Contains(status, fmt.Sprintf(`"rack":%q`, rackOf(c.follower))) {
		t.Errorf("cluster status prints %s", status)
	}
}

func (c *rackCluster) testAddedPartition(t *testing.T) {
	c.create(t, "orders-grown", nil)
	c.read(t, c.leader, "orders-grown", 0).follow(c.leader)
	w := c.wire(t, c.leader, "admin")
	w.code(w.createPartitions("orders-grown", 2, false), nil)
	c.admin.PurgeTopicsFromProducing("orders-grown")
	stored := 0
	await.True(t, "the metrics show the follower's consumer", func() bool {
		c.findRoles()
		r := c.read(t, c.follower, "orders-grown", 1)
		defer r.Close()
		for ; r.stored < stored; r.stored++ { // those of an attempt that an election has spoiled
			r.next()
		}
		r.follow(c.follower)
		stored = r.stored
		return c.Metrics(c.follower).Sum("mortarmq_kafka_follower_fetched_bytes_total") > 0 &&
			c.Metrics(c.leader).Sum("mortarmq_kafka_sent_to_follower_total") > 0
	})
}

func (c *rackCluster) testTransactions(t *testing.T) {
	c.create(t, "orders-paid", nil)
	c.findRoles()
	r, producer := c.read(t, c.follower, "orders-paid", 0), c.client(t, "admin", kgo.TransactionalID("payments"))
	transact := func(record *kgo.Record, outcome kgo.TransactionEndTry) {
		check(t, producer.BeginTransaction())
		check(t, producer.ProduceSync(c.ctx, record).FirstErr())
		check(t, producer.EndTransaction(c.ctx, outcome))
	}
	for range 3 {
		r.followWith(c.follower, func(next *kgo.Record) {
			transact(r.record("aborted"), kgo.TryAbort)
			transact(next, kgo.TryCommit)
		})
	}
}

func (c *rackCluster) testCompacted(t *testing.T) {
	c.create(t, "orders-latest", map[string]*string{"cleanup.policy": new("compact")})
	c.findRoles()
	c.read(t, c.follower, "orders-latest", 0).followLeader()
	await.Until(t, "a follower names the leader", func() error {
		c.findRoles()
		p := c.wire(t, c.follower, "reader").fetchInRack(c.follower, "orders-latest")
		if len(p.RecordBatches) > 0 || int(p.PreferredReadReplica) != c.leader {
			return fmt.Errorf("the follower responds with %+v", p)
		}
		return nil
	})
}

func (c *rackCluster) testImported(t *testing.T) {
	c.findRoles()
	want, end := c.wire(t, c.leader, "admin").importGaps()
	await.Until(t, "the follower serves the whole topic", func() (err error) {
		r := c.read(t, c.follower, shareTopic, 0, kgo.KeepControlRecords())
		defer r.Close()
		var got []int64
		for position := int64(0); position < end; {
			record := r.next()
			if position = record.Offset + 1; !record.Attrs.IsControl() {
				got = append(got, offsetIn(t, record))
			}
			if int(r.source.Load()) != c.follower {
				err = errors.New("the leader has served some of it")
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got the offsets %v, want %v", got, want)
		}
		return err
	})
}

func (w *wire) fetchInRack(node int, topic string) kmsg.FetchResponseTopicPartition {
	req, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	req.Version, req.Rack = 12, rackOf(node)
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return w.do(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
}

func (c *rackCluster) testGrants(t *testing.T) {
	c.create(t, "secret", nil)
	check(t, c.admin.ProduceSync(c.ctx, &kgo.Record{Topic: "secret", Value: []byte("x")}).FirstErr())
	admin, reader := c.wire(t, c.follower, "admin"), c.wire(t, c.follower, "reader")
	await.True(t, "the follower serves the topic", func() bool {
		return len(admin.fetchInRack(c.follower, "secret").RecordBatches) > 0
	})
	reader.code(reader.fetchInRack(c.follower, "secret").ErrorCode, kerr.TopicAuthorizationFailed)
}

func (c *rackCluster) testFollowerDies(t *testing.T) {
	c.create(t, "orders", nil)
	c.findRoles()
	r := c.read(t, c.follower, "orders", 0, kgo.RecheckPreferredReplicaInterval(time.Second))
	r.follow(c.follower)
	c.Kill(c.follower)
	r.followLeader()
	c.Launch(c.follower)
	await.True(t, "the consumer has a new fetch session on the follower", func() bool {
		r.follow(c.follower)
		return c.Metrics(c.follower).Sum(incrementalFetches) > 0
	})
}

// With its defaults franz-go waits 5 s in a Fetch, and leaves a follower only if that sends it away. On a busy
// machine its next Fetch can come too late for that, so it also asks the leader again, but only after the idle time.
func TestSoakRack_AnIdleConsumerStaysUntilItsFollowerStops(t *testing.T) {
	testsize.Soak(t)
	c := startRackCluster(t)
	c.create(t, "orders", nil)
	r := c.read(t, c.follower, "orders", 0, kgo.RecheckPreferredReplicaInterval(time.Minute))
	r.follow(c.follower)
	time.Sleep(11 * time.Second)
	r.follow(c.follower)
	if log := c.Node(c.follower).Log(); strings.Contains(log, "a request is stuck") {
		t.Errorf("the follower took a waiting Fetch for a stuck one:\n%s", log)
	}
	c.Stop(c.follower)
	r.followLeader()
}

// Two consumers get the same messages, one from the leader and one from a follower. The messages are far enough apart
// that no later round brings the follower their commit.
func TestSoakRack_DeliveryFromLeaderAndFollower(t *testing.T) {
	testsize.Soak(t)
	const turns, messages, pause = 5, 200, 10 * time.Millisecond
	t.Attr("report", "true")
	c := startRackCluster(t)
	c.create(t, "orders", nil)
	near := c.read(t, c.follower, "orders", 0)
	near.follow(c.follower)
	far := c.read(t, c.leader, "orders", 0)
	for range near.stored {
		far.next()
	}
	arrivals := func(r *rackReader) <-chan time.Time {
		times := make(chan time.Time, turns*messages)
		go func() {
			defer close(times)
			for r.PollRecords(c.ctx, 1).NumRecords() > 0 {
				times <- time.Now()
			}
		}()
		return times
	}
	fromLeader, fromFollower := arrivals(far), arrivals(near)
	median := func(list []time.Duration) time.Duration {
		return slices.Sorted(slices.Values(list))[len(list)/2].Round(time.Microsecond)
	}
	for turn := range turns {
		var leader, follower, added []time.Duration
		await.Until(t, "the follower serves a whole turn", func() error {
			leader, follower, added = nil, nil, nil
			for range messages {
				time.Sleep(pause)
				sent := time.Now()
				near.produce(near.record("timed"))
				a, b := (<-fromLeader).Sub(sent), (<-fromFollower).Sub(sent)
				if a < 0 || b < 0 {
					t.Fatal("a consumer has failed")
				}
				if source := int(near.source.Load()); source != c.follower { // a follower that stalls sends it away
					return fmt.Errorf("the consumer has left for node %d", source)
				}
				leader, follower, added = append(leader, a), append(follower, b), append(added, b-a)
			}
			return nil
		})
		t.Logf("turn %d, medians of %d messages: leader %v, follower %v, paired difference %v (target: at most 2 ms)",
			turn+1, messages, median(leader), median(follower), median(added))
	}
}
