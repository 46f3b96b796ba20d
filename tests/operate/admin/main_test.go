package admin

import (
	"context"
	"fmt"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

// rig is a client of some brokers.
type rig struct {
	*testing.T
	ctx  context.Context
	addr string
	c    *client.Client
	adm  *admin.Client
}

// start marks the test as parallel and starts a standalone broker.
func start(t *testing.T, config map[string]any, opts ...client.Option) *rig {
	t.Parallel()
	return dial(t, site.Start(t, site.Options{Config: config}).Addrs(), opts...)
}

func dial(t *testing.T, addr string, opts ...client.Option) *rig {
	c := site.Dial(t, addr, opts...)
	return &rig{t, site.Context(t), addr, c, admin.New(c)}
}

func (r *rig) ok(err error) {
	r.Helper()
	harness.Check(r, err)
}

func (r *rig) equal(what string, got, want any) {
	r.Helper()
	if !reflect.DeepEqual(got, want) {
		r.Errorf("%s:\n got %+v\nwant %+v", what, got, want)
	}
}

func (r *rig) createTopic(name string, partitions uint16) {
	r.Helper()
	_, err := r.adm.CreateTopic(r.ctx, name, partitions, admin.TopicSettings{})
	r.ok(err)
}

func (r *rig) join(topic, group string) *client.Consumer {
	r.Helper()
	k, err := r.c.NewConsumer(r.ctx, topic, group, client.ConsumerOptions{})
	r.ok(err)
	return k
}

func (r *rig) receive(k *client.Consumer) *client.Message {
	r.Helper()
	var one [1]*client.Message
	_, err := k.Receive(r.ctx, one[:])
	r.ok(err)
	return one[0]
}

// publish sends a message with a key, the value "value of KEY" and a header to a partition.
func (r *rig) publish(topic string, partition uint16, key string) {
	r.Helper()
	p, err := r.c.NewProducer(r.ctx, topic, client.ProducerOptions{
		Route: func([]byte, uint16) uint16 { return partition },
	})
	r.ok(err)
	_, err = p.Send(r.ctx, client.Record{
		Key: []byte(key), Value: []byte("value of " + key),
		Properties: client.Properties{Headers: []client.Header{{Name: "h", Value: []byte(key)}}},
	})
	r.ok(err)
	r.ok(p.Close(r.ctx))
}

// deadLetter publishes the keys "k0", "k1" and so on to these partitions, and has a group reject each.
func (r *rig) deadLetter(topic, group string, partitions ...uint16) {
	r.Helper()
	k := r.join(topic, group)
	for i, partition := range partitions {
		r.publish(topic, partition, fmt.Sprint("k", i))
		reject := client.NackOptions{Reason: client.NackReject, Error: fmt.Sprint("error ", i)}
		r.ok(r.receive(k).NackSync(r.ctx, reject))
	}
	r.ok(k.Close(r.ctx))
}

// keys returns the keys of the dead letters that a filter selects.
func (r *rig) keys(group string, f admin.Filter) (keys string, err error) {
	for l, err := range r.adm.DeadLetters(r.ctx, group, f) {
		if err != nil {
			return keys, err
		}
		keys += string(l.Key)
	}
	return keys, nil
}

func (r *rig) wantKeys(group string, f admin.Filter, want string) {
	r.Helper()
	got, err := r.keys(group, f)
	r.ok(err)
	r.equal(fmt.Sprintf("dead letters with %+v", f), got, want)
}

func (r *rig) wantRedrive(group string, opts admin.RedriveOptions, want admin.RedriveResult) {
	r.Helper()
	got, err := r.adm.Redrive(r.ctx, group, opts)
	r.ok(err)
	r.equal(fmt.Sprintf("redrive with %+v", opts), got, want)
}
