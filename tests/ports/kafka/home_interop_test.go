//go:build interop

package kafka

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The tokens of a secure oneCluster.
const adminToken, appToken = "admin-token", "app-token"

// oneCluster is three replica groups that form one Kafka cluster, with etcd and the controller. The home g0 and the
// secondary g1 have three nodes each. The secondary g2 is a standalone broker.
type oneCluster struct {
	t                   *testing.T
	ctx                 context.Context
	fail                context.CancelCauseFunc
	home, second, third *site.Fixture
	// ca is nil without TLS and logins.
	ca *testca.Authority
}

func startOneCluster(t *testing.T, secure bool) *oneCluster {
	f := site.Prepare(t, site.Options{
		Groups: 3, Nodes: 3, Kafka: true, Controller: true, Config: site.Config{"lease_ms": 1500},
	})
	standalone := f.Site.Groups[2]
	standalone.Nodes = standalone.Nodes[:1]
	for _, key := range []string{"node_id", "peers", "listen_peer"} {
		delete(standalone.Nodes[0].Config, key)
	}
	c := &oneCluster{t: t, home: f, second: f.Group(1), third: f.Group(2)}
	for id, n := range c.second.Nodes {
		n.Config["rack"] = rackOf(id)
	}
	c.ctx, c.fail = failable(t)
	if secure {
		c.secure()
	}
	f.Start()
	for _, g := range []*site.Fixture{c.home, c.second, c.third} {
		g.AwaitFeatures()
	}
	c.ctl("groups set-home g0")
	c.ctl("groups join-kafka g1")
	c.ctl("groups join-kafka g2")
	return c
}

func (c *oneCluster) secure() {
	c.ca = testca.New(c.t)
	s := c.home.Site
	write := func(name, text string) string {
		path := filepath.Join(s.Dir, name)
		check(c.t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	users := fmt.Sprintf(`{"users": [
		{"name": "admin", "token_digests": ["%x"], "publish": ["*"], "consume": ["*"], "admin": ["*"]},
		{"name": "app", "token_digests": ["%x"], "publish": ["orders", "clicks", "plain"], "consume": ["orders", "clicks"],
		 "groups": ["*"]}
	]}`, sha256.Sum256([]byte(adminToken)), sha256.Sum256([]byte(appToken)))
	cert, key := c.ca.Issue("broker", s.Host)
	config := site.Config{
		"tls_cert_file": cert, "tls_key_file": key, "tls_ca_file": c.ca.File, "auth_file": write("auth.json", users),
		"home_token_file": write("home.token", strings.Repeat("link", 16)+"\n"),
	}
	for _, n := range s.AllNodes() {
		maps.Copy(n.Config, config)
	}
	s.Controller.Env = []string{"MORTAR_TLS_CA=" + c.ca.File, "MORTAR_TOKEN=" + adminToken}
}

// ctl repeats a command of mortarctl until it succeeds. A loaded machine can make one time out.
func (c *oneCluster) ctl(line string) (out string) {
	c.t.Helper()
	c.await("mortarctl "+line+" succeeds", func() (err error) {
		out, err = c.home.Site.Controller.Run(c.ctx, strings.Fields(line)...)
		return err
	})
	return out
}

// cli runs mortarmq against a replica group of a secure cluster.
func (c *oneCluster) cli(g *site.Fixture, args ...string) string {
	c.t.Helper()
	tokenFile := fixture.File(c.t, "token", adminToken)
	return harness.Run(c.t, site.Program(c.t, "mortarmq"), append(args, "--server", g.Addrs(), "--admin",
		"http://"+g.Nodes[g.Leader()].AdminAddr, "--tls-ca", c.ca.File, "--token-file", tokenFile,
		"--timeout", await.Limit.String())...)
}

func (c *oneCluster) await(what string, done func() error) {
	c.t.Helper()
	check(c.t, await.Poll(c.ctx, what, done))
}

func (c *oneCluster) client(addrs, token string, opts ...kgo.Opt) *kgo.Client {
	opts = persistent(opts...)
	if c.ca != nil {
		secure := &tls.Config{RootCAs: c.ca.Pool, ServerName: c.home.Site.Host}
		opts = append(opts, kgo.SASL(plain.Auth{User: "anybody", Pass: token}.AsMechanism()), kgo.Dialer(dialTLS(secure)))
	}
	return newClient(c.t, addrs, opts...)
}

func (c *oneCluster) admin() *kadm.Client {
	return kadm.NewClient(c.client(c.second.KafkaAddrs(), adminToken))
}

// createPlain creates plain topics through a secondary.
func (c *oneCluster) createPlain(partitions int32, topics ...string) {
	admin := c.admin()
	c.await("the plain topics exist", func() error {
		_, _ = admin.CreateTopics(c.ctx, partitions, -1, nil, topics...) // an earlier attempt may have succeeded
		listed, err := admin.ListTopics(c.ctx, topics...)
		return errors.Join(err, listed.Error())
	})
}

// failOver kills a group's leader, runs f, and starts the node again.
func (c *oneCluster) failOver(g *site.Fixture, f func()) {
	leader := g.Leader()
	g.Kill(leader)
	f()
	g.Launch(leader)
	g.AwaitHealthy()
}

// watchMetadata asks each node in turn about topics, and fails the test if one reports fewer partitions or another id
// than any did before. stop returns how many descriptions it compared.
func (c *oneCluster) watchMetadata(topics ...string) (stop func() int) {
	var addrs []string
	for _, n := range c.home.Site.AllNodes() {
		addrs = append(addrs, n.KafkaAddr)
	}
	req := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	nodes := c.client(strings.Join(addrs, ","), appToken).SeedBrokers()
	ctx, cancel := context.WithCancel(c.ctx)
	known, compared := map[string]kmsg.MetadataResponseTopic{}, 0
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; ctxtime.Sleep(ctx, 50*time.Millisecond) == nil; i++ {
			resp, err := req.RequestWith(ctx, nodes[i%len(nodes)])
			for j := 0; err == nil && j < len(resp.Topics); j++ {
				now := resp.Topics[j]
				was, seen := known[*now.Topic]
				switch {
				case now.ErrorCode == leaderNotAvailable && len(now.Partitions) == 0:
				case now.ErrorCode != 0, seen && (now.TopicID != was.TopicID || len(now.Partitions) < len(was.Partitions)):
					c.fail(fmt.Errorf("node %d describes %s as %+v, after %+v", i%len(nodes), *now.Topic, now, was))
				default:
					known[*now.Topic], compared = now, compared+1
				}
			}
		}
	})
	stop = func() int {
		cancel()
		running.Wait()
		return compared
	}
	c.t.Cleanup(func() { stop() })
	return stop
}

