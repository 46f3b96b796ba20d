//go:build interop

package kafka

import (
	"bufio"
	"context"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// waitMeter measures the longest time that each client goes without an acknowledgement or a delivery.
type waitMeter struct {
	mu      sync.Mutex
	last    map[string]time.Time
	longest map[string]time.Duration
}

func (m *waitMeter) progress(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if last, ok := m.last[name]; ok {
		m.longest[name] = max(m.longest[name], time.Since(last))
	}
	m.last[name] = time.Now()
}

// take returns the longest waits since the previous call, including those that have not ended.
func (m *waitMeter) take() map[string]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	waits := map[string]time.Duration{}
	for name, last := range m.last {
		waits[name] = max(m.longest[name], time.Since(last))
	}
	clear(m.longest)
	return waits
}

// steadyTraffic starts clients with default settings. Each publishes 50 messages a second to a topic of its own, and
// consumes them in a group.
type steadyTraffic struct {
	steadyProducers
	waits waitMeter
}

func (s *steadyTraffic) produce(topic string, publish func() error) {
	for ; s.ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		if publish() == nil {
			s.waits.progress(topic + " producer")
		}
	}
}

func (s *steadyTraffic) startGoClient(topic string) {
	s.create(topic)
	producer, err := site.Dial(s.t, s.cluster.Addrs()).NewProducer(s.ctx, topic, client.ProducerOptions{})
	check(s.t, err)
	consumer, err := site.Dial(s.t, s.cluster.Addrs()).NewConsumer(s.ctx, topic, topic, client.ConsumerOptions{})
	check(s.t, err)
	go s.produce(topic, func() error {
		_, err := producer.Send(s.ctx, client.Record{Value: []byte("tick")})
		return err
	})
	go consumer.Run(s.ctx, func(context.Context, *client.Message) error {
		s.waits.progress(topic + " consumer")
		return nil
	})
}

func (s *steadyTraffic) startFranzGo(topic string) {
	s.create(topic)
	producer := newClient(s.t, s.cluster.KafkaAddrs())
	consumer := newClient(s.t, s.cluster.KafkaAddrs(), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic))
	go s.produce(topic, func() error {
		return producer.ProduceSync(s.ctx, &kgo.Record{Topic: topic, Value: []byte("tick")}).FirstErr()
	})
	go func() {
		for s.ctx.Err() == nil {
			consumer.PollFetches(s.ctx).EachRecord(func(*kgo.Record) { s.waits.progress(topic + " consumer") })
		}
	}()
}

func (s *steadyTraffic) startProgram(topic string, cmd *exec.Cmd) {
	s.create(topic)
	cmd.Args = append(cmd.Args, s.cluster.KafkaAddrs(), topic)
	out, err := cmd.StdoutPipe()
	check(s.t, err)
	s.start(cmd)
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			s.waits.progress(topic + " " + lines.Text())
		}
	}()
}

// startOnSickDisks starts a cluster with the default lease, and returns each node's disk.
func startOnSickDisks(t *testing.T) (*site.Fixture, []*sickdisk.Disk) {
	var disks []*sickdisk.Disk
	for range harness.ClusterSize {
		disks = append(disks, sickdisk.Mount(t, 1<<30))
	}
	config := site.Config{"lease_ms": nil, "quorum_timeout_ms": nil, "journal_file_bytes": nil}
	f := site.Prepare(t, site.Options{Nodes: len(disks), Kafka: true, Config: config})
	for i, n := range f.Nodes {
		n.LogPath, n.DataDir = n.DataDir+".log", filepath.Join(disks[i].Dir(), n.Name)
		t.Cleanup(func() { check(t, disks[i].Heal()) })
	}
	f.Start().AwaitFeatures()
	return f, disks
}

// This test measures real time, so it needs an idle machine.
func TestSoakStoppedDevice_NoClientWaitsLong(t *testing.T) {
	const warmUp, stall, maxWait = 6 * time.Second, 10 * time.Second, 1500 * time.Millisecond
	java, err := jvm.Compile(longContext(t), "testdata/SteadyTraffic.java")
	check(t, err)
	f, disks := startOnSickDisks(t)
	s := &steadyTraffic{
		steadyProducers: steadyProducers{t: t, ctx: longContext(t), cluster: f},
		waits:           waitMeter{last: map[string]time.Time{}, longest: map[string]time.Duration{}},
	}
	s.startGoClient("go")
	s.startFranzGo("franz-go")
	s.startProgram("librdkafka", exec.CommandContext(s.ctx, currentPython, "testdata/steadytraffic.py"))
	s.startProgram("java", java.Command(s.ctx))
	await.True(t, "every client makes progress", func() bool { return len(s.waits.take()) == 2*len(s.topics) })
	time.Sleep(warmUp)

	disk := disks[f.Leader()]
	before := s.waits.take()
	check(t, disk.Hang())
	time.Sleep(stall)
	check(t, disk.Heal())
	f.AwaitHealthy()
	waits := s.waits.take()
	for _, name := range slices.Sorted(maps.Keys(waits)) {
		t.Logf("%-19s waited %5d ms at most; before the stall, %d ms",
			name, waits[name].Milliseconds(), before[name].Milliseconds())
		if waits[name] > maxWait {
			t.Errorf("the %s waited longer than %v", name, maxWait)
		}
	}
}
