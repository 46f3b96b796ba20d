package kafka

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

func (b *testBroker) wantKeyHash(topic string, want client.KeyHash) {
	b.t.Helper()
	if got := must(b.client().KeyHash(b.ctx(), topic)); got != want {
		b.t.Errorf("topic %s has the hash %v, want %v", topic, got, want)
	}
}

func TestKeyHash_IsMurmur2ForTopicsFromKafkaOnceTheLevelAllows(t *testing.T) {
	t.Parallel()
	b := &testBroker{t: t, dir: t.TempDir(), maxLevel: 6}
	b.start()
	t.Cleanup(b.stop)
	b.dial().create("older", 7)
	_, err := b.engine.Declare(b.ctx(), &protocol.Declare{
		Topic: []byte("early"), Flags: protocol.DeclareFlagSettings, Settings: []byte(`{"key_hash":"murmur2"}`),
	})
	if !errors.Is(err, protocol.CodeFeatureNotEnabled) {
		t.Errorf("murmur2 at level 6: %v", err)
	}

	b.maxLevel = 0
	b.restart()
	must(b.client().Finalize(b.ctx()))
	b.dial().create("created", 7)
	b.dial().expect(importCreateRequest("imported"))
	must(b.client().Declare(b.ctx(), "native", client.DeclareOptions{}))
	b.restart()
	b.wantKeyHash("older", client.KeyHashFNV1a)
	b.wantKeyHash("native", client.KeyHashFNV1a)
	b.wantKeyHash("created", client.KeyHashMurmur2)
	b.wantKeyHash("imported", client.KeyHashMurmur2)
}

func TestKeyHash_AProducerDoesNotWriteARecreatedTopic(t *testing.T) {
	b := startBroker(t, Options{})
	native, ctx := b.client(), b.ctx()
	must(native.Declare(ctx, "t", client.DeclareOptions{Partitions: 7}))
	once := client.OnceOptions{Window: time.Minute}
	record := func(i int) client.Record {
		return client.Record{Key: fmt.Append(nil, "key-", i), Properties: client.Properties{ID: fmt.Sprint(i)}}
	}
	p := must(native.NewProducer(ctx, "t", client.ProducerOptions{}))
	tx := must(native.NewTxProducer(ctx, "t", "shop", client.TxProducerOptions{}))
	defer tx.Close()
	must(p.Send(ctx, record(0)))
	must(tx.Prepare(ctx, record(0)))
	must(native.PublishOnce(ctx, "t", record(0), once))

	if err := native.DeleteTopic(ctx, "t"); err != nil {
		t.Fatal(err)
	}
	b.dial().create("t", 7)
	if _, err := p.Send(ctx, record(1)); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("the old Producer: %v", err)
	}
	if _, err := tx.Prepare(ctx, record(1)); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("the old TxProducer: %v", err)
	}
	kafka := kgo.StickyKeyPartitioner(nil).ForTopic("t")
	for i := range 10 {
		want := kafka.Partition(&kgo.Record{Key: record(i).Key}, 7)
		if got := must(native.PublishOnce(ctx, "t", record(i), once)).Partition; int(got) != want {
			t.Errorf("PublishOnce stores key %d in partition %d, want %d", i, got, want)
		}
	}
}
