package rows

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// queueCallers publish at once, and as many jobs run at once.
const queueCallers = 64

// QueueSystems are the work queues that are compared, in the order of the table.
var QueueSystems = []string{
	systems.Mortard, systems.Share, systems.RocketGRPC, systems.KafkaShareFlush, systems.NATS, systems.ProxyFlush,
	systems.NSQFlush, systems.KafkaShare, systems.Proxy, systems.NSQ,
}

// Each row has one of these figures.
var (
	queueLatency = []Figure{{P50Figure, results.Percentile(50), Lower}}
	queueRate    = []Figure{{"msgs/s", results.MsgsPerSec, Higher}}
)

// queueRows returns the rows that compare work queues.
func queueRows() []*Row {
	rows := []*Row{
		{Name: "queues-publish-1", Title: "Publish, 1 caller", Figures: queueLatency, Job: load.Job{Kind: load.Single}},
		{Name: "queues-publish-64", Title: "Publish, 64 callers", Figures: queueRate,
			Job: load.Job{Kind: load.Single, Producers: queueCallers}},
		{Name: "queues-delivery", Title: "Publish to delivery", Figures: queueLatency,
			Job: load.Job{Kind: load.Deliver, Rate: steadyJobRate, Workers: 1, Handlers: load.WorkerHandlers}},
		{Name: "queues-work-1", Title: "Jobs, 1 handler", Figures: queueRate, Trial: workOnBacklog,
			Job: load.Job{Kind: load.Work, Workers: 1, Handlers: 1}},
		busyQueueRow(),
	}
	for _, r := range rows {
		r.Job.Size, r.DefaultRounds, r.TurnLength = jobSize, LeastPairs, 700*time.Millisecond
		r.Systems, r.sets, r.Extra = QueueSystems, []string{QueuesSet}, true
	}
	return rows
}

// busyQueueRow also warms up a JVM for the other rows, since it makes every kind of request at the highest rate.
func busyQueueRow() *Row {
	return &Row{Name: "queues-work-64", Title: "Jobs, 64 handlers", Figures: queueRate, Trial: workOnBacklog,
		Job: load.Job{Kind: load.Work, Size: jobSize, Workers: queueCallers / load.WorkerHandlers,
			Handlers: load.WorkerHandlers}}
}

// workOnBacklog stores jobs for the length of a turn, and then starts the workers. Each job is sent alone, since
// Kafka reads a whole batch for each record that a worker takes from it.
func workOnBacklog(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.WithJob(ctx, func(job load.Job) error {
		stored, err := e.Client.Run(ctx, load.Job{Kind: load.Single, Topic: job.Topic, Size: job.Size,
			Producers: queueCallers, Duration: e.Length}, new(atomic.Uint64))
		if err != nil {
			return err
		}
		job.Count = stored.Total
		if err := e.Server.Settle(); err != nil {
			return err
		}
		return e.measure(ctx, s, job, 0)
	})
}
