package rows

import (
	"context"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

const (
	// backlogReaders is the number of groups that read the backlog at once.
	backlogReaders = 4
)

func readersRow() *Row {
	return &Row{Name: "quiet-topic", Title: "Beside backlog readers", Job: load.Job{Kind: load.Deliver, Rate: 1000},
		Trial: besideReaders, Systems: []string{systems.Mortard}, TurnLength: NeighborTurn,
		Figures: quietFigures(Figure{"bulk read MB/s", results.Value(BulkReadKey), Higher})}
}

// besideReaders runs the row's job while several groups read a cached backlog in one partition, again and again.
func besideReaders(ctx context.Context, e *Entrant, s *results.Sample) error {
	stored := *e
	stored.Row = &Row{Name: e.Row.Name, Job: load.Job{Kind: load.Drain, Size: KiB}, Partitions: 1}
	err := stored.cacheBacklog(ctx)
	e.kept = stored.kept
	if err != nil {
		return err
	}
	var readers []bulkSpec
	for range backlogReaders {
		spec := bulkSpecOf(e, e.kept.Topic)
		spec.Group, spec.Backlog = e.NewName(), e.kept.Count
		readers = append(readers, spec)
	}
	return e.WithJob(ctx, func(quiet load.Job) error { return e.measureBeside(ctx, s, quiet, readers) })
}
