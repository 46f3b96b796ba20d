//go:build interop

package kafka

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// startUnjoined starts two replica groups that are registered, but form no Kafka cluster yet.
func startUnjoined(t *testing.T, nodes int) *oneCluster {
	f := site.Prepare(t, site.Options{Groups: 2, Nodes: nodes, Kafka: true, Controller: true})
	c := &oneCluster{t: t, home: f, second: f.Group(1)}
	c.ctx, c.fail = failable(t)
	f.Start().AwaitFeatures()
	c.second.AwaitFeatures()
	return c
}

// wantCtl repeats a command of mortarctl until it ends with an exit code and has printed all texts.
func (c *oneCluster) wantCtl(line string, code int, texts ...string) {
	c.t.Helper()
	args := append(strings.Fields(line), "--etcd", c.home.Site.Etcd.URL)
	c.await("mortarctl "+line+" has the expected result", func() error {
		stdout, stderr, got := site.Run(c.t, "", site.Program(c.t, "mortarctl"), args...)
		c.t.Logf("mortarctl %s: exit code %d\n%s%s", line, got, stderr, stdout)
		for _, text := range texts {
			if got != code || !strings.Contains(stdout+stderr, text) {
				return fmt.Errorf("want exit code %d and %q", code, text)
			}
		}
		return nil
	})
}

// startPiped starts a program that publishes its input. finish ends the input, and expects the program to succeed.
func (c *oneCluster) startPiped(program string, args ...string) (write func(string), finish func()) {
	cmd := exec.CommandContext(c.ctx, program, args...)
	var stderr strings.Builder
	cmd.Env, cmd.Stderr = site.Environ(), &stderr
	stdin, err := cmd.StdinPipe()
	check(c.t, errors.Join(err, cmd.Start()))
	write = func(text string) {
		_, err := io.WriteString(stdin, text)
		check(c.t, err)
	}
	return write, func() {
		if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
			c.t.Fatalf("%s: %v\n%s", program, err, &stderr)
		}
	}
}

// awaitStored waits until a topic has at least so many messages, and returns their number.
func (c *oneCluster) awaitStored(topic string, least int64) (total int64) {
	admin := c.admin()
	c.await("the messages are stored", func() error {
		ends, err := admin.ListEndOffsets(c.ctx, topic)
		total = 0
		ends.Each(func(end kadm.ListedOffset) { total += end.Offset })
		if total < least {
			err = errors.Join(err, fmt.Errorf("%s has %d of %d", topic, total, least))
		}
		return errors.Join(err, ends.Error())
	})
	return total
}

