//go:build interop

package kafka

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Java, librdkafka and franz-go share one group. Each has a partition, so each must keep committing.
func TestSoakConsumerProtocol_ThreeClientsThroughChangesOfLeader(t *testing.T) {
	t.Parallel()
	java, err := jvm.Compile(t.Context(), "testdata/DefaultConsumer.java")
	check(t, err)
	ctx, g := startSteadyGroup(t)
	librdkafka, err := site.StartProcess(exec.Command(currentPython, "testdata/defaultconsumer.py", g.addrs),
		filepath.Join(t.TempDir(), "librdkafka.log"))
	check(t, err)
	librdkafka.EndWith(t)
	g.consumeWithDefaults(ctx)
	whileRunning(ctx, t, java, []string{g.addrs}, func(ctx context.Context) {
		g.awaitConsumers(ctx, 3)
		g.awaitCommits(ctx, "at first")
		g.survive(ctx, func() string { return g.awaitConsumers(ctx, 3) }, "transfer", "kill")
	})
	check(t, context.Cause(ctx))
}

const consumerTour = `uniform: [4, 4], 8 records, Consumer uniform
added partitions: [5, 5], 18 records, Consumer uniform
new topic: [6, 6], 30 records, Consumer uniform
one classic member: [6, 6], 42 records, Consumer uniform
classic again: [4, 4], 50 records, Classic range
one converted member: [4, 4], 58 records, Consumer range
range: [4, 4], 66 records, Consumer range
ranges: [a-0, a-1, a-2, c-0] [a-3, a-4, a-5, c-1]
duplicate instance: UnreleasedInstanceIdException
static restart: [4, 4], 74 records, Consumer range
same epoch: true
transaction: aborted 5, committed 3
unknown assignor: UnsupportedAssignorException
invalid pattern: InvalidRegularExpression
list: GROUP TYPE STATE tour Consumer Stable
describe: true
delete with members: true
reset: 1
delete: 0 groups
two services: [2, 2], 4 records, Consumer uniform
topics: [d-0, d-1] [e-0, e-1]
`

// The scenarios share one Kafka, because starting it takes longer than they do.
func TestInteropClients_SeeTheSameAsOnKafka(t *testing.T) {
	t.Parallel()
	java, err := jvm.Compile(t.Context(), "testdata/ConsumerTour.java")
	check(t, err)
	scenarios := func(t *testing.T, addrs string, transfer func(*testing.T)) {
		t.Run("consumer protocol", func(t *testing.T) {
			if got := output(t, java.Command(longContext(t), addrs)); got != consumerTour {
				t.Errorf("got\n%swant\n%s", got, consumerTour)
			}
		})
		t.Run("librdkafka exactly once", func(t *testing.T) { copyThroughTransfers(t, addrs, transfer) })
	}
	t.Run("MortarMQ", func(t *testing.T) {
		t.Parallel()
		f := startCluster(t)
		scenarios(t, f.KafkaAddrs(), func(t *testing.T) {
			f.Transfer((f.Leader() + 1) % harness.ClusterSize)
			f.AwaitHealthy()
		})
	})
	t.Run("Kafka", func(t *testing.T) {
		t.Parallel()
		k, err := jvm.StartKafka(t.Context(), t.TempDir(), map[string]string{
			"group.consumer.heartbeat.interval.ms": "500", "group.consumer.min.heartbeat.interval.ms": "500",
		})
		check(t, err)
		t.Cleanup(k.Stop)
		scenarios(t, k.Addr, func(*testing.T) {}) // it has one node
	})
}

// copyThroughTransfers runs an exactly-once loop on librdkafka, which must commit again after each transfer.
func copyThroughTransfers(t *testing.T, addrs string, transfer func(*testing.T)) {
	const transfers = 8
	cmd := exec.CommandContext(longContext(t), currentPython, "testdata/exactlyonce.py", addrs)
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	check(t, err)
	stdout, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	defer func() {
		_ = cmd.Process.Kill() // it has ended, unless the test has failed
		_ = cmd.Wait()
	}()
	lines := bufio.NewReader(stdout)
	for i := range transfers + 1 {
		if i > 0 {
			transfer(t)
		}
		_, err := fmt.Fprintln(stdin)
		check(t, err)
		if line, err := lines.ReadString('\n'); line != "copied\n" {
			t.Fatalf("after %d transfers the loop printed %q: %v", i, line, err)
		}
	}
	check(t, stdin.Close())
	const want = "each number once: True all committed: True\n"
	if got, err := io.ReadAll(lines); string(got) != want {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}
