package bench

import (
	"context"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	// backlogReaders is the number of groups that read the backlog at once.
	backlogReaders = 4
)

func readersRow() *row {
	return &row{name: "quiet-topic", title: "Beside backlog readers", job: load.Job{Kind: load.Deliver, Rate: 1000},
		trial: besideReaders, systems: []string{mortardName}, turnLength: neighborTurn,
		figures: quietFigures(figure{"bulk read MB/s", value(bulkReadKey), higher})}
}

// besideReaders runs the row's job while several groups read a cached backlog in one partition, again and again.
func besideReaders(ctx context.Context, e *entrant, s *Sample) error {
	stored := *e
	stored.row = &row{name: e.row.name, job: load.Job{Kind: load.Drain, Size: kib}, partitions: 1}
	err := stored.cacheBacklog(ctx)
	e.kept = stored.kept
	if err != nil {
		return err
	}
	var readers []bulkSpec
	for range backlogReaders {
		spec := bulkSpecOf(e, e.kept.Topic)
		spec.Group, spec.Backlog = e.newName(), e.kept.Count
		readers = append(readers, spec)
	}
	return e.withJob(ctx, func(quiet load.Job) error { return e.measureBeside(ctx, s, quiet, readers) })
}
