//go:build interop

package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func javaLogin(ca *testca.Authority, mechanism, module, user, password string) string {
	return fmt.Sprintf(`security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=%s
sasl.mechanism=%s
sasl.jaas.config=org.apache.kafka.common.security.%s required username=%q password=%q;
`, ca.File, mechanism, module, user, password)
}

// startSecureKafka starts Apache Kafka with TLS, SCRAM and ACLs. The side logs in as a superuser. The flags log in as
// "mover", who has no rights yet.
func startSecureKafka(t *testing.T) (side *importSide, from string) {
	const password = "the-password-of-the-test"
	ca, dir := testca.New(t), t.TempDir()
	secure := harness.LastingAddr()
	host, _, err := net.SplitHostPort(secure)
	check(t, err)
	certFile, keyFile := ca.Issue("kafka", host)
	cert, certErr := os.ReadFile(certFile)
	key, keyErr := os.ReadFile(keyFile)
	store, passwordFile := filepath.Join(dir, "store.pem"), filepath.Join(dir, "password")
	check(t, errors.Join(certErr, keyErr, os.WriteFile(store, append(key, cert...), 0o600),
		os.WriteFile(passwordFile, []byte(password), 0o600)))
	apache, err := jvm.StartKafkaWithListeners(t.Context(), t.TempDir(), map[string]string{
		"ssl.keystore.type": "PEM", "ssl.keystore.location": store, "sasl.enabled.mechanisms": "SCRAM-SHA-512",
		"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram." +
			"ScramLoginModule required;",
		"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                    "User:ANONYMOUS;User:app", "auto.create.topics.enable": "false",
		"log.cleaner.dedupe.buffer.size": "2097152", "log.index.size.max.bytes": "65536",
		"group.share.heartbeat.interval.ms": "500", "group.share.min.heartbeat.interval.ms": "500",
	}, "SASL_SSL://"+secure)
	check(t, err)
	t.Cleanup(apache.Stop)
	setup := newImportSide(t, apache.Addr)
	for _, user := range []string{"mover", "app"} {
		login := kadm.UpsertSCRAM{User: user, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password}
		altered, err := setup.admin.AlterUserSCRAMs(setup.ctx, nil, []kadm.UpsertSCRAM{login})
		check(t, errors.Join(err, altered.Error()))
	}
	side = newImportSide(t, secure, kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool}),
		kgo.SASL(scram.Auth{User: "app", Pass: password}.AsSha512Mechanism()))
	side.javaLogin = javaLogin(ca, "SCRAM-SHA-512", "scram.ScramLoginModule", "app", password)
	probe := side.client()
	await.Until(t, "Kafka knows the users", func() error { return probe.Ping(side.ctx) })
	return side, fmt.Sprintf("%s --from-tls-ca %s --from-sasl scram-sha-512 --from-user mover --from-password-file %s",
		secure, ca.File, passwordFile)
}

func (s *importSide) allowMover(on *kadm.ACLBuilder, operations ...kadm.ACLOperation) {
	rules := on.Allow("User:mover").AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(operations...)
	_, err := s.admin.CreateACLs(s.ctx, rules)
	check(s.t, err)
	await.True(s.t, "Kafka has the ACLs", func() bool {
		found, err := s.admin.DescribeACLs(s.ctx, rules)
		return err == nil && !slices.ContainsFunc(found, func(r kadm.DescribeACLsResult) bool {
			return len(r.Described) == 0
		})
	})
}

// allowCopying gives the rights that the guide lists for the way here.
func (s *importSide) allowCopying() {
	s.allowMover(kadm.NewACLs().Topics("*"), kadm.OpRead, kadm.OpDescribeConfigs)
	s.allowMover(kadm.NewACLs().Groups("*"), kadm.OpDescribe, kadm.OpDescribeConfigs)
	s.allowMover(kadm.NewACLs().Clusters(), kadm.OpDescribe)
}

// allowGoingBack gives the rights that the guide adds for the way back.
func (s *importSide) allowGoingBack() {
	s.allowMover(kadm.NewACLs().Topics("*"), kadm.OpWrite)
	s.allowMover(kadm.NewACLs().Groups("*"), kadm.OpRead)
}

func (s *importSide) shareWorker(group, topic string) *kgo.Client {
	return newClient(s.t, s.addr, append([]kgo.Opt{kgo.ShareGroup(group), kgo.ConsumeTopics(topic)}, s.login...)...)
}

func (s *importSide) awaitEmptyGroups() {
	await.Until(s.t, "the groups have no members", func() error {
		listed, err := s.admin.ListGroups(s.ctx)
		for name, g := range listed {
			if g.State != "Empty" {
				return fmt.Errorf("%s is %s", name, g.State)
			}
		}
		return err
	})
}

// movingApplications are a consumer group, a share group and a Streams application that all read the topic "words".
type movingApplications struct {
	t        *testing.T
	streams  jvm.Program
	stateDir string
	// sent counts the messages. Each has its number as the key.
	sent             int
	consumed, worked map[string]int
}

