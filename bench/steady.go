package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/client"
)

const (
	// shortestRetention is the least that a topic may have.
	shortestRetention = time.Second
	// trickleInterval separates the messages to each partition of the small topic. They add 0.1% to the load.
	trickleInterval = 4 * time.Second
)

// SteadyOutcome is the course of a turn in a steady row.
type SteadyOutcome struct {
	Seconds []SteadySecond
	// WorkCounted says that the broker reports its background work.
	WorkCounted bool `json:",omitempty"`
	// ExpiredBytes is the payload that retention had to delete in steady-deletion. DeletedBytes is by how much the
	// broker's files shrank during the turn, without the turn's own messages.
	ExpiredBytes, DeletedBytes int64 `json:",omitempty"`
}

// SteadySecond is one second of a turn. Its times are in microseconds.
type SteadySecond struct {
	// P99 and Max are of the latency until delivery.
	P99, Max float64
	// ProbeFlush is the longest flush of the independent writer, if that ran.
	ProbeFlush float64 `json:",omitempty"`
	// Work is the background work that the brokers reported.
	Work WorkByKind `json:",omitempty"`
}

// steadyTrial measures the row's job on a new topic, beside a small one that keeps retention at work.
func steadyTrial(ctx context.Context, e *entrant, s *Sample) error {
	s.Steady = &SteadyOutcome{}
	job := e.row.job
	job.Topic = load.Topic{Name: e.newName(), Partitions: e.row.partitions}
	job.LeadIn, job.Duration = steadyLeadIn(e.r.cfg.Duration), e.r.cfg.loadTime()
	if e.row.steady == steadyExpiring {
		job.Topic.Retention = expiringRetention
	}
	recorded := *e
	recorded.client = &steadyRecorder{Client: e.client, host: e.host, outcome: s.Steady,
		flushProbe: e.r.cfg.Versus.FlushProbe, mayLackWork: strings.HasPrefix(e.system.name, releaseName)}
	measure := func(job load.Job) error {
		return besideTrickle(ctx, e, func() error { return recorded.measureTimedPart(ctx, s, job) })
	}
	return e.withTopic(ctx, job.Topic, func() error {
		if e.row.steady == steadyDeletion {
			return besideExpiry(ctx, e, job, s.Steady, measure)
		}
		return measure(job)
	})
}

// withTopic creates a topic, calls fn, and deletes the topic.
func (e *entrant) withTopic(ctx context.Context, t load.Topic, fn func() error) error {
	if err := e.client.Create(ctx, t); err != nil {
		return err
	}
	return errors.Join(fn(), e.remove(ctx, t))
}

// besideTrickle calls fn while a small topic with a short retention gets a few messages. Its partitions then start and
// delete segments all the time, which those of the measured topic would do only after hours.
func besideTrickle(ctx context.Context, e *entrant, fn func() error) error {
	topic := load.Topic{Name: e.newName(), Partitions: fewPartitions, Retention: shortestRetention}
	return e.withTopic(ctx, topic, func() error {
		job := load.Job{Kind: load.Publish, Topic: topic, Size: kib, RoundRobin: true}
		sender, err := e.client.(load.Library).Open(ctx, job)
		if err != nil {
			return err
		}
		defer sender.Close()
		publish := func() error { return sender.Run(fewPartitions, nil) }
		if err := publish(); err != nil {
			return err
		}
		return repeatDuring(trickleInterval, publish, fn)
	})
}

// repeatDuring calls fn, and meanwhile calls repeated after each interval until that fails.
func repeatDuring(interval time.Duration, repeated, fn func() error) error {
	ticker, ended := time.NewTicker(interval), make(chan struct{})
	defer ticker.Stop()
	var background errgroup.Group
	background.Go(func() error {
		for {
			select {
			case <-ended:
				return nil
			case <-ticker.C:
				if err := repeated(); err != nil {
					return err
				}
			}
		}
	})
	err := fn()
	close(ended)
	return errors.Join(err, background.Wait())
}

