package rows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/host/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	// diskKey names, in Sample.Values, the bytes written per byte of payload.
	diskKey = "disk_bytes_per_payload_byte"
	// writebackDelay is longer than mortard keeps committed messages out of its segments.
	writebackDelay = 1500 * time.Millisecond
	// fillLimit ends the filling of a cached backlog on a slow broker.
	fillLimit = 10 * time.Second
)

// newJob returns the row's job on a new topic.
func (e *Entrant) newJob(ctx context.Context) (load.Job, error) {
	job := e.Row.Job
	job.Topic = load.Topic{Name: e.NewName(), Partitions: cmp.Or(e.Row.Partitions, FewPartitions)}
	job.LeadIn, job.Duration = e.LeadIn, e.loadTime()
	return job, e.Client.Create(ctx, job.Topic)
}

// WithJob calls fn with newJob's result, and then deletes the topic.
func (e *Entrant) WithJob(ctx context.Context, fn func(load.Job) error) error {
	job, err := e.newJob(ctx)
	if err != nil {
		return err
	}
	return errors.Join(fn(job), e.Remove(ctx, job.Topic))
}

// Remove deletes a topic, and waits until Kafka has removed its files.
func (e *Entrant) Remove(ctx context.Context, t load.Topic) error {
	if err := e.Client.Delete(ctx, t); err != nil {
		return fmt.Errorf("delete topic %s: %w", t.Name, err)
	}
	if k, ok := e.Server.JVM.(*jvmpeer.Kafka); ok {
		return k.AwaitDeleted(ctx, t.Name)
	}
	return nil
}

// measure runs a job, and repeats it with new groups until its timed parts add up to least. The rate in s is that of
// those parts; CPU time and counters cover everything.
func (e *Entrant) measure(ctx context.Context, s *results.Sample, job load.Job, least time.Duration) error {
	runtime.GC() // the garbage of the previous client is not this one's cost
	stop, err := e.profileClient()
	if err != nil {
		return err
	}
	var progress atomic.Uint64
	var sum load.Result
	threads := machine.ReadThreadTimes(e.Server.PIDs())
	err = e.observe(s, progress.Load, func() error {
		for {
			job.Group = e.NewName()
			res, err := e.Client.Run(ctx, job, &progress)
			res.Messages, res.Elapsed = sum.Messages+res.Messages, sum.Elapsed+res.Elapsed
			sum = res
			if err != nil || sum.Elapsed >= least {
				return err
			}
		}
	})
	if err := errors.Join(err, stop()); err != nil {
		return err
	}
	s.SetResult(sum)
	if s.Messages > 0 {
		busiest := machine.ReadThreadTimes(e.Server.PIDs()).BusiestSince(threads)
		s.ThreadSecondsPerMillion = busiest.Seconds() / float64(s.Messages) * 1e6
	}
	return nil
}

// MeasureTimedPart is measure without connection setup and lead-in, which would outweigh a short turn. The job's own
// Meter runs around the measurement.
func (e *Entrant) MeasureTimedPart(ctx context.Context, s *results.Sample, job load.Job) error {
	if s.Round == 1 && (e.Server.IsJava() || e.Java != nil) {
		job.LeadIn += min(2*job.Duration, 5*time.Second) // a JVM may compile again for a new shape of its load
	}
	var progress atomic.Uint64
	var used machine.CPUTime
	s.Values, job.Group = map[string]float64{}, e.NewName()
	around := job.Timed
	job.Meter = func(timed func() error) error {
		runtime.GC() // the garbage of the setup
		return around(func() error {
			return withPauseProbe(ctx, s, func() (err error) {
				used, err = e.meter(s, progress.Load, timed)
				return err
			})
		})
	}
	res, err := e.Client.Run(ctx, job, &progress)
	if err != nil {
		return err
	}
	s.SetResult(res)
	s.CPUSecondsPerMillion = used.Total.Seconds() / float64(res.Messages) * 1e6
	s.ThreadSecondsPerMillion = used.BusiestThread.Seconds() / float64(res.Messages) * 1e6
	s.Overloaded = s.Overloaded || (e.Row.IsIn(DeployedSet) && job.Rate > 0 && s.CPU.IdlePercent() < leastIdlePercent)
	return nil
}

// meter measures the timed part of a job, and returns the CPU time that the servers used for it.
func (e *Entrant) meter(s *results.Sample, completed func() uint64, timed func() error,
) (used machine.CPUTime, err error) {
	stop, err := e.profileClient()
	if err != nil {
		return used, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	pids := e.Server.PIDs()
	if e.Row.Job.Kind != load.Publish {
		err = e.observe(s, completed, func() (err error) {
			used, err = machine.CPUDuring(pids, func() error { return e.meterJava(s, timed) })
			return err
		})
		return used, err
	}
	// A stream leaves writeback behind. That of the lead-in must not count, and that of the timed part must.
	if err := e.Server.AwaitIdle(); err != nil {
		return used, err
	}
	return machine.CPUDuring(pids, func() error {
		metered := func() error { return e.Server.MeterResources(s, func() error { return e.meterJava(s, timed) }) }
		return errors.Join(e.observe(s, completed, metered), e.Server.AwaitIdle())
	})
}

func onNewTopic(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.WithJob(ctx, func(job load.Job) error {
		if job.Kind == load.Transact || e.Server.HasRocketClient() { // these do not tell their timed part
			return withPauseProbe(ctx, s, func() error { return e.measure(ctx, s, job, 0) })
		}
		return e.MeasureTimedPart(ctx, s, job)
	})
}

func diskBytes(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.WithJob(ctx, func(job load.Job) error {
		before, err := e.Server.WrittenBytes()
		if err != nil {
			return err
		}
		if err := e.measure(ctx, s, job, 0); err != nil {
			return err
		}
		time.Sleep(writebackDelay)
		after, err := e.Server.WrittenBytes()
		s.Values = map[string]float64{diskKey: float64(after-before) / float64(s.Messages) / float64(s.Size)}
		return err
	})
}

// sustained publishes more than the kernel lets the page cache hold unwritten.
func sustained(ctx context.Context, e *Entrant, s *results.Sample) error {
	pages, err := machine.ProcValue("/proc/vmstat", "nr_dirty_threshold")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrSkipped, err)
	}
	bytes := pages * int64(os.Getpagesize()) * 5 / 4
	if err := e.needSpace(bytes); err != nil {
		return err
	}
	return e.WithJob(ctx, func(job load.Job) error {
		job.Count, job.Duration = uint64(bytes)/uint64(job.Size), 0
		return e.measure(ctx, s, job, 0)
	})
}

func (e *Entrant) needSpace(bytes int64) error {
	free, err := machine.FreeBytes(e.Server.Dir)
	if need := bytes + bytes/2; err == nil && free < need {
		return fmt.Errorf("%w: it needs %d MiB free, and there are %d", ErrSkipped, need>>20, free>>20)
	}
	return err
}

// withNodes runs fn on new nodes of the entrant's mortard, and then removes them.
func (e *Entrant) withNodes(ctx context.Context, spec host.NodeSpec, fn func(harness.Nodes) error) error {
	spec.Program, spec.Dir = e.System.Broker.Program, filepath.Join(e.Server.Dir, e.Row.Name)
	nodes, err := host.StartNodes(ctx, &e.Settings.Options, spec)
	if err == nil {
		err = errors.Join(fn(nodes), nodes.Crashed())
		nodes.Kill()
	}
	return errors.Join(err, os.RemoveAll(spec.Dir))
}