const leaderNotAvailable = 5

// The partitions of the scenario's topics, by replica group.
var (
	inHome   = []place{{"orders", 0}, {"orders", 1}, {"clicks", 0}}
	inSecond = []place{{"orders", 2}, {"orders", 3}}
	inThird  = []place{{"orders", 4}}
	adopted  = []place{{"clicks", 1}}
)

// survive runs an application through every change and failure of the replica groups. start begins it with one
// bootstrap address. stopProducing returns once every record that it sent is acknowledged; its consumers run on.
func survive(t *testing.T, start func(c *oneCluster, l *ledger, bootstrap string) (stopProducing func())) {
	c := startOneCluster(t, true)
	c.ctl("topics create orders --partitions 4 --groups g1,g0")
	c.createPlain(1, "clicks", "plain")
	stopWatching := c.watchMetadata("orders", "clicks")
	l := newLedger(c)
	follower := (c.second.Leader() + 1) % harness.ClusterSize
	stopProducing := start(c, l, c.second.Nodes[follower].KafkaAddr)
	all := slices.Concat(inHome, inSecond)
	l.awaitProgress("at the start", all, all)
	c.readInRack(inSecond[1])

	c.failOver(c.second, func() { l.awaitProgress("after the secondary's failover", all, all) })
	c.failOver(c.home, func() { l.awaitProgress("after the home's failover", all, all) })
	frozen := c.home.Nodes[c.home.Leader()].Daemon()
	check(t, frozen.Signal(syscall.SIGSTOP))
	l.awaitProgress("while the home's former leader hangs", all, all)
	check(t, frozen.Signal(syscall.SIGCONT))
	c.home.AwaitHealthy()

	// From here on, a node that restarts knows only the new token, so the others must have reread the file.
	check(t, os.WriteFile(filepath.Join(c.home.Site.Dir, "home.token"), []byte(strings.Repeat("next", 16)), 0o600))

	c.ctl("topics extend orders g2 --partitions 1")
	c.ctl("topics extend clicks g1 --adopt")
	all = slices.Concat(all, inThird, adopted)
	l.awaitProgress("after growth and adoption", all, all)
	backup := t.TempDir()
	c.cli(c.third, "backup", backup)

	c.second.Kill()
	l.awaitProgress("while a secondary is down", slices.Concat(inHome, inThird), slices.Concat(inHome, inThird))
	c.second.Start()
	l.awaitProgress("after the secondary's return", all, all)

	s := c.home.Site
	s.Controller.Kill()
	s.Etcd.Kill()
	c.home.Kill()
	c.failOver(c.second, func() {
		secondaries := slices.Concat(inSecond, inThird, adopted)
		l.awaitProgress("after a failover without the home, etcd and the controller", secondaries, nil)
		l.verifyLogs(c.third.KafkaAddrs(), secondaries) // a new client, which must learn of one secondary from the other
	})
	check(t, errors.Join(s.Etcd.Launch(), s.Controller.Launch()))
	c.home.Start()
	l.awaitProgress("after the home's return", all, all)

	stopProducing()
	l.awaitConsumed(all)
	l.verifyLogs(c.home.KafkaAddrs(), all)
	c.checkLag(l)
	c.restoreThird(l, backup)
	if n := stopWatching(); n < len(s.AllNodes()) {
		t.Errorf("only %d descriptions of the topics were compared", n)
	}
	c.ctl("status")
}

