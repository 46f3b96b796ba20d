package rows

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
)

// fill publishes so many bytes to the topic of job, for at most limit unless that is 0, and sets job.Count.
func (e *Entrant) fill(ctx context.Context, job *load.Job, bytes int64, limit time.Duration) error {
	res, err := e.Client.Run(ctx, load.Job{Kind: load.Publish, Topic: job.Topic, Size: job.Size,
		Count: uint64(max(1, bytes/int64(job.Size))), Duration: limit}, new(atomic.Uint64))
	job.Count = res.Total
	if err != nil {
		return err
	}
	return e.Server.Settle()
}

// cacheBacklog stores the entrant's backlog unless it has one, and reads it into the page cache. A kernel may have
// reclaimed it since the last round.
func (e *Entrant) cacheBacklog(ctx context.Context) error {
	if e.kept == nil {
		if err := e.storeBacklog(ctx); err != nil {
			return err
		}
	}
	return e.readBacklog(ctx)
}

func (e *Entrant) readBacklog(ctx context.Context) error {
	job := *e.kept
	job.Group = e.NewName()
	_, err := e.Client.Run(ctx, job, new(atomic.Uint64))
	return err
}

// storeBacklog stores the entrant's backlog, and reads it once, since mortard's first read bypasses the page cache.
// Every broker gets as many messages and reads, except that a time limit applies to the slow ones.
func (e *Entrant) storeBacklog(ctx context.Context) error {
	e.kept = e.Server.backlogs[e.Row.Name]
	if e.kept != nil {
		return nil
	}
	job, err := e.newJob(ctx)
	if err != nil {
		return err
	}
	e.kept = &job
	if e.Row.Nodes > 1 {
		e.Server.backlogs[e.Row.Name] = e.kept
	}
	bytes, limit := e.Settings.BacklogBytes, time.Duration(0)
	if job.Size < KiB {
		bytes /= 2
	}
	if e.Server.Runs(host.RocketMQProgram) || e.Row.remote {
		bytes, limit = bytes/4, fillLimit
	}
	if err := e.fill(ctx, &job, bytes, limit); err != nil {
		return err
	}
	return e.readBacklog(ctx)
}

// cachedBacklog reads a backlog that has been read before. A slow broker's single pass may exceed the duration. The
// measurement is repeated if the kernel had reclaimed more than a hundredth of the backlog.
func cachedBacklog(ctx context.Context, e *Entrant, s *results.Sample) error {
	if e.kept == nil {
		if err := e.cacheBacklog(ctx); err != nil {
			return err
		}
	}
	least := e.Length / 2
	if e.profiles != nil {
		least = e.loadTime()
	}
	before, beforeErr := e.Server.ReadBytes()
	if err := e.measure(ctx, s, *e.kept, least); err != nil {
		return err
	}
	after, afterErr := e.Server.ReadBytes()
	if beforeErr == nil && afterErr == nil && after-before <= int64(e.kept.Count)*int64(e.kept.Size)/100 {
		return nil
	}
	return e.measure(ctx, s, *e.kept, least)
}

func halfBacklog(s *Settings) int64 { return s.BacklogBytes / 2 }

func beyondMemory(*Settings) int64 { return machine.MemoryBytes() * 9 / 8 }

// firstRead reads a backlog that has just been written. The caches differ: Kafka's writes fill the page cache, and
// mortard's do not.
func firstRead(volume func(*Settings) int64) TrialFunc {
	return func(ctx context.Context, e *Entrant, s *results.Sample) error {
		bytes := volume(&e.Settings)
		if err := e.needSpace(bytes); err != nil {
			return err
		}
		return e.WithJob(ctx, func(job load.Job) error {
			if err := e.fill(ctx, &job, bytes, 0); err != nil {
				return err
			}
			return e.measure(ctx, s, job, 0)
		})
	}
}
