package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	neighborsRow = "neighbors-4"
	// neighborTurn has 10 samples of quietJob beyond p99.
	neighborTurn = 2 * time.Second
	// bulkStartLimit is how long a bulk client may take to complete its first message.
	bulkStartLimit = time.Minute

	// Keys of Sample.Values: the rates at which the bulk topic is written and read.
	bulkWriteKey = "bulk_mb_per_s"
	bulkReadKey  = "bulk_read_mb_per_s"
)

// quietJob is the light load whose latency is measured beside other work.
var quietJob = load.Job{Kind: load.Deliver, Rate: 500}

// quietFigures returns the p50 and p99 of quietJob's deliveries, followed by the figures of the other work.
func quietFigures(others ...figure) []figure {
	return append(percentileFigures()[:2], others...)
}

// neighbors are the clients that saturate the broker through another topic, the bulk topic.
type neighbors struct {
	producers int
	consumer  bool
}

var neighborLoads = []neighbors{{producers: 4}, {producers: 12}, {producers: 4, consumer: true}}

// neighborRows returns the rows of a quiet topic beside other work on one node.
func neighborRows() (rows []*row) {
	for _, n := range neighborLoads {
		r := n.row()
		r.systems = append(r.systems, kafkaSystem)
		rows = append(rows, r)
	}
	return append(rows, &row{name: "beside-deletion", title: "Beside a deletion", job: quietJob, trial: besideDeletion,
		systems: []string{mortardName}, turnLength: deletionTurn, extra: true,
		figures: quietFigures(figure{"removal, s", value(removalKey), lower})})
}

func clusterNeighborRows() (rows []*row) {
	for _, n := range neighborLoads {
		rows = append(rows, n.clusterRow())
	}
	return rows
}

func farNeighborRow() *row {
	r := neighbors{producers: 4}.clusterRow()
	r.name += "-far"
	r.title += " 2 ms apart"
	r.peerRoundTrip = farRoundTrip
	return r
}

func (n neighbors) row() *row {
	r := &row{name: fmt.Sprint("neighbors-", n.producers), title: fmt.Sprintf("Beside %d producers", n.producers),
		job: quietJob, trial: n.trial, systems: []string{mortardName, franzSystem}, turnLength: neighborTurn,
		figures: quietFigures(figure{"bulk MB/s", value(bulkWriteKey), higher}), extra: true}
	if n.consumer {
		r.name += "-consumer"
		r.title += " and a consumer"
		r.figures = append(r.figures, figure{"bulk read MB/s", value(bulkReadKey), higher})
	}
	return r
}

func (n neighbors) clusterRow() *row {
	r := n.row()
	r.name = "cluster-" + r.name
	r.title += ", 3 nodes"
	r.nodes = 3
	return r
}

// specs returns the producers and then the consumer. They use the same library as the entrant.
func (n neighbors) specs(e *entrant, topic load.Topic) []bulkSpec {
	spec := bulkSpecOf(e, topic)
	specs := slices.Repeat([]bulkSpec{spec}, n.producers)
	if n.consumer {
		spec.Group = e.newName()
		specs = append(specs, spec)
	}
	return specs
}

// trial runs the row's job beside the neighbors.
func (n neighbors) trial(ctx context.Context, e *entrant, s *Sample) error {
	return e.withJob(ctx, func(quiet load.Job) error {
		return e.withJob(ctx, func(bulk load.Job) error { return e.measureBeside(ctx, s, quiet, n.specs(e, bulk.Topic)) })
	})
}

// measureBeside measures a job whose timed part runs beside bulk clients.
func (e *entrant) measureBeside(ctx context.Context, s *Sample, quiet load.Job, specs []bulkSpec) error {
	quiet.Meter = func(timed func() error) error {
		clients, err := openBulk(ctx, specs)
		if err != nil {
			return err
		}
		defer clients.stop()
		if err := saturate(clients, quiet.LeadIn); err != nil {
			return err
		}
		return meterBulk(clients, s, timed)
	}
	err := e.measureTimedPart(ctx, s, quiet)
	s.CPUSecondsPerMillion = 0 // most of it belongs to the bulk topic
	return err
}

// saturate starts the clients, and returns when each has been completing messages for leadIn.
func saturate(clients bulkClients, leadIn time.Duration) error {
	if err := clients.begin(); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < bulkStartLimit; time.Sleep(10 * time.Millisecond) {
		counts, err := clients.completed()
		if err != nil {
			return err
		}
		if !slices.Contains(counts, 0) {
			time.Sleep(leadIn)
			return nil
		}
	}
	return fmt.Errorf("a bulk client completed no message in %v", bulkStartLimit)
}

// meterBulk records the clients' rates while fn runs.
func meterBulk(clients bulkClients, s *Sample, fn func() error) error {
	before, err := clients.completed()
	if err != nil {
		return err
	}
	began := time.Now()
	runErr := fn()
	after, err := clients.completed()
	if err := errors.Join(runErr, err); err != nil {
		return err
	}
	seconds := time.Since(began).Seconds()
	for i, p := range clients {
		key := bulkWriteKey
		if p.consumes {
			key = bulkReadKey
		}
		s.Values[key] += float64(after[i]-before[i]) * kib / 1e6 / seconds
	}
	return nil
}
