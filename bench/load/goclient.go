package load

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// The window of a consumer that drains a backlog.
const (
	drainCreditCount = 65535
	drainCreditBytes = 16 << 20
)

var errPlanned = errors.New("the first attempt fails")

// GoOptions configure MortarMQ's Go client.
type GoOptions struct {
	Addr string
	// Batches selects SendBatchFunc and RunBatch instead of SendFunc and Run.
	Batches bool
	// Dial, if set, opens every connection.
	Dial  DialFunc
	TLS   *tls.Config
	Token string
}

// NewGo returns a Client that uses MortarMQ's Go client. Options that a job does not set have their defaults.
func NewGo(o GoOptions) Library { return Library{goClient(o)} }

type goClient GoOptions

func (g goClient) dial(ctx context.Context, opts ...client.Option) (*client.Client, error) {
	return GoOptions(g).Connect(ctx, opts...)
}

// Connect returns a Go client with these options and further ones.
func (g GoOptions) Connect(ctx context.Context, opts ...client.Option) (*client.Client, error) {
	if g.Token != "" {
		opts = append(opts, client.WithToken(g.Token))
	}
	if g.Dial != nil {
		opts = append(opts, client.WithDialer(g.Dial))
	}
	if g.TLS != nil {
		opts = append(opts, client.WithTLS(g.TLS))
	}
	return client.Dial(ctx, g.Addr, opts...)
}

func (g goClient) Create(ctx context.Context, t Topic) error {
	c, err := g.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	opts := client.DeclareOptions{Partitions: uint16(t.Partitions)}
	if t.Retention > 0 {
		opts.Settings = RetentionSettings(t.Retention)
	}
	_, err = c.Declare(ctx, t.Name, opts)
	return err
}

// RetentionSettings returns a topic's settings with a retention, in the form that the Go client takes.
func RetentionSettings(retention time.Duration) []byte {
	return fmt.Appendf(nil, `{"retention_ms":%d}`, retention.Milliseconds())
}

func (g goClient) Delete(ctx context.Context, t Topic) error {
	c, err := g.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.DeleteTopic(ctx, t.Name)
}

func (g goClient) producer(ctx context.Context, job Job, n int, o *outcomes) (producer, error) {
	c, err := g.dial(ctx)
	if err != nil {
		return nil, err
	}
	if job.Once || job.Transactional {
		return goCaller(ctx, c, job, o)
	}
	var opts client.ProducerOptions
	if job.Window > 0 {
		opts.MaxInFlight = job.Window / job.Topic.Partitions
	}
	if job.Producers > 1 {
		opts.Route = func(_ []byte, partitions uint16) uint16 { return uint16(n % int(partitions)) }
	}
	if job.RoundRobin {
		var last uint16
		opts.Route = func(_ []byte, partitions uint16) uint16 {
			last = (last + 1) % partitions
			return last
		}
	}
	p, err := c.NewProducer(ctx, job.Topic.Name, opts)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	each := &goProducer{c: c, p: p, delay: job.Delay,
		done: func(_ client.Result, err error) { o.add(1, err) }}
	if g.Batches {
		return &batchProducer{goProducer: each, done: func(r client.BatchResult, err error) { o.add(r.Len(), err) }}, nil
	}
	return each, nil
}

// goCaller returns a producer that publishes each message once, or in a transaction. It takes over the client.
func goCaller(ctx context.Context, c *client.Client, job Job, o *outcomes) (producer, error) {
	disconnect := func() { _ = c.Close() }
	if job.Once {
		return newCaller(o, disconnect, func(ctx context.Context, batch []message) error {
			record := client.Record{Value: batch[0].value, Properties: client.Properties{ID: rand.Text()}}
			_, err := c.PublishOnce(ctx, job.Topic.Name, record, client.OnceOptions{Window: onceWindow})
			return err
		}), nil
	}
	p, err := c.NewTxProducer(ctx, job.Topic.Name, job.Group, client.TxProducerOptions{})
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return newCaller(o, disconnect, func(ctx context.Context, batch []message) error {
		handle, err := p.Prepare(ctx, client.Record{Value: batch[0].value})
		if err == nil {
			_, err = p.Commit(ctx, handle)
		}
		return err
	}), nil
}

type goProducer struct {
	delay time.Duration
	c     *client.Client
	p     *client.Producer
	done  func(client.Result, error)
}

func (g *goProducer) send(ctx context.Context, chunk []message, responded func()) error {
	done := then(g.done, responded)
	for _, m := range chunk {
		if err := g.p.SendFunc(ctx, client.Record{Key: m.key, Value: m.value, Delay: g.delay}, done); err != nil {
			return err
		}
		done = g.done
	}
	return nil
}

func (g *goProducer) sendOne(ctx context.Context, m message) error {
	_, err := g.p.Send(ctx, client.Record{Key: m.key, Value: m.value, Delay: g.delay})
	return err
}

func (g *goProducer) flush(ctx context.Context) error { return g.p.Flush(ctx) }

// close ignores errors, which have shown while the client was used.
func (g *goProducer) close() { _ = g.c.Close() }

type batchProducer struct {
	*goProducer
	records []client.Record
	done    func(client.BatchResult, error)
}

func (b *batchProducer) send(ctx context.Context, chunk []message, responded func()) error {
	if len(b.records) < len(chunk) {
		b.records = make([]client.Record, len(chunk))
	}
	for i, m := range chunk {
		b.records[i].Key, b.records[i].Value, b.records[i].Delay = m.key, m.value, b.delay
	}
	return b.p.SendBatchFunc(ctx, b.records[:len(chunk)], then(b.done, responded))
}

func (g goClient) consume(ctx context.Context, job Job, s sink) error {
	log := slog.Default()
	if job.Retry { // the client logs each failure
		log = slog.New(slog.DiscardHandler)
	}
	c, err := g.dial(ctx, client.WithLogger(log))
	if err != nil {
		return err
	}
	defer c.Close()
	var opts client.ConsumerOptions
	if job.Workers > 0 {
		queue := client.GroupOptions{Shared: !job.Retry} // no settings accept the queue that exists
		if _, err := c.DeclareGroup(ctx, job.Topic.Name, job.Group, queue); err != nil {
			return err
		}
		opts.Concurrency = job.handlers()
	} else if job.Kind == Drain || job.Rate > 10_000 {
		opts.CreditCount, opts.CreditBytes, opts.CumulativeAcks = drainCreditCount, drainCreditBytes, !g.Batches
	}
	opts.OnAssign = func(uint16) { s.assigned() }
	k, err := c.NewConsumer(ctx, job.Topic.Name, job.Group, opts)
	if err != nil {
		return err
	}
	if job.Workers > 0 { // a work queue assigns no partitions
		s.assigned()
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
			if job.fails(int(m.Attempt)) {
				return errPlanned
			}
			s.value(m.Value)
			return nil
		})
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	return errors.Join(err, k.Close(closing))
}
