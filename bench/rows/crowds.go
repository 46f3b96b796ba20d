package rows

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

const (
	// AloneP99Key names, in Sample.Values, the quiet topic's p99 in milliseconds just before the crowd arrived.
	AloneP99Key = "alone_p99_ms"
	// CrowdStartKey names the seconds from the crowd's arrival to the timed part, without the lead-ins. A stall in that
	// time is in no percentile.
	CrowdStartKey = "start_s"
)

// Crowd is the consumers of another topic, beside which a quiet topic is measured.
type Crowd struct {
	load.Crowd
	// The crowd's topic has this many partitions, and this many stored messages of 1 KiB.
	Partitions int
	Backlog    uint64
}

var (
	// Each slow consumer's backlog fills a Kafka response of the largest size.
	SlowCrowd    = Crowd{Crowd: load.Crowd{Consumers: 20, ReadRate: 400_000}, Partitions: 32, Backlog: 48 << 10}
	waitingCrowd = Crowd{Crowd: load.Crowd{Consumers: 2000}, Partitions: 1}
)

func crowdRows() []*Row {
	return []*Row{
		SlowCrowd.row("beside-slow-consumers", "Beside 20 slow consumers"),
		waitingCrowd.row("beside-waiting-consumers", "Beside 2,000 waiting consumers"),
	}
}

func (c Crowd) row(name, title string) *Row {
	return &Row{Name: name, Title: title, Job: QuietJob, Trial: c.Trial, TurnLength: NeighborTurn, Extra: true,
		Systems: []string{systems.Mortard, systems.Franz, systems.Kafka},
		Figures: quietFigures(Figure{"p99 alone, ms", results.Value(AloneP99Key), Lower},
			Figure{"start, s", results.Value(CrowdStartKey), Lower})}
}

// Trial runs the row's job alone, and then beside the crowd.
func (c Crowd) Trial(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.WithJob(ctx, func(quiet load.Job) error {
		topic := load.Topic{Name: e.NewName(), Partitions: c.Partitions}
		if err := c.storeBacklog(ctx, e, topic); err != nil {
			return err
		}
		alone := *s
		if err := e.WithJob(ctx, func(job load.Job) error { return e.MeasureTimedPart(ctx, &alone, job) }); err != nil {
			return err
		}
		if err := c.measureBeside(ctx, e, s, quiet, topic); err != nil {
			return err
		}
		s.Values[AloneP99Key] = alone.Latency.P99 / 1000
		s.CPUSecondsPerMillion = 0 // most of it belongs to the crowd
		return e.Remove(ctx, topic)
	})
}

func (c Crowd) storeBacklog(ctx context.Context, e *Entrant, topic load.Topic) error {
	if err := e.Client.Create(ctx, topic); err != nil || c.Backlog == 0 {
		return err
	}
	job := load.Job{Kind: load.Publish, Topic: topic, Size: KiB, Keyed: true, Count: c.Backlog}
	if _, err := e.Client.Run(ctx, job, new(atomic.Uint64)); err != nil {
		return fmt.Errorf("store the crowd's backlog: %w", err)
	}
	return nil
}

func (c Crowd) measureBeside(ctx context.Context, e *Entrant, s *results.Sample, quiet load.Job, topic load.Topic,
) error {
	spec := bulkSpecOf(e, topic)
	spec.Crowd = &c.Crowd
	clients, err := openBulk(ctx, []bulkSpec{spec})
	if err != nil {
		return err
	}
	defer clients.stop()
	arrival := time.Now()
	quiet.Meter = func(timed func() error) error {
		s.Values[CrowdStartKey] = (time.Since(arrival) - 2*quiet.LeadIn).Seconds()
		return timed()
	}
	if err := saturate(clients, quiet.LeadIn); err != nil {
		return err
	}
	if err := e.MeasureTimedPart(ctx, s, quiet); err != nil {
		return err
	}
	_, err = clients.completed() // fails if a consumer of the crowd has
	return err
}