const movingWords, wordsPerRound = 10, 90

func (a *movingApplications) publish(s *importSide) {
	var records []*kgo.Record
	for range wordsPerRound {
		records = append(records, &kgo.Record{
			Topic: "words", Partition: int32(a.sent % 2),
			Key: fmt.Append(nil, a.sent), Value: fmt.Append(nil, "word", a.sent%movingWords),
		})
		a.sent++
	}
	check(a.t, s.client().ProduceSync(s.ctx, records...).FirstErr())
}

// drain reads until seen has every message. None may come twice.
func (a *movingApplications) drain(s *importSide, c *kgo.Client, who string, seen map[string]int) {
	ctx, cancel := context.WithTimeout(s.ctx, await.Limit)
	defer cancel()
	for len(seen) < a.sent {
		if ctx.Err() != nil {
			a.t.Fatalf("the %s has got %d of %d messages", who, len(seen), a.sent)
		}
		for _, r := range c.PollFetches(ctx).Records() {
			seen[string(r.Key)]++
			if seen[string(r.Key)] > 1 {
				a.t.Errorf("the %s has got message %s again", who, r.Key)
			}
		}
	}
}

// runOn lets the applications process their backlog and new messages, stops them, and leaves them another backlog.
func (a *movingApplications) runOn(s *importSide, beforeStop func()) {
	dir := a.t.TempDir()
	properties := filepath.Join(dir, "client.properties")
	check(a.t, os.WriteFile(properties, []byte(s.javaLogin+"bootstrap.servers="+s.addr), 0o600))
	cmd := a.streams.Command(s.ctx, properties, a.stateDir)
	input, err := cmd.StdinPipe()
	check(a.t, err)
	streams, err := site.StartProcess(cmd, filepath.Join(dir, "streams.log"))
	check(a.t, err)
	streams.Dismiss()
	streams.EndWith(a.t)
	awaitImportLog(a.t, streams, "running\n")

	worker := s.shareWorker("workers", "words")
	for range 2 { // so that Kafka's start offsets move
		a.publish(s)
		a.drain(s, worker, "share group", a.worked)
		worker.MarkAcks(kgo.AckAccept)
		check(a.t, worker.FlushAcks(s.ctx))
	}
	worker.Close()
	consumer := s.client(kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("words"), kgo.DisableAutoCommit())
	a.drain(s, consumer, "consumer group", a.consumed)
	check(a.t, consumer.CommitUncommittedOffsets(s.ctx))
	consumer.Close()
	a.checkCounts(s)

	beforeStop()
	check(a.t, input.Close())
	<-streams.Exited()
	s.awaitEmptyGroups()
	a.publish(s)
}

// expectRepeats requires the share group to do again exactly the jobs from Kafka's start offsets on. It returns how
// many of those it had done.
func (a *movingApplications) expectRepeats(kafka *importSide) int {
	asked := []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "workers"}}
	resp, done := kafka.request(&kmsg.DescribeShareGroupOffsetsRequest{Groups: asked}), len(a.worked)
	for _, p := range resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions {
		a.t.Logf("partition %d has the start offset %d and the lag %d", p.Partition, p.StartOffset, p.Lag)
		for key := 2*int(p.StartOffset) + int(p.Partition); key < a.sent; key += 2 {
			delete(a.worked, strconv.Itoa(key))
		}
	}
	return done - len(a.worked)
}

// checkCounts requires that each word's counts rise by one, from 1 to the number of its messages.
func (a *movingApplications) checkCounts(s *importSide) {
	c, counts := s.client(kgo.ConsumeTopics("counts")), map[string]int{}
	defer c.Close()
	for n := 0; n < a.sent; {
		for _, r := range c.PollFetches(s.ctx).Records() {
			n++
			counts[string(r.Key)]++
			if want := counts[string(r.Key)]; string(r.Value) != strconv.Itoa(want) || want > a.sent/movingWords {
				a.t.Fatalf("count number %d of %s is %s, after %d messages", want, r.Key, r.Value, a.sent)
			}
		}
		check(a.t, s.ctx.Err())
	}
}

// awaitRemoval waits until the first partition of a topic lacks the message at an offset.
func (s *importSide) awaitRemoval(topic string, offset int64) {
	await.True(s.t, topic+" has lost a message", func() bool {
		c := s.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}))
		defer c.Close()
		records := c.PollFetches(s.ctx).Records()
		return len(records) > 0 && records[0].Offset > offset
	})
}

