//go:build interop

package kafka

import (
	"bufio"
	"os/exec"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestSoakRack_LibrdkafkaOutlivesItsFollower(t *testing.T) {
	ctx, f := longContext(t), site.Prepare(t, site.Options{Nodes: 3, Kafka: true})
	for id, n := range f.Nodes {
		n.Config["rack"] = rackOf(id)
	}
	f.Start().AwaitFeatures()
	follower := (f.Leader() + 1) % harness.ClusterSize
	runCLI(ctx, t, f.Node(f.Leader()), "topics", "create", "orders", "--partitions", "1")

	cmd := exec.CommandContext(ctx, currentPython, "testdata/rack.py", f.KafkaAddrs(), rackOf(follower))
	cmd.Stderr = t.Output()
	stdout, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	defer func() {
		_ = cmd.Process.Kill() // it may have ended with an error
		_ = cmd.Wait()
	}()
	lines, producer, stored := bufio.NewReader(stdout), newClient(t, f.KafkaAddrs()), 0
	passMessage := func() {
		value := strconv.Itoa(stored)
		stored++
		check(t, producer.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte(value)}).FirstErr())
		if line, err := lines.ReadString('\n'); line != value+"\n" {
			t.Fatalf("the consumer printed %q, want %s: %v", line, value, err)
		}
	}
	for _, end := range []func(){func() { f.Stop(follower) }, func() { f.Kill(follower) }} {
		f.Launch(follower)
		f.AwaitHealthy(follower)
		await.True(t, "the follower serves the consumer", func() bool {
			passMessage()
			return f.Metrics(follower).Sum("mortarmq_kafka_follower_fetched_bytes_total") > 0
		})
		end()
		passMessage()
	}
}
