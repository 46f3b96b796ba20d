package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// WorkerHandlers is the number of jobs that a worker runs at once.
const WorkerHandlers = 8

// Work lets Job.Workers take Job.Count stored jobs. The time starts Job.LeadIn after the first job, or after a tenth of
// the jobs. It ends after Job.Duration, or when a tenth is left.
const Work Kind = "work"

// consumeAsGroup runs the one member of the job's group, or its workers, until ctx ends or one fails.
func (l Library) consumeAsGroup(ctx context.Context, job Job, s sink) error {
	if job.Workers == 0 {
		return l.consume(ctx, job, s)
	}
	var mu sync.Mutex
	serialized := sink{s.assigned, func(value []byte) {
		mu.Lock()
		defer mu.Unlock()
		s.value(value)
	}}
	workers, ctx := errgroup.WithContext(ctx)
	for range job.Workers {
		workers.Go(func() error {
			err := l.consume(ctx, job, serialized)
			if ctx.Err() != nil && errors.Is(err, context.Canceled) {
				return nil // the others finished a short job while this one joined
			}
			return err
		})
	}
	return workers.Wait()
}

func (l Library) work(ctx context.Context, job Job, progress *atomic.Uint64) (res Result, err error) {
	working, stop := context.WithCancel(ctx)
	defer stop()
	var taken, untimed uint64
	var began time.Time
	err = l.consumeAsGroup(working, job, sink{func() {}, func([]byte) {
		progress.Add(1)
		taken++
		switch now := time.Now(); {
		case working.Err() != nil:
		case taken == 1:
			began = now
		case untimed == 0 && (now.Sub(began) >= job.LeadIn || taken >= job.Count/10):
			untimed, began = taken, now
		case untimed > 0 && (now.Sub(began) >= job.Duration || taken >= job.Count*9/10):
			res.Messages, res.Elapsed = taken-untimed, now.Sub(began)
			stop()
		}
	}})
	return res, errors.Join(err, ctx.Err())
}

func (l Library) stream(ctx context.Context, job Job, progress *atomic.Uint64) (res Result, err error) {
	s, err := l.Open(ctx, job)
	if err != nil {
		return res, err
	}
	defer s.Close()
	first := progress.Load()
	err = l.withGroups(ctx, job, func(int, []byte) { progress.Add(1) }, func(ctx context.Context) error {
		deliver := func(count uint64, d time.Duration) error {
			if err := s.runFor(count, d); err != nil {
				return err
			}
			return poll(ctx, func() bool { return progress.Load()-first >= s.Completed() })
		}
		err := deliver(1, 0) // the first message waits for the connections
		if err == nil && job.LeadIn > 0 {
			err = deliver(0, job.LeadIn)
		}
		if err != nil {
			return err
		}
		return job.Timed(func() error {
			before, began := progress.Load(), time.Now()
			err := deliver(0, job.Duration)
			res.Messages, res.Elapsed = progress.Load()-before, time.Since(began)
			return err
		})
	})
	if delivered := progress.Load() - first; err == nil && delivered != s.Completed() {
		err = fmt.Errorf("%d messages were published, but %d were delivered", s.Completed(), delivered)
	}
	return res, err
}
