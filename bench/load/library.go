package load

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// primeCount messages reach every partition, so connections and leaders are ready before the time is taken.
	primeCount = 4096
	// connecting is how many producers connect at once.
	connecting = 32
	// patience is how long a job may go without completing a message.
	patience = time.Minute
)

var errStuck = fmt.Errorf("no message was completed for %v", patience)

// message is borrowed by a producer until its flush returns.
type message struct{ key, value []byte }

type producer interface {
	// send queues messages, and blocks while the window is full. It does not keep the slice. Unless responded is
	// nil, it is called after the outcome of the first message has been counted.
	send(ctx context.Context, chunk []message, responded func()) error
	// sendOne returns when the broker has responded.
	sendOne(ctx context.Context, m message) error
	flush(ctx context.Context) error
	close()
}

// buffered is a producer that holds messages back until push is called or its buffer is full.
type buffered interface{ push() error }

// then returns a producer's callback that calls done, and then next unless that is nil.
func then[R any](done func(R, error), next func()) func(R, error) {
	if next == nil {
		return done
	}
	return func(r R, err error) {
		done(r, err)
		next()
	}
}

// sink receives what a consumer gets. assigned is called for each assignment, and value for one message at a time.
type sink struct {
	assigned func()
	value    func([]byte)
}

// adapter is what differs between client libraries.
type adapter interface {
	Create(ctx context.Context, t Topic) error
	Delete(ctx context.Context, t Topic) error
	// producer connects the nth producer of the job.
	producer(ctx context.Context, job Job, n int, o *outcomes) (producer, error)
	// consume is a member of the job's group until ctx ends, and then leaves it. A worker may call s concurrently.
	consume(ctx context.Context, job Job, s sink) error
}

// Library is a Client that uses a Go library in this process.
type Library struct{ adapter }

// Create implements Client.
func (l Library) Create(ctx context.Context, t Topic) error {
	limited, cancel := context.WithTimeout(ctx, t.createLimit())
	defer cancel()
	err := l.adapter.Create(limited, t)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("%d partitions were not ready within %v: %w", t.Partitions, t.createLimit(), err)
	}
	return err
}

// Run implements Client.
func (l Library) Run(ctx context.Context, job Job, progress *atomic.Uint64) (res Result, err error) {
	ctx, cancel := watch(ctx, progress)
	defer cancel()
	before := progress.Load()
	switch f, isFranz := l.adapter.(franz); {
	case job.Kind == Publish || job.Kind == Single:
		res, err = l.publish(ctx, job, progress)
	case job.Kind == Paced || job.Kind == Deliver:
		res, err = l.paced(ctx, job, progress)
	case job.Kind == Drain:
		res, err = l.drain(ctx, job, progress)
	case job.Kind == Work:
		res, err = l.work(ctx, job, progress)
	case job.Kind == Stream:
		res, err = l.stream(ctx, job, progress)
	case job.Kind == Transact && isFranz:
		res, err = f.transact(ctx, job, progress)
	default:
		err = fmt.Errorf("this client has no load of the kind %q", job.Kind)
	}
	res.Total = progress.Load() - before
	if err != nil && errors.Is(context.Cause(ctx), errStuck) {
		err = errors.Join(errStuck, err)
	}
	return res, err
}

// watch returns a context that ends, with that as its cause, when progress has not changed for a minute.
func watch(ctx context.Context, progress *atomic.Uint64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for seen, since := progress.Load(), time.Now(); time.Since(since) < patience; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Second):
			}
			if n := progress.Load(); n != seen {
				seen, since = n, time.Now()
			}
		}
		cancel(errStuck)
	}()
	return ctx, func() { cancel(nil) }
}

func poll(ctx context.Context, done func() bool) error {
	for !done() && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	return ctx.Err()
}

// crew is the producers of a job. They share their outcomes.
type crew []*Sender

func (l Library) connect(ctx context.Context, job Job, acked *atomic.Uint64) (crew, error) {
	c, src, o := make(crew, max(1, job.Producers)), newSource(job), newOutcomes(acked)
	var group errgroup.Group
	group.SetLimit(connecting)
	for i := range c {
		group.Go(func() error {
			p, err := l.producer(ctx, job, i, o)
			if err == nil {
				c[i] = &Sender{ctx: ctx, p: p, o: o, src: *src, waits: job.Kind == Single}
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// each calls fn for every producer, up to limit at once, and returns the first error.
func (c crew) each(limit int, fn func(*Sender) error) error {
	var group errgroup.Group
	group.SetLimit(limit)
	for _, s := range c {
		if s != nil {
			group.Go(func() error { return fn(s) })
		}
	}
	return group.Wait()
}

func (c crew) close() { _ = c.each(connecting, (*Sender).Close) }

func (l Library) publish(ctx context.Context, job Job, progress *atomic.Uint64) (res Result, err error) {
	c, err := l.connect(ctx, job, progress)
	if err != nil {
		return res, err
	}
	defer c.close()
	run := func(count uint64, d time.Duration) error {
		return c.each(len(c), func(s *Sender) error { return s.runFor(count, d) })
	}
	if job.Kind == Single { // the first message waits for the connection
		res.Latency, err = c[0].Latency(), run(1, 0)
	} else if job.LeadIn > 0 {
		err = run(primeCount, 0)
	}
	if err == nil && job.LeadIn > 0 {
		err = run(0, job.LeadIn)
	}
	if err != nil {
		return Result{}, err
	}
	if res.Latency != nil {
		res.Latency.Reset()
	}
	err = job.Timed(func() error {
		before, began := progress.Load(), time.Now()
		err := run(job.Count, job.Duration)
		res.Messages, res.Elapsed = progress.Load()-before, time.Since(began)
		return err
	})
	return res, err
}

func (l Library) drain(ctx context.Context, job Job, progress *atomic.Uint64) (Result, error) {
	const step = 1024 // messages per update of progress
	reading, stop := context.WithCancel(ctx)
	defer stop()
	var res Result
	var began atomic.Pointer[time.Time]
	err := l.consumeAsGroup(reading, job, sink{
		assigned: func() { began.CompareAndSwap(nil, new(time.Now())) },
		value: func([]byte) {
			res.Total++
			if res.Total%step == 0 {
				progress.Add(step)
			}
			if res.Total == job.Count {
				res.Messages, res.Elapsed = job.Count, time.Since(*began.Load())
				stop()
			}
		},
	})
	progress.Add(res.Total % step)
	if err == nil && res.Total != job.Count {
		err = errors.Join(fmt.Errorf("the group received %d of %d messages", res.Total, job.Count), ctx.Err())
	}
	return res, err
}

// withGroups calls fn while the job's groups, which have one member each, pass what they receive to arrived.
func (l Library) withGroups(ctx context.Context, job Job, arrived func(group int, value []byte),
	fn func(context.Context) error,
) error {
	all, ctx := errgroup.WithContext(ctx)
	reading, stop := context.WithCancel(ctx)
	defer stop()
	for i := range job.groups() {
		own := job
		own.Group = fmt.Sprint(job.Group, "-", i)
		all.Go(func() error { return l.consumeAsGroup(reading, own, sink{func() {}, func(v []byte) { arrived(i, v) }}) })
	}
	all.Go(func() error {
		err := fn(ctx)
		if err == nil {
			stop()
		}
		return err
	})
	return all.Wait()
}
