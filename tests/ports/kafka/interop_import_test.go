//go:build interop

package kafka

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// importSide is one side of a move, as its applications see it.
type importSide struct {
	t     *testing.T
	ctx   context.Context
	addr  string
	login []kgo.Opt
	admin *kadm.Client
	// javaLogin is login as the properties of a Java client.
	javaLogin string
}

func newImportSide(t *testing.T, addr string, login ...kgo.Opt) *importSide {
	s := &importSide{t: t, ctx: longContext(t), addr: addr, login: login}
	s.admin = kadm.NewClient(s.client())
	return s
}

func (s *importSide) client(opts ...kgo.Opt) *kgo.Client {
	return newClient(s.t, s.addr, slices.Concat(s.login, opts, []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(4 << 20),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.AlwaysRetryEOF(), kgo.UnknownTopicRetries(-1),
	})...)
}

func (s *importSide) create(topic string, configs map[string]*string) {
	_, err := s.admin.CreateTopic(s.ctx, 1, 1, configs, topic)
	check(s.t, err)
}

// publish sends n messages whose keys are the prefix and a number.
func (s *importSide) publish(c *kgo.Client, topic, prefix string, n, size int) {
	var records []*kgo.Record
	for i := range n {
		records = append(records, &kgo.Record{
			Topic: topic, Key: fmt.Append(nil, prefix, i), Value: bytes.Repeat([]byte{byte('a' + i%26)}, size),
			Headers: []kgo.RecordHeader{{Key: "trace", Value: []byte(prefix)}, {Key: "null"}},
		})
	}
	check(s.t, c.ProduceSync(s.ctx, records...).FirstErr())
}

func (s *importSide) transact(c *kgo.Client, prefix string, commit kgo.TransactionEndTry) {
	check(s.t, c.BeginTransaction())
	s.publish(c, "transactional", prefix, 5, 10)
	check(s.t, c.EndTransaction(s.ctx, commit))
}

// read returns the messages of partition 0 up to the one with a key. It starts where the options say.
func (s *importSide) read(topic, lastKey string, opts ...kgo.Opt) (records []*kgo.Record) {
	c := s.client(append(opts, kgo.ConsumeTopics(topic))...)
	defer c.Close()
	for len(records) == 0 || string(records[len(records)-1].Key) != lastKey {
		records = append(records, c.PollFetches(s.ctx).Records()...)
		check(s.t, s.ctx.Err())
	}
	return records
}

func (s *importSide) commit(group, topic string, offset int64) {
	var at kadm.Offsets
	at.AddOffset(topic, 0, offset, 7) // an epoch that the other side has never had
	await.Until(s.t, "the position is stored", func() error { return s.admin.CommitAllOffsets(s.ctx, group, at) })
}

func (s *importSide) trim(topic string, offset int64) {
	var at kadm.Offsets
	at.AddOffset(topic, 0, offset, -1)
	deleted, err := s.admin.DeleteRecords(s.ctx, at)
	check(s.t, err)
	check(s.t, deleted.Error())
}

func describeImported(records []*kgo.Record) (lines []string) {
	for _, r := range records {
		lines = append(lines, fmt.Sprintf("%d %s %x %#v %d %d", r.Offset, r.Key, crc32.ChecksumIEEE(r.Value), r.Headers,
			r.Timestamp.UnixMilli(), r.Attrs.TimestampType()))
	}
	return lines
}

// importPage runs the commands of docs/clients/from-kafka.md.
type importPage struct {
	t           *testing.T
	ctx         context.Context
	dir, prefix string
	blocks      []string
}

func newImportPage(t *testing.T, from, to string) *importPage {
	text, err := os.ReadFile(filepath.Join(root, "docs/clients/from-kafka.md"))
	check(t, err)
	p := &importPage{t: t, ctx: longContext(t), dir: t.TempDir()}
	for _, m := range regexp.MustCompile("(?s)```sh norun\n(.*?)\n```").FindAllStringSubmatch(string(text), -1) {
		p.blocks = append(p.blocks, m[1])
	}
	// The page moves one topic. The tests move all, and name a topic where they need to.
	sides := strings.NewReplacer("kafka.example.com:9092", from, "mq0.example:9092 --topic orders", to)
	p.prefix = sides.Replace(p.blocks[0]) + "\n"
	if strings.Contains(p.prefix, "example") {
		t.Fatalf("the page names its sides differently; update this test:\n%s", p.blocks[0])
	}
	return p
}

