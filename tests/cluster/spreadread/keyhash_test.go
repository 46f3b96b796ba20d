package spreadread

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestKeyHash_EveryProducerFollowsThatOfASpreadTopic(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 3, 4)
	route := r.Route.Clone()
	route.Topic, route.ID = "kafka", route.ID+2
	r.OK(r.Groups.SetRoute(r.Ctx, route, []byte(`{"key_hash":"murmur2"}`)))
	c := r.Dial(1)
	p, err := c.NewProducer(r.Ctx, route.Topic, client.ProducerOptions{})
	r.OK(err)
	tx, err := c.NewTxProducer(r.Ctx, route.Topic, "checkout", client.TxProducerOptions{})
	r.OK(err)
	defer tx.Close()

	kafka := kgo.StickyKeyPartitioner(nil).ForTopic(route.Topic)
	for i := range 10 {
		m := client.Record{Key: fmt.Append(nil, "key-", i), Properties: client.Properties{ID: fmt.Sprint(i)}}
		sent, err := p.Send(r.Ctx, m)
		r.OK(err)
		prepared, err := tx.Prepare(r.Ctx, m)
		r.OK(err)
		once, err := c.PublishOnce(r.Ctx, route.Topic, m, client.OnceOptions{Window: time.Minute})
		r.OK(err)
		cancelled, err := c.Cancel(r.Ctx, route.Topic, client.CancelTarget{ID: m.Properties.ID, Key: m.Key})
		r.OK(err)
		want := uint16(kafka.Partition(&kgo.Record{Key: m.Key}, 7))
		got := [...]uint16{sent.Partition, prepared.Partition, once.Partition, cancelled.Partition}
		if got != [...]uint16{want, want, want, want} {
			t.Errorf("%s went to the partitions %v, want %d", m.Key, got, want)
		}
	}
	r.OK(p.Close(r.Ctx))
}