func TestInteropHome_PlannedChangesNameOrKeepTheirClients(t *testing.T) {
	t.Parallel()
	c := startUnjoined(t, harness.ClusterSize)
	c.ctl("topics create hidden --groups g1")
	follower := (c.home.Leader() + 1) % harness.ClusterSize
	c.home.Stop(follower)
	c.wantCtl("groups set-home g0 --dry-run", 3, fmt.Sprint("start node ", follower))
	c.home.Launch(follower)
	c.home.AwaitHealthy()
	c.wantCtl("groups set-home g0 --dry-run", 0, "would_set", "not in the home: hidden")
	c.wantCtl("groups join-kafka g1", 4, "no replica group is the home")
	c.ctl("groups set-home g0")
	c.ctl("groups join-kafka g1")

	c.createPlain(1, "clicks", "payments")
	transactor := c.client(c.home.KafkaAddrs(), "", kgo.TransactionalID("pay"))
	transact := func() {
		check(t, transactor.BeginTransaction())
		check(t, transactor.ProduceSync(c.ctx, &kgo.Record{Topic: "payments"}).FirstErr())
		check(t, transactor.EndTransaction(c.ctx, kgo.TryCommit))
	}
	transact()
	c.home.Transfer((c.home.Leader() + 1) % harness.ClusterSize)
	c.wantCtl("topics extend payments g1 --adopt --dry-run", 4, `"pay"`, "--force")
	c.wantCtl("topics extend payments g1 --adopt", 4, `"pay"`, "--force")
	c.wantCtl("topics extend payments g1 --adopt --force --dry-run", 0, `"pay"`, "would_extend\t2\tg0:1,g1:1")
	transact()
	c.ctl("topics extend payments g1 --adopt --force")
	c.wantCtl("topics extend payments g1 --adopt --dry-run", 0, "existed")

	write, finish := c.startPiped(site.Program(t, "mortarmq"), "pub", "clicks", "--server", c.home.Addrs())
	write("before\n")
	offsets := kadm.Offsets{}
	offsets.AddOffset("clicks", 0, c.awaitStored("clicks", 1), -1)
	check(t, c.admin().CommitAllOffsets(c.ctx, "billing", offsets))
	runCLI(c.ctx, t, c.home.Node(c.home.Leader()), "groups", "create", "native", "--topic", "clicks", "--from", "latest")
	home := c.home.Node(c.home.Leader())
	runCLI(c.ctx, t, home, "groups", "create", "ledger", "--topic", "clicks", "--ordered")
	c.wantCtl("topics extend clicks g1 --adopt", 4, `the ordered group "ledger" has unfinished messages`)
	c.wantCtl("topics extend clicks g1 --adopt --force --dry-run", 0, "would_extend")
	runCLI(c.ctx, t, home, "groups", "reset", "ledger", "--topic", "clicks", "--to", "latest")
	c.wantCtl("topics extend clicks g1 --adopt --dry-run", 0, `"billing"`, "native connections", "instead of 1")
	c.ctl("topics extend clicks g1 --adopt")
	write(strings.Repeat("after\n", 50))
	finish()
	producer := c.client(c.home.KafkaAddrs(), "", kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for range 50 {
		check(t, producer.ProduceSync(c.ctx, &kgo.Record{Topic: "clicks", Partition: 1}).FirstErr())
	}
	if total := c.awaitStored("clicks", 101); total != 101 {
		t.Errorf("the topic has %d messages, want 101", total)
	}
	consumer := c.client(c.home.KafkaAddrs(), "", kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("clicks"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	for read := 0; read < 100; read += consumer.PollFetches(c.ctx).NumRecords() {
		if c.ctx.Err() != nil {
			t.Fatalf("the Kafka group got %d of 100 messages", read)
		}
	}
	out := harness.Run(t, site.Program(t, "mortarmq"), "sub", "clicks", "--group", "native", "--exit-empty",
		"--server", c.home.Addrs(), "--admin", c.home.Nodes[c.home.Leader()].AdminAddr,
		"--timeout", await.Limit.String())
	if read := strings.Count(out, "\n"); read != 100 {
		t.Errorf("the native group got %d of 100 messages", read)
	}
}

func TestInteropHome_LibrdkafkaContinuesAfterASecondaryIsRestored(t *testing.T) {
	t.Parallel()
	c := startUnjoined(t, 1)
	c.ctl("groups set-home g0")
	c.ctl("groups join-kafka g1")
	c.ctl("topics create orders --partitions 2")
	write, finish := c.startPiped("kcat", "-P", "-E", "-b", c.home.KafkaAddrs(), "-t", "orders", "-p", "1",
		"-X", "enable.idempotence=true")
	// kcat reads its input in blocks, so it may hold back the last line of each write.
	lines := strings.Repeat(strings.Repeat("x", 4999)+"\n", 10)
	write(lines)
	c.awaitStored("orders", 9)
	backup, node := t.TempDir(), c.second.Nodes[0]
	runCLI(c.ctx, t, c.second.Node(0), "backup", backup)
	for _, stored := range []int64{19, 29} {
		write(lines)
		c.awaitStored("orders", stored)
	}

	c.second.Stop(0)
	node.DataDir += "-restored"
	harness.Run(t, site.Program(t, "mortarmq"), "restore", backup, "--data-dir", node.DataDir,
		"--journal-file-bytes=4MiB")
	c.second.Start()
	write(lines) // these wait until the copy has replaced the original
	c.ctl("groups update g1 --restored --server " + c.second.Addrs())
	finish()
	c.awaitStored("orders", 19)
	c.await("the secondary logs the loss once", func() error {
		if n := strings.Count(c.second.Node(0).Log(), "kafka.producer_resumed"); n != 1 {
			return fmt.Errorf("it has logged it %d times", n)
		}
		return nil
	})
}

func TestInteropHome_APreviewThroughASecondaryNamesTheKafkaGroups(t *testing.T) {
	t.Parallel()
	c := startUnjoined(t, 1)
	c.ctl("groups set-home g0")
	c.ctl("groups join-kafka g1")
	c.ctl("topics create orders --partitions 2")
	throughSecondary := func(line string) string {
		args := append(strings.Fields(line), "--server", c.second.Addrs(), "--timeout", await.Limit.String())
		return harness.Run(t, site.Program(t, "mortarmq"), args...)
	}
	offsets := kadm.Offsets{}
	for partition := range int32(2) {
		throughSecondary(fmt.Sprint("pub orders a b c --partition ", partition))
		offsets.AddOffset("orders", partition, 1, -1)
	}
	admin := c.admin()
	c.await("the offsets are committed", func() error { return admin.CommitAllOffsets(c.ctx, "late", offsets) })
	const loss = `Kafka group \"late\" loses 4 unfinished messages`
	if out := throughSecondary("topics purge orders --dry-run --json"); !strings.Contains(out, loss) {
		t.Errorf("the preview is %s", out)
	}
}