// readInRack has a consumer that only knows of the home read one of g1's partitions from a follower.
func (c *oneCluster) readInRack(p place) {
	brokerOf := func(node int) int { return kafkahome.BrokersPerSlot + node }
	c.await("a follower of the secondary serves its rack", func() error {
		leader := c.second.Leader()
		follower := (leader + 1) % harness.ClusterSize
		r := &rackReader{t: c.t, cluster: &rackCluster{ctx: c.ctx}}
		r.Client = c.client(c.home.KafkaAddrs(), appToken, kgo.Rack(rackOf(follower)), kgo.WithHooks(r),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{p.topic: {p.partition: kgo.NewOffset().AtStart()}}),
			kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		defer r.Close()
		for offset := range 20 {
			if got := r.next(); string(got.Value) != strconv.Itoa(offset) {
				c.t.Fatalf("%v: got value %s from broker %d, want %d", p, got.Value, r.source.Load(), offset)
			}
		}
		if source := int(r.source.Load()); source != brokerOf(follower) {
			return fmt.Errorf("broker %d serves the rack of node %d", source, follower)
		}
		brokers, err := kadm.NewClient(c.client(c.home.KafkaAddrs(), appToken)).ListBrokers(c.ctx)
		if !slices.ContainsFunc(brokers, func(b kadm.BrokerDetail) bool {
			return int(b.NodeID) == brokerOf(follower) && b.Rack != nil && *b.Rack == rackOf(follower)
		}) {
			return errors.Join(err, fmt.Errorf("the brokers are %+v", brokers))
		}
		return nil
	})
}

// checkLag has a stopped group lag in every replica group, and asks Kafka's tools and ours about it.
func (c *oneCluster) checkLag(l *ledger) {
	admin, offsets := c.admin(), kadm.Offsets{}
	for _, p := range slices.Concat(inHome[:1], inSecond[:1], inThird) {
		offsets.AddOffset(p.topic, p.partition, l.acknowledgedIn(p)-1, -1)
	}
	c.await("the group lags by one in three partitions", func() error {
		if err := admin.CommitAllOffsets(c.ctx, "stopped", offsets); err != nil {
			return err
		}
		lags, err := admin.Lag(c.ctx, "stopped")
		for p := range offsets["orders"] {
			if lag, _ := lags["stopped"].Lag.Lookup("orders", p); lag.Lag != 1 {
				return fmt.Errorf("partition %d: %+v: %w", p, lag, err)
			}
		}
		if lag := c.home.Metrics(c.home.Leader()).Sum("mortarmq_kafka_group_lag", `group="stopped"`); lag != 3 {
			return fmt.Errorf("the home's metric is %v", lag)
		}
		// The metric is absent unless both secondaries have reported the ages of their messages.
		if late := c.home.Metrics(c.home.Leader()).Sum("mortarmq_kafka_group_lag_seconds", `group="stopped"`); late <= 0 {
			return fmt.Errorf("the time lag is %v", late)
		}
		return nil
	})
	c.cli(c.home, "groups", "reset", "stopped", "--topic", "orders", "--to", "latest", "--kafka")
	committed, err := admin.FetchOffsets(c.ctx, "stopped")
	if o, _ := committed.Lookup("orders", inThird[0].partition); err != nil || o.At != l.acknowledgedIn(inThird[0]) {
		c.t.Fatalf("after a reset to the end, the offset is %+v: %v", o, err)
	}
}

