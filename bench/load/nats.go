package load

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"
)

// natsWindow is the number of publishes in flight if the job sets none.
const natsWindow = 256

// NewNATS returns a Client that uses NATS's Go client. A topic is a JetStream stream that removes each acknowledged
// message, so it can have only one group. That is a pull consumer with default settings.
func NewNATS(addr string) Library { return Library{natsClient(addr)} }

type natsClient string

// dial returns a client whose connection the caller must close.
func (n natsClient) dial() (jetstream.JetStream, error) {
	conn, err := nats.Connect(string(n), nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(patience))
	if err != nil {
		conn.Close()
	}
	return js, err
}

func (n natsClient) Create(ctx context.Context, t Topic) error {
	js, err := n.dial()
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: t.Name, Subjects: []string{t.Name},
		Storage: jetstream.FileStorage, Retention: jetstream.WorkQueuePolicy})
	return err
}

func (n natsClient) Delete(ctx context.Context, t Topic) error {
	js, err := n.dial()
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	return js.DeleteStream(ctx, t.Name)
}

func (n natsClient) producer(ctx context.Context, job Job, _ int, o *outcomes) (producer, error) {
	js, err := n.dial()
	if err != nil {
		return nil, err
	}
	window := cmp.Or(job.Window, natsWindow)
	p := &natsProducer{js: js, subject: job.Topic.Name, o: o,
		slots: make(chan struct{}, window), awaited: make(chan natsPublish, window)}
	go p.collect(ctx)
	return p, nil
}

type natsProducer struct {
	js      jetstream.JetStream
	subject string
	o       *outcomes
	// slots has an element for each publish in flight. The library's own limit would fail a publish after a short wait.
	slots    chan struct{}
	awaited  chan natsPublish
	inFlight sync.WaitGroup
}

type natsPublish struct {
	response  jetstream.PubAckFuture
	responded func()
}

// collect counts the responses, which arrive in order, until the producer is closed.
func (p *natsProducer) collect(ctx context.Context) {
	for publish := range p.awaited {
		var err error
		select {
		case <-publish.response.Ok():
		case err = <-publish.response.Err():
		case <-ctx.Done():
			err = ctx.Err()
		}
		p.o.add(1, err)
		if publish.responded != nil {
			publish.responded()
		}
		<-p.slots
		p.inFlight.Done()
	}
}

func (p *natsProducer) send(_ context.Context, chunk []message, responded func()) error {
	for _, m := range chunk {
		p.slots <- struct{}{}
		response, err := p.js.PublishAsync(p.subject, m.value)
		if err != nil {
			<-p.slots
			return err
		}
		p.inFlight.Add(1)
		p.awaited <- natsPublish{response, responded}
		responded = nil
	}
	return nil
}

func (p *natsProducer) sendOne(ctx context.Context, m message) error {
	_, err := p.js.Publish(ctx, p.subject, m.value)
	return err
}

func (p *natsProducer) flush(context.Context) error {
	p.inFlight.Wait()
	return nil
}

func (p *natsProducer) close() {
	close(p.awaited)
	p.js.Conn().Close()
}

func (n natsClient) consume(ctx context.Context, job Job, s sink) error {
	js, err := n.dial()
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	consumer, err := js.CreateOrUpdateConsumer(ctx, job.Topic.Name,
		jetstream.ConsumerConfig{Durable: job.Group, AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		return err
	}
	s.assigned()
	var opts []jetstream.PullMessagesOpt
	if job.Handlers > 0 {
		opts = append(opts, jetstream.PullMaxMessages(job.Handlers))
	}
	messages, err := consumer.Messages(opts...)
	if err != nil {
		return err
	}
	defer messages.Stop()
	defer context.AfterFunc(ctx, messages.Stop)()
	var handlers errgroup.Group
	handlers.SetLimit(job.handlers())
	for {
		m, err := messages.Next()
		if ctx.Err() != nil {
			return handlers.Wait()
		}
		if err != nil {
			return errors.Join(err, handlers.Wait())
		}
		handlers.Go(func() error {
			s.value(m.Data())
			return m.Ack()
		})
	}
}
