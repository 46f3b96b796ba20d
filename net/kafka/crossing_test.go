package kafka

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

var (
	kafkaHeaders  = []kmsg.Header{{Key: "a", Value: []byte("1")}, {Key: "null"}, {Key: "a", Value: []byte{}}}
	nativeHeaders = []client.Header{{Name: "a", Value: []byte("1")}, {Name: "null"}, {Name: "a", Value: []byte{}}}
)

func receive(t *testing.T, k *client.Consumer) *client.Message {
	t.Helper()
	select {
	case m, ok := <-k.Messages():
		if !ok {
			t.Fatal(k.Err())
		}
		return m
	case <-time.After(await.Limit):
		t.Fatal("no message")
		return nil
	}
}

func TestCrossing_KafkaToNativeGroup(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	long := bytes.Repeat([]byte("k"), batch.MaxKeyLen)
	c.store("t", encode("gzip", []message{
		{time: 1700000000123, key: []byte("key"), value: []byte("value"), headers: kafkaHeaders},
		{time: 1600000000000, key: long, headers: []kmsg.Header{{Key: batch.TagHeader, Value: []byte("eu")}, {Key: batch.IDHeader, Value: []byte("7")}}},
	}))
	k := must(b.client().NewConsumer(b.ctx(), "t", "g", client.ConsumerOptions{}))
	m := receive(t, k)
	if p := m.Properties(); string(m.Key) != "key" || string(m.Value) != "value" || p.Time.UnixMilli() != 1700000000123 || !reflect.DeepEqual(p.Headers, nativeHeaders) {
		t.Errorf("got %q, %q, %+v", m.Key, m.Value, p)
	}
	m = receive(t, k)
	if p := m.Properties(); !bytes.Equal(m.Key, long) || len(m.Value) != 0 || p.Time.UnixMilli() != 1600000000000 || p.Tag != "eu" || p.ID != "7" {
		t.Errorf("got a key of %d bytes, %q, %+v", len(m.Key), m.Value, p)
	}
}

func TestCrossing_NativeToKafka(t *testing.T) {
	b := startBroker(t, Options{})
	native, ctx := b.client(), b.ctx()
	must(native.Declare(ctx, "t", client.DeclareOptions{Partitions: 1}))
	plain := must(native.NewProducer(ctx, "t", client.ProducerOptions{}))
	zstd := must(native.NewProducer(ctx, "t", client.ProducerOptions{Compression: client.CompressionZstd}))
	text, timed := bytes.Repeat([]byte("v"), 500), client.Properties{Headers: nativeHeaders, Time: time.UnixMilli(1700000000123)}
	must(plain.Send(ctx, client.Record{Key: []byte("key"), Value: text, Properties: timed}))
	must(plain.Send(ctx, client.Record{Key: []byte("single"), Value: text}))
	must(plain.Send(ctx, client.Record{Value: []byte{}}))
	zstd.SendAsync(ctx, client.Record{Value: text, Properties: timed})
	must(zstd.Send(ctx, client.Record{Value: text}))
	must(zstd.Send(ctx, client.Record{Value: text, Properties: timed, Delay: time.Second}))
	var stored []int64
	for r := must(native.NewReader(ctx, "t", client.ReaderOptions{})); len(stored) < 6; {
		stored = append(stored, must(r.Next(ctx)).StoredAt.UnixMilli())
	}
	due := kmsg.Header{Key: batch.DueHeader, Value: strconv.AppendInt(nil, stored[5]+1000, 10)}
	want := []message{
		{0, 1700000000123, []byte("key"), text, kafkaHeaders},
		{1, stored[1], []byte("single"), text, nil},
		{2, stored[2], nil, []byte{}, nil},
		{3, 1700000000123, nil, text, kafkaHeaders},
		{4, stored[4], nil, text, nil},
		{5, 1700000000123, nil, text, append(kafkaHeaders[:3:3], due)},
	}
	if got := decode(t, b.dial().fetch(fetchRequest("t", 0))[0].RecordBatches); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestCrossing_NativeGroupRetriesAndDeadLettersAKafkaMessage(t *testing.T) {
	b := startBroker(t, Options{})
	c, native, ctx := b.dial(), b.client(), b.ctx()
	c.create("t", 1)
	long := bytes.Repeat([]byte("k"), 300)
	c.store("t", encode("lz4", []message{
		{time: 5, value: []byte("good")},
		{time: 6, key: []byte("key"), value: []byte("poison"), headers: kafkaHeaders},
		{time: 7, key: long, value: []byte("poison")},
	}))
	k := must(native.NewConsumer(ctx, "t", "g", client.ConsumerOptions{GroupSettings: []byte(`{"max_attempts":2,"retry":[10]}`)}))
	attempts := map[string]bool{}
	for range 5 {
		m := receive(t, k)
		attempts[fmt.Sprint(m.Sequence, m.Attempt)] = true
		if string(m.Value) == "good" {
			_ = m.Ack()
		} else {
			_ = m.Nack(protocol.NackRetryLater)
		}
	}
	if !reflect.DeepEqual(attempts, map[string]bool{"1 1": true, "2 1": true, "2 2": true, "3 1": true, "3 2": true}) {
		t.Fatalf("deliveries by sequence and attempt: %v", attempts)
	}
	r := awaitReader(t, native, "$dlq.g")
	for range 2 {
		m := must(r.Next(ctx))
		var e deadletter.Envelope
		value := must(e.Decode(m.Value))
		key, headers := "key", nativeHeaders
		if e.Sequence == 3 {
			key, headers = "", []client.Header{{Name: batch.KeyHeader, Value: long}}
		}
		if string(value) != "poison" || string(m.Key) != key || m.Properties.Time.UnixMilli() != int64(e.Sequence)+4 || !reflect.DeepEqual(m.Properties.Headers, headers) {
			t.Errorf("the dead letter of sequence %d is %q, %q, %+v", e.Sequence, m.Key, value, m.Properties)
		}
	}
	if topics := ask[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 1}).Topics; len(topics) != 1 {
		t.Errorf("Kafka clients see %d topics; the dead-letter topic should be hidden", len(topics))
	}
}

