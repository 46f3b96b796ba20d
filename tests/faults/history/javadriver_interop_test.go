//go:build interop

package history

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// The checker trusts a driver's "acked". A refused fetch that names the new leader makes Java's consumer validate its
// position, and meanwhile commitSync without arguments skips that partition and succeeds.
func TestInteropJavaDriver_ConfirmsOnlyStoredCommitsAfterATransfer(t *testing.T) {
	t.Parallel()
	// The driver polls 50 records at a time, so the last 10 are still buffered at the transfer.
	const firstPoll, messages = 50, 60
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	programs := sharedPrograms(t)
	cluster, err := harness.NewCluster(harness.ClusterOptions{Binary: programs.Broker, Dir: t.TempDir(), Kafka: true})
	harness.Check(t, err)
	defer cluster.Close()
	harness.Check(t, cluster.Start(ctx))
	harness.Check(t, cluster.AwaitHealthy(ctx))
	mortarmq := func(args ...string) {
		args = append(args, "--server", cluster.Addrs(), "--admin", cluster.AdminAddrs())
		harness.Run(t, programs.path("mortarmq"), args...)
	}
	mortarmq("topics", "create", topic, "--partitions", "1")
	mortarmq(append([]string{"pub", topic}, strings.Fields(strings.Repeat("job ", messages))...)...)

	consumer := startJavaConsumer(ctx, t, programs, cluster.KafkaAddrs())
	for token := range messages {
		consumer.await(fmt.Sprint("job ", token))
		switch token {
		case 0:
			leader, err := cluster.Leader(ctx)
			harness.Check(t, err)
			mortarmq("leader", "transfer", fmt.Sprint((leader+1)%harness.ClusterSize))
		case firstPoll:
			// The second poll has sent a fetch to the former leader. Let the heartbeat thread read the refusal.
			time.Sleep(2 * time.Second)
		}
		_, err := fmt.Fprintln(consumer.commands, "ack", token)
		harness.Check(t, err)
	}
	consumer.await(fmt.Sprint("acked ", messages-1))
	consumer.kill() // before its next poll can commit again

	if got := committedOffset(ctx, t, cluster.KafkaAddrs()); got != messages {
		t.Errorf("the driver confirmed %d messages, but the committed offset is %d", messages, got)
	}
}

// javaConsumer is a running Java driver, the only member of javaGroup.
type javaConsumer struct {
	t        *testing.T
	commands io.Writer
	lines    *bufio.Scanner
	kill     func()
}

const javaGroup = "readers"

func startJavaConsumer(ctx context.Context, t *testing.T, programs *Programs, servers string) *javaConsumer {
	program, err := jvm.Compile(ctx, programs.path("Driver.java"))
	harness.Check(t, err)
	ctx, kill := context.WithCancel(ctx)
	cmd := program.Command(ctx, "consume", "server="+servers, "topic="+topic, "group="+javaGroup, "assignor=range")
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	harness.Check(t, err)
	stdout, err := cmd.StdoutPipe()
	harness.Check(t, err)
	harness.Check(t, cmd.Start())
	t.Cleanup(func() {
		kill()
		_ = cmd.Wait() // it reports the kill
	})
	return &javaConsumer{t: t, commands: stdin, lines: bufio.NewScanner(stdout), kill: kill}
}

// await skips the driver's lines until one begins with the given fields.
func (c *javaConsumer) await(fields string) {
	c.t.Helper()
	for c.lines.Scan() {
		if strings.HasPrefix(c.lines.Text()+" ", fields+" ") {
			return
		}
	}
	c.t.Fatalf("the driver ended before it printed %q", fields)
}

// committedOffset returns the offset of javaGroup in the topic's first partition.
func committedOffset(ctx context.Context, t *testing.T, servers string) int64 {
	c, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(servers, ",")...))
	harness.Check(t, err)
	defer c.Close()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.Topics = javaGroup, []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}}
	resp, err := req.RequestWith(ctx, c)
	harness.Check(t, err)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		t.Fatalf("OffsetFetch has no offset: %+v", resp)
	}
	return resp.Topics[0].Partitions[0].Offset
}
