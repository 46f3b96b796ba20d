package load

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// The window of a consumer that drains a backlog.
const (
	drainCreditCount = 65535
	drainCreditBytes = 16 << 20
)

// GoOptions configure MortarMQ's Go client.
type GoOptions struct {
	Addr string
	// Batches selects SendBatchFunc and RunBatch instead of SendFunc and Run.
	Batches bool
	// RoundTrip is added to every connection; see [Dial].
	RoundTrip time.Duration
}

// NewGo returns a Client that uses MortarMQ's Go client. Producers have the default options.
func NewGo(o GoOptions) Library { return Library{goClient(o)} }

type goClient GoOptions

func (g goClient) dial(ctx context.Context) (*client.Client, error) {
	if g.RoundTrip > 0 {
		return client.Dial(ctx, g.Addr, client.WithDialer(Dial(g.RoundTrip)))
	}
	return client.Dial(ctx, g.Addr)
}

func (g goClient) Create(ctx context.Context, t Topic) error {
	c, err := g.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Declare(ctx, t.Name, client.DeclareOptions{Partitions: uint16(t.Partitions)})
	return err
}

func (g goClient) Delete(ctx context.Context, t Topic) error {
	c, err := g.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.DeleteTopic(ctx, t.Name)
}

func (g goClient) producer(ctx context.Context, job Job, o *outcomes) (producer, error) {
	c, err := g.dial(ctx)
	if err != nil {
		return nil, err
	}
	p, err := c.NewProducer(ctx, job.Topic.Name, client.ProducerOptions{})
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	each := &goProducer{c: c, p: p, done: func(_ client.Result, err error) { o.add(1, err) }}
	if g.Batches {
		return &batchProducer{goProducer: each, done: func(r client.BatchResult, err error) { o.add(r.Len(), err) }}, nil
	}
	return each, nil
}

type goProducer struct {
	c    *client.Client
	p    *client.Producer
	done func(client.Result, error)
}

func (g *goProducer) send(ctx context.Context, chunk []message) error {
	for _, m := range chunk {
		if err := g.p.SendFunc(ctx, client.Record{Key: m.key, Value: m.value}, g.done); err != nil {
			return err
		}
	}
	return nil
}

func (g *goProducer) sendOne(ctx context.Context, m message) error {
	_, err := g.p.Send(ctx, client.Record{Key: m.key, Value: m.value})
	return err
}

func (g *goProducer) flush(ctx context.Context) error { return g.p.Flush(ctx) }

func (g *goProducer) close() { _ = g.c.Close() } // flush has reported what failed

type batchProducer struct {
	*goProducer
	records []client.Record
	done    func(client.BatchResult, error)
}

func (b *batchProducer) send(ctx context.Context, chunk []message) error {
	if len(b.records) < len(chunk) {
		b.records = make([]client.Record, len(chunk))
	}
	for i, m := range chunk {
		b.records[i].Key, b.records[i].Value = m.key, m.value
	}
	return b.p.SendBatchFunc(ctx, b.records[:len(chunk)], b.done)
}

func (g goClient) consume(ctx context.Context, job Job, s sink) error {
	c, err := g.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	opts := client.ConsumerOptions{OnAssign: func(uint16) { s.assigned() }}
	if job.Kind == Drain || job.Rate > 10_000 {
		opts.CreditCount, opts.CreditBytes, opts.CumulativeAcks = drainCreditCount, drainCreditBytes, !g.Batches
	}
	k, err := c.NewConsumer(ctx, job.Topic.Name, job.Group, opts)
	if err != nil {
		return err
	}
	if g.Batches {
		err = k.RunBatch(ctx, func(_ context.Context, b *client.Batch) error {
			for i := range b.Messages {
				s.value(b.Messages[i].Value)
			}
			return nil
		})
	} else {
		err = k.Run(ctx, func(_ context.Context, m *client.Message) error {
			s.value(m.Value)
			return nil
		})
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	return errors.Join(err, k.Close(closing))
}
