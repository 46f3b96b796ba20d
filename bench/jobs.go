package bench

import (
	"context"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	// The jobs take no time, so the figures are the queue's own cost.
	jobSize    = 100
	jobWorkers = 4
	// jobWindow keeps as many publishes in flight as jobs can run.
	jobWindow = jobWorkers * load.WorkerHandlers
	// steadyJobRate is low enough for a broker that flushes each job separately.
	steadyJobRate = 200
	// A backlog of jobs is filled for jobFillTurns times the length of a turn, up to maxJobBacklog.
	jobFillTurns  = 3
	maxJobBacklog = 100_000
)

// jobRows returns the rows of a work queue.
func jobRows() []*row {
	rows := []*row{
		{name: "jobs-flow", title: "Jobs, full speed", job: load.Job{Kind: load.Stream, Window: jobWindow}},
		{name: "jobs-backlog", title: "Jobs, backlog", job: load.Job{Kind: load.Drain}, trial: jobBacklog},
		{name: "jobs-start", title: "Jobs, 200/s", job: load.Job{Kind: load.Deliver, Rate: steadyJobRate}},
	}
	for _, r := range rows {
		r.job.Size, r.job.Workers, r.partitions = jobSize, jobWorkers, 1
		r.systems, r.sets, r.extra = []string{mortardName, natsSystem}, []string{jobsSet}, true
	}
	return rows
}

// jobBacklog starts the workers when all jobs are stored. Each turn stores its own, since NATS removes a finished job.
func jobBacklog(ctx context.Context, e *entrant, s *Sample) error {
	return e.withJob(ctx, func(job load.Job) error {
		if err := e.fill(ctx, &job, maxJobBacklog*jobSize, jobFillTurns*e.length); err != nil {
			return err
		}
		return e.measure(ctx, s, job, 0)
	})
}
