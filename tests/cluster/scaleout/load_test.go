//go:build interop

package scaleout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	// Each producer sends a burst per tick, and at most maxMessages.
	loadTick    = 10 * time.Millisecond
	loadBurst   = 5
	maxMessages = 500_000
	loadKeys    = 16
)

// message identifies a message: the keyed and the keyless producer each count from 0.
type message struct {
	keyed  bool
	number int
}

func parseMessage(key, value []byte) (m message) {
	m.keyed = len(key) > 0
	_, _ = fmt.Sscan(string(value), &m.number)
	return m
}

// load publishes with and without keys, and consumes in a group, while a test injects faults.
type load struct {
	t      *testing.T
	topic  string
	stop   context.CancelFunc
	wg     sync.WaitGroup
	client *client.Client

	mu       sync.Mutex
	sent     map[bool]int       // by message.keyed
	acked    map[message]uint16 // the partition
	consumed map[message]bool
}

func startLoad(t *testing.T, c *client.Client, topic string) *load {
	ctx, stop := context.WithCancel(t.Context())
	l := &load{t: t, topic: topic, stop: stop, client: c, sent: map[bool]int{}, acked: map[message]uint16{}, consumed: map[message]bool{}}
	for _, keyed := range []bool{false, true} {
		p, err := c.NewProducer(ctx, topic, client.ProducerOptions{DeliveryTimeout: 2 * await.Limit})
		harness.Check(t, err)
		l.wg.Go(func() { l.produce(ctx, p, keyed) })
	}
	consumer, err := c.NewConsumer(ctx, topic, "checker", client.ConsumerOptions{})
	harness.Check(t, err)
	var consuming sync.WaitGroup
	consuming.Go(func() {
		err := consumer.Run(t.Context(), func(_ context.Context, m *client.Message) error {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.consumed[parseMessage(m.Key, m.Value)] = true
			return nil
		})
		l.report("consuming", err)
	})
	t.Cleanup(func() {
		c.Close()
		l.wg.Wait()
		consuming.Wait()
	})
	return l
}

func (l *load) report(doing string, err error) {
	if err != nil && l.t.Context().Err() == nil {
		l.t.Errorf("%s: %v", doing, err)
	}
}

func (l *load) produce(until context.Context, p *client.Producer, keyed bool) {
	for n := 0; n < maxMessages && until.Err() == nil; n++ {
		record := client.Record{Value: fmt.Append(nil, n)}
		if keyed {
			record.Key = fmt.Append(nil, "key-", n%loadKeys)
		}
		l.mu.Lock()
		l.sent[keyed]++
		l.mu.Unlock()
		l.report("sending", p.SendFunc(l.t.Context(), record, func(r client.Result, err error) {
			l.report("publishing", err)
			if err == nil {
				l.mu.Lock()
				defer l.mu.Unlock()
				l.acked[message{keyed, n}] = r.Partition
			}
		}))
		if n%loadBurst == 0 {
			time.Sleep(loadTick)
		}
	}
	l.report("closing the producer", p.Close(l.t.Context()))
}

// awaitAcks waits until messages that are sent from now on have been acknowledged in each of these partitions.
func (l *load) awaitAcks(keyed bool, partitions ...uint16) {
	l.t.Helper()
	const each = 50
	l.mu.Lock()
	from := l.sent[keyed]
	l.mu.Unlock()
	await.True(l.t, fmt.Sprintf("partitions %v take messages (keyed: %v)", partitions, keyed), func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		counts := map[uint16]int{}
		for n := from; n < l.sent[keyed]; n++ {
			if p, ok := l.acked[message{keyed, n}]; ok {
				counts[p]++
			}
		}
		for _, p := range partitions {
			if counts[p] < each {
				return false
			}
		}
		return true
	})
}

// verify stops the producers, and checks that every message was acknowledged, is stored once where its acknowledgement said, is in order
// for its key, and has reached the consumer group.
func (l *load) verify() {
	t := l.t
	l.stop()
	l.wg.Wait()
	sent := l.sent[false] + l.sent[true]
	await.True(t, "the consumer group has every message", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.consumed) == sent && len(l.acked) == sent
	})
	reader, err := l.client.NewReader(t.Context(), l.topic, client.ReaderOptions{From: client.Earliest(), StopAtEnd: true})
	harness.Check(t, err)
	defer reader.Close()
	stored, lastOfKey := map[message]bool{}, map[string]message{}
	for {
		s, err := reader.Next(t.Context())
		if errors.Is(err, io.EOF) {
			break
		}
		harness.Check(t, err)
		m := parseMessage(s.Key, s.Value)
		if partition, ok := l.acked[m]; stored[m] || !ok || partition != s.Partition {
			t.Fatalf("%+v is in partition %d; stored before: %v; acknowledged: %v, in partition %d", m, s.Partition, stored[m], ok, partition)
		}
		if last, ok := lastOfKey[string(s.Key)]; m.keyed && ok && (m.number != last.number+loadKeys || l.acked[last] != s.Partition) {
			t.Fatalf("key %s: message %d in partition %d follows %d in partition %d", s.Key, m.number, s.Partition, last.number, l.acked[last])
		}
		stored[m], lastOfKey[string(s.Key)] = true, m
	}
	if len(stored) != sent {
		t.Fatalf("%d messages were acknowledged, and %d are stored", sent, len(stored))
	}
	t.Logf("%d keyless and %d keyed messages", l.sent[false], l.sent[true])
}