// besideExpiry fills another topic, and gives it a short retention when the timed part of the job begins. The broker
// deletes its files two checkpoints later.
func besideExpiry(ctx context.Context, e *entrant, job load.Job, o *SteadyOutcome, measure func(load.Job) error) error {
	o.ExpiredBytes = e.r.cfg.Versus.BacklogBytes * 4 / 3
	if err := e.needSpace(o.ExpiredBytes); err != nil {
		return err
	}
	stored := load.Job{Topic: load.Topic{Name: e.newName(), Partitions: fewPartitions}, Size: kib}
	return e.withTopic(ctx, stored.Topic, func() error {
		if err := e.fill(ctx, &stored, o.ExpiredBytes, 0); err != nil {
			return err
		}
		job.Meter = func(timed func() error) error {
			before := e.host.storedBytes()
			if err := setRetention(ctx, e.host.mortard.addr, stored.Topic.Name, shortestRetention); err != nil {
				return err
			}
			err := timed()
			published := int64(job.Messages(job.Duration)) * int64(job.Size)
			o.DeletedBytes = max(0, before+published-e.host.storedBytes())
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
	host       *host
	outcome    *SteadyOutcome
	flushProbe bool
	// mayLackWork says that the broker may be too old to report its background work.
	mayLackWork bool
}

// Run implements load.Client.
func (r *steadyRecorder) Run(ctx context.Context, job load.Job, progress *atomic.Uint64) (load.Result, error) {
	work, err := newWorkLog(r.host, r.mayLackWork)
	if err != nil {
		return load.Result{}, err
	}
	var flushes []WriterFlush
	// The recording runs inside the job's own meter, whose readings can take a second with thousands of partitions.
	meter := job.Timed
	job.Meter = func(timed func() error) error {
		return meter(func() (err error) {
			if !r.flushProbe {
				return work.record(timed)
			}
			flushes, err = withWriter(ctx, r.host, func() error { return work.record(timed) })
			return err
		})
	}
	res, err := r.Client.Run(ctx, job, progress)
	if err != nil {
		return res, err
	}
	r.outcome.Seconds, r.outcome.WorkCounted = splitSeconds(res.Timeline, job.Rate), work.isAvailable()
	for _, flush := range flushes {
		second := r.outcome.secondAt(flush.Began.Sub(res.Began))
		second.ProbeFlush = max(second.ProbeFlush, float64(flush.Took.Microseconds()))
	}
	for _, interval := range work.intervals {
		r.outcome.secondAt(interval.middle.Sub(res.Began)).addWork(interval.work)
	}
	return res, nil
}

// splitSeconds takes the messages to have completed in the order in which they were due, which is nearly so.
func splitSeconds(latencies []time.Duration, rate float64) (seconds []SteadySecond) {
	for part := range slices.Chunk(latencies, int(rate)) {
		h := load.NewHistogram()
		for _, latency := range part {
			load.Record(h, latency)
		}
		q := quantiles(h)
		seconds = append(seconds, SteadySecond{P99: q.P99, Max: q.Max})
	}
	return seconds
}

// secondAt returns the second that contains a time since the turn began, or else the first or the last.
func (o *SteadyOutcome) secondAt(since time.Duration) *SteadySecond {
	return &o.Seconds[min(max(int(since/time.Second), 0), len(o.Seconds)-1)]
}

func (s *SteadySecond) addWork(work WorkByKind) {
	if s.Work == nil {
		s.Work = WorkByKind{}
	}
	for kind, w := range work {
		s.Work.add(kind, w)
	}
}

// worstP99 returns the highest p99 of one second.
func (o *SteadyOutcome) worstP99() (worst float64) {
	for _, s := range o.Seconds {
		worst = max(worst, s.P99)
	}
	return worst
}

// count returns how often a kind of background work was done.
func (o *SteadyOutcome) count(kind string) (sum int64) {
	for _, s := range o.Seconds {
		sum += s.Work[kind].Count
	}
	return sum
}
