package bench

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// fill publishes so many bytes to the topic of job, for at most limit unless that is 0, and sets job.Count.
func (e *entrant) fill(ctx context.Context, job *load.Job, bytes int64, limit time.Duration) error {
	res, err := e.client.Run(ctx, load.Job{Kind: load.Publish, Topic: job.Topic, Size: job.Size,
		Count: uint64(max(1, bytes/int64(job.Size))), Duration: limit}, new(atomic.Uint64))
	job.Count = res.Total
	if err != nil {
		return err
	}
	return e.host.settle()
}

// cacheBacklog stores the entrant's backlog unless it has one, and reads it into the page cache. A kernel may have
// reclaimed it since the last round.
func (e *entrant) cacheBacklog(ctx context.Context) error {
	if e.kept == nil {
		if err := e.storeBacklog(ctx); err != nil {
			return err
		}
	}
	return e.readBacklog(ctx)
}

func (e *entrant) readBacklog(ctx context.Context) error {
	job := *e.kept
	job.Group = e.newName()
	_, err := e.client.Run(ctx, job, new(atomic.Uint64))
	return err
}

// storeBacklog stores the entrant's backlog. mortard's first read of it bypasses the page cache, and is done here.
func (e *entrant) storeBacklog(ctx context.Context) error {
	e.kept = e.host.backlogs[e.row.name]
	if e.kept != nil {
		return nil
	}
	job, err := e.newJob(ctx)
	if err != nil {
		return err
	}
	e.kept = &job
	if e.row.nodes > 1 {
		e.host.backlogs[e.row.name] = e.kept
	}
	bytes := e.settings.BacklogBytes
	if job.Size < kib {
		bytes /= 2
	}
	if e.host.runs(rocketProgram) || e.row.remote {
		bytes /= 4
	}
	if err := e.fill(ctx, &job, bytes, fillLimit); err != nil || e.host.isJava() {
		return err
	}
	return e.readBacklog(ctx)
}

// cachedBacklog reads a backlog that has been read before. A slow broker's single pass may exceed the duration. The
// measurement is repeated if the kernel had reclaimed more than a hundredth of the backlog.
func cachedBacklog(ctx context.Context, e *entrant, s *Sample) error {
	if e.kept == nil {
		if err := e.cacheBacklog(ctx); err != nil {
			return err
		}
	}
	least := e.length / 2
	if e.profiles != nil {
		least = e.loadTime()
	}
	before, beforeErr := e.host.readBytes()
	if err := e.measure(ctx, s, *e.kept, least); err != nil {
		return err
	}
	after, afterErr := e.host.readBytes()
	if beforeErr == nil && afterErr == nil && after-before <= int64(e.kept.Count)*int64(e.kept.Size)/100 {
		return nil
	}
	return e.measure(ctx, s, *e.kept, least)
}

func halfBacklog(s *Settings) int64 { return s.BacklogBytes / 2 }

func beyondMemory(*Settings) int64 { return memoryBytes() * 9 / 8 }

// firstRead reads a backlog that has just been written.
func firstRead(volume func(*Settings) int64) trialFunc {
	return func(ctx context.Context, e *entrant, s *Sample) error {
		bytes := volume(&e.settings)
		if err := e.needSpace(bytes); err != nil {
			return err
		}
		return e.withJob(ctx, func(job load.Job) error {
			if err := e.fill(ctx, &job, bytes, 0); err != nil {
				return err
			}
			return e.measure(ctx, s, job, 0)
		})
	}
}
