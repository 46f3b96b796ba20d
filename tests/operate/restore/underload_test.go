package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// position names a message of the topic "orders".
type position struct {
	partition uint16
	sequence  uint64
}

// rejected reports whether the group dead-letters the message, which mostly takes a second shard.
func (p position) rejected() bool { return p.sequence%7 == 0 }

// history is what the clients of a busy broker have seen so far.
type history struct {
	// published are the values that the broker has acknowledged.
	published map[position]string
	// handled are the messages that the consumer has received; true once the broker has confirmed the ACK.
	handled map[position]bool
}

// sharedGroup has no partition owners, so a new member need not wait for the session of a restored one to expire.
var sharedGroup = client.ConsumerOptions{GroupSettings: []byte(`{"shared":true}`), Concurrency: 4}

// traffic publishes to "orders", consumes it in the group "billing", and creates and deletes another topic.
type traffic struct {
	mu sync.Mutex
	history
	stop func()
}

func startTraffic(t *testing.T, s *deployment) *traffic {
	s.cli("topics create orders --partitions 4")
	tr, c := &traffic{history: history{map[position]string{}, map[position]bool{}}}, dial(t, s.Addrs())
	consumer, err := c.NewConsumer(site.Context(t), "orders", "billing", sharedGroup)
	check(t, err)
	producer, err := c.NewProducer(site.Context(t), "orders", client.ProducerOptions{DeliveryTimeout: await.Limit})
	check(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	tr.stop = func() { cancel(); c.Close(); wg.Wait() }
	t.Cleanup(tr.stop)
	wg.Go(func() { consumer.Run(ctx, tr.handle) })
	for key := range 8 {
		wg.Go(func() { tr.publish(ctx, producer, key) })
	}
	wg.Go(func() {
		for ctx.Err() == nil { // errors do not matter: the backup must cope with whatever happens to this topic
			c.Declare(ctx, "scratch", client.DeclareOptions{Partitions: 2})
			if p, err := c.NewProducer(ctx, "scratch", client.ProducerOptions{}); err == nil {
				for range 50 {
					p.Send(ctx, client.Record{Value: []byte("scratch")})
				}
				p.Close(ctx)
			}
			c.DeleteTopic(ctx, "scratch")
		}
	})
	return tr
}

// maxBacklog keeps the producers near the consumer, so that a restored group has little left to do.
const maxBacklog = 100

func (tr *traffic) backlog() int {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return len(tr.published) - len(tr.handled)
}

func (tr *traffic) publish(ctx context.Context, p *client.Producer, key int) {
	for n := 0; ctx.Err() == nil; n++ {
		for tr.backlog() > maxBacklog && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		value := fmt.Sprintf("%d-%d", key, n)
		if r, err := p.Send(ctx, client.Record{Key: fmt.Append(nil, key), Value: []byte(value)}); err == nil {
			tr.mu.Lock()
			tr.published[position{r.Partition, r.Sequence}] = value
			tr.mu.Unlock()
		}
	}
}

func (tr *traffic) handle(ctx context.Context, m *client.Message) error {
	at := position{m.Partition, m.Sequence}
	note := func(confirmed bool) {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		tr.handled[at] = tr.handled[at] || confirmed
	}
	note(false)
	if at.rejected() {
		return client.ErrReject
	}
	note(m.AckSync(ctx) == nil)
	return nil
}

func (tr *traffic) snapshot() history {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return history{maps.Clone(tr.published), maps.Clone(tr.handled)}
}

// awaitProgress waits until the consumer has received more messages, and returns the history then.
func (tr *traffic) awaitProgress(t *testing.T) (h history) {
	t.Helper()
	want := len(tr.snapshot().handled) + 100
	await.Until(t, "the consumer makes progress", func() error {
		if h = tr.snapshot(); len(h.handled) < want {
			return fmt.Errorf("the consumer is stuck after %d messages", len(h.handled))
		}
		return nil
	})
	return h
}

// verifyRestored restores a backup and compares it with the history from before it began and the whole history.
func verifyRestored(t *testing.T, backup string, before, whole history) {
	t.Helper()
	run(t, 0, "backup", "verify", backup)
	s := newStandalone(t)
	delete(s.Nodes[0].Config, "shards") // the backup decides
	restore(t, backup, s.Nodes[0].DataDir)
	c := dial(t, s.start().Addrs())

	stored, counts := map[position]string{}, map[string]int{}
	for _, m := range readAll(t, c, "orders") {
		if want := fmt.Sprintf("%s-%d", m.Key, counts[string(m.Key)]); string(m.Value) != want {
			t.Fatalf("partition %d has %q at %d, want %q", m.Partition, m.Value, m.Sequence, want)
		}
		stored[position{m.Partition, m.Sequence}] = string(m.Value)
		counts[string(m.Key)]++
	}
	for at, value := range before.published {
		if stored[at] != value {
			t.Fatalf("%+v was acknowledged as %q before the backup, and is restored as %q", at, value, stored[at])
		}
	}

	again := drain(t, s, c)
	for at := range stored {
		if _, handled := whole.handled[at]; !handled && !again[at] {
			t.Errorf("%+v was never delivered", at)
		}
		if before.handled[at] && again[at] {
			t.Errorf("%+v was delivered again after its ACK was confirmed", at)
		}
	}
	letters := map[position]int{}
	for _, m := range readAll(t, c, "$dlq.billing") {
		var e deadletter.Envelope
		_, err := e.Decode(m.Value)
		check(t, err)
		letters[position{e.Partition, e.Sequence}]++
	}
	for at := range stored {
		if at.rejected() && letters[at] != 1 {
			t.Errorf("%+v has %d dead letters, want 1", at, letters[at])
		}
		delete(letters, at)
	}
	if len(letters) > 0 {
		t.Errorf("dead letters without a message: %v", letters)
	}
}

// drain lets the group finish the topic, and returns the messages that it received.
func drain(t *testing.T, s *deployment, c *client.Client) map[position]bool {
	t.Helper()
	rest := &traffic{history: history{handled: map[position]bool{}}}
	consumer, err := c.NewConsumer(site.Context(t), "orders", "billing", sharedGroup)
	check(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go consumer.Run(ctx, rest.handle)
	await.Until(t, "the group finishes", func() error {
		sums, err := s.Broker().GroupStats("orders", "billing")
		if err == nil && sums.Lag+sums.InFlight+sums.Waiting > 0 {
			err = fmt.Errorf("the group has not finished: %+v", sums)
		}
		return err
	})
	received := rest.snapshot().handled
	for at := range received {
		received[at] = true
	}
	return received
}

func TestBackupUnderLoad_Standalone(t *testing.T) {
	t.Parallel()
	source, backup := newStandalone(t), t.TempDir()
	source.Nodes[0].Config["shards"] = 3
	tr := startTraffic(t, source.start())
	var before history
	for range 3 {
		before = tr.awaitProgress(t)
		source.cli("backup %s", backup)
	}
	tr.stop()
	verifyRestored(t, backup, before, tr.snapshot())
}

func TestBackupUnderLoad_ClusterWithAFailoverWhileFenced(t *testing.T) {
	t.Parallel()
	source, backup := newCluster(t), t.TempDir()
	source.Start()
	tr := startTraffic(t, source)
	tr.awaitProgress(t)
	source.awaitMetric("mortarmq_writes_fenced", 0)
	source.cli("backup %s --final", backup)
	fenced := source.cli("backup verify %s", backup)
	source.awaitMetric("mortarmq_writes_fenced", 1)

	leader := source.Leader()
	source.Node(leader).Kill()
	await.Until(t, "the next leader is fenced", func() error {
		return wantFenced(source.Nodes[(leader+1)%3].ClientAddr, source.Nodes[(leader+2)%3].ClientAddr)
	})
	source.cli("backup %s", backup)
	if again := source.cli("backup verify %s", backup); strings.Fields(again)[2] != "true" || strings.Fields(fenced)[2] != "true" {
		t.Errorf("want two final backups, got:\n%s%s", fenced, again)
	}

	source.cli("backup unfence")
	before := tr.awaitProgress(t)
	source.cli("backup %s", backup)
	tr.stop()
	verifyRestored(t, backup, before, tr.snapshot())
}

// awaitMetric waits until every node reports the value.
func (s *deployment) awaitMetric(name string, value int) {
	s.t.Helper()
	line := regexp.MustCompile(fmt.Sprintf(`(?m)^%s(\{.*\})? %d$`, name, value))
	for id := range s.Nodes {
		d := s.Node(id)
		await.Until(s.t, "the metric has its value", func() error {
			if text, err := metrics(d); !line.Match(text) {
				return errors.Join(err, fmt.Errorf("%s does not report %s %d", d.AdminAddr, name, value))
			}
			return nil
		})
	}
}

// wantFenced returns nil if one of the nodes refuses a publish because of the fence.
func wantFenced(addrs ...string) (problems error) {
	for _, addr := range addrs {
		conn, err := harness.Dial(addr, "")
		if err != nil {
			return err
		}
		_, err = conn.Publish(&protocol.Pub{TopicID: 1, Value: []byte("after the fence")})
		conn.Close()
		if errors.Is(err, protocol.CodeReadOnlyDegraded) && strings.Contains(err.Error(), "mortarmq backup unfence") {
			return nil
		}
		problems = errors.Join(problems, fmt.Errorf("%s: want the fence, got %s", addr, fmt.Sprint(err)))
	}
	return problems
}