// restoreThird replaces g2 by an old backup. It then gets more new messages than it has lost, so every offset that a
// consumer has passed is used again. Neither the running consumers nor the stopped group may skip one.
func (c *oneCluster) restoreThird(l *ledger, backup string) {
	p, node := inThird[0], c.third.Nodes[0]
	count := int(l.acknowledgedIn(p)) + 1
	l.expectRestore()
	c.third.Kill()
	node.DataDir += "-restored"
	harness.Run(c.t, site.Program(c.t, "mortarmq"), "restore", backup, "--data-dir", node.DataDir,
		"--journal-file-bytes=4MiB")
	c.third.Start()
	c.ctl("groups update g2 --restored --server " + c.third.Addrs())
	var records []*kgo.Record
	for i := range count {
		records = append(records, &kgo.Record{Topic: p.topic, Partition: p.partition, Value: fmt.Append(nil, newPrefix, i)})
	}
	producer := c.client(c.third.KafkaAddrs(), appToken, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	check(c.t, producer.ProduceSync(c.ctx, records...).FirstErr())
	c.consume(l, "stopped", c.third.KafkaAddrs(), kgo.ConsumeTopics("orders"))
	l.awaitNew(count, append(readers, "stopped"))
}

func TestSoakHome_FranzGoSurvivesEveryFailure(t *testing.T) {
	t.Parallel()
	survive(t, func(c *oneCluster, l *ledger, bootstrap string) func() {
		c.refuseTransaction(bootstrap)
		topics := kgo.ConsumeTopics("orders", "clicks")
		c.consume(l, readers[0], bootstrap, topics)
		c.consume(l, readers[1], c.third.KafkaAddrs(), topics, kgo.ServerSideBalancer())
		return c.produce(l, bootstrap)
	})
}

// refuseTransaction checks that a producer goes on after it has tried to write a spread topic in a transaction.
func (c *oneCluster) refuseTransaction(bootstrap string) {
	producer := c.client(bootstrap, appToken, kgo.TransactionalID("refused"))
	for _, topic := range []string{"orders", "plain"} {
		check(c.t, producer.BeginTransaction())
		err := producer.ProduceSync(c.ctx, &kgo.Record{Topic: topic}).FirstErr()
		if (err == nil) != (topic == "plain") {
			c.t.Fatalf("writing %s in a transaction: got %v", topic, err)
		}
		check(c.t, producer.EndTransaction(c.ctx, err == nil))
	}
}

// consume runs a member of a group until the test ends.
func (c *oneCluster) consume(l *ledger, group, bootstrap string, opts ...kgo.Opt) {
	consumer := c.client(bootstrap, appToken, append(opts, kgo.ConsumerGroup(group), kgo.MetadataMaxAge(time.Second),
		kgo.AutoCommitInterval(200*time.Millisecond), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.FetchMaxWait(500*time.Millisecond))...)
	go func() {
		for fetches := (kgo.Fetches{}); c.ctx.Err() == nil && !fetches.IsClientClosed(); {
			fetches = consumer.PollFetches(c.ctx)
			fetches.EachRecord(func(r *kgo.Record) { l.read(group, place{r.Topic, r.Partition}, r.Offset, string(r.Value)) })
		}
	}()
}

// produce writes numbers to every partition that its client knows of.
func (c *oneCluster) produce(l *ledger, bootstrap string) (stop func()) {
	const maxUnacknowledged = 20
	producer := c.client(bootstrap, appToken, kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMaxAge(time.Second), kgo.UnknownTopicRetries(-1))
	acknowledged := func(r *kgo.Record, err error) {
		if err != nil {
			c.fail(fmt.Errorf("producing to %s/%d: %w", r.Topic, r.Partition, err))
		}
		l.acknowledge(place{r.Topic, r.Partition}, r.Offset, string(r.Value))
	}
	ctx, cancel := context.WithCancel(c.ctx)
	var running sync.WaitGroup
	running.Go(func() {
		sent := map[place]int64{}
		for ctxtime.Sleep(ctx, 50*time.Millisecond) == nil {
			for _, topic := range []string{"orders", "clicks"} {
				for p := (place{topic, 0}); p.partition == 0 || knows(producer, p); p.partition++ {
					if sent[p]-l.acknowledgedIn(p) < maxUnacknowledged {
						r := &kgo.Record{Topic: topic, Partition: p.partition, Value: fmt.Append(nil, sent[p])}
						producer.Produce(c.ctx, r, acknowledged)
						sent[p]++
					}
				}
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
		check(c.t, producer.Flush(c.ctx))
	}
}

// knows reports whether a client has heard of a leader for a partition.
func knows(c *kgo.Client, p place) bool {
	leader, _, _ := c.PartitionLeader(p.topic, p.partition)
	return leader >= 0
}

// dialTLS completes the handshake. Left to the first write, it would wait forever for a frozen node, because franz-go
// sets no read deadline there.
func dialTLS(config *tls.Config) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialNode(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		const dialTimeout = 10 * time.Second // franz-go's default
		secure := tls.Client(conn, config)
		_ = conn.SetDeadline(time.Now().Add(dialTimeout))
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, err
		}
		return secure, conn.SetDeadline(time.Time{})
	}
}
