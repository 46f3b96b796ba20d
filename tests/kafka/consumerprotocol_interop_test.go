//go:build interop

package kafka

import (
	"context"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

// Java, librdkafka and franz-go share one group. Each has a partition, so each must keep committing.
func TestInteropConsumerProtocol_ThreeClientsThroughChangesOfLeader(t *testing.T) {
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
classic again: [4, 4], 38 records, Classic range
range: [4, 4], 46 records, Consumer range
ranges: [a-0, a-1, a-2, c-0] [a-3, a-4, a-5, c-1]
duplicate instance: UnreleasedInstanceIdException
static restart: [4, 4], 54 records, Consumer range
same epoch: true
transaction: aborted 5, committed 3
unknown assignor: UnsupportedAssignorException
invalid pattern: InvalidRegularExpression
list: GROUP TYPE STATE tour Consumer Stable
describe: true
delete with members: true
reset: 1
delete: 0 groups
`

func TestInteropConsumerProtocol_JavaSeesTheSameAsOnKafka(t *testing.T) {
	t.Parallel()
	java, err := jvm.Compile(t.Context(), "testdata/ConsumerTour.java")
	check(t, err)
	for name, start := range map[string]func(*testing.T) string{
		"MortarMQ": func(t *testing.T) string { return startCluster(t).KafkaAddrs() },
		"Kafka": func(t *testing.T) string {
			k, err := jvm.StartKafka(t.Context(), t.TempDir(), map[string]string{
				"group.consumer.heartbeat.interval.ms": "500", "group.consumer.min.heartbeat.interval.ms": "500",
			})
			check(t, err)
			t.Cleanup(k.Stop)
			return k.Addr
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := output(t, java.Command(longContext(t), start(t))); got != consumerTour {
				t.Errorf("got\n%swant\n%s", got, consumerTour)
			}
		})
	}
}