func TestSoakImport_ApplicationsMoveAndGoBackByTheGuide(t *testing.T) {
	t.Parallel()
	program, err := jvm.Compile(t.Context(), "testdata/MovingCount.java")
	check(t, err)
	kafka, from := startSecureKafka(t)
	_, mortar, to := startSecureTarget(t)
	page := newImportPage(t, from, to)
	apps := &movingApplications{
		t: t, streams: program, stateDir: t.TempDir(), consumed: map[string]int{}, worked: map[string]int{},
	}
	created, err := kafka.admin.CreateTopics(kafka.ctx, 2, 1, nil, "words", "counts")
	check(t, errors.Join(err, created.Error()))
	kafka.allowCopying()
	kafka.configure(ofGroup, "workers", "share.auto.offset.reset", "earliest")

	var importer *site.Process
	apps.runOn(kafka, func() {
		page.expect(0, "acls", "", "mover")
		importer = page.follow()
		awaitImportLog(t, importer, "caught up")
		page.expect(0, "verify", "", "no differences")
		page.expect(4, finishDryRun, "", `group "count" still has members`)
	})
	var notes []string
	if n := apps.expectRepeats(kafka); n > 0 {
		notes = append(notes, fmt.Sprintf(`"workers" will repeat up to %d finished`, n))
	}
	wantAbsent(t, page.expect(0, finishDryRun, "", notes...)+page.expect(0, "finish", ""), "warning")
	<-importer.Exited()
	wantAbsent(t, importer.Log(), "warning")
	t.Log("switched")

	const changelog, repartition = "count-totals-changelog", "count-totals-repartition"
	switched, err := kafka.admin.ListEndOffsets(kafka.ctx, changelog, repartition)
	check(t, err)
	mortar.abort("words", 3) // so that the groups' positions need translating
	apps.runOn(mortar, func() {
		mortar.awaitRemoval(changelog, switched[changelog][0].Offset)
		await.True(t, "Streams has purged", func() bool {
			starts, err := mortar.admin.ListStartOffsets(mortar.ctx, repartition)
			return err == nil && starts[repartition][0].Offset > switched[repartition][0].Offset
		})
	})
	kafka.allowGoingBack()
	const advice = `delete the state directories of every instance of the Streams application "count"`
	page.expect(0, revertDryRun, "", advice)
	t.Log(page.expect(0, "revert", "", advice))
	check(t, os.RemoveAll(apps.stateDir))
	apps.runOn(kafka, func() {})
}

// These are states that a second MortarMQ cannot be in.
func TestSoakImport_OddStatesOfKafka(t *testing.T) {
	t.Parallel()
	kafka, from := startSecureKafka(t)
	mortar := newImportSide(t, startBroker(t, nil).addr)
	page := newImportPage(t, from, mortar.addr)
	var replicas []string
	for i := range 450 {
		replicas = append(replicas, fmt.Sprint(i, ":1"))
	}
	kafka.fill("throttled", 5, "leader.replication.throttled.replicas", strings.Join(replicas[:225], ","),
		"follower.replication.throttled.replicas", strings.Join(replicas[225:], ","))
	kafka.fill("large", 100, "retention.bytes", "100")
	kafka.fill("jobs", 10)
	kafka.commit("", "throttled", 1)
	kafka.commit("slow", "large", 1)

	// A worker joins at the end, and leaves before it has acknowledged anything.
	worker := kafka.shareWorker("idle", "jobs")
	polling, cancel := context.WithTimeout(kafka.ctx, 15*time.Second)
	defer cancel()
	worker.PollFetches(polling)
	worker.Close()
	kafka.awaitEmptyGroups()
	kafka.add("jobs", "waiting", 90)
	kafka.configure(ofGroup, "idle", "share.isolation.level", "read_uncommitted")
	kafka.configure(ofGroup, "idle", "share.record.lock.duration.ms", "20000")

	kafka.allowMover(kadm.NewACLs().Topics("*"), kadm.OpRead, kadm.OpDescribeConfigs)
	page.expect(0, copyBlock, "--once", "sees no groups")
	kafka.allowMover(kadm.NewACLs().Groups("slow"), kadm.OpDescribe)
	page.expect(0, copyBlock, "--once", "only some of Kafka's groups")
	kafka.allowMover(kadm.NewACLs().Clusters(), kadm.OpDescribe)
	t.Log(page.expect(4, finishDryRun, noWatch, "needs a grant for this group", `--exclude-group "idle"`))
	kafka.allowCopying()
	page.expect(0, "verify", "", "no differences")
	t.Log(page.expect(4, "finish", noWatch, `group "idle": Kafka has no start offset`, `group "" stays behind`,
		`group "slow" has not read`, "retention.bytes"))
	kafka.setStartOffset("idle", "jobs", 10)
	t.Log(page.expect(0, "finish", noWatch, "share.isolation.level=read_uncommitted is not copied"))
	mortar.wantStartOffset("idle", "jobs", 10)
	mortar.wantConfig(ofGroup, "idle", "share.record.lock.duration.ms", "20000")

	mortar.setStartOffset("founded", "jobs", 50)
	kafka.allowGoingBack()
	t.Log(page.expect(0, "revert", noWatch))
	kafka.wantStartOffset("founded", "jobs", 50)
}
