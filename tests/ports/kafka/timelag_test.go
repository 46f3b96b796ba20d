package kafka

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// period is the time within which a message was stored.
type period struct{ from, to time.Time }

// awaitTimeLag waits until the command lists two groups, both with the age of a message from the period.
func awaitTimeLag(t *testing.T, f *site.Fixture, stored period) {
	t.Helper()
	await.Until(t, "both groups have a time lag", func() error {
		least := time.Since(stored.to).Milliseconds() - clockSlack.Milliseconds()
		out, problem, _ := site.Run(t, "", site.Program(t, "mortarmq"),
			"groups", "list", "--json", "--admin", f.AdminAddrs())
		most := time.Since(stored.from).Milliseconds() + clockSlack.Milliseconds()
		var groups []struct {
			LagMs *int64 `json:"lag_ms"`
		}
		if err := json.Unmarshal([]byte(out), &groups); err != nil || len(groups) != 2 {
			return fmt.Errorf("got %s%s", out, problem)
		}
		for _, g := range groups {
			if g.LagMs == nil || *g.LagMs < least || *g.LagMs > most {
				return fmt.Errorf("got %s, want %d to %d ms", out, least, most)
			}
		}
		return nil
	})
}

// clockSlack allows for rounding, and for the nodes' agreement on the time.
const clockSlack = 50 * time.Millisecond

func TestTimeLag_UsesTheBrokersClockAndSurvivesAFailoverAndARestart(t *testing.T) {
	t.Parallel()
	f, ctx := startCluster(t), site.Context(t)
	cli := func(args string) { runCLI(ctx, t, f.Node(f.Leader()), strings.Fields(args)...) }
	cli("topics create orders --partitions 1")
	cli("groups create native --topic orders")
	commit := func(offset int64) {
		admin, offsets := kadm.NewClient(newClient(t, f.KafkaAddrs())), kadm.Offsets{}
		offsets.AddOffset("orders", 0, offset, -1)
		await.Until(t, "the offset is committed", func() error { return admin.CommitAllOffsets(ctx, "kafka", offsets) })
	}
	commit(0)
	producer := newClient(t, f.KafkaAddrs(), kgo.TransactionalID("shop"))
	produce := func(clockError time.Duration, end kgo.TransactionEndTry) (stored period) {
		check(t, producer.BeginTransaction())
		stored.from = time.Now()
		record := &kgo.Record{Topic: "orders", Timestamp: stored.from.Add(clockError)}
		check(t, producer.ProduceSync(ctx, record).FirstErr())
		stored.to = time.Now()
		check(t, producer.EndTransaction(ctx, end))
		return stored
	}
	produce(0, kgo.TryAbort)
	time.Sleep(time.Second) // so that the ages differ
	stored := produce(-365*24*time.Hour, kgo.TryCommit)
	produce(30*time.Minute, kgo.TryCommit)

	first := f.Leader()
	second, third := (first+1)%3, (first+2)%3
	awaitTimeLag(t, f, stored)
	if strings.Contains(string(f.Metrics(second)), "group_lag_seconds{") {
		t.Error("a follower reports a time lag")
	}
	f.Restart(second) // it then has the messages only on disk
	f.AwaitHealthy()
	f.Transfer(second)
	awaitTimeLag(t, f, stored)
	f.Node(second).Kill()
	awaitTimeLag(t, f, stored)

	commit(3)
	leader := f.Leader(first, third)
	runCLI(ctx, t, f.Node(leader), "groups", "reset", "native", "--topic", "orders", "--to", "latest")
	for _, line := range []string{
		`mortarmq_group_lag_seconds{group="native",topic="orders"} 0`,
		`mortarmq_kafka_group_lag_seconds{group="kafka",topic="orders"} 0`,
	} {
		if !strings.Contains(string(f.Metrics(leader)), line+"\n") {
			t.Errorf("/metrics lacks %s", line)
		}
	}
}

func TestTimeLag_CoversAddedPartitionsAFullDiskAndARestore(t *testing.T) {
	t.Parallel()
	disk, backup := t.TempDir(), t.TempDir()
	mounts.Tmpfs(t, disk, 256)
	f, ctx := site.Prepare(t, site.Options{Kafka: true}), site.Context(t)
	f.Nodes[0].DataDir = filepath.Join(disk, "data")
	f.Start().AwaitFeatures()
	cli := func(args string) { runCLI(ctx, t, f.Broker(), strings.Fields(args)...) }
	cli("topics create orders --partitions 1")
	cli("groups create native --topic orders")
	cli("topics update orders --partitions 2 --yes")
	c, offsets := newClient(t, f.KafkaAddrs(), kgo.RecordPartitioner(kgo.ManualPartitioner())), kadm.Offsets{}
	offsets.AddOffset("orders", 1, 0, -1)
	check(t, kadm.NewClient(c).CommitAllOffsets(ctx, "kafka", offsets))
	stored := period{from: time.Now()}
	check(t, c.ProduceSync(ctx, &kgo.Record{Topic: "orders", Partition: 1}).FirstErr())
	stored.to = time.Now()
	time.Sleep(time.Second) // so that a lag of 0 is wrong
	awaitTimeLag(t, f, stored)
	cli("backup " + backup)

	f.Stop(0)
	mounts.Fill(t, disk, 8<<20)
	f.Launch(0)
	awaitTimeLag(t, f, stored)

	f.Kill()
	f.Nodes[0].DataDir = filepath.Join(t.TempDir(), "restored")
	harness.Run(t, site.Program(t, "mortarmq"), "restore", backup, "--data-dir", f.Nodes[0].DataDir,
		"--journal-file-bytes=4MiB")
	f.Start()
	awaitTimeLag(t, f, stored)
}
