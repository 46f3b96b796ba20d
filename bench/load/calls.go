package load

import (
	"context"
	"crypto/tls"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

const (
	// callBatch is the most messages in one request or response of an interface that has only calls.
	callBatch = 100
	// callsInFlight is the window of such a producer.
	callsInFlight = 8
)

// Endpoint is a port, with what it takes to log in.
type Endpoint struct {
	Addr  string
	TLS   *tls.Config
	Token string
}

// Topics creates and deletes the topics of an interface that cannot.
type Topics interface {
	Create(ctx context.Context, t Topic) error
	Delete(ctx context.Context, t Topic) error
}

// caller is the producer of an interface whose calls wait for their responses.
type caller struct {
	publish    func(context.Context, []message) error
	disconnect func()
	o          *outcomes
	calls      errgroup.Group
}

func newCaller(o *outcomes, disconnect func(), publish func(context.Context, []message) error) *caller {
	c := &caller{publish: publish, disconnect: disconnect, o: o}
	c.calls.SetLimit(callsInFlight)
	return c
}

func (c *caller) send(ctx context.Context, chunk []message, responded func()) error {
	for batch := range slices.Chunk(slices.Clone(chunk), callBatch) {
		done := then(c.o.add, responded)
		responded = nil
		c.calls.Go(func() error {
			done(len(batch), c.publish(ctx, batch))
			return nil
		})
	}
	return nil
}

func (c *caller) sendOne(ctx context.Context, m message) error { return c.publish(ctx, []message{m}) }

func (c *caller) flush(context.Context) error { return c.calls.Wait() }

func (c *caller) close() { c.disconnect() }

// runPollers runs the loops of a consumer that asks for its messages, until ctx ends or one fails. A worker has a loop for
// each handler, which takes one job at a time. Any other consumer has one loop, which takes batches.
func runPollers(ctx context.Context, job Job, loop func(ctx context.Context, most int) error) error {
	if job.Workers == 0 {
		return loop(ctx, callBatch)
	}
	loops, ctx := errgroup.WithContext(ctx)
	for range job.handlers() {
		loops.Go(func() error { return loop(ctx, 1) })
	}
	return loops.Wait()
}

// Shared returns a Library for one Single job, whose Job.Producers are goroutines that share one producer.
func (l Library) Shared() Library { return Library{&sharing{adapter: l.adapter}} }

type sharing struct {
	adapter
	once   sync.Once
	shared producer
	err    error
}

func (s *sharing) producer(ctx context.Context, job Job, _ int, o *outcomes) (producer, error) {
	s.once.Do(func() {
		job.Producers = 1
		p, err := s.adapter.producer(ctx, job, 0, o)
		s.err = err
		if err == nil {
			s.shared = closedOnce{p, sync.OnceFunc(p.close)}
		}
	})
	return s.shared, s.err
}

type closedOnce struct {
	producer
	once func()
}

func (c closedOnce) close() { c.once() }
