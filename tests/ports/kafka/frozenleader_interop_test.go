//go:build interop

package kafka

import (
	"context"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// steadyProducers starts clients that each publish ten messages a second to a topic of their own.
type steadyProducers struct {
	t       *testing.T
	ctx     context.Context
	cluster *site.Fixture
	topics  []string
}

func (p *steadyProducers) create(topic string) {
	runCLI(p.ctx, p.t, p.cluster.Node(p.cluster.Leader()), "topics", "create", topic, "--partitions", "1")
	p.topics = append(p.topics, topic)
}

func (p *steadyProducers) start(cmd *exec.Cmd) {
	check(p.t, cmd.Start())
	p.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it reports the kill
	})
}

func (p *steadyProducers) repeat(publish func()) {
	go func() {
		for ; p.ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			publish()
		}
	}()
}

func (p *steadyProducers) librdkafka(topic string, settings ...string) {
	p.create(topic)
	args := append([]string{"testdata/steadyproducer.py", p.cluster.KafkaAddrs(), topic}, settings...)
	p.start(exec.CommandContext(p.ctx, currentPython, args...))
}

func (p *steadyProducers) java(topic string, settings ...string) {
	p.create(topic)
	tool, err := jvm.Tool("org.apache.kafka.tools.ProducerPerformance")
	check(p.t, err)
	args := []string{"--topic", topic, "--num-records", "100000", "--record-size", "4", "--throughput", "10",
		"--bootstrap-server", p.cluster.KafkaAddrs(), "--command-property", "acks=all"}
	p.start(tool.Command(p.ctx, append(args, settings...)...))
}

func (p *steadyProducers) franzGo(topic string, opts ...kgo.Opt) {
	p.create(topic)
	c := newClient(p.t, p.cluster.KafkaAddrs(), opts...)
	p.repeat(func() { c.Produce(p.ctx, &kgo.Record{Topic: topic, Value: []byte("tick")}, nil) })
}

func (p *steadyProducers) goClient(topic string) {
	p.create(topic)
	producer, err := site.Dial(p.t, p.cluster.Addrs()).NewProducer(p.ctx, topic, client.ProducerOptions{})
	check(p.t, err)
	p.repeat(func() { producer.SendAsync(p.ctx, client.Record{Value: []byte("tick")}) })
}

func (p *steadyProducers) javaScript(topic string) {
	p.create(topic)
	var urls []string
	for _, n := range p.cluster.Nodes {
		urls = append(urls, "ws://"+n.WebSocketAddr)
	}
	cmd, err := harness.JavaScript(p.ctx, "testdata/steadyproducer.mjs", strings.Join(urls, ","), topic)
	check(p.t, err)
	p.start(cmd)
}

// A frozen leader closes no connection, so only its own timeouts make a client leave. The log has the figures of
// docs/reference/deployment.md#when-the-leader-freezes.
func TestSoakFrozenLeader_EveryClientLeavesAndShorterTimeoutsLeaveSooner(t *testing.T) {
	config := site.Config{"lease_ms": nil, "quorum_timeout_ms": nil}
	f := site.Start(t, site.Options{Nodes: 3, Kafka: true, WebSocket: true, Config: config})
	f.AwaitFeatures()
	p := &steadyProducers{t: t, ctx: longContext(t), cluster: f}
	p.goClient("go")
	p.javaScript("javascript")
	p.librdkafka("librdkafka")
	p.librdkafka("librdkafka-tuned", "socket.timeout.ms=5000")
	p.java("java")
	p.java("java-tuned", "request.timeout.ms=5000")
	p.franzGo("franz-go")
	p.franzGo("franz-go-tuned", kgo.ProduceRequestTimeout(3*time.Second), kgo.RequestTimeoutOverhead(2*time.Second))
	stored := func(node int, topic string) (n uint64) {
		await.Until(t, "the node has statistics", func() (err error) {
			n, err = f.Node(node).Stored(topic)
			return err
		})
		return n
	}
	for _, topic := range p.topics {
		await.True(t, topic+" publishes", func() bool { return stored(f.Leader(), topic) >= 20 })
	}

	frozen := f.Leader()
	check(t, f.Node(frozen).Signal(syscall.SIGSTOP))
	defer f.Kill(frozen)
	began := time.Now()
	leader := f.Leader((frozen+1)%3, (frozen+2)%3)
	t.Logf("another node leads after %v", time.Since(began).Round(time.Second))
	atElection, resumed := map[string]uint64{}, map[string]time.Duration{}
	for _, topic := range p.topics {
		atElection[topic] = stored(leader, topic)
	}
	for ; len(resumed) < len(p.topics); time.Sleep(200 * time.Millisecond) {
		if p.ctx.Err() != nil {
			t.Fatalf("of %v, only these have resumed: %v", p.topics, resumed)
		}
		for _, topic := range p.topics {
			if resumed[topic] == 0 && stored(leader, topic) > atElection[topic] {
				resumed[topic] = time.Since(began)
				t.Logf("%s resumed after %v", topic, resumed[topic].Round(time.Second))
			}
		}
	}
	for topic, after := range resumed {
		if plain, tuned := strings.CutSuffix(topic, "-tuned"); tuned && after >= resumed[plain] {
			t.Errorf("%s did not resume before %s", topic, plain)
		}
	}
}