func TestMaxKeyBytes_ExcludesVersion1SubscriptionsAndNeverFalls(t *testing.T) {
	b := startBroker(t, Options{})
	native, ctx := b.client(), b.ctx()
	topic := must(native.Declare(ctx, "t", client.DeclareOptions{Partitions: 1}))
	old := must(harness.Dial(b.native.Addr().String(), ""))
	defer old.Close()
	sub := &protocol.Sub{TopicID: topic.ID, Partition: protocol.AnyPartition, Group: []byte("g"), Flags: protocol.SubFlagStream}
	member := must(old.Subscribe(sub))
	if err := native.UpdateTopic(ctx, "t", []byte(`{"max_key_bytes":1000}`)); err != nil {
		t.Fatal(err)
	}
	c := b.dial()
	c.store("t", encode("none", []message{{key: make([]byte, 1000)}}))
	if _, code := c.produce("t", encode("none", []message{{key: make([]byte, 1001)}})); code == 0 {
		t.Error("a key above the setting was stored")
	}
	beat := protocol.Heartbeat{SubscriptionID: member.SubscriptionID, MemberID: member.MemberID}
	if _, err := old.Request(protocol.OpHeartbeat, beat.AppendFrame(nil)); !errors.Is(err, protocol.CodeKeysTooLong) {
		t.Errorf("the open subscription: %v", err)
	}
	if _, err := old.Subscribe(sub); !errors.Is(err, protocol.CodeKeysTooLong) {
		t.Errorf("a new subscription: %v", err)
	}
	if err := native.UpdateTopic(ctx, "t", []byte(`{"max_key_bytes":null}`)); !errors.Is(err, protocol.CodeInvalidTopic) {
		t.Errorf("lowering the setting: %v", err)
	}
	if err := native.SetTopic(ctx, "t", []byte(`{}`)); err != nil {
		t.Fatal(err)
	}
	b.restart()
	b.dial().store("t", encode("none", []message{{key: make([]byte, 1000)}}))
}

func TestCrossing_Murmur2RoutesLikeKafkaProducers(t *testing.T) {
	b := startBroker(t, Options{})
	b.dial().create("t", 12)
	p := must(b.client().NewProducer(b.ctx(), "t", client.ProducerOptions{Murmur2: true}))
	if got := must(p.Send(b.ctx(), client.Record{Key: []byte("abc")})).Partition; got != 479470107%12 {
		t.Errorf("the key went to partition %d", got)
	}
}

// awaitReader opens a Reader as soon as the topic exists.
func awaitReader(t *testing.T, c *client.Client, topic string) (r *client.Reader) {
	t.Helper()
	await.Until(t, topic+" exists", func() (err error) {
		r, err = c.NewReader(t.Context(), topic, client.ReaderOptions{})
		if errors.Is(err, protocol.CodeUnknownTopic) {
			return err
		}
		return await.Permanent(err)
	})
	return r
}
