package remedies

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

const (
	month = 30 * 24 * time.Hour
	// The topic orders has two fillings of fresh messages, and then one with a delay.
	filling    = 100
	delayedSeq = 2*filling + 1
	delay      = 4 * time.Hour

	// The topic spare is on the other shard. Remedies that give up messages take them from there.
	ordersDir = "topics/2/0"
	spareDir  = "shard-1/topics/1/0"
)

// fillingText is larger than a segment.
var fillingText = strings.Repeat(strings.Repeat("x", 1000)+"\n", filling)

// broker is a standalone broker or a cluster. Its files are those of node 0.
type broker struct {
	*site.Fixture
	t     *testing.T
	dueAt time.Time
	// checks counts the calls of awaitRetention.
	checks int
}

func prepare(t *testing.T, nodes int) *broker {
	config := site.Config{"shards": 2, "segment_max_bytes": 64 << 10}
	return &broker{Fixture: site.Prepare(t, site.Options{Nodes: nodes, Config: config}), t: t}
}

// stopped returns a standalone broker that was filled and stopped. Its clock was corrected by a month meanwhile, so
// half of its fresh messages look older than their retention if a remedy loses that step.
func stopped(t *testing.T) *broker {
	b := prepare(t, 1)
	b.storeTime(-month, 0)
	b.fill(func() { b.cli("", "broker accept-clock") })
	b.Stop(0)
	return b
}

// storeTime writes the record of a broker whose time and boot clock differed from the host's. Its next start sees the
// same as after a step of those clocks.
func (b *broker) storeTime(wallShift, bootShift time.Duration) {
	source, bootID := wallclock.System()
	now, wall := source()
	record, err := (&wallclock.Record{Time: wall + wallShift, Monotonic: now + bootShift, BootID: bootID}).Encode()
	harness.Check(b.t, err)
	b.write("clock.json", record)
}

// fill starts the broker and publishes its messages. A consumer group finishes the fresh ones, so only their age
// protects them.
func (b *broker) fill(halfway func()) {
	b.Start().AwaitFeatures()
	b.cli("", "topics create spare --partitions 1")
	b.cli("", "topics create orders --partitions 1 --retention 6h")
	b.publish("orders")
	halfway()
	b.publish("orders")
	b.publish("spare")
	b.cli("", fmt.Sprint("pub orders later --delay ", delay))
	b.cli("", fmt.Sprint("sub orders --group workers --count ", 2*filling))
	b.dueAt = b.trace("orders", delayedSeq).DueAt
	if off := time.Until(b.dueAt) - delay; off.Abs() > time.Hour {
		b.t.Fatalf("the delayed message is due %v from its time", off)
	}
}

// publish sends a filling in several batches, so that it closes a segment.
func (b *broker) publish(topic string) {
	const parts = 4
	for range parts {
		b.cli(fillingText[:len(fillingText)/parts], "pub "+topic)
	}
}

func (b *broker) run(stdin, line string) (stdout, stderr string, code int) {
	args := append(strings.Fields(line), "--server", b.Addrs(), "--admin", b.AdminAddrs())
	return site.Run(b.t, stdin, site.Program(b.t, "mortarmq"), append(args, "--timeout", await.Limit.String())...)
}

func (b *broker) cli(stdin, line string) string {
	b.t.Helper()
	stdout, stderr, code := b.run(stdin, line)
	if code != 0 {
		b.t.Fatalf("%s: exit status %d: %s", line, code, stderr)
	}
	return stdout
}

func (b *broker) count(topic string) int {
	b.t.Helper()
	return strings.Count(b.cli("", "sub --exit-empty "+topic), "\n")
}

func (b *broker) trace(topic string, sequence uint64) client.MessageTrace {
	b.t.Helper()
	c := site.Dial(b.t, b.Addrs())
	defer c.Close()
	trace, err := c.Trace(site.Context(b.t), topic, 0, sequence, client.TraceOptions{})
	harness.Check(b.t, err)
	return trace
}

// awaitRetention returns once retention has trimmed a new topic, and so has also examined the others.
func (b *broker) awaitRetention() {
	b.checks++
	topic := fmt.Sprint("trimmed", b.checks)
	b.cli("", "topics create --partitions 1 "+topic)
	b.cli(fillingText, "pub "+topic)
	b.cli(fillingText, "pub "+topic)
	limit := 0
	await.True(b.t, "retention trims "+topic, func() bool {
		limit++ // each change starts a check
		b.cli("", fmt.Sprintf("topics update %s --retention-bytes %d", topic, limit))
		return b.trace(topic, 1).Removed
	})
}

// verify starts the broker, and checks that the fresh messages remain and the delayed one still waits.
func (b *broker) verify() {
	b.t.Helper()
	b.Start()
	b.awaitRetention()
	if b.trace("orders", 1).Removed {
		b.t.Fatal("fresh messages were removed")
	}
	if b.cli("", fmt.Sprint("sub orders --count ", 2*filling)) != fillingText+fillingText {
		b.t.Error("the fresh messages have changed")
	}
	got := b.trace("orders", delayedSeq)
	if !got.DueAt.Equal(b.dueAt) || len(got.Groups) != 1 || got.Groups[0].State.String() != "delayed" ||
		got.Groups[0].At.Sub(b.dueAt).Abs() > time.Minute {
		b.t.Errorf("the delayed message is %+v, want it to wait until %v", got, b.dueAt)
	}
}

// wantRefusal checks that the broker does not start, and why. It returns the log.
func (b *broker) wantRefusal(reason string) string {
	b.t.Helper()
	d, err := harness.Launch(b.Nodes[0].Options)
	harness.Check(b.t, err)
	defer d.Kill()
	select {
	case <-d.Exited():
	case <-time.After(await.Limit):
		b.t.Fatal("the broker has not refused to start")
	}
	if !strings.Contains(d.Log(), reason) {
		b.t.Fatalf("the refusal lacks %q:\n%s", reason, d.Log())
	}
	return d.Log()
}

func (b *broker) path(name string) string { return filepath.Join(b.Nodes[0].DataDir, name) }

func (b *broker) read(name string) []byte {
	b.t.Helper()
	data, err := os.ReadFile(b.path(name))
	harness.Check(b.t, err)
	return data
}

func (b *broker) write(name string, data []byte) {
	b.t.Helper()
	harness.Check(b.t, os.MkdirAll(filepath.Dir(b.path(name)), 0o750))
	harness.Check(b.t, os.WriteFile(b.path(name), data, 0o600))
}

// glob returns the names in the data directory that match, once there is one.
func (b *broker) glob(pattern string) (names []string) {
	b.t.Helper()
	await.True(b.t, pattern+" exists", func() bool {
		names, _ = filepath.Glob(b.path(pattern)) // the patterns are valid
		return len(names) > 0
	})
	for i := range names {
		names[i] = strings.TrimPrefix(names[i], b.path("")+"/")
	}
	return names
}

func (b *broker) remove(pattern string) {
	b.t.Helper()
	for _, name := range b.glob(pattern) {
		harness.Check(b.t, os.RemoveAll(b.path(name)))
	}
}

// damage inverts the byte in the middle of a file, and returns its offset.
func (b *broker) damage(name string) int {
	data := b.read(name)
	data[len(data)/2] ^= 0xff
	b.write(name, data)
	return len(data) / 2
}
