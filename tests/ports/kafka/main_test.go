package kafka

import (
	"context"
	"maps"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const root = "../../.."

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

// longContext is site.Context for a scenario with many failovers, a JVM or a compiler run.
func longContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 4*await.Limit)
	t.Cleanup(cancel)
	return ctx
}

// broker is a standalone mortard with the Kafka listener at addr.
type broker struct {
	*site.Fixture
	t    *testing.T
	ctx  context.Context
	addr string
}

func startBroker(t *testing.T, config map[string]any) *broker {
	t.Helper()
	f := site.Prepare(t, site.Options{Kafka: true, Config: site.Config{"shards": 2}})
	maps.Copy(f.Nodes[0].Config, config)
	f.Start().AwaitFeatures() // tests on the wire do not retry
	return &broker{f, t, site.Context(t), f.KafkaAddrs()}
}

func startCluster(t *testing.T) *site.Fixture {
	t.Helper()
	f := site.Start(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"shards": 2}})
	f.AwaitFeatures()
	return f
}

// cli runs mortarmq and returns its standard output.
func (b *broker) cli(args ...string) string {
	b.t.Helper()
	return runCLI(b.ctx, b.t, b.Broker(), args...)
}

func runCLI(ctx context.Context, t *testing.T, d *harness.Daemon, args ...string) string {
	t.Helper()
	args = append(args, "--server", d.ClientAddr, "--admin", d.AdminAddr, "--timeout", await.Limit.String())
	return output(t, exec.CommandContext(ctx, site.Program(t, "mortarmq"), args...))
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr, cmd.WaitDelay = &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd.Args, err, out, &stderr)
	}
	return string(out)
}

func (b *broker) createTopic(name string, partitions int) {
	b.t.Helper()
	b.cli("topics", "create", name, "--partitions", strconv.Itoa(partitions))
}

func newClient(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(addr, ",")...))...)
	check(t, err)
	t.Cleanup(c.Close)
	return c
}

// committed returns the sum of a group's offsets.
func (b *broker) committed(group string) (sum int64) {
	b.t.Helper()
	c := newClient(b.t, b.addr)
	defer c.Close()
	offsets, err := kadm.NewClient(c).FetchOffsets(b.ctx, group)
	check(b.t, err)
	check(b.t, offsets.Error())
	offsets.Each(func(o kadm.OffsetResponse) { sum += max(o.At, 0) })
	return sum
}
