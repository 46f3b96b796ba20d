package rows

import (
	"context"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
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
func jobRows() []*Row {
	rows := []*Row{
		{Name: "jobs-flow", Title: "Jobs, full speed", Job: load.Job{Kind: load.Stream, Window: jobWindow}},
		{Name: "jobs-backlog", Title: "Jobs, backlog", Job: load.Job{Kind: load.Drain}, Trial: jobBacklog},
		{Name: "jobs-start", Title: "Jobs, 200/s", Job: load.Job{Kind: load.Deliver, Rate: steadyJobRate}},
	}
	for _, r := range rows {
		r.Job.Size, r.Job.Workers, r.Partitions = jobSize, jobWorkers, 1
		r.Systems, r.sets, r.Extra = []string{systems.Mortard, systems.NATS}, []string{JobsSet}, true
	}
	return rows
}

// jobBacklog starts the workers when all jobs are stored. Each turn stores its own, since NATS removes a finished job.
func jobBacklog(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.WithJob(ctx, func(job load.Job) error {
		if err := e.fill(ctx, &job, maxJobBacklog*jobSize, jobFillTurns*e.Length); err != nil {
			return err
		}
		return e.measure(ctx, s, job, 0)
	})
}
