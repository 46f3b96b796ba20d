//go:build interop

package kafka

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A library's program reads the lines "start ROLE SERVERS TOPIC GROUP" and "stop ROLE". It prints "ROLE VALUE" for each
// acknowledgement or delivery, "failed ROLE ERROR", and "stopped ROLE". A producer sends ten messages a second.

// role is a kind of client.
type role string

const producerRole, consumerRole, workerRole role = "producer", "consumer", "worker"

// readerRole is a consumer that assigns itself partition 0.
const readerRole role = "reader"

var allRoles = []role{producerRole, consumerRole, workerRole}

// olderLibrdkafkas compare epochs in their own ways. 2.3 stops at an epoch that falls, and 2.6 also at one that stays
// the same for another leader.
var olderLibrdkafkas = []string{"librdkafka-2.3.0", "librdkafka-2.6.1"}

// clientLibrary is the clients of one Kafka library, and what they have reported.
type clientLibrary struct {
	name    string
	roles   []role
	command func(line string)

	mu       sync.Mutex
	values   map[role]map[string]bool
	running  map[role]bool
	failures []string
}

func newLibrary(name string, roles ...role) *clientLibrary {
	return &clientLibrary{name: name, roles: roles, values: map[role]map[string]bool{}, running: map[role]bool{}}
}

func (l *clientLibrary) group(r role, topic string) string {
	return fmt.Sprint(topic, "-", l.name, "-", r)
}

func (l *clientLibrary) report(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch word, rest, _ := strings.Cut(line, " "); word {
	case "failed":
		l.failures = append(l.failures, rest)
	case "stopped":
		l.running[role(rest)] = false
	default:
		l.values[role(word)][rest] = true
	}
}

func (l *clientLibrary) start(r role, servers, topic string) {
	l.mu.Lock()
	if l.values[r] == nil {
		l.values[r] = map[string]bool{}
	}
	l.running[r] = true
	l.mu.Unlock()
	l.command(fmt.Sprint("start ", r, " ", servers, " ", topic, " ", l.group(r, topic)))
}

// inspect calls f with the lock held, unless a client has failed.
func (l *clientLibrary) inspect(f func() error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.failures) > 0 {
		return await.Permanent(fmt.Errorf("%s has failed: %q", l.name, l.failures[0]))
	}
	return f()
}

// acknowledged returns the values that the producer has had confirmed.
func (l *clientLibrary) acknowledged() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.values[producerRole]))
}

// startLibraries starts the programs of all libraries, without any client yet.
func startLibraries(t *testing.T) []*clientLibrary {
	java, err := jvm.Compile(longContext(t), "testdata/MovingClients.java")
	check(t, err)
	list := []*clientLibrary{
		startFranzGoLibrary(t), startLibraryProgram(t, "java", java.Command(t.Context()), allRoles...),
		startLibrdkafka(t, "librdkafka", "librdkafka/lib/*/site-packages", allRoles...),
	}
	for _, name := range olderLibrdkafkas {
		list = append(list, startLibrdkafka(t, name, name, producerRole, consumerRole))
	}
	return list
}

// startLibrdkafka starts the program with the library of a wheel, which tools/deps/interop-deps has unpacked into dir.
func startLibrdkafka(t *testing.T, name, dir string, roles ...role) *clientLibrary {
	files, err := filepath.Glob(filepath.Join(root, ".bin", dir, "confluent_kafka.libs/librdkafka*"))
	if err != nil || len(files) != 1 {
		t.Fatalf("%s is missing; run make interop-deps", name)
	}
	cmd := exec.CommandContext(t.Context(), currentPython, "testdata/movingclients.py", files[0])
	return startLibraryProgram(t, name, cmd, roles...)
}

func startLibraryProgram(t *testing.T, name string, cmd *exec.Cmd, roles ...role) *clientLibrary {
	l := newLibrary(name, roles...)
	cmd.Args = append(cmd.Args, name)
	input, err := cmd.StdinPipe()
	check(t, err)
	reports, err := cmd.StdoutPipe()
	check(t, err)
	process, err := site.StartProcess(cmd, filepath.Join(t.TempDir(), name+".log"))
	check(t, err)
	process.Dismiss()
	process.EndWith(t)
	l.command = func(line string) {
		if _, err := fmt.Fprintln(input, line); err != nil {
			l.report(fmt.Sprint("failed program ", err))
		}
	}
	go func() {
		for lines := bufio.NewScanner(reports); lines.Scan(); {
			l.report(lines.Text())
		}
		l.report("failed program has ended")
	}()
	return l
}

// franzGoClients does what the other libraries' programs do.
type franzGoClients struct {
	*clientLibrary
	numbers atomic.Int64
}

func startFranzGoLibrary(t *testing.T) *clientLibrary {
	f, stops := &franzGoClients{clientLibrary: newLibrary("franz-go", allRoles...)}, map[string]context.CancelFunc{}
	f.command = func(line string) {
		words := strings.Fields(line)
		if words[0] == "stop" {
			stops[words[1]]()
			return
		}
		ctx, stop := context.WithCancel(t.Context())
		stops[words[1]] = stop
		go func() {
			if err := f.run(ctx, role(words[1]), words[2], words[3], words[4]); err != nil {
				f.report(fmt.Sprint("failed ", words[1], " ", err))
			}
			f.report("stopped " + words[1])
		}()
	}
	return f.clientLibrary
}

func (f *franzGoClients) run(ctx context.Context, r role, servers, topic, group string) error {
	// Without AlwaysRetryEOF, a broker that is killed during a handshake passes for one that requires SASL.
	c, err := kgo.NewClient(append(map[role][]kgo.Opt{
		producerRole: {kgo.DefaultProduceTopic(topic)},
		consumerRole: {
			kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group), kgo.AutoCommitMarks(),
			kgo.AutoCommitInterval(500 * time.Millisecond),
		},
		workerRole: {kgo.ConsumeTopics(topic), kgo.ShareGroup(group)},
	}[r], kgo.AlwaysRetryEOF(), kgo.SeedBrokers(strings.Split(servers, ",")...))...)
	if err != nil {
		return err
	}
	defer c.Close()
	if r == producerRole {
		return f.produce(ctx, c)
	}
	for ctx.Err() == nil {
		c.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
			f.report(fmt.Sprintf("%s %s", r, record.Value))
			c.MarkCommitRecords(record)
		})
	}
	return nil
}

func (f *franzGoClients) produce(ctx context.Context, c *kgo.Client) error {
	for ctxtime.Sleep(ctx, 100*time.Millisecond) == nil {
		value := fmt.Append(nil, f.name, "-", f.numbers.Add(1))
		c.Produce(context.Background(), &kgo.Record{Key: value, Value: value}, func(_ *kgo.Record, err error) {
			if err != nil {
				f.report(fmt.Sprint("failed producer ", err))
			} else {
				f.report("producer " + string(value))
			}
		})
	}
	flushing, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	return c.Flush(flushing)
}
