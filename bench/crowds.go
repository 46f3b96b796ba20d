package bench

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	// aloneP99Key names, in Sample.Values, the quiet topic's p99 in milliseconds just before the crowd arrived.
	aloneP99Key = "alone_p99_ms"
	// crowdStartKey names the seconds from the crowd's arrival to the timed part, without the lead-ins. A stall in that
	// time is in no percentile.
	crowdStartKey = "start_s"
)

// consumerCrowd is the consumers of another topic, beside which a quiet topic is measured.
type consumerCrowd struct {
	load.Crowd
	// The crowd's topic has this many partitions, and this many stored messages of 1 KiB.
	partitions int
	backlog    uint64
}

var (
	// Each slow consumer's backlog fills a Kafka response of the largest size.
	slowCrowd    = consumerCrowd{Crowd: load.Crowd{Consumers: 20, ReadRate: 400_000}, partitions: 32, backlog: 48 << 10}
	waitingCrowd = consumerCrowd{Crowd: load.Crowd{Consumers: 2000}, partitions: 1}
)

func crowdRows() []*row {
	return []*row{
		slowCrowd.row("beside-slow-consumers", "Beside 20 slow consumers"),
		waitingCrowd.row("beside-waiting-consumers", "Beside 2,000 waiting consumers"),
	}
}

func (c consumerCrowd) row(name, title string) *row {
	return &row{name: name, title: title, job: quietJob, trial: c.trial, turnLength: neighborTurn, extra: true,
		systems: []string{mortardName, franzSystem, kafkaSystem},
		figures: quietFigures(figure{"p99 alone, ms", value(aloneP99Key), lower},
			figure{"start, s", value(crowdStartKey), lower})}
}

// trial runs the row's job alone, and then beside the crowd.
func (c consumerCrowd) trial(ctx context.Context, e *entrant, s *Sample) error {
	return e.withJob(ctx, func(quiet load.Job) error {
		topic := load.Topic{Name: e.newName(), Partitions: c.partitions}
		if err := c.storeBacklog(ctx, e, topic); err != nil {
			return err
		}
		alone := *s
		if err := e.withJob(ctx, func(job load.Job) error { return e.measureTimedPart(ctx, &alone, job) }); err != nil {
			return err
		}
		if err := c.measureBeside(ctx, e, s, quiet, topic); err != nil {
			return err
		}
		s.Values[aloneP99Key] = alone.Latency.P99 / 1000
		s.CPUSecondsPerMillion = 0 // most of it belongs to the crowd
		return e.remove(ctx, topic)
	})
}

func (c consumerCrowd) storeBacklog(ctx context.Context, e *entrant, topic load.Topic) error {
	if err := e.client.Create(ctx, topic); err != nil || c.backlog == 0 {
		return err
	}
	job := load.Job{Kind: load.Publish, Topic: topic, Size: kib, Keyed: true, Count: c.backlog}
	if _, err := e.client.Run(ctx, job, new(atomic.Uint64)); err != nil {
		return fmt.Errorf("store the crowd's backlog: %w", err)
	}
	return nil
}

func (c consumerCrowd) measureBeside(ctx context.Context, e *entrant, s *Sample, quiet load.Job, topic load.Topic) error {
	spec := bulkSpecOf(e, topic)
	spec.Crowd = &c.Crowd
	clients, err := openBulk(ctx, []bulkSpec{spec})
	if err != nil {
		return err
	}
	defer clients.stop()
	arrival := time.Now()
	quiet.Meter = func(timed func() error) error {
		s.Values[crowdStartKey] = (time.Since(arrival) - 2*quiet.LeadIn).Seconds()
		return timed()
	}
	if err := saturate(clients, quiet.LeadIn); err != nil {
		return err
	}
	if err := e.measureTimedPart(ctx, s, quiet); err != nil {
		return err
	}
	_, err = clients.completed() // fails if a consumer of the crowd has
	return err
}
