package rows

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/internal/repeat"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/client"
)

const (
	// shortestRetention is the least that a topic may have.
	shortestRetention = time.Second
	// trickleInterval separates the messages to each partition of the small topic. They add 0.1% to the load.
	trickleInterval = 4 * time.Second
)

// steadyTrial measures the row's job on a new topic, beside a small one that keeps retention at work.
func steadyTrial(ctx context.Context, e *Entrant, s *results.Sample) error {
	s.Steady = &results.SteadyOutcome{}
	job := e.Row.Job
	job.Topic = load.Topic{Name: e.NewName(), Partitions: e.Row.Partitions}
	job.LeadIn, job.Duration = SteadyLeadIn(e.Length), e.loadTime()
	if e.Row.Steady == SteadyExpiring {
		job.Topic.Retention = expiringRetention
	}
	recorded := *e
	recorded.Client = &steadyRecorder{Client: e.Client, host: e.Server.Host, outcome: s.Steady,
		flushProbe: e.Settings.FlushProbe}
	measure := func(job load.Job) error {
		return besideTrickle(ctx, e, func() error { return recorded.MeasureTimedPart(ctx, s, job) })
	}
	return e.withTopic(ctx, job.Topic, func() error {
		if e.Row.Steady == SteadyDeletion {
			return besideExpiry(ctx, e, job, s.Steady, measure)
		}
		return measure(job)
	})
}

// withTopic creates a topic, calls fn, and deletes the topic.
func (e *Entrant) withTopic(ctx context.Context, t load.Topic, fn func() error) error {
	if err := e.Client.Create(ctx, t); err != nil {
		return err
	}
	return errors.Join(fn(), e.Remove(ctx, t))
}

// besideTrickle calls fn while a small topic with a short retention gets a few messages. Its partitions then start and
// delete segments all the time, which those of the measured topic would do only after hours.
func besideTrickle(ctx context.Context, e *Entrant, fn func() error) error {
	topic := load.Topic{Name: e.NewName(), Partitions: FewPartitions, Retention: shortestRetention}
	return e.withTopic(ctx, topic, func() error {
		job := load.Job{Kind: load.Publish, Topic: topic, Size: KiB, RoundRobin: true}
		sender, err := e.Client.(load.Library).Open(ctx, job)
		if err != nil {
			return err
		}
		defer sender.Close()
		publish := func() error { return sender.Run(FewPartitions, nil) }
		if err := publish(); err != nil {
			return err
		}
		return repeat.During(trickleInterval, publish, fn)
	})
}

// besideExpiry fills another topic, and gives it a short retention when the timed part of the job begins. The broker
// deletes its files two checkpoints later.
func besideExpiry(ctx context.Context, e *Entrant, job load.Job, o *results.SteadyOutcome, measure func(load.Job) error,
) error {
	o.ExpiredBytes = e.Settings.BacklogBytes * 4 / 3
	if err := e.needSpace(o.ExpiredBytes); err != nil {
		return err
	}
	stored := load.Job{Topic: load.Topic{Name: e.NewName(), Partitions: FewPartitions}, Size: KiB}
	return e.withTopic(ctx, stored.Topic, func() error {
		if err := e.fill(ctx, &stored, o.ExpiredBytes, 0); err != nil {
			return err
		}
		job.Meter = func(timed func() error) error {
			before := e.Server.StoredBytes()
			if err := setRetention(ctx, e.Server.Addr, stored.Topic.Name, shortestRetention); err != nil {
				return err
			}
			err := timed()
			published := int64(job.Messages(job.Duration)) * int64(job.Size)
			o.DeletedBytes = max(0, before+published-e.Server.StoredBytes())
			return err
		}
		return measure(job)
	})
}

func setRetention(ctx context.Context, addr, topic string, retention time.Duration) error {
	c, err := client.Dial(ctx, addr)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.UpdateTopic(ctx, topic, load.RetentionSettings(retention)); err != nil {
		return fmt.Errorf("set the retention of %s: %w", topic, err)
	}
	return nil
}

// steadyRecorder is a client that records each second of a job's timed part.
type steadyRecorder struct {
	load.Client
	host       *host.Host
	outcome    *results.SteadyOutcome
	flushProbe bool
}

// Run implements load.Client.
func (r *steadyRecorder) Run(ctx context.Context, job load.Job, progress *atomic.Uint64) (load.Result, error) {
	work, err := host.NewWorkLog(r.host)
	if err != nil {
		return load.Result{}, err
	}
	var flushes []machine.WriterFlush
	// The recording runs inside the job's own meter, whose readings can take a second with thousands of partitions.
	meter := job.Timed
	job.Meter = func(timed func() error) error {
		return meter(func() (err error) {
			if !r.flushProbe {
				return work.Record(timed)
			}
			flushes, err = machine.WithWriter(ctx, r.host.Dir, func() error { return work.Record(timed) })
			return err
		})
	}
	res, err := r.Client.Run(ctx, job, progress)
	if err != nil {
		return res, err
	}
	r.outcome.Seconds = results.SplitSeconds(res.Timeline, job.Rate)
	for _, flush := range flushes {
		second := r.outcome.SecondAt(flush.Began.Sub(res.Began))
		second.ProbeFlush = max(second.ProbeFlush, float64(flush.Took.Microseconds()))
	}
	work.AddTo(r.outcome, res.Began)
	return res, nil
}