// command returns the page's block that has a word, with more flags. A dry run is not taken for its command.
func (p *importPage) command(word, flags string) *exec.Cmd {
	block := p.blocks[slices.IndexFunc(p.blocks, func(b string) bool {
		return strings.Contains(b, word) && strings.Contains(b, "--dry-run") == strings.Contains(word, "--dry-run")
	})]
	if !strings.Contains(block, "\n") {
		block = "exec " + block
	}
	cmd := exec.CommandContext(p.ctx, "bash", "-ec", p.prefix+block+" "+flags)
	cmd.Dir = p.dir
	cmd.Env = append(site.Environ(), "HOME="+p.dir, "XDG_CONFIG_HOME="+p.dir,
		"PATH="+filepath.Dir(site.Program(p.t, "mortarmq"))+":"+os.Getenv("PATH"))
	return cmd
}

func (p *importPage) expect(code int, word, flags string, wants ...string) string {
	p.t.Helper()
	cmd := p.command(word, flags)
	out, _ := cmd.CombinedOutput()
	lacks := func(want string) bool { return !bytes.Contains(out, []byte(want)) }
	if got := cmd.ProcessState.ExitCode(); got != code || slices.ContainsFunc(wants, lacks) {
		p.t.Fatalf("%s %s: exit code %d, want %d and %q\n%s", word, flags, got, code, wants, out)
	}
	return string(out)
}

const copyBlock = `kafka "${sides`

func (p *importPage) follow() *site.Process {
	process, err := site.StartProcess(p.command(copyBlock, ""), filepath.Join(p.t.TempDir(), "import.log"))
	check(p.t, err)
	process.Dismiss()
	process.EndWith(p.t)
	return process
}

func awaitImportLog(t *testing.T, p *site.Process, text string) {
	t.Helper()
	await.Until(t, "the importer says "+text, func() error {
		running := p.Running()
		if strings.Contains(p.Log(), text) {
			return nil
		} else if !running {
			return await.Permanent(fmt.Errorf("it has ended: %s", p.Log()))
		}
		return fmt.Errorf("it says %q", p.Log())
	})
}

// startSecureTarget starts three nodes with TLS and a token. It returns the flags that reach them through a follower.
func startSecureTarget(t *testing.T) (f *site.Fixture, side *importSide, to string) {
	const token = "import-test-token"
	f = site.Prepare(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"shards": 2}})
	ca, tokenFile := testca.New(t), filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(tokenFile, []byte(token+"\n"), 0o600))
	cert, key := ca.Issue("broker", f.Site.Host)
	for _, n := range f.Nodes {
		n.Config["tls_cert_file"], n.Config["tls_key_file"] = cert, key
		n.Config["auth_token_digests"] = []string{fmt.Sprintf("%x", sha256.Sum256([]byte(token)))}
	}
	f.Start().AwaitFeatures()
	side = newImportSide(t, f.KafkaAddrs(), kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool}),
		kgo.SASL(plain.Auth{User: "test", Pass: token}.AsMechanism()))
	side.javaLogin = javaLogin(ca, "PLAIN", "plain.PlainLoginModule", "test", token)
	follower := f.Nodes[(f.Leader()+1)%3]
	return f, side, fmt.Sprintf("%s --tls-ca %s --token-file %s", follower.KafkaAddr, ca.File, tokenFile)
}

