//go:build interop

package kafka

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

const connectPOM = "tests/ports/kafka/testdata/connect.pom.xml"

// readPause paces a wait that starts a consumer for each check.
const readPause = 500 * time.Millisecond

// launcher returns a function that starts a Java application for pipeline.run. The test fails if it ends by itself.
func (p *pipeline) launcher(app jvm.Program, args ...string) func() (kill func()) {
	p.logPath = filepath.Join(p.t.ArtifactDir(), "application.log")
	log, err := os.Create(p.logPath)
	check(p.t, err)
	p.t.Cleanup(func() {
		if text, _ := os.ReadFile(log.Name()); p.t.Failed() {
			p.t.Logf("the end of the application's log:\n%s", text[max(0, len(text)-32<<10):])
		}
		_ = log.Close()
	})
	return func() func() {
		alive, kill := context.WithCancel(p.ctx)
		cmd := app.Command(alive, args...)
		cmd.Stdout, cmd.Stderr = log, log
		exited := make(chan struct{})
		go func() {
			defer close(exited)
			if err := cmd.Run(); alive.Err() == nil {
				p.fail(fmt.Errorf("the application ended with %v: %w", cmd.ProcessState, err))
			}
		}()
		return func() {
			kill()
			<-exited
		}
	}
}

// withBothProtocols runs an application's test with each transaction protocol. The application connects to addrs.
func withBothProtocols(t *testing.T, test func(t *testing.T, p *pipeline, addrs string)) {
	for _, protocol := range []txnProtocol{originalProtocol, protocolV2} {
		t.Run(string(protocol), func(t *testing.T) { withProtocol(t, protocol, test) })
	}
}

func withProtocol(t *testing.T, protocol txnProtocol, test func(t *testing.T, p *pipeline, addrs string)) {
	t.Parallel()
	p := newPipeline(t)
	p.cluster.AwaitFeatures()
	relay := startRelay(t, p.cluster.KafkaAddrs(), protocol)
	test(t, p, relay.addrs)
	relay.checkProtocol()
}

// awaitPurge waits until the start of a partition of the topic has moved.
func (p *pipeline) awaitPurge(topic string) {
	check(p.t, await.Poll(p.ctx, topic+" is purged", func() error {
		moved := false
		starts, _ := p.admin.ListStartOffsets(p.ctx, topic)
		starts.Each(func(o kadm.ListedOffset) { moved = moved || o.Offset > 0 })
		if !moved {
			return fmt.Errorf("it starts at %v", starts)
		}
		return nil
	}))
}

// awaitCompaction waits until a partition of the topic has lost its first message.
func (p *pipeline) awaitCompaction(topic string) {
	check(p.t, await.Poll(p.ctx, topic+" is compacted", func() error {
		c := newClient(p.t, p.cluster.KafkaAddrs(), persistent(kgo.ConsumeTopics(topic))...)
		defer c.Close()
		if records := c.PollFetches(p.ctx).Records(); len(records) > 0 && records[0].Offset > 0 {
			return nil
		}
		time.Sleep(readPause)
		return errors.New("it still has offset 0")
	}))
}

func TestInteropStreams_CountsExactlyOnceThroughKills(t *testing.T) {
	withProtocol(t, protocolV2, countThroughKills)
}

func TestSoakStreams_CountsExactlyOnceWithTheOriginalProtocol(t *testing.T) {
	withProtocol(t, originalProtocol, countThroughKills)
}

// The counts are in memory, so the second process restores them from the changelog, which is compacted by then. It also
// has another transactional id, so the first one's transaction has to time out.
func countThroughKills(t *testing.T, p *pipeline, addrs string) {
	app, err := jvm.Compile(p.ctx, "testdata/ExactCount.java")
	check(t, err)
	p.beforeKill = func() {
		p.awaitCompaction("count-counts-changelog")
		p.awaitPurge("count-counts-repartition")
	}
	p.run(1, p.launcher(app, addrs, t.TempDir()))
	log, err := os.ReadFile(p.logPath)
	check(t, err)
	if refusal := regexp.MustCompile(`.*ERROR.*DeleteRecords.*`).Find(log); refusal != nil {
		t.Errorf("a purge was refused: %s", refusal)
	}
}

func TestSoakConnect_CopiesAFileExactlyOnceThroughKills(t *testing.T) {
	t.Parallel()
	withBothProtocols(t, copyFileThroughKills)
}

func copyFileThroughKills(t *testing.T, p *pipeline, addrs string) {
	worker, err := jvm.CompileWith(p.ctx, connectPOM, "testdata/FileSource.java")
	check(t, err)
	file, err := os.Create(filepath.Join(t.TempDir(), "lines"))
	check(t, err)
	defer file.Close()
	p.feed = func(_, value string) {
		if _, err := file.WriteString(value + "\n"); err != nil {
			p.fail(err)
		}
	}
	p.run(1, p.launcher(worker, addrs, harness.LastingAddr(), file.Name()))
}

func TestSoakTransactionsTool_ListsDescribesAndAborts(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 1)
	c := newClient(t, b.addr, kgo.TransactionalID("stuck"), kgo.TransactionTimeout(await.Limit))
	check(t, c.BeginTransaction())
	check(t, c.ProduceSync(b.ctx, &kgo.Record{Topic: "orders"}).FirstErr())
	producer, _, err := c.ProducerID(b.ctx)
	check(t, err)
	tool, err := jvm.Tool("org.apache.kafka.tools.TransactionsCommand")
	check(t, err)
	for _, step := range [][2]string{
		{"describe-producers --topic orders --partition 0", `PRODUCER\s+0\s.*\s0\s*$`},
		{"describe --transactional-id stuck", `stuck\s+PRODUCER\s+0\s+Ongoing\s.*orders-0`},
		{"abort --topic orders --partition 0 --start-offset 0", `^$`},
		{"list", `stuck\s+0\s+PRODUCER\s+CompleteAbort`},
	} {
		out, err := tool.Output(b.ctx, append([]string{"--bootstrap-server", b.addr}, strings.Fields(step[0])...)...)
		check(t, err)
		want := strings.ReplaceAll(step[1], "PRODUCER", strconv.FormatInt(producer, 10))
		if !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s printed\n%s", step[0], out)
		}
	}
}

func TestSoakFlink_SinksExactlyOnceThroughKills(t *testing.T) {
	// They find the transactions of a killed job by probing ids and by listing them.
	for _, naming := range []string{"INCREMENTING", "POOLING"} {
		t.Run(naming, func(t *testing.T) {
			p := newPipeline(t)
			job, err := jvm.CompileWith(p.ctx, "tests/ports/kafka/testdata/flink.pom.xml", "testdata/FlinkCopy.java")
			check(t, err)
			p.run(*soakRounds, p.launcher(job, p.cluster.KafkaAddrs(), t.TempDir(), naming))
		})
	}
}

func TestSoakSpring_CopiesExactlyOnceThroughKills(t *testing.T) {
	p := newPipeline(t)
	app, err := jvm.CompileWith(p.ctx, "tests/ports/kafka/testdata/spring.pom.xml", "testdata/SpringCopy.java")
	check(t, err)
	p.run(*soakRounds, p.launcher(app, p.cluster.KafkaAddrs()))
}

var soakRounds = flag.Int("rounds", 3, "how often the soak tests kill their application")
