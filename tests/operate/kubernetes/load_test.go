package kubernetes

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// interval gives each client 1,000 messages a second.
const interval = time.Millisecond

// Each client has its own topic.
const goTopic, kafkaTopic = "go", "franz-go"

// fate is what became of a message.
type fate struct {
	due, acknowledged, delivered time.Time
	err                          error
}

// load publishes numbered messages at a fixed rate to a topic, and consumes them in a group.
type load struct {
	topic   string
	publish func(value []byte, done func(error))
	stop    func()

	mu    sync.Mutex
	fates []fate
}

// startLoads starts a load with the Go client and one with franz-go, both with their default settings.
func startLoads(r release) []*load {
	loads := []*load{{topic: goTopic}, {topic: kafkaTopic}}
	for _, l := range loads {
		r.mortarmq("topics", "create", l.topic)
	}
	loads[0].connectGo(r.T, r.login("admin"))
	loads[1].connectKafka(r.T, r.login("admin"))
	for _, l := range loads {
		ctx, cancel := context.WithCancel(r.Context())
		var running sync.WaitGroup
		running.Go(func() { l.run(ctx) })
		l.stop = func() {
			cancel()
			running.Wait()
		}
	}
	return loads
}

func (l *load) connectGo(t *testing.T, as login) {
	ctx := t.Context()
	c, err := as.dial(ctx)
	harness.Check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	producer, err := c.NewProducer(ctx, l.topic, client.ProducerOptions{})
	harness.Check(t, err)
	l.publish = func(value []byte, done func(error)) {
		err := producer.SendFunc(ctx, client.Record{Value: value}, func(_ client.Result, err error) { done(err) })
		if err != nil {
			done(err)
		}
	}
	consumer, err := c.NewConsumer(ctx, l.topic, "load", client.ConsumerOptions{Start: client.StartEarliest})
	harness.Check(t, err)
	go func() {
		for m := range consumer.Messages() {
			l.deliver(m.Value)
			_ = m.Ack() // a lost acknowledgement only repeats the message
		}
	}()
}

func kafkaClient(t *testing.T, as login, opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(as.host+":9092"), kgo.DialTLSConfig(as.tls),
		kgo.SASL(plain.Auth{User: "admin", Pass: as.token}.AsMechanism()))...)
	harness.Check(t, err)
	t.Cleanup(c.Close)
	return c
}

func (l *load) connectKafka(t *testing.T, as login) {
	ctx := t.Context()
	producer := kafkaClient(t, as, kgo.DefaultProduceTopic(l.topic))
	l.publish = func(value []byte, done func(error)) {
		producer.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) { done(err) })
	}
	consumer := kafkaClient(t, as, kgo.ConsumeTopics(l.topic), kgo.ConsumerGroup("kafka-load"))
	go func() {
		for ctx.Err() == nil {
			consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) { l.deliver(r.Value) })
		}
	}()
}

func (l *load) run(ctx context.Context) {
	began := time.Now()
	for n := uint64(0); ctx.Err() == nil; n++ {
		due := began.Add(time.Duration(n) * interval)
		time.Sleep(time.Until(due))
		l.mu.Lock()
		l.fates = append(l.fates, fate{due: due})
		l.mu.Unlock()
		l.publish(binary.BigEndian.AppendUint64(nil, n), func(err error) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.fates[n].acknowledged, l.fates[n].err = time.Now(), err
		})
	}
}

func (l *load) deliver(value []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := &l.fates[binary.BigEndian.Uint64(value)]; f.delivered.IsZero() {
		f.delivered = time.Now()
	}
}

// settle waits until every message that was due by now is acknowledged and delivered. It returns the longest waits of
// those that were due since a time.
func (l *load) settle(r release, since time.Time) (acknowledgement, delivery time.Duration) {
	r.Helper()
	until := time.Now()
	var failed error
	r.eventually(func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for n, f := range l.fates {
			switch {
			case f.due.Before(since) || f.due.After(until):
			case f.err != nil:
				failed = fmt.Errorf("%s: message %d failed: %w", l.topic, n, f.err)
			case f.acknowledged.IsZero() || f.delivered.IsZero():
				return fmt.Errorf("%s: message %d is not acknowledged or not delivered: %+v", l.topic, n, f)
			default:
				acknowledgement = max(acknowledgement, f.acknowledged.Sub(f.due))
				delivery = max(delivery, f.delivered.Sub(f.due))
			}
		}
		return nil
	})
	harness.Check(r, failed)
	return acknowledgement, delivery
}

// checkStored stops the load, and requires that the topic has every message exactly once.
func (l *load) checkStored(r release) {
	r.Helper()
	l.stop()
	l.settle(r, time.Time{})
	stored := []byte(r.mortarmq("sub", l.topic, "--exit-empty", "--format", "<%v>"))
	copies := make([]int, len(l.fates))
	for ; len(stored) > 0; stored = stored[len("<12345678>"):] {
		copies[binary.BigEndian.Uint64(stored[1:])]++
	}
	for n, count := range copies {
		if count != 1 {
			r.Fatalf("%s: message %d of %d is stored %d times", l.topic, n, len(copies), count)
		}
	}
	r.Logf("%s: all %d messages are stored once", l.topic, len(copies))
}