// fillKafka creates a topic of each kind, and returns the last key of each.
func fillKafka(kafka *importSide) map[string]string {
	c := kafka.client(kgo.ProducerBatchCompression(kgo.NoCompression()))
	last := map[string]string{"trimmed": "k99", "large": "k1", "stamped": "k9", "transactional": "second4"}
	kafka.create("empty", nil)
	kafka.create("trimmed", nil)
	kafka.publish(c, "trimmed", "k", 100, 10)
	kafka.trim("trimmed", 37)
	kafka.commit("lagging", "trimmed", 50)
	kafka.create("large", map[string]*string{"max.message.bytes": new("4194304")})
	kafka.publish(c, "large", "k", 2, 2<<20)
	kafka.create("stamped", map[string]*string{"message.timestamp.type": new("LogAppendTime")})
	kafka.publish(c, "stamped", "k", 10, 10)
	for _, codec := range []string{"gzip", "snappy", "lz4", "zstd"} {
		kafka.create(codec, map[string]*string{"compression.type": &codec})
		kafka.publish(c, codec, "k", 500, 300)
		last[codec] = "k499"
	}
	kafka.create("transactional", nil)
	txn := kafka.client(kgo.TransactionalID("shop"))
	kafka.transact(txn, "first", kgo.TryCommit)
	kafka.transact(txn, "aborted", kgo.TryAbort)
	kafka.transact(txn, "second", kgo.TryCommit)

	kafka.create("compacted", map[string]*string{
		"cleanup.policy": new("compact"), "segment.ms": new("1"), "min.cleanable.dirty.ratio": new("0"),
	})
	kafka.publish(c, "compacted", "k", 30, 100)
	check(kafka.t, c.ProduceSync(kafka.ctx, &kgo.Record{Topic: "compacted", Key: []byte("k7")},
		&kgo.Record{Topic: "compacted", Key: []byte("k29"), Value: []byte("new")}).FirstErr())
	round := 0
	await.Until(kafka.t, "Kafka has compacted", func() error {
		round++
		kafka.publish(c, "compacted", fmt.Sprint("roll", round, "-"), 1, 1)
		last["compacted"] = fmt.Sprint("roll", round, "-0")
		if records := kafka.read("compacted", last["compacted"]); records[7].Offset == 7 || records[28].Offset == 29 {
			return errors.New("the old values are still there")
		}
		return nil
	})
	return last
}

