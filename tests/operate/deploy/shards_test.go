//go:build interop

package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// addShardsScript returns the manual's commands for going to four shards.
func addShardsScript(t *testing.T) string {
	script := "unset MORTAR_SHARDS\n" // where the simulated hosts have the setting
	for step := 1; step <= 3; step++ {
		script += strings.Join(commands(t, "operating/add-shards.md", fmt.Sprint(step, ". ")), "")
	}
	return onABusyMachine.Replace(withBackupAtHome(script))
}

const wantFourShards = "test -d /var/lib/mortarmq/shard-3/journal\ntest ! -e /var/lib/mortarmq/.old/shard-1\n"

// addShardsAlone follows the manual on the host of a standalone broker.
func (h *host) addShardsAlone() {
	standalone := strings.NewReplacer(strings.Join(nodeNames, " "), h.name, "--node-id $id", "")
	h.run(standalone.Replace(addShardsScript(h.t)) + wantFourShards)
}

// addShards follows the manual while the same Go and Kafka clients publish and consume.
func (o operator) addShards() {
	o.run("mortarmq topics create growing --partitions 4")
	tr := startTraffic(o.t, o.application(nodeNames[0], "prod/admin.token"))
	tr.awaitProgress()
	o.run(addShardsScript(o.t))
	for _, name := range nodeNames {
		o.hosts[name].run(wantFourShards)
	}
	tr.awaitProgress()
	published := tr.stop()
	stored := strings.Fields(o.run("mortarmq sub growing --group check --exit-empty"))
	slices.Sort(stored)
	if !slices.Equal(stored, published) {
		o.t.Errorf("stored %q, published %q", stored, published)
	}
}

// traffic is a producer and a group's consumer of each client library, on the topic growing.
type traffic struct {
	t          *testing.T
	publishers sync.WaitGroup
	stopping   atomic.Bool
	// closeClients may be called more than once.
	closeClients func()

	mu sync.Mutex
	// published and consumed have the values of each library.
	published, consumed map[string][]string
}

func startTraffic(t *testing.T, a application) *traffic {
	ctx, cancel := context.WithCancel(t.Context())
	tr := &traffic{t: t, published: map[string][]string{}, consumed: map[string][]string{}}
	c := site.Dial(t, strings.Join(nodeNames, ","), client.WithDialer(a.from.dial), client.WithTLS(a.trust),
		client.WithToken(a.token))
	producer, err := c.NewProducer(ctx, "growing", client.ProducerOptions{DeliveryTimeout: 3 * await.Limit})
	check(t, err)
	consumer, err := c.NewConsumer(ctx, "growing", "go", client.ConsumerOptions{})
	check(t, err)
	k, err := kgo.NewClient(kgo.SeedBrokers(a.node+":9092"), kgo.Dialer(a.dialTLS),
		kgo.SASL(plain.Auth{User: "admin", Pass: a.token}.AsMechanism()),
		kgo.ConsumerGroup("kafka"), kgo.ConsumeTopics("growing"))
	check(t, err)
	tr.closeClients = sync.OnceFunc(func() {
		cancel()
		k.Close()
		c.Close()
		tr.publishers.Wait()
	})
	t.Cleanup(tr.closeClients)

	tr.keepPublishing("go", func(value []byte) error {
		_, err := producer.Send(ctx, client.Record{Key: value, Value: value})
		return err
	})
	tr.keepPublishing("kafka", func(value []byte) error {
		return k.ProduceSync(ctx, &kgo.Record{Topic: "growing", Key: value, Value: value}).FirstErr()
	})
	go func() {
		for m := range consumer.Messages() {
			tr.note(tr.consumed, "go", m.Value)
			m.Ack() // if that fails, the message comes again
		}
	}()
	go func() {
		for ctx.Err() == nil {
			k.PollFetches(ctx).EachRecord(func(r *kgo.Record) { tr.note(tr.consumed, "kafka", r.Value) })
		}
	}()
	return tr
}

func (tr *traffic) note(values map[string][]string, library string, value []byte) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	values[library] = append(values[library], string(value))
}

func (tr *traffic) values(values map[string][]string, library string) []string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return slices.Clone(values[library])
}

func (tr *traffic) keepPublishing(library string, publish func(value []byte) error) {
	tr.publishers.Go(func() {
		for n := 0; !tr.stopping.Load(); n++ {
			value := fmt.Append(nil, library, n)
			if err := publish(value); err != nil {
				tr.t.Errorf("publishing %s: %v", value, err)
				return
			}
			tr.note(tr.published, library, value)
			time.Sleep(20 * time.Millisecond)
		}
	})
}

var libraries = []string{"go", "kafka"}

// awaitProgress waits until every client has handled more messages.
func (tr *traffic) awaitProgress() {
	for _, library := range libraries {
		published, consumed := len(tr.values(tr.published, library)), len(tr.values(tr.consumed, library))
		await.True(tr.t, "the clients of "+library+" make progress", func() bool {
			return len(tr.values(tr.published, library)) > published+20 && len(tr.values(tr.consumed, library)) > consumed
		})
	}
}

// stop waits until each consumer has got everything that was published, and returns that, sorted.
func (tr *traffic) stop() []string {
	tr.stopping.Store(true)
	tr.publishers.Wait()
	published := slices.Concat(tr.published["go"], tr.published["kafka"])
	slices.Sort(published)
	for _, library := range libraries {
		await.Until(tr.t, "the consumer of "+library+" has skipped nothing", func() error {
			consumed := tr.values(tr.consumed, library)
			slices.Sort(consumed)
			if consumed = slices.Compact(consumed); !slices.Equal(consumed, published) {
				return fmt.Errorf("it has %d of %d messages", len(consumed), len(published))
			}
			return nil
		})
	}
	tr.closeClients()
	return published
}
