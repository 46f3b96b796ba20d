package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// message is what every client library can send and receive.
type message struct{ key, value, header string }

const headerName = "trace"

// library drives one client with its default settings, except that a new group starts at the oldest message.
type library interface {
	produce(ctx context.Context, t *testing.T, addr, topic string, messages []message)
	// consume joins a group, reads n messages, commits and leaves.
	consume(ctx context.Context, t *testing.T, addr, topic, group string, n int) []message
}

func numbered(from, n int) (list []message) {
	for i := from; i < from+n; i++ {
		list = append(list, message{fmt.Sprint("key-", i%7), fmt.Sprint("value-", i), fmt.Sprint("header-", i)})
	}
	return list
}

// sameByKey requires the same messages, in the same order within each key.
func sameByKey(t *testing.T, got, want []message) {
	t.Helper()
	byKey := func(list []message) []message {
		return slices.SortedStableFunc(slices.Values(list), func(a, b message) int { return cmp.Compare(a.key, b.key) })
	}
	if !slices.Equal(byKey(got), byKey(want)) {
		t.Fatalf("consumed %v\nwant %v", got, want)
	}
}

func TestClients_ProduceConsumeCommitAndResume(t *testing.T) {
	t.Parallel()
	for name, lib := range map[string]library{"franz-go": franzGo{}, "sarama": saramaLib{}, "kafka-go": kafkaGo{}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const n = 100
			b := startBroker(t, nil)
			b.createTopic("orders", 3)
			for round := range 2 {
				sent := numbered(round*n, n)
				lib.produce(b.ctx, t, b.addr, "orders", sent)
				sameByKey(t, lib.consume(b.ctx, t, b.addr, "orders", "billing", n), sent)
				b.Restart()
				if got, want := b.committed("billing"), int64((round+1)*n); got != want {
					t.Fatalf("after a crash the group has committed %d messages, want %d", got, want)
				}
			}
		})
	}
}

type franzGo struct{}

func (franzGo) produce(ctx context.Context, t *testing.T, addr, topic string, messages []message) {
	c := newClient(t, addr)
	defer c.Close()
	var records []*kgo.Record
	for _, m := range messages {
		records = append(records, &kgo.Record{
			Topic: topic, Key: []byte(m.key), Value: []byte(m.value), Headers: []kgo.RecordHeader{{Key: headerName, Value: []byte(m.header)}},
		})
	}
	check(t, c.ProduceSync(ctx, records...).FirstErr())
}

func (franzGo) consume(ctx context.Context, t *testing.T, addr, topic, group string, n int) (got []message) {
	c := newClient(t, addr, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))
	defer c.Close()
	for len(got) < n {
		fetches := c.PollFetches(ctx)
		check(t, fetches.Err())
		for _, r := range fetches.Records() {
			got = append(got, message{string(r.Key), string(r.Value), string(r.Headers[0].Value)})
		}
	}
	check(t, c.CommitUncommittedOffsets(ctx))
	return got
}

type saramaLib struct{}

func (saramaLib) produce(_ context.Context, t *testing.T, addr, topic string, messages []message) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true // a SyncProducer requires it
	p, err := sarama.NewSyncProducer([]string{addr}, config)
	check(t, err)
	var list []*sarama.ProducerMessage
	for _, m := range messages {
		list = append(list, &sarama.ProducerMessage{
			Topic: topic, Key: sarama.StringEncoder(m.key), Value: sarama.StringEncoder(m.value),
			Headers: []sarama.RecordHeader{{Key: []byte(headerName), Value: []byte(m.header)}},
		})
	}
	check(t, errors.Join(p.SendMessages(list), p.Close()))
}

func (saramaLib) consume(ctx context.Context, t *testing.T, addr, topic, group string, n int) []message {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	g, err := sarama.NewConsumerGroup([]string{addr}, group, config)
	check(t, err)
	defer func() { check(t, g.Close()) }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	h := &saramaHandler{want: n, done: cancel}
	for ctx.Err() == nil {
		check(t, g.Consume(ctx, []string{topic}, h)) // it commits the marked offsets before it returns
	}
	return h.got
}

type saramaHandler struct {
	want int
	done func()
	mu   sync.Mutex
	got  []message
}

func (*saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *saramaHandler) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		s.MarkMessage(m, "")
		h.mu.Lock()
		h.got = append(h.got, message{string(m.Key), string(m.Value), string(m.Headers[0].Value)})
		if len(h.got) == h.want {
			h.done()
		}
		h.mu.Unlock()
	}
	return nil
}

type kafkaGo struct{}

func (kafkaGo) produce(ctx context.Context, t *testing.T, addr, topic string, messages []message) {
	// The default balancer ignores keys, and the default transport would share connections to a broker that the test has since killed.
	transport := new(kafkago.Transport)
	defer transport.CloseIdleConnections()
	w := &kafkago.Writer{Addr: kafkago.TCP(addr), Topic: topic, Balancer: &kafkago.Hash{}, Transport: transport}
	var list []kafkago.Message
	for _, m := range messages {
		list = append(list, kafkago.Message{Key: []byte(m.key), Value: []byte(m.value), Headers: []kafkago.Header{{Key: headerName, Value: []byte(m.header)}}})
	}
	check(t, errors.Join(w.WriteMessages(ctx, list...), w.Close()))
}

func (kafkaGo) consume(ctx context.Context, t *testing.T, addr, topic, group string, n int) (got []message) {
	r := kafkago.NewReader(kafkago.ReaderConfig{Brokers: []string{addr}, Topic: topic, GroupID: group})
	defer func() { check(t, r.Close()) }()
	for range n {
		m, err := r.ReadMessage(ctx) // it commits each message
		check(t, err)
		got = append(got, message{string(m.Key), string(m.Value), string(m.Headers[0].Value)})
	}
	return got
}