func TestInteropImport_MovesFromKafkaAndBack(t *testing.T) {
	t.Parallel()
	apache, err := jvm.StartKafka(t.Context(), t.TempDir(), map[string]string{
		"auto.create.topics.enable": "false", "log.cleaner.backoff.ms": "200",
		"log.cleaner.dedupe.buffer.size": "2097152", "log.index.size.max.bytes": "65536",
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":           "User:ANONYMOUS",
	})
	check(t, err)
	t.Cleanup(apache.Stop)
	cluster, mortar, to := startSecureTarget(t)
	kafka, page := newImportSide(t, apache.Addr), newImportPage(t, apache.Addr, to)
	_, err = kafka.admin.CreateACLs(kafka.ctx, kadm.NewACLs().Allow("User:shop").Deny("User:intern").Topics("orders.").
		ResourcePatternType(kadm.ACLPatternPrefixed).Operations(kadm.OpWrite))
	check(t, err)
	last := fillKafka(kafka)
	page.expect(0, "acls", "", "shop", "orders.*", "not converted: DENY User:intern")

	t.Log("the importer is killed, and retention passes it")
	producer := kafka.client()
	for _, topic := range []string{"busy", "passed"} {
		kafka.create(topic, nil)
		kafka.publish(producer, topic, "old", 10, 10)
	}
	importer := page.follow()
	awaitImportLog(t, importer, "caught up")
	importer.Kill()
	kafka.publish(producer, "passed", "new", 20, 10)
	kafka.trim("passed", 25)
	last["passed"], last["busy"] = "new19", "end0"
	importer = page.follow()
	awaitImportLog(t, importer, "Kafka removed offsets 10 to 24 of passed/0")

	t.Log("two importers copy a backlog while one of them and the leader are killed")
	second, leader := page.follow(), cluster.Leader()
	for round := range 12 {
		kafka.publish(producer, "busy", fmt.Sprint(round, "-"), 2000, 500)
		switch round {
		case 3:
			mortar.read("busy", "3-1999")
		case 5:
			cluster.Kill(leader)
		case 8:
			importer.Kill()
			importer = page.follow()
		}
	}
	kafka.publish(producer, "busy", "end", 1, 1)
	_, err = kafka.admin.CreatePartitions(kafka.ctx, 1, "empty")
	check(t, err)
	mortar.read("busy", "end0")
	page.expect(0, "verify", "--timeout 2m", "no differences")
	for topic, key := range last {
		want, got := describeImported(kafka.read(topic, key)), describeImported(mortar.read(topic, key))
		if !slices.Equal(got, want) {
			t.Fatalf("%s: got %d messages, want %d:\n%.2000s\n%.2000s", topic, len(got), len(want),
				strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}

	t.Log("the switch")
	txn := kafka.client(kgo.TransactionalID("late"))
	check(t, txn.BeginTransaction())
	kafka.publish(txn, "transactional", "late", 1, 1)
	page.expect(4, "finish", "--watch 100ms", "open transaction")
	check(t, txn.EndTransaction(kafka.ctx, kgo.TryCommit))
	kafka.read("transactional", "late0")
	page.expect(0, "finish", "--watch 100ms")
	page.expect(0, "finish", "--watch 100ms")
	await.True(t, "the importers have ended", func() bool { return !importer.Running() && !second.Running() })
	resumesAt := func(s *importSide, topic, lastKey, want string, opts ...kgo.Opt) {
		t.Helper()
		if got := s.read(topic, lastKey, opts...)[0]; string(got.Key) != want {
			t.Errorf("%s resumes with %s at offset %d, want %s", topic, got.Key, got.Offset, want)
		}
	}
	resumesAt(mortar, "trimmed", "k99", "k50", kgo.ConsumerGroup("lagging"), kgo.DisableAutoCommit())
	stored := kafka.read("transactional", "late0")[7]
	resumesAt(mortar, "transactional", "late0", "second2", kgo.ConsumeResetOffset(kgo.NewOffset().At(stored.Offset)))
	configs, err := mortar.admin.DescribeTopicConfigs(mortar.ctx, "trimmed")
	check(t, err)
	if !slices.ContainsFunc(configs[0].Configs, func(c kadm.Config) bool {
		return c.Key == "retention.ms" && c.MaybeValue() == "604800000"
	}) {
		t.Error("Kafka's default retention was not copied")
	}

	t.Log("going back, first into a topic that refuses a message")
	txn = mortar.client(kgo.TransactionalID("shop"))
	mortar.transact(txn, "here", kgo.TryCommit)
	mortar.transact(txn, "undone", kgo.TryAbort)
	mortar.transact(txn, "again", kgo.TryCommit)
	all := mortar.read("transactional", "again4")
	mortar.commit("billing", "transactional", all[len(all)-3].Offset)
	producer = mortar.client(kgo.ProducerBatchCompression(kgo.NoCompression()))
	mortar.publish(producer, "large", "small", 3, 10)
	mortar.publish(producer, "large", "big", 1, 2<<20)
	limit := func(bytes string) {
		change := []kadm.AlterConfig{{Name: "max.message.bytes", Value: &bytes}}
		_, err := kafka.admin.AlterTopicConfigs(kafka.ctx, change, "large")
		check(t, err)
		await.True(t, "Kafka has the limit", func() bool {
			got, err := kafka.admin.DescribeTopicConfigs(kafka.ctx, "large")
			return err == nil && slices.ContainsFunc(got[0].Configs, func(c kadm.Config) bool {
				return c.Key == "max.message.bytes" && c.MaybeValue() == bytes
			})
		})
	}
	limit("100000")
	page.expect(4, "revert", "--watch 100ms", "raise the topic's max.message.bytes")
	limit("4194304")
	page.expect(0, "revert", "--watch 100ms", "large\t0\t1\ttrue")
	page.expect(0, "revert", "--watch 100ms", "large\t0\t0\ttrue", "transactional\t0\t0\tfalse")
	for topic, key := range map[string]string{"large": "big0", "transactional": "again4"} {
		if !slices.EqualFunc(kafka.read(topic, key), mortar.read(topic, key), func(a, b *kgo.Record) bool {
			return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) && a.Timestamp.Equal(b.Timestamp)
		}) {
			t.Errorf("Kafka does not have each message of %s once", topic)
		}
	}
	resumesAt(kafka, "transactional", "again4", "again2", kgo.ConsumerGroup("billing"), kgo.DisableAutoCommit())
	kafka.publish(kafka.client(), "gzip", "stray", 1, 1)
	page.expect(4, "revert", "--watch 100ms", "another producer has written to gzip/0")
	mortar.publish(producer, "lz4", "expired", 2, 1)
	mortar.trim("lz4", 501)
	page.expect(4, "revert", "--watch 100ms --topic lz4", "already removed offsets 500 to 500")
}

// The source is a second MortarMQ.
func TestInteropImport_WaitsOnAFullDiskAndVerifyFindsPlantedRecords(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mounts.Tmpfs(t, dir, 128)
	f := site.Prepare(t, site.Options{Kafka: true})
	f.Nodes[0].DataDir = filepath.Join(dir, "data")
	f.Start().AwaitFeatures()
	source, mortar := newImportSide(t, startBroker(t, nil).addr), newImportSide(t, f.KafkaAddrs())
	page, producer := newImportPage(t, source.addr, mortar.addr), source.client()
	source.create("transactional", nil)
	source.publish(producer, "transactional", "a", 5, 10)
	page.expect(0, copyBlock, "--once", "transactional\t1\t5\t")

	ballast := filepath.Join(dir, "ballast")
	check(t, os.WriteFile(ballast, make([]byte, 70<<20), 0o600))
	await.Equal(t, "mortarmq_disk_full", 1, func() float64 { return f.Metrics(0).Sum("mortarmq_disk_full") })
	source.publish(producer, "transactional", "b", 5, 10)
	importer := page.follow()
	awaitImportLog(t, importer, "disk is full")
	check(t, os.Remove(ballast))
	awaitImportLog(t, importer, "caught up")
	importer.Kill()
	page.expect(0, "verify", "", "10 messages compared, no differences")

	source.create("passed", nil)
	page.expect(0, copyBlock, "--once")
	source.publish(producer, "passed", "a", 5, 10)
	source.trim("passed", 2)
	page.expect(1, copyBlock, "--once", "lacks 2 offsets")
	_, err := source.admin.CreatePartitions(source.ctx, 1, "passed")
	check(t, err)
	check(t, source.client().ProduceSync(source.ctx, &kgo.Record{Topic: "passed", Partition: 1}).FirstErr())
	var bound kadm.Offsets
	bound.AddOffset("passed", 1, 1, -1)
	deleted, err := kadm.NewClient(source.client()).DeleteRecords(source.ctx, bound)
	check(t, errors.Join(err, deleted.Error()))
	page.expect(1, "finish", "--watch 100ms --topic passed", "offsets 0 to 0 of passed/1", "again to finish anyway")
	page.expect(0, "finish", "--watch 100ms --topic passed")
	page.expect(4, "verify", "--exclude '*'", "sees no topics")

	// Offsets 10 and 11 get messages, and 12 to 16 aborted ones.
	source.publish(producer, "transactional", "c", 2, 10)
	source.transact(source.client(kgo.TransactionalID("shop")), "aborted", kgo.TryAbort)
	mortar.plant(importwire.Entry{Offset: 10, Gap: 1})
	mortar.plant(importwire.Entry{Offset: 11})
	mortar.plant(importwire.Entry{Offset: 12})
	page.expect(1, "verify", "", "\t10\tmissing", "\t11\tchanged", "\t12\textra", "\t13\tend")
	page.expect(4, copyBlock, "--once", "diverged")
}

// plant stores a gap, or a message that the source does not have.
func (s *importSide) plant(e importwire.Entry) {
	var p kmsg.ProduceRequestTopicPartition
	if e.Gap == 0 {
		r := kmsg.Record{Length: 13, Value: []byte("planted")}
		b := kmsg.RecordBatch{Magic: 2, NumRecords: 1, ProducerID: -1, Records: r.AppendTo(nil)}
		b.Length = int32(49 + len(b.Records))
		b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[21:], crc32.MakeTable(crc32.Castagnoli)))
		p.Records = b.AppendTo(nil)
	}
	p.UnknownTags.Set(importwire.Tag, e.Append(nil))
	req := kmsg.NewPtrProduceRequest()
	req.Topics = []kmsg.ProduceRequestTopic{
		{Topic: "transactional", Partitions: []kmsg.ProduceRequestTopicPartition{p}},
	}
	resp, err := req.RequestWith(s.ctx, s.client())
	check(s.t, err)
	check(s.t, kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
}
