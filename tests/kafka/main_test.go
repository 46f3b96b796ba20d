package kafka

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	root = "../.."
	// hangTimeout ends a test that makes no progress, so that the failure shows the broker's log.
	hangTimeout = 4 * time.Minute
)

// binaries is the directory with mortard and mortarmq.
var binaries = os.Getenv(harness.BinariesVariable)

func TestMain(m *testing.M) {
	if binaries == "" {
		dir, err := os.MkdirTemp("", "mortarmq-kafka")
		if err != nil {
			panic(err)
		}
		defer os.RemoveAll(dir)
		if out, err := exec.Command("go", "build", "-C", root, "-o", dir, "./cmd/...").CombinedOutput(); err != nil {
			panic(fmt.Sprintf("go build: %v\n%s", err, out))
		}
		binaries = dir
	}
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func patiently(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

// eventually polls until done returns true.
func eventually(ctx context.Context, t *testing.T, what string, done func() bool) {
	t.Helper()
	for !done() {
		select {
		case <-ctx.Done():
			t.Fatalf("waiting until %s: %v", what, context.Cause(ctx))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// broker is a standalone mortard with the Kafka listener at addr.
type broker struct {
	*harness.Daemon
	t       *testing.T
	ctx     context.Context
	addr    string
	options harness.Options
}

func startBroker(t *testing.T, config map[string]any) *broker {
	t.Helper()
	b := &broker{t: t, ctx: patiently(t, hangTimeout), addr: harness.LastingAddr()}
	b.options = harness.Options{
		Binary: filepath.Join(binaries, "mortard"), DataDir: filepath.Join(t.TempDir(), "data"),
		Kafka: true, KafkaAddr: b.addr, Config: map[string]any{"journal_file_bytes": 8 << 20, "shards": 2},
	}
	maps.Copy(b.options.Config, config)
	b.start()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(b.Log())
		}
		b.EndScenario(t)
	})
	// Until then a new broker returns retriable errors, and tests on the wire do not retry.
	eventually(b.ctx, t, "the feature level is committed", func() bool { return strings.Contains(b.Log(), "feature.finalized") })
	return b
}

func (b *broker) start() {
	b.t.Helper()
	var err error
	b.Daemon, err = harness.Start(b.ctx, b.options)
	check(b.t, err)
}

// crash kills the broker and starts it again.
func (b *broker) crash() {
	b.t.Helper()
	b.Kill()
	b.start()
}

// cli runs mortarmq and returns its standard output.
func (b *broker) cli(args ...string) string {
	b.t.Helper()
	return runCLI(b.ctx, b.t, b.Daemon, args...)
}

func runCLI(ctx context.Context, t *testing.T, d *harness.Daemon, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(ctx, filepath.Join(binaries, "mortarmq"), append(args, "--server", d.ClientAddr, "--admin", d.AdminAddr)...)
	return output(t, cmd)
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
